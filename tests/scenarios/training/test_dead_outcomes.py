"""A label says that its source has late records or dead letters."""

import json
import time

from kafka_topics import Topic
from servers import WAIT, featuregrid, until

DEFINITIONS = """version: 2
project: shop
entities: { card: { join_keys: [card] } }
sources:
  chargebacks:
    kafka: { topic: TOPIC }
    fields: { card: card }
    event_timestamp: ts
    event_id: id
    allowed_lateness: 1m
  enriched: { from: chargebacks, with: { earlier: disputes }, fields: { rank: earlier.count } }
feature_views:
  disputes: { entity: card, source: chargebacks, features: { count: { count: true, window: 10m } } }
  ranked: { entity: card, source: enriched, features: { disputed: { count: true, window: 10m } } }
"""


class Outcomes:
    """A node whose topic has a chargeback of one card in each minute. The label's window has ten of them."""

    def __init__(self, servers, kafka):
        self.servers = servers
        self.start = int(time.time()) - 3600
        self.topic = Topic(kafka, 1)
        self.topic.produce([self.outcome(minute) for minute in range(-5, 30)])
        self.definitions = servers.write("shop.yaml", DEFINITIONS.replace("TOPIC", self.topic.name))
        self.store = f"file://{servers.path('store')}"
        flags = ["--brokers", kafka.address, "--store", self.store, "--ranges", 2, "--history-every", "1s"]
        self.node = servers.node("--definitions", self.definitions, *flags).ready()

    def outcome(self, minute, **members):
        return json.dumps({"id": minute, "card": "c1", "ts": (self.start + 60 * minute + 1) * 1000} | members)

    def replay(self, reason):
        until("a record is replayed", lambda: self.node.json("dlq", "replay", "--reason", reason)[-1]["replayed"])

    def label(self, feature, *flags):
        """Returns the label and the warnings. The row of the present waits for the newest records."""
        rows = [{"card": "c1", "as_of": as_of} for as_of in (self.start, int(time.time()) + 1)]
        spine = self.servers.write_lines("spine.jsonl", rows)
        output = self.servers.path("training.jsonl")
        command = ["training-set", self.definitions, "--events", self.store, "--spine", spine, "-o", output, *WAIT]
        warnings = featuregrid(*command, "--known", "as-happened", "--label", f"fraud={feature}", *flags).stderr
        return json.loads(output.read_text().splitlines()[0])["features"]["fraud"], warnings


def test_label_warns_of_malformed_outcomes_whatever_is_confirmed(servers, kafka):
    outcomes = Outcomes(servers, kafka)
    outcomes.topic.produce(["{broken"])
    start, end = (time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(outcomes.start + it)) for it in (0, 1800))
    confirmations = ["--labels-until", end, "--labels-complete", f"fraud={start}..{end}"]
    label, warnings = outcomes.label("disputes:count", *confirmations)
    assert label == 10 and "1 records of `chargebacks` became dead letters" in warnings


def test_replayed_copy_of_an_outcome_counts_once(servers, kafka):
    outcomes = Outcomes(servers, kafka)
    outcomes.topic.produce([outcomes.outcome(5)])
    assert outcomes.label("disputes:count")[0] == 10
    assert "features count it twice" in outcomes.node.command("dlq", "replay", "--dry-run").stderr

    outcomes.replay("late")
    for feature in ("disputes:count", "ranked:disputed"):
        label, warnings = outcomes.label(feature)
        assert label == 10 and "were late" not in warnings


def test_other_admitted_records_hide_no_late_outcome(servers, kafka):
    outcomes = Outcomes(servers, kafka)
    admitted = {"value": outcomes.outcome(20, id="admitted"), "headers": {"featuregrid-admit": "1"}}
    outcomes.topic.produce([outcomes.outcome(5, id="late"), outcomes.outcome(30, card=None), admitted])
    outcomes.replay("rejected")
    label, warnings = outcomes.label("disputes:count")
    assert label == 10 and "1 records of `chargebacks` were late" in warnings

    outcomes.replay("late")
    label, warnings = outcomes.label("disputes:count")
    assert label == 11 and "were late" not in warnings


def test_label_of_a_derived_source_warns_of_the_late_outcomes_of_its_parent(servers, kafka):
    outcomes = Outcomes(servers, kafka)
    outcomes.topic.produce([outcomes.outcome(5, id="late")])
    label, warnings = outcomes.label("ranked:disputed")
    assert label == 10 and "1 records of `chargebacks` were late" in warnings

    outcomes.replay("late")
    label, warnings = outcomes.label("ranked:disputed")
    assert label == 11 and "may be too low" not in warnings
