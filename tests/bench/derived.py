"""The group `derived` of tests/bench. As a script, it measures FEATUREGRID_PROGRAM, and prints the figures as JSON.

Three nodes get the same payments in turn: without lookups, with a sink and a second topic, and with a derived source.
DERIVED_SCALE multiplies the rate, the durations and the events of the fill, for example `DERIVED_SCALE=0.05`.
"""

import json
import os
import resource
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from confluent_kafka import Producer

from clusters import Cluster, balanced
from derived_shop import CATEGORIES, DAY, LOOKED_UP, PARENT, VIEWS, WHOLE, DerivedShop, client_of, now, text_of
from figures import group
from kafka_topics import Topic
from list_shop import merged
from servers import PATIENCE_SECONDS, WAIT, Servers, featuregrid, run, until

SCALE = float(os.environ.get("DERIVED_SCALE", 1))
RATE = 2000 * SCALE
WARM_UP_SECONDS, CPU_SECONDS, PROBE_SECONDS = 5 * SCALE, 15 * SCALE, 30 * SCALE
FILL_EVENTS = int(1_000_000 * SCALE)
USERS = 10_000
EVENTS_PER_PROBE = 100
PLAIN = merged(PARENT, LOOKED_UP)
# Its lookups include the event itself, so only the sums by category equal those of the derived source.
SINK = """sources:
  enriched:
    kafka: { topic: enriched }
    format: json
    reading: 2
    event_timestamp: event_timestamp
    fields:
      user_id: user_id
      category: category
      amount: { path: amount, type: int }
      mean: { path: mean, type: decimal(6) }
      lat: { path: lat, type: decimal(2) }
      lon: { path: lon, type: decimal(2) }
      last_lat: { path: last_lat, type: decimal(2) }
      last_lon: { path: last_lon, type: decimal(2) }
      is_above: { expr: amount > mean }
      jump_km: { expr: "decimal(distance_km(lat, lon, last_lat, last_lon), 3)" }
sinks:
  enrich:
    trigger: event
    fields: [amount, lat, lon]
    features: [user_history, merchants]
    kafka: { topic: enriched, delivery: exactly_once }
"""
WITH_SINK = merged(PLAIN, SINK, {"feature_views": json.loads(WHOLE)["feature_views"]})


@group(is_long=True)
def derived(bench, program):
    """a derived source: its delay, and its cost beside a sink, a training set and no lookups"""
    env = {"FEATUREGRID_PROGRAM": program, "DERIVED_SCALE": str(bench.size(SCALE, 0.05))}
    return json.loads(run(sys.executable, __file__, env=env).stdout)


@dataclass(frozen=True)
class Probe:
    """Seconds from producing an event until a view of its topic has it, for a read of that, and until the last view has it."""

    parent: float
    read: float
    last: float


class Traffic:
    """A new cluster with these definitions, and payments at a steady rate."""

    def __init__(self, servers, kafka, s3, definitions):
        self.topic = Topic(kafka, 4)
        self.shop = DerivedShop(
            servers, merged(definitions, {"sources": {"payments": {"kafka": {"topic": self.topic.name}}}}), users=USERS
        )
        flags = ["--definitions", self.shop.file, "--brokers", kafka.address, "--store", f"{s3.url}/{self.topic.name}"]
        self.nodes = Cluster(servers, *flags, "--ranges", 16, "--backfill-repair", "1m")
        balanced(self.nodes)
        self.shop.node = self.nodes[0]
        self.shop.node.command("tables", "sync", "merchants", *WAIT)
        self.client = servers.enter_context(client_of(self.shop.node))
        self.producer = Producer(self.topic.client | {"enable.idempotence": True})

    def next_payment(self):
        return self.shop.payment(now(), user_id=self.shop.users[len(self.shop.events) % USERS])

    def pay(self, seconds, on_delivery=None):
        """Returns the number of payments. `on_delivery` gets the time of producing and the record, for some of them."""
        began, count = time.monotonic(), int(seconds * RATE)
        for number in range(count):
            while time.monotonic() < began + number / RATE:
                self.producer.poll(0.002)
            event = self.next_payment()
            is_probe = on_delivery and number % EVENTS_PER_PROBE == 0
            options = {"on_delivery": partial(on_delivery, time.monotonic())} if is_probe else {}
            self.producer.produce(self.topic.name, json.dumps(event), event["user_id"], **options)
        self.producer.flush(PATIENCE_SECONDS)
        return count

    def cpu_us_per_event(self, catch_up):
        self.pay(WARM_UP_SECONDS)
        catch_up()
        before = sum(node.cpu_seconds() for node in self.nodes)
        count = self.pay(CPU_SECONDS)
        catch_up()
        return (sum(node.cpu_seconds() for node in self.nodes) - before) * 1e6 / count

    def await_totals(self):
        total = sum(it["amount"] for it in self.shop.events)
        keys = {"category": list(CATEGORIES)}
        until("all payments count", lambda: sum(it["total"] for it in self.client.get("by_category", keys)) == total)

    def probes(self, last_view):
        # Tokens number the partitions of all sources.
        pushed = self.client.push("payments", self.next_payment())
        [first] = [partition - partition % 2**20 for partition in pushed.token]

        def probe(produced, record):
            def read(view):
                token = {first + record.partition(): record.offset() + 1}
                self.client.get(view, {"user_id": record.key().decode()}, at_least=token)
                return time.monotonic() - produced

            parent = read("user_history")
            return Probe(parent, read("user_history") - parent, read(last_view))

        running = []
        with ThreadPoolExecutor(64) as pool:
            self.pay(PROBE_SECONDS, lambda produced, _, record: running.append(pool.submit(probe, produced, record)))
        return [it.result() for it in running]


def millis(probes, field, percentile):
    return 1000 * np.percentile([getattr(it, field) for it in probes], percentile)


def live_figures(kafka, s3):
    with Servers() as servers:
        traffic = Traffic(servers, kafka, s3, PLAIN)
        plain_cpu = traffic.cpu_us_per_event(lambda: None)
        plain = traffic.probes("paid")
    with Servers() as servers:
        Topic(kafka, 4, {"message.timestamp.type": "LogAppendTime"}, "enriched")
        traffic = Traffic(servers, kafka, s3, WITH_SINK)
        sink_cpu = traffic.cpu_us_per_event(traffic.await_totals)
    with Servers() as servers:
        traffic = Traffic(servers, kafka, s3, WHOLE)
        cpu = traffic.cpu_us_per_event(traffic.await_totals)
        probes = traffic.probes("habits")
        assert traffic.shop.repaired() == traffic.shop.expected(), "wrong values of the derived source"
    figures = {f"from an event to its derived feature, p{it} ms": millis(probes, "last", it) for it in (50, 99)}
    figures |= {"CPU µs per event": cpu, "CPU µs per event without lookups": plain_cpu}
    figures["CPU per event, relative to a sink"] = cpu / sink_cpu
    for field, title in ("parent", "from an event to the parent's feature"), ("read", "a read of the parent's view"):
        for percentile in (50, 99):
            figures[f"{title}, p{percentile} ms"] = (value := millis(probes, field, percentile))
            figures[f"{title}, p{percentile}, relative to no lookups"] = value / millis(plain, field, percentile)
    return figures


def fill_figures(servers):
    """A fill is part of a backfill, so its cost is that of the `apply` less that of a rebuild of the same views."""
    shop = DerivedShop(servers, PLAIN, users=USERS)
    events = pa.Table.from_pylist(shop.past(FILL_EVENTS, 20 * DAY, DAY))
    spine = events.select(["user_id", "merchant_id"]).append_column(
        "as_of", events["ts"].cast(pa.timestamp("ms", "UTC"))
    )
    pq.write_table(events, export := servers.path("events.parquet"))
    pq.write_table(spine, rows := servers.path("spine.parquet"))
    node = shop.start()
    node.command("tables", "sync", "merchants", *WAIT)
    node.command("import", "payments", export, "--until", text_of(shop.now - DAY), "--complete")

    def cost(work):
        def clocks():
            commands = resource.getrusage(resource.RUSAGE_CHILDREN)
            return np.array([node.cpu_seconds() + commands.ru_utime + commands.ru_stime, time.monotonic()])

        before = clocks()
        work()
        return clocks() - before

    flags = [
        "--events",
        *shop.history(),
        "--spine",
        rows,
        "--views",
        "user_history,merchants",
        "--known",
        "as-happened",
    ]
    training = cost(lambda: featuregrid("training-set", shop.file, *flags, "-o", servers.path("set.parquet")))
    whole = cost(lambda: shop.apply(WHOLE))
    fill = whole - cost(lambda: shop.apply(WHOLE, "--rebuild", ",".join(VIEWS)))
    assert shop.served() == shop.expected(), "wrong values after the fill"
    figures = {}
    for at, clock in enumerate(("CPU", "wall")):
        figures[f"{clock} s of a fill"] = fill[at]
        figures[f"{clock} time of a fill, relative to a training set"] = fill[at] / training[at]
        figures[f"{clock} time of a fill and its backfill, relative to a training set"] = whole[at] / training[at]
    return figures


def main():
    with Servers() as servers:
        # A baseline without derived sources ends here.
        featuregrid("validate", servers.write("definitions.yaml", WHOLE))
        figures = live_figures(servers.kafka(JAVA_TOOL_OPTIONS="", HEAP="-Xms1g -Xmx1g -XX:+UseZGC"), servers.s3())
    with Servers() as servers:
        figures |= fill_figures(servers)
    print(json.dumps({name: round(value, 3) for name, value in figures.items()}, indent=1, ensure_ascii=False))


if __name__ == "__main__":
    main()
