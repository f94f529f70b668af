"""Payments that look up their merchant and their user's past, and the values that DuckDB computes for them."""

import json
import os
import random
import time
from collections import Counter
from dataclasses import dataclass
from decimal import Decimal

import duckdb
import pyarrow as pa

from clusters import Cluster, balanced
from kafka_topics import Topic
from list_shop import merged
from past_payments import iso
from python_package import import_package
from servers import PATIENCE_SECONDS, WAIT, featuregrid, until

# Times are in milliseconds.
SECOND, MINUTE, HOUR, DAY = 1000, 60_000, 3_600_000, 86_400_000
PARENT = """project: shop
entities:
  user: { join_keys: [user_id] }
  merchant: { join_keys: [merchant_id] }
  category: { join_keys: [category] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields:
      user_id: { path: user_id, type: text }
      merchant_id: { path: merchant_id, type: text }
      amount: { path: amount, type: int }
      lat: { path: lat, type: decimal(2) }
      lon: { path: lon, type: decimal(2) }
    event_timestamp: ts
    event_id: id
feature_views:
  paid: { entity: user, source: payments, missing: empty, features: { n: { count: true, window: lifetime } } }
"""
LOOKED_UP = """feature_views:
  user_history:
    entity: user
    source: payments
    features:
      mean: { mean: amount, window: 30d, hop: 1d }
      last_lat: { last: lat, window: 30d, hop: 1d }
      last_lon: { last: lon, window: 30d, hop: 1d }
tables:
  merchants:
    entity: merchant
    files: { connection: exports, path: merchants.csv }
    timestamp: since
    fields: { merchant_id: merchant_id, category: { path: category, type: text } }
"""
DERIVED = """sources:
  enriched:
    from: payments
    every: 200ms
    with: { merchant: merchants, before: user_history }
    fields:
      category: merchant.category
      is_above: amount > before.mean
      jump_km: decimal(distance_km(lat, lon, before.last_lat, before.last_lon), 3)
feature_views:
  by_category:
    entity: category
    source: enriched
    missing: empty
    features: { total: { sum: amount, window: lifetime } }
  habits:
    entity: user
    source: enriched
    missing: empty
    features:
      payments: { count: true, window: lifetime }
      above: { count: true, where: is_above, window: lifetime }
      km: { sum: jump_km, window: lifetime }
"""
WHOLE = merged(PARENT, LOOKED_UP, DERIVED)
CATEGORIES = ("food", "travel", "toys", "games")
MERCHANTS = 40
NO_REPAIR = ("--backfill-repair", "off")
FLAG = "inexact_input"
# What each payment adds to each feature.
QUERY = """
with windowed as (
    select *, (ts // 86400000 - {days}) * 86400000 as start from payments
), compared as (
    select *, amount * count(*) over earlier > sum(amount) over earlier as is_above from windowed
    window earlier as (partition by user_id order by ts range between ts - start preceding and 1 preceding)
)
select this.id, this.ts, this.user_id, category, this.amount as total, 1 as payments,
    coalesce(is_above, false)::int as above,
    if(before.ts >= start, 2 * 6371.0088 * asin(sqrt(
        sin(radians(this.lat - before.lat) / 2) ^ 2
        + cos(radians(this.lat)) * cos(radians(before.lat)) * sin(radians(this.lon - before.lon) / 2) ^ 2
    )), 0)::decimal(18, 3) as km
from compared this
asof left join merchants on this.merchant_id = merchants.merchant_id and this.ts >= since
asof left join payments before on this.user_id = before.user_id and this.ts > before.ts
"""


@dataclass(frozen=True)
class View:
    key: str
    features: tuple


VIEWS = {"by_category": View("category", ("total",)), "habits": View("user_id", ("payments", "above", "km"))}


@dataclass(frozen=True)
class Flagged:
    """Takes the place of a value that has flags, so that it equals no expected one."""

    value: object
    flags: list


def with_flags(value, flags):
    return Flagged(value, flags) if flags else value


def values_of(row):
    return {name: with_flags(value, row.flags[name]) for name, value in row.items()}


def now():
    return int(time.time() * SECOND)


def text_of(millis):
    return iso(millis / SECOND)


def client_of(node):
    return import_package().Client(node.address, timeout=PATIENCE_SECONDS, discover=False, decimals="exact")


def read(node, view, **keys):
    with client_of(node) as client:
        return values_of(client.get(view, keys))


def listing(node, source="enriched"):
    return next(it for it in node.json("tables")[0]["tables"] if it["name"] == source)


def summary(node, source="enriched"):
    """When the derived log has all records of its parent."""
    node.digest()
    return listing(node, source)["derived"]


def await_repair(node, source="enriched"):
    until(f"the lookups of {source} are repaired", lambda: not summary(node, source)["needs_repair"])


def restart_with_repairs(node):
    node.stop()
    node.flags = [flag for flag in node.flags if flag not in NO_REPAIR]
    return node.start().ready()


class DerivedShop:
    """`events` are the payments that count. Each merchant has moved thrice in the last 20 days, unless `rows` says."""

    def __init__(self, servers, definitions=WHOLE, *, users=12, rows=None):
        self.servers = servers
        self.random = random.Random(1)
        self.now = now()
        self.users = [f"u{number}" for number in range(users)]
        self.events = []
        self.file = servers.write("definitions.yaml", definitions)
        self.store = f"file://{servers.path('store')}"
        self.topic = None
        (exports := servers.path("exports")).mkdir()
        os.environ["FEATUREGRID_CONNECTIONS__EXPORTS__URL"] = f"file://{exports}"
        os.environ["FEATUREGRID_BACKFILL__REPAIR"] = "1s"
        # The baseline of a benchmark may be a release without this setting.
        if "--repairs-per-day" in featuregrid("serve", "--help").stdout:
            os.environ["FEATUREGRID_BACKFILL__REPAIRS_PER_DAY"] = "1000000"
        self.merchants = exports / "merchants.csv"
        self.write_merchants(rows or self.moving_merchants())

    # --- inputs

    def moving_merchants(self):
        return [
            (f"m{number}", self.now - age, self.random.choice(CATEGORIES))
            for number in range(MERCHANTS)
            for age in (100 * DAY, *self.random.sample(range(DAY, 20 * DAY), 3))
        ]

    def write_merchants(self, rows):
        """Each row has a merchant, a time and a category. The file is dated back, so that it is loaded at once."""
        self.rows = rows
        lines = "".join(f"{merchant},{text_of(since)},{category}\n" for merchant, since, category in rows)
        part = self.servers.write("part", "merchant_id,since,category\n" + lines)
        os.utime(part, (next(self.servers.numbers),) * 2)
        part.replace(self.merchants)

    def payment(self, ts=None, **fields):
        """A new one that counts. Without a time, it is of the present and later than the last one."""
        draw = self.random
        event = {
            "id": f"e{next(self.servers.numbers)}",
            "user_id": draw.choice(self.users),
            "merchant_id": f"m{draw.randrange(MERCHANTS)}",
            "amount": draw.randint(1, 999),
            "lat": draw.randint(3500, 6000) / 100,
            "lon": draw.randint(-900, 3000) / 100,
            "ts": ts or max(now(), self.events[-1]["ts"] + 1 if self.events else 0),
        }
        self.events.append(event | fields)
        return self.events[-1]

    def past(self, count, oldest, newest=0):
        """Payments between two ages, in order of time."""
        return [self.payment(self.now - oldest + (oldest - newest) * number // count) for number in range(count)]

    def present(self, count):
        return [self.payment() for _ in range(count)]

    # --- the cluster

    def start(self, *flags, has_store=True, **options):
        """One node. It has its own log, unless `use_kafka` was called."""
        self.node = self.servers.node(*self.flags(has_store), "--ranges", 2, *flags, **options).ready()
        return self.node

    def use_kafka(self, kafka, partitions=4):
        self.topic = Topic(kafka, partitions, {"retention.ms": "-1"}, "payments")

    def start_cluster(self, kafka, s3, *flags):
        self.use_kafka(kafka)
        self.store = f"{s3.url}/shop"
        nodes = Cluster(self.servers, *self.flags(), "--ranges", 8, *flags)
        balanced(nodes)
        self.node = nodes[0]
        return nodes

    def flags(self, has_store=True):
        brokers = ["--brokers", self.topic.kafka.address] if self.topic else []
        return ["--definitions", self.file, *brokers, *(["--store", self.store] if has_store else [])]

    def partition_of(self, event):
        return int(event["user_id"][1:]) % self.topic.partitions

    def send(self, events):
        """The payments of a user stay in order, so a lookup has all earlier ones."""
        if self.topic:
            self.topic.produce({"value": json.dumps(it), "partition": self.partition_of(it)} for it in events)
        else:
            self.node.command("push", "payments", "--events", self.servers.write_lines("events.jsonl", events))

    def import_until(self, age, events, *flags):
        file = self.servers.write_lines("export.jsonl", events)
        self.node.command("import", "payments", file, "--until", text_of(self.now - age), *flags, *WAIT)

    def apply(self, definitions, *flags):
        self.file = self.servers.write("definitions.yaml", definitions)
        return self.node.command("apply", self.file, *flags, *([] if "--detach" in flags else WAIT))

    # --- values, by feature and key

    def keys(self):
        """Rows that have each user and each category."""
        return [{"user_id": it, "category": CATEGORIES[at % len(CATEGORIES)]} for at, it in enumerate(self.users)]

    def by_key(self, rows):
        return {
            (name, keys[view.key]): row[name]
            for keys, row in zip(self.keys(), rows, strict=True)
            for view in VIEWS.values()
            for name in view.features
        }

    def enriched(self, days=30):
        """`days` is the window of the looked-up view."""
        with duckdb.connect(config={"autoinstall_known_extensions": False}) as database:
            database.register("payments", pa.Table.from_pylist(self.events))
            columns = list(map(pa.array, zip(*self.rows, strict=True)))
            database.register("merchants", pa.table(columns, ["merchant_id", "since", "category"]))
            return database.sql(QUERY.format(days=days)).to_arrow_table().to_pylist()

    def sums(self, enriched):
        sums = self.by_key(Counter() for _ in self.users)
        for view in VIEWS.values():
            for event in enriched:
                for name in view.features if event[view.key] else ():
                    sums[name, event[view.key]] += event[name]
        return sums

    def expected(self, as_of=None, **options):
        return self.sums([it for it in self.enriched(**options) if not as_of or it["ts"] < as_of])

    def served(self, node=None):
        (node := node or self.node).digest()
        with client_of(node) as client:
            return self.by_key(map(values_of, client.get(list(VIEWS), self.keys())))

    def repaired(self):
        await_repair(self.node)
        return self.served()

    def files(self):
        """The arguments of `--events` that replace the store."""
        events = self.servers.write_lines("events.jsonl", sorted(self.events, key=lambda it: it["ts"]))
        return [f"payments={events}", f"merchants={self.merchants}"]

    def history(self):
        """The arguments of `--events` for the store, when that has all events."""
        self.node.digest()
        with client_of(self.node) as client:
            client._write_history(PATIENCE_SECONDS)
        return [self.store]

    def spine(self, as_of=None):
        as_of = as_of or max(it["ts"] for it in self.events) + 1
        return [keys | {"as_of": text_of(as_of)} for keys in self.keys()]

    def trained(self, events, spine=None, *, known="as-happened", file=None):
        output = self.servers.path("set.jsonl")
        flags = ["--spine", self.servers.write_lines("spine.jsonl", spine or self.spine()), "--known", known]
        featuregrid(
            "training-set", file or self.file, "--events", *events, *flags, "--views", ",".join(VIEWS), "-o", output
        )
        return self.parsed(output.read_text())

    def parsed(self, lines):
        rows = (json.loads(line, parse_float=Decimal) for line in lines.splitlines())
        return self.by_key(
            {name: with_flags(value, row.get("flags", {}).get(name)) for name, value in row["features"].items()}
            for row in rows
        )
