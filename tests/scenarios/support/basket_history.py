"""An event history that a node has written, of baskets with several items, and a spine for it."""

import json
import random
import time
from datetime import UTC, datetime

import pyarrow as pa

from kafka_topics import Topic
from past_payments import iso, write_history
from python_package import import_package
from servers import PATIENCE_SECONDS, WAIT
from shop_tables import Exports, sync

DEFINITIONS = """
project: shop
entities:
  user: { join_keys: [user_id] }
  merchant: { join_keys: [merchant_id] }
sources:
  baskets:
    kafka: { topic: baskets }
    format: json
    reading: 2
    explode: items
    fields:
      user_id: user_id
      merchant_id: { path: items.merchant_id, type: text }
      amount: { path: items.amount, type: decimal(2) }
      note: { path: note, type: text }
    event_timestamp: ts
    event_id: id
    allowed_lateness: 30m
feature_views:
  spend:
    entity: user
    source: baskets
    request: { price: decimal(2) }
    features:
      total: { sum: amount, windows: [10m, 24h] }
      mean: { mean: amount, window: 1h }
      shop: { last: merchant_id, window: lifetime }
      notes: { last_n: note, n: 2, window: 1h }
    derived: { share: request.price / total_24h }
  sales:
    entity: merchant
    source: baskets
    where: amount > 90
    features:
      large: { count: true, window: 1h }
tables:
  merchants:
    entity: merchant
    files: { connection: exports, path: merchants.csv }
    fields: { merchant_id: merchant_id, category: { path: category, type: text } }
joined_views:
  checkout:
    joins:
      paid: spend
      merchant: { view: merchants, key: { merchant_id: paid.shop } }
    derived: { last_category: merchant.category }
"""
# The history has no record that is late by the definitions of its cluster.
STRICT = DEFINITIONS.replace("allowed_lateness: 30m", "allowed_lateness: 10m")
VIEWS = ["spend", "sales", "merchants", "checkout"]
PARTITIONS = 2
# The node writes a file for each partition after each of these hours.
HOURS = 4
HOUR = 3600
ITEMS = 8
MERCHANTS = 500


class BasketHistory:
    """`events` items are in the topic, and a tenth as many in an import. The user `hot` has half of them."""

    def __init__(self, servers, kafka, s3, events, rows):
        self.url = f"{s3.url}/shop{events}"
        self.files = s3.files / f"shop{events}"
        self.records = events // ITEMS
        self.random = random.Random(1)
        self.copies = {}
        self.begin = int(time.time()) // 60 * 60 - (HOURS + 1) * HOUR
        self.categories = {f"m{number}": f"c{number % 7}" for number in range(MERCHANTS - 50)}
        Exports(servers).merchants(self.categories)
        topic = Topic(kafka, PARTITIONS, name=f"baskets{events}")
        definitions = servers.write("baskets.yaml", DEFINITIONS.replace("topic: baskets", f"topic: {topic.name}"))
        flags = ["--definitions", definitions, "--brokers", kafka.address, "--store", self.url, "--ranges", 4]
        node = servers.node(*flags, "--history-every", "1h").ready()
        sync(node)
        past = servers.write_lines("past.jsonl", self.baskets(-1, self.records // 10))
        node.command("import", "baskets", past, "--until", iso(self.begin), "--allow-gap", *WAIT)
        spine = []
        with import_package().Client(node.address, timeout=PATIENCE_SECONDS) as client:
            for hour in range(HOURS):
                began = time.time()
                topic.produce(self.with_copies(self.baskets(hour, self.records // HOURS)))
                node.digest()
                spine += self.rows(client, hour, (began, time.time()), rows // HOURS)
                write_history([node])
        node.stop()
        self.spine = pa.Table.from_pylist([{"row": number} | row for number, row in enumerate(spine)])

    def user(self, share_of_hot):
        return "hot" if self.random.random() < share_of_hot else f"u{self.random.randrange(self.records // 20)}"

    def merchant(self):
        return f"m{self.random.randrange(MERCHANTS)}"

    def baskets(self, hour, count):
        """One in twenty is up to 20 minutes behind. `sent` is another time, which the cluster does not read."""
        for number in range(count):
            seconds = self.begin + hour * HOUR + HOUR * number / count
            behind = self.random.uniform(0, 1200) if self.random.random() < 0.05 else 0
            items = [
                {"merchant_id": self.merchant(), "amount": self.random.randrange(10_000) / 100} for _ in range(ITEMS)
            ]
            times = {"ts": iso(seconds - behind), "sent": iso(seconds - behind - 900)}
            note = f"{hour}-{number}".rjust(100, ".")
            yield {"id": f"{hour}-{number}", "user_id": self.user(0.5), "note": note, "items": items} | times

    def with_copies(self, baskets):
        """One in fifty is sent again after 20 others, which may be in the next file."""
        for at, basket in enumerate(baskets):
            yield (record := {"value": json.dumps(basket), "partition": at % PARTITIONS})
            if copy := self.copies.pop(at % 20, None):
                yield copy
            if self.random.random() < 0.02:
                self.copies[at % 20] = record

    def rows(self, client, hour, applied, count):
        """Rows of the hour that was `applied` in this interval: some were served, and most have `known_at`."""
        end = self.begin + (hour + 1) * HOUR
        keys = [
            {"user_id": self.user(0.02), "merchant_id": self.merchant(), "price": self.random.randrange(400) / 4}
            for _ in range(count)
        ]
        served = client.get(VIEWS, keys[: count // 10], as_of=datetime.fromtimestamp(end, UTC)).spine()
        for at, row in enumerate(keys):
            as_of = end + self.random.choice([self.random.uniform(-HOUR, 0), self.random.uniform(-300, 300)])
            known_at = self.random.choice([self.random.uniform(*applied), applied[1], applied[1], None])
            if at % 100 == 98:
                # This row is out of range at any speed. The recorded arrivals of its own hour may be after `applied`.
                as_of, known_at = end - 2 * HOUR, applied[0]
            yield row | {
                "merchant_id": None if at % 100 == 99 else row["merchant_id"],
                "as_of": datetime.fromtimestamp(as_of, UTC),
                "known_at": known_at and datetime.fromtimestamp(known_at, UTC),
                "tokens": served[at]["tokens"] if at < len(served) else None,
            }
