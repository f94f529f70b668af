"""A label says that its source has dead letters."""

import json
import time

from kafka_topics import Topic
from servers import WAIT, featuregrid

DEFINITIONS = """version: 2
project: shop
entities: { card: { join_keys: [card] } }
sources:
  chargebacks: { kafka: { topic: TOPIC }, fields: { card: card }, event_timestamp: ts, allowed_lateness: 1m }
feature_views:
  disputes: { entity: card, source: chargebacks, features: { count: { count: true, window: 10m } } }
"""


def test_label_warns_of_malformed_outcomes_until_it_is_confirmed(servers, kafka):
    topic = Topic(kafka, 1)
    start = int(time.time()) - 3600
    outcomes = [json.dumps({"card": "c1", "ts": (start + 60 * minute + 1) * 1000}) for minute in range(-5, 30)]
    topic.produce([*outcomes[:10], "{broken", *outcomes[10:]])
    definitions = servers.write("shop.yaml", DEFINITIONS.replace("TOPIC", topic.name))
    store = f"file://{servers.path('store')}"
    flags = ["--brokers", kafka.address, "--store", store, "--ranges", 2, "--history-every", "1s"]
    servers.node("--definitions", definitions, *flags).ready()

    spine = servers.write_lines("spine.jsonl", [{"card": "c1", "as_of": start}])
    output = servers.path("training.jsonl")
    command = ["training-set", definitions, "--events", store, "--spine", spine, "-o", output, *WAIT]
    command += ["--known", "as-happened", "--label", "fraud=disputes:count"]
    assert "1 records of `chargebacks` became dead letters" in featuregrid(*command).stderr
    assert json.loads(output.read_text())["features"]["fraud"] == 10

    until = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(start + 1800))
    assert "became dead letters" not in featuregrid(*command, "--labels-until", until).stderr
