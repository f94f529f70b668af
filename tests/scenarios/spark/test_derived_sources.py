"""Views of derived sources have the values of one machine and of DuckDB, wherever their lookups come from."""

from datetime import UTC, datetime

import pyarrow as pa
import pytest

from derived_shop import DAY, HOUR, VIEWS, WHOLE, DerivedShop, await_repair, client_of
from list_shop import merged
from servers import Servers
from spark_cluster import KIND
from spark_lab import SparkLab, assert_same

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

KNOWN = {"features": list(VIEWS), "decimals": "exact"}
HAPPENED = KNOWN | {"known": "as-happened"}
# Each key is the result of the lookup before, and the last lookup reads a view of another derived source.
CHAIN = """sources:
  compared:
    from: payments
    with:
      own: { view: visits, wait: 10m }
      shop: { view: guests, key: { merchant_id: own.last_merchant }, wait: 10m }
      guest: { view: visits, key: { user_id: shop.last_user }, wait: 10m }
      other: { view: rich_guests, key: { merchant_id: guest.last_merchant }, wait: 10m }
    fields: { others: other.rich }
feature_views:
  visits: { entity: user, source: payments, features: { last_merchant: { last: merchant_id, window: 5m, hop: 1m } } }
  guests: { entity: merchant, source: payments, features: { last_user: { last: user_id, window: 2m, hop: 1m } } }
  rich_guests: { entity: merchant, source: enriched, features: { rich: { count: true, where: is_above, window: 1h } } }
  company: { entity: user, source: compared, features: { company: { sum: others, window: lifetime } } }
"""


@pytest.fixture(scope="module")
def lab():
    with Servers() as servers:
        yield SparkLab(servers)


def numbered(rows):
    return pa.Table.from_pylist(
        [row | {"row": at, "as_of": datetime.fromisoformat(row["as_of"])} for at, row in enumerate(rows)]
    )


def merchants_of(shop):
    return pa.Table.from_pylist(
        [
            {"merchant_id": merchant, "since": datetime.fromtimestamp(since / 1000, UTC), "category": category}
            for merchant, since, category in shop.rows
        ]
    )


def in_halves(lab, table):
    """Each partition has rows of all keys and times."""
    return lab.frame(table[::2]).union(lab.frame(table[1::2]))


def assert_gives(shop, found, expected):
    table, _ = found
    assert shop.by_key(table.to_pylist()) == expected and table["flags"].null_count == len(table)


def test_frames_of_100_000_payments_and_of_dated_merchants_give_the_values_of_duckdb(lab, servers):
    shop = DerivedShop(servers, users=500)
    events = {"payments": pa.Table.from_pylist(shop.past(100_000, 40 * DAY)), "merchants": merchants_of(shop)}
    frames = {name: in_halves(lab, table) for name, table in events.items()}
    spine = numbered(shop.spine())
    # With this memory, tasks take their events and their reads in several batches.
    found = lab.on_spark(WHOLE, frames, spine, buckets=3, memory="32MiB", **HAPPENED)
    assert lab.steps()["answer"] == 3
    assert_gives(shop, found, shop.expected())
    assert_same(found, lab.on_one_machine(WHOLE, events, spine, **HAPPENED))


def test_files_of_one_source_see_each_other_and_a_frame(lab, servers):
    shop = DerivedShop(servers)
    payments = pa.Table.from_pylist(shop.past(1_000, 40 * DAY))
    events = {"payments": [lab.file(payments[:400]), lab.file(payments[400:])]}
    events["merchants"] = lab.frame(merchants_of(shop))
    assert_gives(shop, lab.on_spark(WHOLE, events, numbered(shop.spine()), buckets=2, **HAPPENED), shop.expected())


def test_four_rounds_with_waits_and_a_chain_give_the_table_of_one_machine(lab, servers):
    shop = DerivedShop(servers, merged(WHOLE, CHAIN))
    events = {"payments": pa.Table.from_pylist(shop.past(1_000, 6 * HOUR)), "merchants": shop.merchants}
    spine, options = numbered(shop.spine()), HAPPENED | {"features": ["company", "habits"]}
    wanted = lab.on_one_machine(shop.file, events, spine, **options)
    assert all(wanted[0]["company"].to_pylist())
    events["payments"] = in_halves(lab, events["payments"])
    assert_same(lab.on_spark(shop.file, events, spine, buckets=2, **options), wanted)


def test_store_gives_its_recorded_lookups_and_changed_ones_are_computed(lab, servers):
    shop = DerivedShop(servers)
    shop.start()
    shop.import_until(HOUR, shop.past(1_000, 40 * DAY, 2 * HOUR))
    for _ in range(3):
        shop.send(shop.present(50))
        await_repair(shop.node)
        [store] = shop.history()
    with client_of(shop.node) as client:
        served = client.get(list(VIEWS), shop.keys()).spine()
    shop.history()
    shop.node.stop()
    # The token of a push has only the offsets of the parent.
    for row in served[::2]:
        row["tokens"] = row["tokens"].replace("enriched", "payments")
    spine = numbered(served)

    for days, is_computed in [(30, False), (3, True)]:
        definitions = WHOLE.replace("30d", f"{days}d")
        found = lab.on_spark(definitions, store, spine, buckets=2, group_records=1, **KNOWN)
        assert ("answer" in lab.steps()) == is_computed
        assert_gives(shop, found, shop.expected(days=days))
        assert_same(found, lab.on_one_machine(definitions, store, spine, **KNOWN))

    shop.write_merchants(shop.moving_merchants())
    events = [store, {"merchants": lab.frame(merchants_of(shop))}]
    assert_gives(shop, lab.on_spark(WHOLE, events, spine, buckets=2, **KNOWN), shop.expected())


def test_missing_table_and_events_of_the_derived_source_are_refused(lab, servers):
    shop = DerivedShop(servers)
    frame = lab.frame(pa.Table.from_pylist(shop.past(10, DAY)))
    for events, message in [
        ({"enriched": frame}, "`enriched` is derived from `payments`"),
        ({"payments": frame}, "lacks the source `merchants`"),
        (shop.files()[:1], "`enriched` looks up `merchants`, for which there is no input"),
    ]:
        with pytest.raises(lab.package.Error, match=message):
            lab.on_spark(WHOLE, events, numbered(shop.spine()), **HAPPENED)


@pytest.mark.skipif(KIND == "connect", reason="the answers are a local checkpoint there")
def test_answers_of_a_lost_executor_are_computed_again(lab, servers):
    shop = DerivedShop(servers)
    payments = in_halves(lab, pa.Table.from_pylist(shop.past(1_000, 40 * DAY)))
    due = [lab.plant("executor", step) for step in ("answer", "queries")]
    events = {"payments": payments, "merchants": shop.merchants}
    assert_gives(shop, lab.on_spark(WHOLE, events, numbered(shop.spine()), buckets=2, **HAPPENED), shop.expected())
    assert not any(file.exists() for file in due)
