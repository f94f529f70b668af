"""explode [RECORDS]: records of 10 rows must give the values of the same rows as single records, and those that Python computes.

The node is killed in the middle. 1 % of the records are sent twice, and another 1 % have one late row: they must be dead letters as a
whole, and count after `dlq replay`.
"""

import json
import random
import time
import urllib.request
from collections import defaultdict

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from servers import Servers, until

ROWS = 10
PARTITIONS = 3
FEATURES = ["count", "total", "largest", "earliest", "latest"]
VIEW = """
    entity: device
    features:
      count: { count: true, window: lifetime }
      total: { sum: value, window: 24h }
      largest: { max: value, window: 24h }
      earliest: { first: value, window: 24h }
      latest: { last: value, window: lifetime }"""
DEFINITIONS = f"""
project: fleet
entities:
  device: {{ join_keys: [device] }}
sources:
  batches:
    kafka: {{ topic: batches }}
    format: json
    explode: rows
    fields: {{ device: rows.device, value: {{ path: rows.value, type: int }} }}
    event_timestamp: rows.at
    event_id: id
  singles:
    kafka: {{ topic: singles }}
    format: json
    fields: {{ device: device, value: {{ path: value, type: int }} }}
    event_timestamp: at
feature_views:
  batches:
    source: batches{VIEW}
  singles:
    source: singles{VIEW}
"""


def batch(number, begin, devices, chance):
    """Rows of three devices. They share one event time, so their order in the record decides `first` and `last`."""
    names = chance.sample(devices, 3)
    rows = [{"device": chance.choice(names), "value": chance.randrange(-1000, 10**6), "at": begin + number} for _ in range(ROWS)]
    if is_late(number):
        chance.choice(rows)["at"] -= 600_000
    return rows


def is_late(number):
    return number % 100 == 57


def expected(batches, devices):
    values = defaultdict(list)
    for row in sorted((row for rows in batches for row in rows), key=lambda row: row["at"]):
        values[row["device"]].append(row["value"])
    return [(len(own), sum(own), max(own), own[0], own[-1]) for own in map(values.get, devices)]


def served(node, view, devices):
    body = json.dumps({"features": [f"{view}:{name}" for name in FEATURES], "entities": {"device": devices}})
    request = urllib.request.Request(f"http://{node.feast}/get-online-features", body.encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=60) as reply:
        return list(zip(*(column["values"] for column in json.load(reply)["results"][1:])))


def differing(left, right):
    return sum(a != b for first, second in zip(left, right, strict=True) for a, b in zip(first, second, strict=True))


def caught_up(node, records):
    """The status, when the node has applied this many records."""

    def status():
        states = node.json("status", check=False)
        return states and sum(partition["records"] for partition in states[0]["partitions"]) >= records and states[0]

    return until(f"{records} records are applied", status, 900)


def main(records="100000"):
    records = int(records)
    chance = random.Random(6)
    devices = [f"d{number}" for number in range(max(3, min(1000, records // 50)))]
    begin = int(time.time() * 1000) - records - 60_000
    batches = [batch(number, begin, devices, chance) for number in range(records)]
    payloads = [json.dumps({"id": number, "rows": rows}) for number, rows in enumerate(batches)]
    with Servers() as servers:
        brokers = servers.kafka().address
        admin = AdminClient({"bootstrap.servers": brokers})
        for created in admin.create_topics([NewTopic(topic, PARTITIONS, 1) for topic in ("batches", "singles")]).values():
            created.result()
        producer = Producer({"bootstrap.servers": brokers, "enable.idempotence": True, "linger.ms": 50, "queue.buffering.max.messages": 0})

        def send(numbers):
            sent = 0
            for number in numbers:
                # A copy follows two records after its original, so that one pair lies on both sides of the snapshot.
                own = [number, number - 2] if number % 100 == 2 else [number]
                for original in own:
                    producer.produce("batches", payloads[original], partition=original % PARTITIONS)
                for row in batches[number]:
                    producer.produce("singles", json.dumps(row), partition=number % PARTITIONS)
                sent += len(own) + ROWS
                producer.poll(0)
            assert producer.flush(600) == 0, "records were not delivered"
            return sent

        definitions = servers.write("definitions.yaml", DEFINITIONS)
        store = f"file://{servers.path('store')}"
        node = servers.node("--definitions", definitions, "--brokers", brokers, "--store", store, "--ranges", 8, "--snapshot-interval", "5s", "--history-every", "off").ready()
        snapshot_at = records // 300 * 100 + 1
        sent = send(range(snapshot_at))
        node.command("snapshot", "wait", "--wait", "600s")
        sent += send(range(snapshot_at, records // 2))
        node.kill()
        sent += send(range(records // 2, records))
        caught_up(node.start().ready(), sent)

        on_time = [rows for number, rows in enumerate(batches) if not is_late(number)]
        wrong = differing(served(node, "batches", devices), expected(on_time, devices))
        late_payloads = {payload for number, payload in enumerate(payloads) if is_late(number)}
        whole = sum(dead["reason"] == "late" and dead["payload"] in late_payloads for dead in node.json("dlq", "ls", "--source", "batches"))
        status = caught_up(node, sent + node.json("dlq", "replay")[0]["replayed"])
        values = served(node, "batches", devices)
        wrong += differing(values, expected(batches, devices)) + differing(values, served(node, "singles", devices))

    view = next(view for view in status["views"] if view["name"] == "batches")
    partitions = [partition for partition in status["partitions"] if partition["source"] == "batches"]
    duplicates = view["duplicate"] / ROWS
    return {
        "records": sum(partition["routed"] for partition in partitions) - duplicates,
        "rows": view["applied"],
        "duplicates": duplicates,
        "late": sum(partition["late"] for partition in partitions),
        "whole_dead_letters": whole,
        "values": 3 * len(devices) * len(FEATURES),
        "differing": wrong,
    }
