"""Orders in a database, their changes as Debezium publishes them, and nodes that aggregate the current rows."""

import json
import random
from dataclasses import dataclass

import fastavro

from clusters import Cluster, balanced, running
from derived_shop import DAY, MINUTE, SECOND, now, text_of, with_flags
from kafka_topics import Topic
from list_shop import merged
from mock_registry import MockRegistry, avro_record, serialize_avro
from python_package import import_package
from servers import PATIENCE_SECONDS, WAIT, featuregrid, json_lines
from shop_tables import read

EXAMPLE = """project: shop
entities: { customer: { join_keys: [customer_id] } }
sources:
  orders:
    kafka: { topic: shop.public.orders }
    format: json
    reading: 2
    row_key: [order_id]
    delete_if: op == "d"
    fields:
      order_id: { from: key, path: id, type: int }
      op: op
      customer_id: after.customer_id
      status: after.status
      total: { path: after.total, type: decimal(2) }
    event_timestamp: after.created_at
feature_views:
  bought:
    entity: customer
    source: orders
    where: status != "cancelled"
    features:
      orders: { count: true, windows: [1h] }
      spend: { sum: total, windows: [1h, lifetime] }
      open: { count: true, where: status == "open", window: lifetime }
"""
VISITS = """project: shop
entities: { customer: { join_keys: [customer_id] } }
sources:
  visits: { kafka: { topic: visits }, format: json, fields: { customer_id: customer_id }, event_timestamp: ts }
feature_views:
  seen: { entity: customer, source: visits, features: { visits: { count: true, window: lifetime } } }
"""
CUSTOMERS, MERCHANTS = 500, 50
# The member `source` of Debezium's connector for PostgreSQL, which is a large part of each stored record.
ORIGIN = {"version": "3.0.0.Final", "connector": "postgresql", "name": "shop", "ts_ms": 1_768_478_400_000}
ORIGIN |= {"snapshot": "false", "db": "shop", "sequence": '["24023119","24023128"]', "schema": "public"}
ORIGIN |= {"table": "orders", "txId": 555, "lsn": 24_023_128}


def with_source(definitions=EXAMPLE, **keys):
    return merged(definitions, {"sources": {"orders": keys}})


def with_features(definitions=EXAMPLE, **features):
    return merged(definitions, {"feature_views": {"bought": {"features": features}}})


def without_row_key(definitions):
    document = json.loads(merged(definitions))
    source = document["sources"]["orders"]
    del source["row_key"], source["delete_if"], source["fields"]["order_id"]
    return merged(document)


@dataclass(frozen=True)
class Change:
    """Without `op`, it is a tombstone."""

    id: int
    op: str | None = None
    after: dict | None = None

    def key(self):
        return {"id": self.id}

    def envelope(self):
        return self.op and {"before": None, "after": self.after, "source": ORIGIN, "op": self.op}


class Orders:
    """The table of the database. Each statement returns its changes."""

    def __init__(self):
        self.now = now()
        self.random = random.Random(1)
        self.rows = {}

    def insert(self, id, total, age=10 * MINUTE, **columns):
        row = {"id": id, "customer_id": "c1", "merchant_id": "m1", "status": "open", "total": total, "items": 1}
        self.rows[id] = row | {"created_at": text_of(self.now - age)} | columns
        return [Change(id, "c", self.rows[id])]

    def update(self, id, **columns):
        self.rows[id] = self.rows[id] | columns
        return [Change(id, "u", self.rows[id])]

    def delete(self, id):
        del self.rows[id]
        return [Change(id, "d"), Change(id)]

    def snapshot(self):
        return [Change(id, "r", row) for id, row in self.rows.items()]

    def random_columns(self):
        draw = self.random
        age = draw.randrange(SECOND, draw.choice([10 * MINUTE, 200 * MINUTE, 3 * DAY, 60 * DAY, 400 * DAY]))
        return {
            # The last customers have so few orders that they sometimes lose all.
            "customer_id": f"c{min(draw.randrange(CUSTOMERS), draw.randrange(CUSTOMERS))}",
            "merchant_id": f"m{draw.randrange(MERCHANTS)}",
            "status": draw.choice(["open", "paid", "paid", "cancelled"]),
            "total": draw.randint(-5_000, 99_999) / 100 if draw.random() < 0.95 else None,
            "items": draw.randint(1, 9),
            "created_at": text_of(self.now - age),
        }

    def fill(self, rows):
        """Returns the first snapshot."""
        self.ids = range(rows)
        for id in self.ids:
            self.insert(id, **self.random_columns())
        return self.snapshot()

    def random_changes(self, statements):
        """They concern the rows of `fill`."""
        draw = self.random
        changes = []
        for id in draw.choices(self.ids, k=statements):
            columns = self.random_columns()
            if id not in self.rows:
                changes += self.insert(id, **columns)
            elif draw.random() < 0.1:
                # Compaction leaves only the tombstone, and a connector can be set to write none.
                both = self.delete(id)
                changes += draw.choice([both, both[:1], both[1:]])
            else:
                changes += self.update(id, **dict(draw.sample(list(columns.items()), 2)))
        return changes


class JsonConverter:
    """`source` has the keys of the source that reads its records, and `flags` those of the nodes."""

    def __init__(self, _servers):
        self.source = {}
        self.flags = []

    def record(self, change):
        value = change.op and json.dumps(change.envelope(), separators=(",", ":"))
        return {"key": json.dumps(change.key()), "value": value}


class AvroConverter:
    def __init__(self, servers):
        self.registry = MockRegistry(servers)
        self.source = {"format": "avro"}
        self.flags = self.registry.flags
        texts = dict.fromkeys(["customer_id", "merchant_id", "status", "created_at"], "string")
        row = avro_record("Value", id="int", total=["null", "double"], items="int", **texts)
        origin = avro_record("Source", **{name: {str: "string", int: "long"}[type(it)] for name, it in ORIGIN.items()})
        envelope = avro_record("Envelope", before=["null", row], after=["null", "Value"], source=origin, op="string")
        self.key = self.serializer("orders-key", avro_record("Key", id="int"))
        self.value = self.serializer("orders-value", envelope)

    def serializer(self, subject, schema):
        schema_id = self.registry.register(subject, {"schema": json.dumps(schema)})["id"]
        parsed = fastavro.parse_schema(schema)
        return lambda value: serialize_avro(parsed, value, schema_id)

    def record(self, change):
        return {"key": self.key(change.key()), "value": change.op and self.value(change.envelope())}


class OrderShop:
    """With `kafka`, the changes go to a new topic, which replaces that of the definitions. Otherwise they are pushed."""

    def __init__(self, servers, kafka=None, converter=JsonConverter, partitions=2):
        self.servers = servers
        self.orders = Orders()
        self.converter = converter(servers)
        self.topic = kafka and Topic(kafka, partitions)
        self.store = f"file://{servers.path('store')}"

    # --- the cluster

    def write(self, definitions):
        if self.converter.source:
            definitions = with_source(definitions, **self.converter.source)
        if self.topic:
            definitions = definitions.replace("shop.public.orders", self.topic.name)
        return self.servers.write("definitions.yaml", definitions)

    def define(self, definitions):
        self.definitions = definitions
        self.file = self.write(definitions)

    def flags(self):
        brokers = ["--brokers", self.topic.kafka.address] if self.topic else []
        return ["--definitions", self.file, "--store", self.store, "--ranges", 8, *brokers, *self.converter.flags]

    def start(self, definitions=EXAMPLE, **options):
        self.define(definitions)
        self.nodes = [self.servers.node(*self.flags(), **options).ready()]
        return self.node

    def start_cluster(self, s3, definitions=EXAMPLE, *flags):
        self.define(definitions)
        self.store = f"{s3.url}/shop"
        self.nodes = Cluster(self.servers, *self.flags(), *flags)
        balanced(self.nodes)
        return self.nodes

    @property
    def node(self):
        return running(self.nodes)[0]

    def apply(self, definitions):
        self.define(definitions)
        self.node.command("apply", self.file, *WAIT)

    def send(self, changes):
        records = map(self.converter.record, changes)
        if self.topic:
            self.topic.produce(records)
        else:
            for record in records:
                self.node.command("push", "orders", "--key", record["key"], record["value"] or "--delete")

    def sync(self, *flags):
        return self.node.json("tables", "sync", "orders", *flags, *WAIT)[0]["tables"][0]

    def load(self, changes):
        self.send(changes)
        self.sync()

    # --- values

    def spend(self, customer="c1"):
        return read(self.node, "bought", customer_id=customer)["spend_lifetime"]

    def expected(self, spine):
        """The rows of `eval`, for which each current row is one event."""
        file = self.servers.write("events.yaml", without_row_key(self.definitions))
        envelopes = (it.envelope() for it in self.orders.snapshot())
        events = self.servers.write_lines("rows.jsonl", envelopes)
        flags = ["--events", f"orders={events}", "--spine", self.servers.write_lines("spine.jsonl", spine)]
        return json_lines(featuregrid("eval", file, *flags, "--order", "time").stdout)

    def assert_agreement(self):
        """Each node has the expected values and statuses of all views, without flags."""
        self.sync()
        as_of = text_of(now())
        keys = [{"customer_id": f"c{it}", "merchant_id": f"m{it}"} for it in range(CUSTOMERS)]
        expected = self.expected([it | {"as_of": as_of} for it in keys])
        assert any(row["features"]["spend_lifetime"] for row in expected)
        views = list(json.loads(merged(self.definitions))["feature_views"])
        for node in running(self.nodes):
            with import_package().Client(node.address, timeout=PATIENCE_SECONDS, discover=False) as client:
                served = client.get(views, keys, as_of=as_of)
            differing = [it for rows in zip(served, expected, strict=True) for it in differences(*rows)]
            assert not differing, f"{len(differing)} values differ: {differing[:5]}"
            assert "\nfeaturegrid_retractions_unmatched_total 0\n" in node.http("/metrics")[1]


def differences(served, expected):
    statuses, flags = served.status, served.flags
    for name, value in expected["features"].items():
        found = with_flags(served[name], flags[name]), str(statuses[name])
        if found != (wanted := (value, expected["status"][name])):
            yield f"{name} of {expected['customer_id']} is {found}, not {wanted}"
