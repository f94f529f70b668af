"""Payments and clicks on two topics, for scenarios in which one of them is lost."""

import json

import yaml

from kafka_topics import Topic, millis
from list_shop import merged
from servers import WAIT, json_lines, until

DEFINITIONS = """project: shop
entities: { user: { join_keys: [user] } }
sources:
  payments: { kafka: { topic: payments }, format: json, fields: { user: user }, event_timestamp: ts }
  clicks: { kafka: { topic: clicks }, format: json, fields: { user: user }, event_timestamp: ts }
feature_views:
  paid: { entity: user, source: payments, missing: empty, features: { n: { count: true, window: 1d } } }
  clicked: { entity: user, source: clicks, missing: empty, features: { n: { count: true, window: 1d } } }
"""
HISTORY = ["--history-every", "1s", "--garbage-age", "5s"]
USERS = [f"u{number}" for number in range(20)]


class TwoTopics:
    def __init__(self, servers, kafka, *parts):
        self.servers, self.kafka = servers, kafka
        self.payments, self.clicks = (Topic(kafka, 2, name=name) for name in ("payments", "clicks"))
        self.text = merged(DEFINITIONS, *parts)
        self.file = servers.write("definitions.yaml", self.text)
        self.folder = servers.path("store")

    def flags(self, store=None):
        store = store or f"file://{self.folder}"
        return ["--definitions", self.file, "--brokers", self.kafka.address, "--store", store, "--ranges", 8]

    def node(self, *flags, **options):
        return self.servers.node(*self.flags(), *flags, **options).ready()

    def changed(self, *parts, without=()):
        """A file with other definitions. `without` names sources and views."""
        definitions = yaml.safe_load(merged(self.text, *parts))
        for kind in ("sources", "feature_views"):
            definitions[kind] = {name: it for name, it in definitions[kind].items() if name not in without}
        return self.servers.write("changed.yaml", yaml.safe_dump(definitions))


def send(topic, users=USERS, **options):
    topic.produce([{"key": user, "value": json.dumps({"user": user, "ts": millis(-1)})} for user in users], **options)


def read(node, view, *flags, user="u1"):
    """The count, or the error."""
    done = node.command("get", view, f"user={user}", "-o", "json", *flags, check=False)
    return done.stderr if done.returncode else json_lines(done.stdout)[0]["features"]["n"]


def is_partial(node, view, feature="n", user="u1"):
    [reply] = node.json("get", view, f"user={user}")
    return "partial_coverage" in reply.get("flags", {}).get(feature, [])


def state_of(node, source):
    """The entry of `featuregrid sources` for the newest source of that name."""
    return [it for it in node.json("sources") if it["name"] == source][-1]


def await_state(node, source, state):
    until(f"`{source}` is {state}", lambda: state_of(node, source)["state"] == state)


def resume(node, *arguments):
    """What the command has found in the partitions."""
    [result] = node.json("sources", "resume", *arguments)
    return {partition["basis"] for source in result["sources"] for partition in source["partitions"]}


def refusal(node, *arguments):
    done = node.command(*arguments, check=False)
    assert done.returncode, done.stdout
    return done.stdout + done.stderr


def await_count(node, view, count, *flags):
    until(f"`{view}` counts {count}", lambda: all(read(node, view, *flags, user=it) == count for it in USERS[:4]))


def await_fault(node, words):
    until("the fault is reported", lambda: any(words in it["waiting_for"] for it in node.status()["obstacles"]))


def erase(node, user):
    """Waits until the erasure is complete, and returns its warnings."""
    warnings = node.command("erase", f"user={user}", "--yes", "--timeout", "5m").stderr
    node.command("erase", "status", *WAIT)
    return warnings
