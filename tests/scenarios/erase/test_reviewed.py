"""Erasures that meet a late history, an unusual partition or import, or a replica that is behind."""

import json
import shutil

import pyarrow as pa
import pyarrow.parquet as pq

from derived_shop import DAY, now, text_of
from erasure_shop import NOT_FOUND, VIEWS, ErasureShop, event
from kafka_topics import Topic
from list_shop import merged
from servers import WAIT, until

DERIVED = """sources:
  enriched: { from: payments, with: { before: spend }, fields: { earlier: before.total } }
feature_views:
  takings: { entity: merchant, source: enriched, features: { taken: { sum: amount, window: lifetime } } }
"""
REFUNDS = """sources:
  refunds: { kafka: { topic: refunds }, format: json, fields: { user_id: user_id }, event_timestamp: ts }
feature_views:
  refunded: { entity: user, source: refunds, features: { refunds: { count: true, window: lifetime } } }
"""


def shop_with_history(servers, every, definitions=VIEWS, **options):
    shop = ErasureShop(servers, definitions, **options)
    for node in shop.nodes:
        node.stop()
        node.flags[node.flags.index("--history-every") + 1] = every
        node.start().ready()
    return shop


def history_of(shop, source):
    return sorted(shop.objects.glob(f"**/history/source={source}/**/*.parquet"))


def import_files(shop, source, files, seam):
    return shop.node.json("import", source, *files, "--until", text_of(seam), "--allow-gap", "--complete", *WAIT)[0]


def test_history_that_is_behind_is_written_before_the_pass(servers):
    """Trace X6, also for a derived source that was removed."""
    shop = shop_with_history(servers, "1h", merged(VIEWS, DERIVED))
    person = shop.fill()
    shop.apply(VIEWS, "--yes")
    shop.erase(person)
    shop.assert_nothing_stored(person)
    for source in ("payments", "enriched"):
        assert sum(pq.read_metadata(file).num_rows for file in history_of(shop, source)) == len(shop.payments)


def test_history_that_a_new_derived_source_begins_lacks_the_person(servers, kafka, s3):
    shop = shop_with_history(servers, "off", kafka=kafka, s3=s3)
    person = shop.fill()
    shop.erase(person)
    shop.await_completion()
    shop.apply(merged(VIEWS, DERIVED))
    shop.await_stored("u1", "/history/source=payments/")
    shop.assert_nothing_stored(person)


def test_empty_partition_that_begins_late_does_not_delay_snapshots(servers, kafka, s3):
    shop = ErasureShop(servers, kafka=kafka, s3=s3)
    refunds = Topic(kafka, name="refunds")
    refunds.produce([json.dumps(event("u1"))] * 500)
    refunds.delete_records(1)
    shop.apply(merged(VIEWS, REFUNDS), "--allow-gap")
    person = shop.fill()
    shop.erase(person)
    shop.assert_nothing_stored(person)


def test_replica_from_before_the_erasure_halts_at_a_rewritten_segment(servers):
    """Trace X10. Putting the old snapshots back stands for a restore that has fetched them before the pass."""
    shop = ErasureShop(servers, merged(VIEWS, DERIVED))
    node, old = shop.node, servers.path("old")
    shop.fill()
    node.command("snapshot", "wait", *WAIT)
    node.stop()
    shutil.copytree(shop.objects, old)
    node.start().ready()
    shop.erase(shop.fill())
    shop.await_completion()
    node.stop()
    for folder in [*old.rglob("manifest"), *old.rglob("part")]:
        shutil.copytree(folder, shop.objects / folder.relative_to(old), dirs_exist_ok=True)
    node.start()
    until("the partition halts", lambda: "an erasure has rewritten it" in node.log())


def test_imported_float_is_erased_although_no_view_has_it_as_its_key(servers):
    shop = ErasureShop(servers, merged(VIEWS, {"sources": {"visits": {"reading": 1}}}))
    file = servers.path("visits.parquet")
    pq.write_table(pa.Table.from_pylist([event(user, age=2 * DAY) for user in (7.0, 8.0)]), file)
    import_files(shop, "visits", [file], now() - DAY)
    assert shop.verify(7)["found"]
    shop.erase(7)
    shop.await_completion()
    shop.rebuild("traffic")
    assert shop.verify(7)["found"] == [] and shop.of_merchants("traffic")[0] == 1


def test_remains_in_an_imported_history_are_not_invalid(servers):
    shop = ErasureShop(servers)
    person = shop.fill()
    shop.erase(person)
    shop.await_completion()
    report = import_files(shop, "payments", history_of(shop, "payments"), now())
    assert report["imported"] == len(shop.payments)
    assert shop.of_users("spend", person) == [NOT_FOUND]
