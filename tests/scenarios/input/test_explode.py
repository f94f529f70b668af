"""Records of 10 rows must give the values of the same rows as single records, and those that Python computes.

The node is killed in the middle. 1 % of the records are sent twice, and another 1 % have one late row: they must be dead
letters as a whole, and count after `dlq replay`.
"""

import json
import random
import time
from collections import defaultdict

from confluent_kafka import Producer

from forms import sizes
from kafka_topics import Topic, wait_for_records
from servers import WAIT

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
    rows = [
        {"device": chance.choice(names), "value": chance.randrange(-1000, 10**6), "at": begin + number}
        for _ in range(ROWS)
    ]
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
    columns = node.online_features([f"{view}:{name}" for name in FEATURES], {"device": devices})
    return list(zip(*columns, strict=True))


@sizes("records", 6_000, soak=100_000)
def test_exploded_rows_count_once_despite_a_kill_duplicates_and_late_rows(servers, kafka, records):
    chance = random.Random(6)
    devices = [f"d{number}" for number in range(max(3, min(1000, records // 50)))]
    begin = int(time.time() * 1000) - records - 60_000
    batches = [batch(number, begin, devices, chance) for number in range(records)]
    payloads = [json.dumps({"id": number, "rows": rows}) for number, rows in enumerate(batches)]
    for name in ("batches", "singles"):
        Topic(kafka, PARTITIONS, name=name)
    producer = Producer(
        {
            "bootstrap.servers": kafka.address,
            "enable.idempotence": True,
            "linger.ms": 50,
            "queue.buffering.max.messages": 0,
        }
    )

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
    flags = ["--definitions", definitions, "--brokers", kafka.address, "--store", store, "--ranges", 8]
    node = servers.node(*flags, "--snapshot-interval", "5s", "--history-every", "off").ready()
    snapshot_at = records // 300 * 100 + 1
    sent = send(range(snapshot_at))
    node.command("snapshot", "wait", *WAIT)
    sent += send(range(snapshot_at, records // 2))
    node.kill()
    sent += send(range(records // 2, records))
    wait_for_records(node.start().ready(), sent, 900)

    on_time = [rows for number, rows in enumerate(batches) if not is_late(number)]
    assert served(node, "batches", devices) == expected(on_time, devices)
    late = sorted(payload for number, payload in enumerate(payloads) if is_late(number))
    dead_letters = node.json("dlq", "ls", "--source", "batches")
    assert sorted(it["payload"] for it in dead_letters if it["reason"] == "late") == late
    wait_for_records(node, sent + node.json("dlq", "replay")[0]["replayed"])
    assert served(node, "batches", devices) == expected(batches, devices) == served(node, "singles", devices)

    status = node.status()
    view = next(view for view in status["views"] if view["name"] == "batches")
    partitions = [partition for partition in status["partitions"] if partition["source"] == "batches"]
    duplicates = records // 100
    assert (view["applied"], view["duplicate"]) == (records * ROWS, duplicates * ROWS)
    assert sum(partition["routed"] for partition in partitions) == records + duplicates
    assert sum(partition["late"] for partition in partitions) == len(late) == records // 100
