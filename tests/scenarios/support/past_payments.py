"""Seeded payments of the past months, and a comparison of a node's values with those of `eval` over all of them."""

import json
import random
import time
from datetime import UTC, datetime

from clusters import Cluster, balanced
from kafka_topics import Topic
from python_package import import_package
from servers import PATIENCE_SECONDS, WAIT, featuregrid, json_lines

DAY = 86_400
KEYS = 500
FIELDS = {"user": "user", "merchant": "merchant", "kind": "kind", "amount": {"path": "amount", "type": "int"}}
RECENT = {"recent": {"sum": "amount", "window": "1h"}}
LONG = RECENT | {
    "spend": {"sum": "amount", "window": "90d"},
    "payments": {"count": True, "window": "lifetime"},
    "latest": {"last": "amount", "window": "lifetime"},
}


def view(features, entity="user", source="payments", **more):
    return {"entity": entity, "source": source, "features": features} | more


def definitions(views, topics=("payments",), sinks=None, **source):
    """Each topic is a source of the same name. The keywords are keys of the sources."""
    source = {"format": "json", "reading": 2, "fields": FIELDS, "event_timestamp": "at", "event_id": "id"} | source
    source = {key: value for key, value in ({"allowed_lateness": "1h"} | source).items() if value is not None}
    document = {
        "project": "shop",
        "entities": {name: {"join_keys": [name]} for name in ("user", "merchant")},
        "sources": {name: {"kafka": {"topic": name}} | source for name in topics},
        "feature_views": views,
    }
    return json.dumps(document | ({"sinks": sinks} if sinks else {}), indent=1)


def iso(seconds):
    return datetime.fromtimestamp(seconds, UTC).isoformat().replace("+00:00", "Z")


def seconds_of(event):
    return datetime.fromisoformat(event["at"]).timestamp()


def payment(number, seconds, draw):
    return {
        "id": f"e{number}",
        "user": f"k{draw.randrange(KEYS)}",
        "merchant": f"k{draw.randrange(KEYS)}",
        "kind": draw.choice(["purchase", "purchase", "refund"]),
        "amount": draw.randint(1, 999),
        "tip": draw.randint(0, 9),
        "at": iso(seconds),
    }


class PastPayments:
    """`events` are in order of time, and end before `as_of`. One in fifty is followed by a retry."""

    def __init__(self, servers, count, days):
        self.servers = servers
        self.as_of = int(time.time()) // 60 * 60 - 600
        self.random = random.Random(1)
        self.events = []
        for number in range(count):
            event = payment(number, self.as_of - days * DAY + days * DAY * number // count, self.random)
            self.events += [event] * (2 if self.random.random() < 0.02 else 1)

    def ago(self, days):
        return self.as_of - int(days * DAY)

    def between(self, start=0, end=None):
        return [it for it in self.events if start <= seconds_of(it) < (end or self.as_of)]

    def file(self, views, **options):
        return self.servers.write("definitions.yaml", definitions(views, **options))

    def produce(self, topic, events=None, batch_days=10):
        """The log timestamps are rounded up, so that the event history has a file for every `batch_days`."""

        def record(event):
            days = (self.as_of - seconds_of(event)) // (batch_days * DAY) * batch_days if batch_days else None
            logged = seconds_of(event) if days is None else self.ago(days)
            return {"value": json.dumps(event), "key": event["user"], "timestamp": int(logged * 1000)}

        topic.produce(map(record, self.events if events is None else events))

    def topic(self, kafka, events=None, name="payments", **options):
        topic = Topic(kafka, 2, {"retention.ms": "-1"}, name)
        self.produce(topic, events, **options)
        return topic

    def cluster(self, kafka, s3, file, *flags, **options):
        """Three nodes that have read the topic."""
        self.store = f"{s3.url}/shop"
        flags = ["--definitions", file, "--brokers", kafka.address, "--store", self.store, "--ranges", 16, *flags]
        cluster = Cluster(self.servers, *flags, **options)
        balanced(cluster)
        cluster[0].digest()
        return cluster

    def expected(self, file, events=None, source="payments"):
        rows = [{"user": f"k{key}", "merchant": f"k{key}", "as_of": iso(self.as_of)} for key in range(KEYS)]
        spine = self.servers.write_lines("spine.jsonl", rows)
        events = self.servers.write_lines("events.jsonl", self.events if events is None else events)
        return json_lines(featuregrid("eval", file, "--events", f"{source}={events}", "--spine", spine).stdout)

    def served(self, node, views):
        package = import_package()
        keys = [{"user": f"k{key}", "merchant": f"k{key}"} for key in range(KEYS)]
        with package.Client(node.address, timeout=60) as client:
            return list(client.get(list(views), keys, as_of=datetime.fromtimestamp(self.as_of, UTC)))

    def partial(self, node, views):
        """The features that have partial coverage for some key."""
        return {
            name for row in self.served(node, views) for name, flags in row.flags.items() if "partial_coverage" in flags
        }

    def differing(self, nodes, file, views=None, **options):
        """Counts the values that differ from the expected ones or have a flag. A key without events counts as null."""
        views = views or json.loads(file.read_text())["feature_views"]
        expected = self.expected(file, **options)
        count = 0
        for node in nodes:
            node.digest()
            served = self.served(node, views)
            assert all(any(row[name] for row in served) for name in served[0] if "recent" not in name)
            for row, wanted in zip(served, expected, strict=True):
                count += sum(
                    (row[name] or None) != (wanted["features"][name] or None) or bool(row.flags[name]) for name in row
                )
        return count


def write_history(cluster):
    cluster[0].command("snapshot", "wait", *WAIT)
    package = import_package()
    with package.Client(cluster[0].address, timeout=PATIENCE_SECONDS) as client:
        client._write_history(PATIENCE_SECONDS)


def refused(node, *arguments):
    """The message of a command that must fail and change nothing."""
    before = node.digest(), node.command("definitions").stdout
    done = node.command(*arguments, check=False)
    assert done.returncode == 1 and "panicked" not in done.stderr, done.stdout + done.stderr
    assert (node.digest(), node.command("definitions").stdout) == before
    return done.stderr
