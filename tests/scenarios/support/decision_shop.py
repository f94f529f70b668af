"""Payments that a service scores, and its decision log."""

from datetime import UTC, datetime

import pyarrow as pa
import pyarrow.parquet as pq

from servers import until

DEFINITIONS = """
version: 2
project: shop
entities: { user: { join_keys: [user] }, shop: { join_keys: [shop] } }
sources:
  payments:
    fields: { user: { path: user, type: int }, shop: shop, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
    allowed_lateness: 10m
feature_views:
  spend:
    entity: user
    source: payments
    request: { amount: decimal(2) }
    features: { paid: { sum: amount, window: 1h }, idle: { time_since_last: true, window: 1h } }
    derived: { excess: request.amount - paid }
  sales: { entity: shop, source: payments, features: { sold: { count: true, window: 1h } } }
feature_services:
  fraud: [spend, sales]
  other: [spend]
"""
SINK = "sinks: { decisions: { trigger: decision, service: fraud, parquet: { every: 1s } } }\n"
FEATURES = ["paid", "idle", "excess", "sold"]


def payment(number):
    return {"user": number % 5, "shop": f"s{number % 3}", "amount": number / 4, "ts": datetime.now(UTC).isoformat()}


def logged(files, rows):
    """Waits until `files()` returns Parquet files with this many rows."""

    def table():
        tables = [pq.read_table(file, partitioning=None) for file in files()]
        return sum(map(len, tables)) >= rows and [pa.concat_tables(tables)]

    return until("the decisions are logged", table)[0]


def local_node(servers, definitions=DEFINITIONS + SINK):
    (store := servers.path("store")).mkdir()
    flags = ["--definitions", servers.write("definitions.yaml", definitions), "--store", store.as_uri(), "--ranges", 2]
    return servers.node(*flags, "--history-every", "1s", "--garbage-age", "5s").ready(), store
