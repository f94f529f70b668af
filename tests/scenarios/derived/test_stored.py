"""Lookups in the object store, and those that are computed from files."""

import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from derived_shop import DAY, PARENT, SECOND, VIEWS, WHOLE, DerivedShop, Flagged, await_repair
from servers import featuregrid, until
from shifted_clock import ShiftedClock


@pytest.fixture
def shop(servers):
    """Its store has filled and recorded lookups."""
    shop = DerivedShop(servers)
    shop.start()
    shop.import_until(DAY, shop.past(200, 20 * DAY, DAY), "--complete")
    shop.send(shop.present(30))
    await_repair(shop.node)
    shop.history()
    return shop


def objects(shop, pattern):
    return [it for it in sorted(Path(shop.store.removeprefix("file://")).glob(pattern)) if it.is_file()]


def test_history_has_a_column_for_each_lookup_and_its_mark(shop):
    rows = [row for it in objects(shop, "history/source=enriched/*/*") for row in pq.read_table(it).to_pylist()]
    found = {row["event_id"]: (row["merchant.category"], row["merchant.category.mark"]) for row in rows}
    assert found == {it["id"]: (it["category"], None) for it in shop.enriched() if it["ts"] >= shop.now}


def test_training_set_reads_the_store_although_the_history_is_off(servers):
    shop = DerivedShop(servers, PARENT)
    shop.start("--history-every", "off")
    shop.send(shop.past(100, DAY))
    shop.apply(WHOLE)
    shop.send(shop.present(30))
    assert shop.repaired() == shop.expected()
    assert shop.trained(shop.history()) == shop.expected()


def test_node_continues_with_a_copy_of_the_store(servers, shop):
    node, original = shop.node, shop.store
    shop.store = f"file://{servers.path('copy')}"
    featuregrid("store", "copy", original, shop.store)
    featuregrid("snapshot", "verify", "--store", shop.store)
    node.stop()
    shutil.rmtree(original.removeprefix("file://"))
    node.flags[node.flags.index(original)] = shop.store
    node.start().ready()
    shop.send(shop.present(30))
    shop.apply(WHOLE, "--rebuild", ",".join(VIEWS))
    assert shop.repaired() == shop.trained(shop.history()) == shop.expected()


def test_damaged_or_lost_lookups_are_named(shop):
    shop.node.stop()
    index = objects(shop, "lookups/*/fill-*")[-1]
    block = max((it for it in objects(shop, "lookups/*/*") if "fill-" not in it.name), key=lambda it: it.stat().st_size)

    def assert_named(path):
        done = featuregrid("snapshot", "verify", "--store", shop.store, check=False)
        assert done.returncode == 1 and path.name in done.stdout + done.stderr, path
        with pytest.raises(AssertionError, match=path.name):
            shop.trained([shop.store])

    for path in (block, index):
        content = path.read_bytes()
        middle = len(content) // 2
        path.write_bytes(content[:middle] + bytes([content[middle] ^ 1]) + content[middle + 1 :])
        assert_named(path)
        path.unlink()
        assert_named(path)
        path.write_bytes(content)


def test_refill_of_a_trimmed_history_leaves_each_value_right_or_flagged(servers):
    clock = ShiftedClock(servers.path("shift"))
    shop = DerivedShop(servers)
    node = shop.start("--history-keep", "1d", env=clock.env)
    shop.send(shop.present(50))
    shop.history()
    node.stop()
    old = objects(shop, "history/source=enriched/*/*")
    clock.set_ahead(3 * DAY // SECOND)
    node.start().ready()
    shop.send([shop.payment(shop.now + 3 * DAY + number) for number in range(50)])
    until("the first day is deleted", lambda: shop.history() and not any(it.exists() for it in old))
    assert shop.served() == (expected := shop.expected())

    shop.apply(WHOLE, "--refill", "enriched", "--allow-gap")
    for values in (shop.served(), shop.trained(shop.history())):
        assert {key: it for key, it in values.items() if not isinstance(it, Flagged)}.items() <= expected.items()


@pytest.mark.quick
def test_eval_training_set_and_python_compute_lookups_from_files(servers, package):
    shop = DerivedShop(servers)
    shop.past(500, 60 * DAY)
    spine, expected = shop.spine(as_of := shop.now - 3 * DAY), shop.expected(as_of)
    assert shop.trained(shop.files(), spine) == expected
    inputs = [word for it in shop.files() for word in ("--events", it)]
    flags = ["--spine", servers.write_lines("spine.jsonl", spine), "--features", ",".join(VIEWS)]
    assert shop.parsed(featuregrid("eval", shop.file, *inputs, *flags).stdout) == expected
    events = {"payments": shop.events, "merchants": shop.merchants}
    rows = package.training_set(shop.file, events, spine, features=list(VIEWS), known="as-happened", decimals="exact")
    assert shop.by_key(rows) == expected
