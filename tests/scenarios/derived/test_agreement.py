"""Three nodes with Kafka and S3 have the values of DuckDB's as-of joins, also through kills and outages."""

import itertools
import json
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pyarrow.parquet as pq

from clusters import balanced
from derived_shop import (
    DAY,
    DERIVED,
    FLAG,
    LOOKED_UP,
    NO_REPAIR,
    PARENT,
    SECOND,
    VIEWS,
    WHOLE,
    DerivedShop,
    await_repair,
    client_of,
    listing,
    restart_with_repairs,
    summary,
    text_of,
)
from forms import sizes
from list_shop import merged
from servers import WAIT, until


def assert_agreement(shop, nodes):
    await_repair(shop.node)
    expected = shop.expected()
    for node in nodes:
        assert shop.served(node) == expected
    assert shop.trained(shop.history()) == expected
    assert shop.trained(shop.files()) == expected


def test_imported_past_and_live_payments_equal_as_of_joins(servers, kafka, s3):
    shop = DerivedShop(servers, merged(PARENT, LOOKED_UP), users=1000)
    nodes = shop.start_cluster(kafka, s3)
    shop.import_until(10 * DAY, shop.past(50_000, 20 * DAY, 10 * DAY), "--complete")
    shop.send(shop.past(45_000, 10 * DAY))
    shop.apply(WHOLE)
    assert shop.served() == shop.expected()

    shop.send(shop.present(5_000))
    assert_agreement(shop, nodes)
    assert shop.trained([shop.store], shop.spine(earlier := shop.now - 7 * DAY)) == shop.expected(earlier)


def arm(nodes, point, workers):
    """One of the nodes that `workers` names, set to die at the point. A restart may leave a node other ranges."""
    for victim in itertools.cycle(list(nodes)):
        if victim.name not in workers():
            continue
        victim.env["FEATUREGRID_CRASH_AT"] = f"{point}:1"
        nodes.restart(victim)
        balanced(nodes)
        del victim.env["FEATUREGRID_CRASH_AT"]
        if victim.name in workers():
            return victim
        nodes.restart(victim)
        balanced(nodes)


def kill_at(shop, nodes, workers, point, cause):
    """The others take over, and finish the work before the victim returns."""
    await_repair(shop.node)
    victim = arm(nodes, point, workers)
    shop.node = next(node for node in nodes if node is not victim)
    cause()
    until(f"the node is killed at {point}", lambda: not victim.is_alive())
    assert f"killed at {point}" in victim.log()
    nodes.taken_over()
    until("no backfill runs", lambda: (shop.node.status().get("backfill") or {}).get("state") != "running")
    assert shop.repaired() == shop.expected()
    victim.start()
    nodes.complete()
    balanced(nodes)


@sizes("count", 20_000, soak=100_000)
def test_each_payment_counts_once_through_kills_a_split_and_eviction(servers, kafka, s3, count):
    # Event ids would hide a second copy, and are not evicted.
    definitions = merged(PARENT.replace("    event_id: id\n", ""), LOOKED_UP, DERIVED)
    shop = DerivedShop(servers, definitions, users=count // 20)
    nodes = shop.start_cluster(kafka, s3, "--memory-budget", f"{count // 20}KiB", "--snapshot-interval", "2s")
    shop.send(shop.past(count // 5, 10 * DAY))
    for point in ("before_derived_segment", "after_derived_segment"):
        kill_at(shop, nodes, lambda: listing(shop.node)["loader"], point, lambda: shop.send(shop.present(count // 10)))

    def begin_import():
        file = servers.write_lines("export.jsonl", shop.past(count // 2, 20 * DAY, 10 * DAY))
        shop.node.command("import", "payments", file, "--until", text_of(shop.now - 10 * DAY), "--complete", "--detach")

    kill_at(shop, nodes, lambda: shop.node.json("ranges")[0]["owner"], "in_fill", begin_import)
    until("entities are evicted", lambda: all(node.status()["passivated_keys"] for node in nodes))
    shop.send(shop.present(count // 10))
    shop.node.command("ranges", "split", "--to", 16, *WAIT)
    assert_agreement(shop, nodes)

    assert [summary(shop.node)[it] for it in ("copied", "refused")] == [count // 2, 0]
    files = (s3.files / "shop/history/source=enriched").rglob("*.parquet")
    rows = [row for it in files for row in pq.read_table(it, columns=["partition", "offset"]).to_pylist()]
    positions = [(partition, offset) for partition, end in enumerate(shop.topic.ends()) for offset in range(end)]
    assert sorted((row["partition"], row["offset"]) for row in rows) == positions


class Observer:
    """Reads from all nodes, and compares each value without a flag with the payments below the offsets of its reply."""

    def __init__(self, shop, package):
        self.shop = shop
        self.package = package
        self.has_ended = threading.Event()
        self.counts = Counter()
        enriched = {it["id"]: it for it in shop.enriched()}
        self.logs = [[] for _ in range(shop.topic.partitions)]
        for event in shop.events:
            self.logs[shop.partition_of(event)].append(enriched[event["id"]])

    def watch(self, nodes):
        while not self.has_ended.wait(0.05):
            for node in nodes:
                with suppress(self.package.Unavailable, self.package.DeadlineExceeded), client_of(node) as client:
                    rows = client.get(list(VIEWS), self.shop.keys(), max_staleness=3600, timeout=1)
                    for row, spine in zip(rows, rows.spine(), strict=True):
                        self.compare(row, spine)

    def compare(self, row, spine):
        for name, view in VIEWS.items():
            offsets = json.loads(spine["tokens"])[name]["offsets"].get("enriched", {})
            events = [it for partition, end in offsets.items() for it in self.logs[int(partition)][:end]]
            for feature in view.features:
                right = sum(it[feature] for it in events if it[view.key] == spine[view.key])
                assert row.flags[feature] == [FLAG] or row[feature] == right, (feature, spine)
                self.counts["flagged" if row.flags[feature] else "right"] += 1


def test_values_are_right_or_flagged_at_every_moment_after_a_long_outage(servers, kafka, s3, package):
    shop = DerivedShop(servers)
    nodes = shop.start_cluster(kafka, s3, *NO_REPAIR)
    shop.send(shop.past(100, 5 * DAY + SECOND, 5 * DAY))
    shop.node.command("snapshot", "wait", *WAIT)
    for node in nodes:
        node.kill()
    shop.send(shop.past(3_000, 5 * DAY))

    observer = Observer(shop, package)
    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(observer.watch, nodes)
        try:
            for node in nodes:
                node.start()
            nodes.complete()
            assert summary(shop.node)["copied"] == len(shop.events)
            until("a flag is read", lambda: observer.counts["flagged"] or watching.done())
            for node in nodes:
                restart_with_repairs(node)
                nodes.complete()
            assert_agreement(shop, nodes)
        finally:
            observer.has_ended.set()
        watching.result()
    assert observer.counts["right"]
