"""Three nodes that aggregate live payments for two entity types, for comparisons of served and trained values."""

import random
import subprocess

from clusters import Cluster
from servers import PROGRAM, featuregrid

SERVICE = "fraud"
DEFINITIONS = """
project: payments
entities:
  user: { join_keys: [user_id] }
  activity: { join_keys: [user_id, type] }
sources:
  transactions:
    kafka: { topic: payments }
    format: json
    fields:
      user_id: payload.user_id
      type: payload.event_type
      amount: { path: payload.properties.amount, type: decimal(2) }
    event_timestamp: metadata.timestamp
    allowed_lateness: 1m
feature_views:
  user_spend:
    entity: user
    source: transactions
    features:
      spend: { sum: amount, windows: [1m, 1h] }
      mean: { mean: amount, windows: [5m] }
      idle: { time_since_last: true, window: 1h }
  activity: { entity: activity, source: transactions, features: { events: { count: true, windows: [1m, 1h] } } }
feature_services:
  fraud: [user_spend, activity]
"""


class ServedPayments:
    def __init__(self, servers, rate, history_every):
        brokers = servers.kafka().address
        self.store = f"{servers.s3().url}/payments"
        self.definitions = servers.write("definitions.yaml", DEFINITIONS)
        produce = ["produce", "payments", "--brokers", brokers]
        featuregrid(*produce, "--create", 4, "--count", 1000, "--duration", "1s")
        flags = ["--definitions", self.definitions, "--brokers", brokers, "--store", self.store, "--ranges", 16]
        self.nodes = Cluster(servers, *flags, "--history-every", history_every)
        self.address = ",".join(node.address for node in self.nodes)
        self.producer = servers.spawn(PROGRAM, *produce, "--rate", f"{rate}/s", stdout=subprocess.DEVNULL)


def entity(number):
    return {"user_id": f"u{random.Random(number).randint(1, 200)}", "type": "purchase"}


def differing(served, trained):
    """The number of served values that the trained rows do not repeat."""
    assert any(row["spend_1h"] for row in served), "no read found a payment"
    return sum(value != other[name] for row, other in zip(served, trained, strict=True) for name, value in row.items())
