"""Seeded purchases, embeddings and a spine, with definitions of sequences, distances, vectors and exact counts."""

import random
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq

USERS, ITEMS, DIMENSION = 400, 3000, 16
VIEWS = ["bought", "everyone", "match"]
DEFINITIONS = """project: shop
entities: { user: { join_keys: [user_id] }, item: { join_keys: [item] }, shop: { join_keys: [] } }
sources:
  purchases:
    kafka: { topic: purchases }
    format: json
    reading: 2
    fields:
      user_id: { path: user_id, type: text }
      item: { path: item, type: text }
      price: { path: price, type: decimal(2) }
      lat: { path: lat, type: decimal(4) }
      lon: { path: lon, type: decimal(4) }
    event_timestamp: ts
feature_views:
  bought:
    entity: user
    source: purchases
    missing: empty
    features:
      recent: { last_n: [item, price, event_time], n: 200, window: 24h }
      dearest: { max_by: [item, price], by: price, n: 5, window: 24h }
      items: { distinct_count: item, exact_up_to: 3000, window: 24h }
      last_lat: { last: lat, window: 24h }
      last_lon: { last: lon, window: 24h }
    request: { lat: decimal(4), lon: decimal(4), cart: { list: text, max: 20 } }
    derived:
      km: distance_km(last_lat, last_lon, request.lat, request.lon)
      in_cart: sum(recent.filter(r, r.item in request.cart).map(r, r.price))
  everyone:
    entity: shop
    source: purchases
    features: { buyers: { distinct_count: user_id, exact_up_to: 1000, window: 24h } }
tables:
  embeddings:
    entity: item
    files: { connection: exports, path: embeddings.parquet }
    fields: { item: item, vector: { path: vector, type: vector(16) } }
joined_views:
  match:
    joins: { candidate: embeddings }
    request: { taste: vector(16) }
    derived:
      product: dot(request.taste, candidate.vector)
      similarity: cosine(request.taste, candidate.vector)
"""


class ListWorkload:
    """Writes the files `definitions`, `purchases`, `embeddings` and `spine` into a new folder.

    The purchases cover the two days before `end`, and a few users make most of them. The spine has each user at
    `as_of`, or else at `end`.
    """

    def __init__(self, folder, events=100_000, end=datetime(2026, 3, 5, 12, tzinfo=UTC), as_of=None):
        folder.mkdir()
        self.folder = folder
        self.random = random.Random(1)
        self.definitions = folder / "definitions.yaml"
        self.definitions.write_text(DEFINITIONS)
        ages = sorted(self.random.sample(range(1, 2 * 86_400_000), events), reverse=True)
        self.purchases = self.write("purchases", [self.purchase(end - timedelta(milliseconds=it)) for it in ages])
        self.embeddings = self.write("embeddings", [{"item": f"i,{n}", "vector": self.vector()} for n in range(ITEMS)])
        self.spine = self.write("spine", [self.spine_row(user, as_of or end) for user in range(USERS)])

    def training_arguments(self):
        """Those of `training-set`, without the output."""
        events = ["--events", f"purchases={self.purchases}", f"embeddings={self.embeddings}"]
        return [self.definitions, *events, "--spine", self.spine, "--known", "as-happened", "--views", ",".join(VIEWS)]

    def write(self, name, rows):
        pq.write_table(pa.Table.from_pylist(rows), path := self.folder / f"{name}.parquet")
        return path

    def purchase(self, time):
        user = int(USERS * self.random.random() ** 3)
        price = Decimal(self.random.randrange(1, 500)) / 4 if self.random.random() < 0.9 else None
        return {"user_id": f"u{user}", "item": self.item(), "price": price, "ts": time} | self.place()

    def spine_row(self, user, time):
        request = {"cart": [self.item() for _ in range(user % 21)], "taste": self.vector()} | self.place()
        return {"user_id": f"u{user}", "item": self.item(), "as_of": time} | request

    def item(self):
        return f"i,{int(ITEMS * self.random.random() ** 2)}"

    def place(self):
        limits = {"lat": 900_000, "lon": 1_800_000}
        return {name: Decimal(self.random.randint(-most, most)) / 10_000 for name, most in limits.items()}

    def vector(self):
        return pa.array([self.random.gauss(0, 1) for _ in range(DIMENSION)], pa.float32()).to_pylist()
