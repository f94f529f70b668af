"""A table has the last record of each key, whatever its topic has lost and wherever its loader was killed."""

import time

import pytest

from clusters import balanced
from kafka_topics import Topic
from servers import WAIT, until
from shop_tables import Shop, column, profile, state, tombstone

USERS = [f"u{number}" for number in range(20_000)]
CLEANER = "log.cleaner.enable=true\nlog.cleaner.backoff.ms=200\nlog.cleaner.dedupe.buffer.size=8388608"
COMPACTED = {
    "cleanup.policy": "compact",
    "delete.retention.ms": "1000",
    "segment.ms": "500",
    "min.cleanable.dirty.ratio": "0",
}
# With it, the profiles fill several segments of the table log.
NOTE = "x" * 900


def check(shop, countries):
    shop.sync()
    for node in shop.nodes:
        assert column(node, "profiles:country", "user_id", USERS) == [countries.get(it, "NOT_FOUND") for it in USERS]
    shop.nodes[0].command("selftest", "grid")
    assert len({node.digest() for node in shop.nodes}) == 1


def change_while_stopped(shop, countries, first):
    """Changes and deletes a tenth of the profiles each, and waits until the topic has no tombstones."""
    assert [node.stop() for node in shop.nodes] == [0] * 3
    changed = dict.fromkeys(USERS[first::10], f"C{first}")
    deleted = USERS[first + 1 :: 10]
    shop.profiles.produce([*(profile(*it) for it in changed.items()), *map(tombstone, deleted)])
    countries |= changed | dict.fromkeys(deleted, "NOT_FOUND")

    def has_no_tombstones():
        # The cleaner leaves out the open segment of each partition.
        shop.profiles.produce(profile(f"other{number}") | {"partition": number} for number in range(2))
        return all(record.value() is not None for record in shop.profiles.records())

    until("the tombstones are dropped", has_no_tombstones)


def start_with_crash(shop, point):
    """The first node runs all loaders alone, and is killed at the point."""
    victim = shop.nodes[0]
    victim.env["FEATUREGRID_CRASH_AT"] = point
    victim.start()
    until("the loader is killed", lambda: not victim.is_alive())
    assert f"killed at {point.split(':')[0]}" in victim.log()[-2000:]
    del victim.env["FEATUREGRID_CRASH_AT"]
    start_all(shop)


def start_all(shop):
    for node in shop.nodes:
        node.start()
    shop.nodes.complete()
    balanced(shop.nodes)


def test_deletions_that_kafka_has_dropped_are_found(servers, report):
    shop = Shop(servers, COMPACTED, MORE_PROPERTIES=CLEANER)
    shop.profiles.delete()
    shop.start()
    shop.sync("merchants", "tastes")
    until("the loader misses its topic", lambda: state(shop.nodes[0], "profiles")[0] == "waiting")
    assert [node.stop() for node in shop.nodes] == [0] * 3
    shop.profiles = Topic(shop.kafka, 2, COMPACTED, "profiles")
    countries = dict.fromkeys(USERS, "DE")
    shop.profiles.produce(profile(user, note=NOTE) for user in USERS)
    began = time.monotonic()
    start_with_crash(shop, "after_segment:1")
    shop.sync("profiles")
    report(rows_per_s_with_crash=round(len(USERS) / (time.monotonic() - began)))
    check(shop, countries)
    # Each range has two replicas.
    report(bytes_per_row=round(sum(node.metric("featuregrid_state_bytes") for node in shop.nodes) / 2 / len(USERS)))

    change_while_stopped(shop, countries, 0)
    began = time.monotonic()
    start_all(shop)
    shop.sync("profiles")
    report(start_and_comparison_s=round(time.monotonic() - began, 1))
    check(shop, countries)

    change_while_stopped(shop, countries, 2)
    start_with_crash(shop, "in_comparison:3")
    check(shop, countries)


@pytest.mark.quick
def test_rows_that_retention_has_removed_stay(servers, request):
    shop = Shop(servers, {"cleanup.policy": "delete"})
    users = USERS[:3000]
    shop.profiles.produce(map(profile, users))
    [node, *_] = shop.start(size=1 if request.config.getoption("quick") else 3)
    shop.sync("profiles")
    shop.profiles.delete_records(1 / 3)
    lost = len(users) - len(shop.profiles.records())
    [summary] = node.json("tables", "sync", "profiles", "--compare", *WAIT)[0]["tables"]
    assert lost > 990 and f"{lost} rows that are missing from it are kept" in summary["warnings"][0]
    assert column(node, "profiles:country", "user_id", users) == ["DE"] * len(users)
    shop.sync("profiles", flags=["--accept"])
    assert column(node, "profiles:country", "user_id", users).count("NOT_FOUND") == lost
