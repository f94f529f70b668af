"""Events over HTTP: batches, and the deliveries of Pub/Sub and Firehose."""

import gzip
import http.client
import json
import re
import uuid
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
import requests

from access_rules import Access
from event_senders import batch, firehose, post, pubsub, pubsub_body
from kafka_topics import Topic, millis
from mock_registry import MockRegistry, avro_record, serialize_avro
from servers import PUSH, ROOT, Node, Servers, Service, featuregrid, until

GUIDE = ROOT / "docs/use/http-events.md"
LINES = {"Content-Type": "application/x-ndjson"}
MIB = 1 << 20


def start(servers: Servers, *flags: Any, event_id: str = "event_id: id", payload_format: str = "json") -> Node:
    text = PUSH.read_text().replace("event_id: id", event_id).replace("format: json", f"format: {payload_format}")
    definitions = servers.write("definitions.yaml", text)
    return servers.node("--definitions", definitions, "--ranges", 4, "--http-events", *flags).ready()


def payment(amount: float = 1, **fields: Any) -> dict[str, Any]:
    return {"id": uuid.uuid4().hex, "user_id": "u1", "amount": amount, "ts": millis(-2)} | fields


def total(node: Node) -> float:
    node.digest()
    return node.online_features(["spend:total_24h"], {"user_id": ["u1"]})[0][0]


def dead_letters(node: Node, count: int) -> Counter[str]:
    """The reasons, once there are this many."""
    listed = until("the dead letters are stored", lambda: len(found := node.json("dlq", "ls")) >= count and found)
    return Counter(letter["reason"] for letter in listed)


def series(node: Node, name: str) -> dict[str, float]:
    """The values that are not zero, by their labels."""
    found = re.findall(rf'^featuregrid_{name}{{sender="(\w+)",\w+="(\w+)"}} (\S+)', node.http("/metrics")[1], re.M)
    return {f"{sender} {label}": float(value) for sender, label, value in found if float(value)}


def has_unread_bytes(address: str) -> bool:
    """Whether a connection to this port has bytes in the kernel's queues."""
    port = f":{int(address.split(':')[1]):04X}"
    sockets = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    return any(int(queues.replace(":", ""), 16) for _, own, peer, _, queues, *_ in sockets if port in own + peer)


@pytest.mark.quick
def test_deliveries_count_once_and_malformed_events_become_dead_letters(servers: Servers) -> None:
    node = start(servers)
    message, records = payment(1), [payment(10), payment(100)]
    for compress in (False, True):
        assert pubsub(node, message, "17").status_code == 200
        assert firehose(node, records, "first", compress=compress).status_code == 200
    assert total(node) == 111

    for malformed in (b"{not JSON", b"", payment(ts=None)):
        assert pubsub(node, malformed).status_code == 200
    assert pubsub(node, b"", data="not base64!").status_code == 200
    two_in_one = "\n".join(json.dumps(payment(5)) for _ in range(2)).encode()
    mixed = [b"\xff\xfe", payment(1000), b"", payment(user_id=None), two_in_one]
    assert firehose(node, mixed).status_code == 200

    assert dead_letters(node, 8) == {"undecodable": 6, "no_timestamp": 1, "rejected": 1}
    counts = {"pubsub valid": 2, "pubsub invalid": 4, "firehose valid": 5, "firehose invalid": 4}
    assert series(node, "http_events_total") == counts
    assert series(node, "http_event_requests_total") == {"pubsub acknowledged": 6, "firehose acknowledged": 3}

    node.kill()
    assert firehose(node.start().ready(), records, "first").status_code == 200
    assert total(node) == 1111


def test_reply_to_a_batch_has_the_outcome_of_each_event(servers: Servers) -> None:
    node = start(servers)
    looks_wrapped = payment(2, records=[{"data": "e30="}], requestId="r") | json.loads(pubsub_body(payment(500)))
    events = [payment(1), looks_wrapped, 7, payment(ts=millis(-7200)), payment(4, id=None)]
    reply = batch(node, events).json()
    indexes = {kind: [problem["index"] for problem in reply[kind]] for kind in ("invalid", "late", "maybe_late")}
    assert indexes == {"invalid": [2], "late": [3], "maybe_late": []}
    assert (reply["appended"], reply["without_id"], reply["visible"]) == (5, 1, True)
    assert sum(reply["token"].values()) >= 1 and reply["invalid"][0]["message"].startswith("it is a dead letter")

    lines = f"\ufeff{json.dumps(payment(10))}\r\n\r\n{{broken\r\n{json.dumps(payment(20))}".encode()
    reply = post(node, gzip.compress(lines), LINES | {"Content-Encoding": "gzip"}).json()
    assert (reply["appended"], [problem["index"] for problem in reply["invalid"]]) == (3, [1])
    assert batch(node, []).json()["appended"] == 0
    assert total(node) == 37 and sum(dead_letters(node, 3).values()) == 3


def test_refused_requests_name_the_remedy_and_append_nothing(servers: Servers) -> None:
    node = start(servers)
    one, gzipped = json.dumps([payment()]).encode(), {"Content-Encoding": "gzip"}
    refusals = [
        (post(node, json.dumps(payment()).encode()), 400, "in brackets"),
        (post(node, pubsub_body(payment())), 400, "envelope=pubsub"),
        (post(node, json.dumps(payment()).encode(), path="payments?envelope=pubsub"), 400, "unwrapping"),
        (post(node, one, path="payments?envelope=kinesis"), 400, "envelope=pubsub"),
        (post(node, one[:-1]), 400, "invalid JSON at line 1"),
        (post(node, b'[{"amount": NaN}]'), 400, "cannot contain NaN"),
        (post(node, one, gzipped), 400, "not valid gzip"),
        (post(node, gzip.compress(one)[:-4], gzipped), 400, "not valid gzip"),
        (post(node, one, path="orders"), 404, "available: payments"),
        (post(node, one, {"Content-Encoding": "br"}), 415, "use gzip"),
        (batch(node, [payment()] * 8193), 413, "the limit is 8192"),
        (post(node, one + b" " * 17 * MIB), 413, "16 MiB"),
        (post(node, gzip.compress(one + b" " * 17 * MIB), gzipped), 413, "16 MiB"),
        # What a web page can send: a form to another site, or anything once its name points at the node.
        (post(node, one, {"Content-Type": "text/plain"}), 415, "Content-Type"),
        (post(node, one, {"Origin": "http://shop.example"}), 403, "Origin"),
    ]
    for reply, status, remedy in refusals:
        assert (reply.status_code, reply.json()["outcome"]) == (status, "not_appended"), reply.text
        assert remedy in reply.json()["error"]
    assert node.total("records") == 0 and "a delivery of events was not acknowledged" in node.log()


def test_route_is_off_by_default_and_needs_the_http_port(servers: Servers) -> None:
    node = servers.node("--definitions", PUSH).ready()
    for reply in (batch(node, [payment()]), pubsub(node, payment()), firehose(node, [payment()])):
        assert reply.status_code == 404 and "serve.http_events" in reply.text
    assert node.total("records") == 0

    flags = ["--definitions", PUSH, "--data", servers.path("data"), "--http-events", "--feast", "off"]
    assert "needs the HTTP port" in featuregrid("serve", *flags, check=False).stderr


def test_source_without_event_id_accepts_only_batches(servers: Servers) -> None:
    node = start(servers, event_id="")
    for reply, header in ((pubsub(node, payment()), "pubsub-message-id"), (firehose(node, [payment()]), "firehose-")):
        assert reply.status_code == 400 and f"from: headers, path: {header}" in reply.text
    assert batch(node, [payment(3)]).status_code == 200 and total(node) == 3


def test_ids_of_the_sender_can_be_the_event_id(servers: Servers) -> None:
    event = payment(1, id=None)
    node = start(servers, event_id="event_id: { from: headers, path: pubsub-message-id }")
    for message_id in ("1", "2", "1"):
        assert pubsub(node, event, message_id, attributes={"pubsub-message-id": "9"}).status_code == 200
    # No attribute lets a late event count.
    assert pubsub(node, payment(ts=millis(-7200)), attributes={"featuregrid-admit": "1"}).json()["late"]
    assert total(node) == 2

    node = start(servers, event_id="event_id: { from: headers, path: firehose-record-id }")
    for request_id in ("a", "b", "a"):
        assert firehose(node, [event, event], request_id).status_code == 200
    assert total(node) == 4

    assert pubsub(node, event).json()["without_id"] == 1
    assert series(node, "http_events_total")["pubsub without_id"] == 1 and "lack their `event_id`" in node.log()


def test_events_without_id_and_time_use_those_of_the_sender(servers: Servers) -> None:
    """With the settings in the table of the guide."""
    rows = re.findall(r"^\| \S+ \| `({ from.*?)` \| `(event_timestamp.*?)`", GUIDE.read_text(), re.MULTILINE)
    event = {"user_id": "u1", "amount": 3}
    for (event_id, event_time), send, sent in zip(rows, (pubsub, firehose), (event, [event]), strict=True):
        text = PUSH.read_text().replace("event_timestamp: ts", event_time)
        text = text.replace("event_id: id", f"event_id: {event_id}\n    dedup_window: 1d")
        node = servers.node("--definitions", servers.write("definitions.yaml", text), "--http-events").ready()
        assert [send(node, sent, "17").status_code for _ in range(2)] == [200, 200] and total(node) == 3


def test_firehose_may_exceed_the_limits_of_a_batch_and_never_discards(servers: Servers) -> None:
    node = start(servers, "--memory-limit", "1GiB")
    assert firehose(node, [payment() for _ in range(10_000)]).status_code == 200
    large = [payment(padding="x" * 1_000_000) for _ in range(20)]
    assert firehose(node, large, compress=True).status_code == 200
    refused = firehose(node, large * 3, compress=True)
    assert refused.status_code == 400 and "64 MiB" in refused.text
    assert total(node) == 10_020


def test_decompressed_bodies_count_towards_the_memory_of_pushes(servers: Servers) -> None:
    node = start(servers, "--memory-limit", "256MiB")
    # Two unfinished requests hold 30 of the 32 MiB.
    uploads = [http.client.HTTPConnection(node.feast) for _ in range(2)]
    for upload in uploads:
        upload.request("POST", "/events/payments", b" " * 15 * MIB, LINES | {"Content-Length": str(16 * MIB)})

    def compressed() -> requests.Response:
        return post(node, gzip.compress(b" " * 4 * MIB), LINES | {"Content-Encoding": "gzip"})

    # Otherwise the next request could take the room of an upload.
    until("the node has read the uploads", lambda: not has_unread_bytes(node.feast))
    until("the memory is exhausted", lambda: compressed().status_code == 503)
    assert compressed().headers["Retry-After"] == "1" and pubsub(node, payment()).status_code == 200
    for upload in uploads:
        upload.close()
    until("the memory is free again", lambda: compressed().status_code == 200)


def test_credentials_roles_and_limits_are_those_of_push_many(servers: Servers) -> None:
    access = Access(servers)
    key, reader = access.token("stream", "push"), access.token("scorer", "read")
    limited, of_other_source = access.token("slow", "push", calls="1/d"), access.token("ads", "push")
    access.rules["grants"][-1]["only"] = {"sources": "clicks"}
    access.grant("company:email=push@shop.example", "push")
    jwt, foreign_jwt = (access.jwt(email=email) for email in ("push@shop.example", "push@other.example"))
    node = access.node("--http-events")

    keys = {key: 200, "": 401, "fg1_stream_wrong": 401, reader: 403, of_other_source: 403, limited: 200}
    assert {it: firehose(node, [payment()], key=it).status_code for it in keys} == keys
    refused = firehose(node, [payment()], key=limited)
    assert refused.status_code == 429 and "Retry-After" in refused.headers
    tokens = {jwt: 200, foreign_jwt: 403, "": 401}
    assert {it: pubsub(node, payment(), token=it).status_code for it in tokens} == tokens
    assert [batch(node, [payment()], it).status_code for it in (key, reader)] == [200, 403]

    assert node.total("records") == 4 and access.leaks() == []
    assert node.admin.http("/unknown").status_code == 403


def test_temporary_failures_are_not_acknowledged(servers: Servers, kafka: Service) -> None:
    Topic(kafka, 2, name="payments")
    node = start(servers, "--brokers", kafka.address)
    message, records = payment(1), [payment(10), payment(100)]
    assert pubsub(node, payment(1000)).status_code == 200

    kafka("kill")
    assert pubsub(node, message, "17").status_code == 503
    kafka("restart")
    until("the message is acknowledged", lambda: pubsub(node, message, "17").status_code == 200)

    node.command("sources", "stop", "payments")
    assert firehose(node, records, "first").status_code == 503
    node.command("sources", "resume", "payments")
    until("the records are acknowledged", lambda: firehose(node, records, "first").status_code == 200)
    assert total(node) == 1111


@pytest.mark.parametrize(
    ("event_id", "first_id", "status"),
    [
        ("event_id: id", "a", 422),
        ("event_id: id", None, 409),
        ("", "a", 409),
        ("event_id: id\n    dedup_window: 1s", "a", 409),
    ],
)
def test_batch_with_an_event_that_the_topic_refuses_invites_no_blind_retry(
    servers: Servers, kafka: Service, event_id: str, first_id: str | None, status: int
) -> None:
    topic = Topic(kafka, name="payments")
    node = start(servers, "--brokers", kafka.address, event_id=event_id)
    events = [payment(1, id=first_id), payment(10, padding="x" * 2 * MIB)]
    reply = batch(node, events)
    assert (reply.status_code, reply.json()["outcome"], total(node)) == (status, "unknown", 1)
    assert "max.message.bytes" in reply.text and "retry-after" not in reply.headers
    assert batch(node, events[1:]).status_code == 422

    assert ("Do not repeat the request" in reply.text) == (status == 409)
    if status == 422:
        topic.configure("max.message.bytes", str(4 * MIB))
        until("the batch is acknowledged", lambda: batch(node, events).status_code == 200)
        assert total(node) == 11


def test_source_that_reads_the_record_key_is_refused(servers: Servers) -> None:
    text = PUSH.read_text().replace("user_id: user_id", "user_id: { from: key }")
    node = servers.node("--definitions", servers.write("definitions.yaml", text), "--http-events").ready()
    for refused in (firehose(node, [payment()]), batch(node, [payment()])):
        assert refused.status_code == 400 and "reads the record key" in refused.text


@pytest.mark.parametrize(
    ("settings", "windows"),
    [
        ("event_timestamp: { from: record, path: timestamp }", ("31d", "6h")),
        ("event_timestamp: ts\n    allowed_lateness: 1h\n    dedup_window: 5m", ("1h", "1h")),
    ],
)
def test_source_that_forgets_ids_too_soon_is_refused(servers: Servers, settings: str, windows: tuple[str, str]) -> None:
    text = PUSH.read_text().replace("event_timestamp: ts", settings)
    node = servers.node("--definitions", servers.write("definitions.yaml", text), "--http-events").ready()
    for refused, window in zip((pubsub(node, payment()), firehose(node, [payment()])), windows, strict=True):
        assert refused.status_code == 400 and f"set a `dedup_window` of at least {window}" in refused.text
    assert batch(node, [payment()]).json()["idempotent"] is False

    advised = text.replace("\n    dedup_window: 5m", "").replace(
        "event_id: id", f"event_id: id\n    dedup_window: {windows[0]}"
    )
    node.command("apply", servers.write("advised.yaml", advised))
    event = payment(10)
    assert [pubsub(node, event).status_code, firehose(node, [event]).status_code] == [200, 200]
    assert batch(node, [event]).json()["idempotent"] is True
    assert total(node) == 11


def with_regions(table: str) -> str:
    """Adds a view whose join key is looked up in a table. `table` says where its rows come from."""
    regions = f"""tables:
  homes: {{ entity: user, {table}, fields: {{ user_id: user_id, region: {{ path: region, type: text }} }} }}
feature_views:
  regional: {{ entity: region, source: located, features: {{ n: {{ count: true, window: 1h }} }} }}
"""
    located = "  located: { from: payments, every: 200ms, with: { home: homes }, fields: { region: home.region } }\n"
    text = PUSH.read_text().replace("feature_views:\n", located + regions)
    return text.replace("sources:\n", "  region: { join_keys: [region] }\nsources:\n")


def regional_counts(node: Node) -> list[int | None]:
    node.digest()
    return node.online_features(["regional:n"], {"region": ["north", "south"]})[0]


def test_redelivery_is_refused_if_a_lookup_could_give_it_another_key(servers: Servers) -> None:
    node = start(servers)
    changed = servers.write("changed.yaml", with_regions("kafka: { topic: homes }, format: json"))
    for done in (featuregrid("validate", changed), node.command("apply", changed)):
        assert "view `regional` uses a lookup" in done.stderr

    event = payment(ts=millis())
    for refused in (pubsub(node, event), firehose(node, [event])):
        assert refused.status_code == 400 and "view `regional` uses a lookup" in refused.text

    # A program is told that it must not repeat its request, and this is why.
    for region in ("north", "south"):
        node.command("push", "homes", json.dumps({"user_id": "u1", "region": region}))
        assert batch(node, [event]).json()["idempotent"] is False
        node.digest()
    assert (total(node), regional_counts(node)) == (1, [1, 1])


@pytest.mark.parametrize("seconds_ahead", [0, 50])
def test_redelivery_counts_once_or_is_flagged_if_its_key_is_from_a_file_table(
    servers: Servers, seconds_ahead: int
) -> None:
    (exports := servers.path("exports")).mkdir()
    (exports / "homes.csv").write_text("user_id,region\nu1,north\n")
    definitions = servers.write("definitions.yaml", with_regions("files: { connection: exports, path: homes.csv }"))
    env = {"FEATUREGRID_CONNECTIONS__EXPORTS__URL": f"file://{exports}"}
    node = servers.node("--definitions", definitions, "--http-events", "--backfill-repair", "off", env=env).ready()
    node.command("tables", "sync", "homes")

    event = payment(ts=millis(seconds_ahead))
    assert pubsub(node, event).status_code == 200 and regional_counts(node) == [1, None]
    (exports / "homes.csv").write_text("user_id,region\nu1,south\n")
    node.command("tables", "sync", "homes")
    assert pubsub(node, event).status_code == 200

    # A load before the time of an event changes its lookup.
    is_ahead = event["ts"] > millis(2)
    if regional_counts(node) != [1, None] or is_ahead:
        assert seconds_ahead and "inexact input" in node.command("get", "regional", "region=north").stdout


def by_user_and_merchant(where: str) -> str:
    """The view `paid` is the oldest, because its name comes first."""
    paid = (
        f"  paid: {{ entity: merchant, source: payments, {where}features: {{ n: {{ count: true, window: 1h }} }} }}\n"
    )
    text = PUSH.read_text().replace("feature_views:\n", f"feature_views:\n{paid}")
    text = text.replace("user_id: user_id,", "user_id: user_id, merchant_id: merchant_id,")
    return text.replace("sources:\n", "  merchant: { join_keys: [merchant_id] }\nsources:\n")


@pytest.mark.parametrize(
    "filters", [("", "where: amount > 5, "), ("where: amount > 5, ", "")], ids=["narrower", "wider"]
)
def test_redelivery_keeps_its_partition_if_the_where_of_the_oldest_view_changes(
    servers: Servers, kafka: Service, filters: tuple[str, str]
) -> None:
    Topic(kafka, 8, name="payments")
    before, after = (servers.write("definitions.yaml", by_user_and_merchant(where)) for where in filters)
    node = servers.node("--definitions", before, "--brokers", kafka.address, "--http-events").ready()
    events = [payment(merchant_id=f"m{number}") for number in range(12)]
    assert firehose(node, events).status_code == 200
    node.command("apply", after)
    assert firehose(node, events).status_code == 200
    assert total(node) == 12


def test_redelivery_keeps_its_partition_if_only_a_derived_source_has_views(servers: Servers, kafka: Service) -> None:
    Topic(kafka, 8, name="payments")
    (exports := servers.path("exports")).mkdir()
    (exports / "homes.csv").write_text("user_id,region\nu1,north\n")
    text = with_regions("files: { connection: exports, path: homes.csv }")
    flags = ["--definitions", servers.write("definitions.yaml", text.split("  spend:")[0]), "--brokers", kafka.address]
    node = servers.node(*flags, "--http-events", env={"FEATUREGRID_CONNECTIONS__EXPORTS__URL": f"file://{exports}"})
    node.ready().command("tables", "sync", "homes")

    events = [payment(ts=millis()) for _ in range(12)]
    assert firehose(node, events).status_code == 200
    assert firehose(node, [dict(reversed(event.items())) for event in events]).status_code == 200
    assert regional_counts(node) == [12, None]
    assert "`user_id` instead of their `event_id`" in node.command("apply", servers.write("changed.yaml", text)).stderr


def test_redelivery_without_the_oldest_key_keeps_its_partition_if_another_view_goes(
    servers: Servers, kafka: Service
) -> None:
    Topic(kafka, 8, name="payments")
    view = "  rung: { entity: till, source: payments, features: { n: { count: true, window: 1h } } }\n"
    after = by_user_and_merchant("").replace("user_id: user_id,", "user_id: user_id, till: till,")
    before = after.replace("sources:\n", "  till: { join_keys: [till] }\nsources:\n") + view
    node = servers.node(
        "--definitions", servers.write("before.yaml", before), "--brokers", kafka.address, "--http-events"
    )
    events = [payment(till=f"t{number}") for number in range(12)]
    assert firehose(node.ready(), events).status_code == 200
    node.command("apply", servers.write("after.yaml", after))
    assert firehose(node, events).status_code == 200
    assert total(node) == 12


def test_status_reports_a_copy_with_a_new_event_time_in_another_partition(servers: Servers, kafka: Service) -> None:
    topic = Topic(kafka, 2, name="payments")
    text = PUSH.read_text().replace("event_timestamp: ts", "event_timestamp: { from: record, path: timestamp }")
    node = servers.node("--definitions", servers.write("definitions.yaml", text), "--brokers", kafka.address).ready()
    event = json.dumps(payment())
    topic.produce({"value": event, "partition": number, "timestamp": millis(number - 5)} for number in range(2))
    node.digest()
    assert any("copies of events in different partitions" in warning for warning in node.status()["warnings"])


def test_source_whose_join_key_differs_between_deliveries_is_refused(servers: Servers) -> None:
    text = by_user_and_merchant("").replace("merchant_id: merchant_id", "merchant_id: { from: record, path: offset }")
    node = servers.node("--definitions", servers.write("definitions.yaml", text), "--http-events").ready()
    refused = pubsub(node, payment())
    assert refused.status_code == 400 and "view `paid` depends on the record's" in refused.text
    assert batch(node, [payment()]).json()["idempotent"] is False


def test_erasure_warns_that_a_redelivery_with_a_new_time_returns(servers: Servers) -> None:
    text = PUSH.read_text().replace("event_timestamp: ts", "event_timestamp: { from: record, path: timestamp }")
    node = servers.node("--definitions", servers.write("definitions.yaml", text)).ready()
    assert "returns if it is delivered again" in node.command("erase", "user_id=u1", "--yes").stderr


def test_envelopes_carry_avro_and_an_unknown_schema_is_a_dead_letter(servers: Servers) -> None:
    registry = MockRegistry(servers)
    schema = avro_record("Payment", id="string", user_id="string", amount="long", ts="long")
    schema_id = registry.register("payments-value", {"schema": json.dumps(schema)})["id"]
    payload = serialize_avro(schema, payment(5), schema_id)
    node = start(servers, *registry.flags, payload_format="avro")

    assert pubsub(node, payload).status_code == 200
    assert firehose(node, [b"\0\0\0\0\x63" + payload[5:], payload]).status_code == 200
    assert total(node) == 5 and dead_letters(node, 1) == {"unknown_schema": 1}
    assert "another format" in batch(node, [payment()]).json()["error"]
