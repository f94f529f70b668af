"""Payments that look up a price in a table, the open orders of their user, and that user's previous payment."""

import json

from confluent_kafka.admin import NewPartitions

from derived_shop import NO_REPAIR, await_repair, client_of, listing, now, summary
from kafka_topics import Topic
from list_shop import merged
from servers import PATIENCE_SECONDS, WAIT, until

PAYMENTS = """project: shop
entities: { user: { join_keys: [user] }, item: { join_keys: [item] } }
sources:
  payments:
    kafka: { topic: TOPIC_payments }
    format: json
    fields: { user: user, item: item, amount: { path: amount, type: int } }
    event_timestamp: ts
feature_views:
  latest: { entity: user, source: payments, features: { amount: { last: amount, window: 30d } } }
"""
PRICES = """tables:
  prices:
    entity: item
    kafka: { topic: TOPIC_prices }
    format: json
    fields: { item: { from: key }, price: { path: price, type: int } }
"""
ORDERS = """sources:
  orders:
    kafka: { topic: TOPIC_orders }
    format: json
    row_key: [id]
    fields: { id: { from: key }, user: user, status: status }
    event_timestamp: ts
    slack: 1h
feature_views:
  ordered:
    entity: user
    source: orders
    features: { open: { count: true, where: status == "open", window: lifetime } }
"""


def looking_up(view, result, **keys):
    """A derived source whose view `found` has the sum of the looked-up values."""
    source = {"from": "payments", "with": {"other": {"view": view} | keys}, "fields": {"value": f"other.{result}"}}
    found = {"entity": "user", "source": "enriched", "features": {"total": {"sum": "value", "window": "30d"}}}
    return {"sources": {"enriched": source}, "feature_views": {"found": found}}


def payment(time, item="tea", amount=1, **record):
    value = {"user": "u1", "item": item, "amount": amount, "ts": time}
    return {"value": json.dumps(value), "timestamp": time} | record


def price(item, value, time=None, **record):
    return {"key": item, "value": value and json.dumps({"price": value}), "timestamp": time or now()} | record


def order(id, status="open", time=None, **record):
    value = {"user": "u1", "status": status, "ts": time or now() - 60_000}
    return {"key": str(id), "value": status and json.dumps(value)} | record


def grow(topic, partitions):
    admin = topic.admin()
    admin.create_partitions([NewPartitions(topic.name, partitions)])[topic.name].result()
    until("the topic has grown", lambda: len(admin.list_topics(timeout=60).topics[topic.name].partitions) == partitions)
    topic.partitions = partitions


class PricedPayments:
    def __init__(self, servers, kafka):
        self.servers, self.kafka = servers, kafka
        self.payments, self.prices, self.orders = (Topic(kafka, config={"retention.ms": "-1"}) for _ in range(3))
        self.store = f"file://{servers.path('store')}"

    def define(self, *parts):
        text = merged(PAYMENTS, *parts)
        for name in ("payments", "prices", "orders"):
            text = text.replace(f"TOPIC_{name}", getattr(self, name).name)
        self.file = self.servers.write("definitions.yaml", text)
        return self.file

    def flags(self, *parts):
        return ["--definitions", self.define(*parts), "--brokers", self.kafka.address, "--store", self.store]

    def start(self, *parts, repairs=True, **options):
        flags = [*self.flags(*parts), "--ranges", 4, *([] if repairs else NO_REPAIR)]
        self.node = self.servers.node(*flags, **options).ready()
        return self.node

    def apply(self, *parts):
        """Returns all that the command has printed."""
        done = self.node.command("apply", self.define(*parts), *WAIT)
        return done.stdout + done.stderr

    def sync(self, table, *flags):
        return self.node.json("tables", "sync", table, *flags, *WAIT)[0]["tables"][0]

    def write_history(self):
        with client_of(self.node) as client:
            client._write_history(PATIENCE_SECONDS)

    def warnings(self, name):
        return " ".join(listing(self.node, name)["warnings"])

    def read(self, view, key="user=u1"):
        """The view's only value, and its flags."""
        [reply] = self.node.json("get", view, key)
        [(name, value)] = reply["features"].items()
        return value, reply.get("flags", {}).get(name, [])

    def found(self):
        summary(self.node)
        return self.read("found")

    def repaired(self):
        await_repair(self.node)
        return self.read("found")

    def refilled(self):
        self.node.command("apply", self.file, "--refill", "enriched", *WAIT)
        return self.read("found")
