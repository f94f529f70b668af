"""Checks all entities and all sink records after the traffic has stopped."""

import contextlib
import io
import json
from collections import Counter
from collections.abc import Iterator
from datetime import datetime

import pyarrow.parquet as pq

from kafka_topics import Topic
from model import JOIN_KEYS, Event, Model, Reply, aggregate
from python_package import import_package
from reads import Comparison, micros, reply_of
from servers import PATIENCE_SECONDS, Node, until
from slow_s3 import SlowS3
from traffic import Traffic


def compare_all_entities(node: Node, comparison: Comparison) -> None:
    model = comparison.model
    node.digest()
    keys = {view: [key for of, key in model.events if of == view] for view in JOIN_KEYS} | {
        "bought": list(model.orders)
    }
    with import_package().Client(node.address, timeout=PATIENCE_SECONDS) as client:
        for table in ("merchants", "orders"):
            client.sync_table(table)
        for view, join_key in JOIN_KEYS.items():
            for key, row in zip(keys[view], client.get(view, {join_key: keys[view]}), strict=True):
                reply = reply_of(view, key, row)
                assert model.staleness(reply) == 0, f"the node has not applied all events: {reply}"
                comparison.add(reply, f"{view} at the end", last_orders(model, reply) if view == "bought" else None)


def last_orders(model: Model, reply: Reply) -> list[dict]:
    events = [Event(0, total, 0, 0) for total in model.orders[reply.key][-1][1]]
    return [{name: aggregate(name, events, reply.as_of) for name in reply.values}]


def kafka_sink_problems(topic: Topic, view: str, expected: int, comparison: Comparison) -> Iterator[str]:
    """Every event must have a record, whose values equal the model's. The sink `scored` must send it only once."""
    numbers: Counter[int] = Counter()
    for record in topic.records():
        values, headers = json.loads(record.value()), dict(record.headers())
        numbers[int(values["number"])] += 1
        offsets = next(iter(json.loads(headers["featuregrid-offsets"]).values()))
        reply = Reply(
            view,
            values[JOIN_KEYS[view]],
            {name: int(value) for name, value in values.items() if name.startswith(("sum_", "count_"))},
            set(),
            micros(datetime.fromisoformat(headers["featuregrid-at"].decode())),
            {int(partition): offset for partition, offset in offsets.items()},
            int(headers["featuregrid-index"]),
        )
        comparison.add(reply, f"sink {topic.name}")

    yield from missing(topic.name, set(range(expected)) - numbers.keys())
    if topic.name == "scored" and (repeated := numbers.total() - len(numbers)):
        yield f"the exactly-once sink has repeated {repeated} records"


def parquet_sink_problems(s3: SlowS3, prefix: str, traffic: Traffic) -> Iterator[str]:
    erased = {traffic.former_payments[user] for user in traffic.model.erasures}
    lacking = set(range(traffic.counts["payments"])) - erased
    seen: set[str] = set()

    def is_complete() -> bool:
        for key in set(s3.keys(prefix)) - seen:
            numbers = pq.read_table(io.BytesIO(s3.read(key)), columns=["number"])["number"]
            lacking.difference_update(map(int, numbers.to_pylist()))
            seen.add(key)
        return not lacking

    with contextlib.suppress(AssertionError):
        until("the last Parquet files are written", is_complete)
    yield from missing("archive", lacking)


def missing(sink: str, numbers: set[int]) -> Iterator[str]:
    if numbers:
        yield f"the sink {sink} has skipped {len(numbers)} records, such as {sorted(numbers)[:5]}"
