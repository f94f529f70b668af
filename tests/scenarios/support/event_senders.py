"""Requests to `/events/SOURCE`, as a program, a Pub/Sub push subscription and Amazon Data Firehose send them."""

import base64
import gzip
import json
import time
import uuid
from collections.abc import Callable
from typing import Any

import requests

from servers import PATIENCE_SECONDS, Node

# An event as a JSON object, or the bytes of a payload.
Event = dict[str, Any] | bytes
FIREHOSE_REPLY_BYTES_MAX = 1 << 20


def encoded(event: Event) -> str:
    return base64.b64encode(event if isinstance(event, bytes) else json.dumps(event).encode()).decode()


def post(node: Node, body: bytes, headers: dict[str, str] | None = None, path: str = "payments") -> requests.Response:
    headers = {"Content-Type": "application/json"} | (headers or {})
    return requests.post(f"http://{node.feast}/events/{path}", body, headers=headers, timeout=PATIENCE_SECONDS)


def batch(node: Node, events: list[Any], token: str = "", source: str = "payments") -> requests.Response:
    return post(node, json.dumps(events).encode(), {"Authorization": f"Bearer {token}"} if token else {}, source)


def pubsub_body(event: Event, message_id: str = "", **fields: Any) -> bytes:
    """`fields` are further ones of the message. Empty data is left out, as in all JSON of Protobuf."""
    message_id, published = message_id or str(uuid.uuid4().int >> 76), time.strftime("%FT%T.749Z", time.gmtime())
    message = {"messageId": message_id, "message_id": message_id, "publishTime": published, "publish_time": published}
    message |= ({"data": encoded(event)} if event else {}) | fields
    return json.dumps({"message": message, "subscription": "projects/shop/subscriptions/features"}).encode()


def pubsub(node: Node, event: Event, message_id: str = "", token: str = "", **fields: Any) -> requests.Response:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    return post(node, pubsub_body(event, message_id, **fields), headers, "payments?envelope=pubsub")


def firehose(
    node: Node,
    events: list[Event],
    request_id: str = "",
    key: str = "",
    compress: bool = False,
    clock: Callable[[], float] = time.time,
) -> requests.Response:
    """Also checks that the reply has the required form. Firehose takes any other reply for a status 500.

    `clock` is that of the node.
    """
    request_id, now = request_id or str(uuid.uuid4()), int(clock() * 1000)
    records = [{"data": encoded(event)} for event in events]
    body = json.dumps({"requestId": request_id, "timestamp": now, "records": records}).encode()
    headers = {
        "X-Amz-Firehose-Protocol-Version": "1.0",
        "X-Amz-Firehose-Request-Id": request_id,
        "X-Amz-Firehose-Source-Arn": "arn:aws:firehose:eu-central-1:123456789012:deliverystream/payments",
    }
    headers |= {"X-Amz-Firehose-Access-Key": key} if key else {}
    headers |= {"Content-Encoding": "gzip"} if compress else {}
    reply = post(node, gzip.compress(body, 1) if compress else body, headers)

    assert reply.headers["Content-Type"] == "application/json" and "Content-Encoding" not in reply.headers
    assert int(reply.headers["Content-Length"]) == len(reply.content) <= FIREHOSE_REPLY_BYTES_MAX
    answer = reply.json()
    assert answer.keys() == {"requestId", "timestamp"} | (set() if reply.status_code == 200 else {"errorMessage"})
    assert answer["requestId"] == request_id and now <= answer["timestamp"] <= clock() * 1000
    # After a 413, Firehose would discard the records.
    assert reply.status_code != 413
    return reply
