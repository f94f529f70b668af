"""Definitions with one source `s` and one view `v` of the key `user`, and what `eval` or a node makes of them."""

import base64
import json
import time
from dataclasses import dataclass

from servers import featuregrid, json_lines

NOON = "2026-01-15T12:00:00Z"
AMOUNT = {"amount": {"path": "amount", "type": "int"}}
FIELDS = {"user": {"path": "user", "type": "text"}} | AMOUNT
SPEND = {"spend": {"sum": "amount", "window": "1h"}}


def definitions(features=SPEND, where=None, sinks=None, **source):
    """The keywords are keys of the source. By default it is JSON, and has the time of its records."""
    source = {"kafka": {"topic": "s"}, "format": "json", "reading": 2, "fields": FIELDS} | source
    source.setdefault("event_timestamp", {"from": "record", "path": "timestamp"})
    view = {"entity": "user", "source": "s", "features": features} | ({"where": where} if where else {})
    parts = {"entities": {"user": {"join_keys": ["user"]}}, "sources": {"s": source}, "feature_views": {"v": view}}
    return json.dumps({"project": "shop"} | parts | ({"sinks": sinks} if sinks else {}), indent=1)


def last_values(fields, **source):
    """A feature with the last value of each field. The key is the header `user`."""
    features = {name: {"last": name, "window": "lifetime"} for name in fields}
    return definitions(
        features, fields={"user": {"from": "headers", "path": "user", "type": "text"}} | fields, **source
    )


@dataclass
class Evaluation:
    code: int
    rows: list
    messages: str

    def column(self, feature):
        assert self.code == 0, self.messages
        return [row["features"][feature] for row in self.rows]


def evaluate_files(*arguments, **options):
    done = featuregrid("eval", *arguments, check=False, **options)
    assert "panicked" not in done.stderr, done.stderr
    return Evaluation(done.returncode, json_lines(done.stdout), done.stderr)


def evaluate(servers, text, records, *flags, users=("u1",), as_of="2026-01-15T12:30:00Z", **options):
    """A record is a payload, as bytes or a JSON value, or a pair of a payload and other members of a log record."""
    lines = []
    for offset, record in enumerate(records):
        payload, members = record if isinstance(record, tuple) else (record, {})
        is_binary = isinstance(payload, bytes)
        body = {"payload_base64": base64.b64encode(payload).decode()} if is_binary else {"payload": payload}
        lines.append({"offset": offset, "log_timestamp": NOON} | body | members)
    spine = servers.write_lines("spine.jsonl", [{"user": user, "as_of": as_of} for user in users])
    files = [servers.write("definitions.yaml", text), "--events", servers.write_lines("events.jsonl", lines)]
    return evaluate_files(*files, "--spine", spine, *flags, **options)


def read_back(servers, fields, payloads, *flags, env=None, **source):
    """A row for each payload, with the values of its fields."""
    users = [str(number) for number in range(len(payloads))]
    records = [(payload, {"headers": {"user": user}}) for user, payload in zip(users, payloads, strict=True)]
    return evaluate(servers, last_values(fields, **source), records, *flags, users=users, env=env)


def start_node(servers, text, *flags, connections=None, ranges=4, **options):
    settings = servers.write("node.yaml", json.dumps({"connections": connections} if connections else {}))
    files = ["--definitions", servers.write("definitions.yaml", text), "--config", settings]
    return servers.node(*files, "--ranges", ranges, *flags, **options)


def pay(node, user="u1", amount=1, *flags, age_seconds=0, **options):
    event = {"user": user, "amount": amount, "at": int(time.time()) - age_seconds}
    return node.command("push", "s", json.dumps(event), *flags, **options)


def sink(node, name):
    found = (it for it in node.json("sinks", check=False) if it["name"] == name)
    return next(found, {"sent": 0, "dead": 0, "last_error": ""})
