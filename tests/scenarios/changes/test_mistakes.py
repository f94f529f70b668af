"""Topics and files that lack records or times, and changes of the definitions that would lose the past."""

import json

import pytest

from changing_orders import EXAMPLE, VISITS, Orders, OrderShop, with_source, without_row_key
from derived_shop import MINUTE, SECOND, listing, now, text_of
from kafka_topics import Topic
from list_shop import merged
from one_view import evaluate_files
from past_payments import refused, write_history
from servers import Servers, result_of

FLAT = EXAMPLE.replace("after.", "").replace("from: key, ", "")
LOOKUP = """sources:
  enriched: { from: visits, with: { so_far: bought }, fields: { spent: so_far.spend_lifetime } }
feature_views:
  at_visits: { entity: customer, source: enriched, features: { spent: { sum: spent, window: lifetime } } }
"""


@pytest.fixture(scope="module")
def kafka():
    with Servers() as servers:
        Topic(broker := servers.kafka(), name="visits")
        yield broker


def test_source_that_is_added_warns_of_lost_records_and_retains_its_rows_when_it_returns(servers, kafka):
    shop = OrderShop(servers, kafka, partitions=1)
    node = shop.start(VISITS)
    shop.send(it for id in range(4) for it in shop.orders.insert(id, 10**id))
    for lost_share in 1 / 4, 3 / 4:
        shop.topic.delete_records(lost_share)
        shop.apply(merged(VISITS, EXAMPLE))
        assert shop.spend() == 1110
        assert "older rows may be absent" in listing(node, "orders")["warnings"][0]
        shop.apply(VISITS)


@pytest.mark.parametrize("first", [0, 1])
def test_backlog_ends_with_the_newest_change_of_any_partition(servers, kafka, first):
    shop = OrderShop(servers, kafka)
    orders = shop.orders
    shop.start()
    shop.load(orders.insert(1, 1))
    shop.node.kill()
    steps = [orders.insert(2, 20) + orders.insert(3, 300), orders.delete(2) + orders.update(3, total=400)]
    for number, changes in enumerate(steps):
        records = map(shop.converter.record, changes)
        shop.topic.produce(records, partition=first ^ number, timestamp=now() + number * SECOND)
    shop.start()
    shop.sync()
    assert shop.spend() == 401


def test_deletions_do_not_hide_that_no_row_is_usable(servers, kafka):
    shop = OrderShop(servers, kafka)
    node, orders = shop.start(VISITS), shop.orders
    shop.send(orders.insert(1, 1) + orders.insert(2, 20) + orders.delete(2))
    misspelled = with_source(merged(VISITS, EXAMPLE), event_timestamp="after.created")
    assert "can be used" in refused(node, "apply", shop.write(misspelled))


def test_renaming_a_source_that_is_looked_up_needs_consent(servers):
    shop = OrderShop(servers)
    node = shop.start(definitions := merged(VISITS, EXAMPLE, LOOKUP))
    shop.load(shop.orders.insert(1, 10))
    node.command("push", "visits", json.dumps({"customer_id": "c1", "ts": now()}), "--features", "at_visits")
    assert "--allow-gap" in refused(node, "apply", shop.write(definitions.replace('"orders"', '"purchases"')))


@pytest.mark.parametrize("other", [without_row_key(EXAMPLE), with_source(row_key=["status"])], ids=["none", "other"])
def test_history_is_not_read_with_another_row_key(servers, other):
    shop = OrderShop(servers)
    shop.start()
    shop.load(shop.orders.insert(1, 10))
    write_history(shop.nodes)
    spine = servers.write_lines("spine.jsonl", [{"customer_id": "c1", "as_of": text_of(now())}])
    files = ["--events", shop.store, "--spine", spine, "-o", servers.path("set.jsonl")]
    assert "another `row_key`" in result_of("training-set", shop.write(other), *files, check=False)["error"]["message"]


def evaluate_flat_rows(servers, time_name, definitions=FLAT):
    """An order of 10 becomes one of 15, a minute after the spine row."""
    orders = Orders()
    changes = orders.insert(1, 10) + orders.update(1, total=15)
    rows = (it.after | {"op": it.op, time_name: text_of(orders.now + n * MINUTE)} for n, it in enumerate(changes))
    events = servers.write_lines("rows.jsonl", rows)
    spine = servers.write_lines("spine.jsonl", [{"customer_id": "c1", "as_of": text_of(orders.now)}])
    return evaluate_files(servers.write("shop.yaml", definitions), "--events", f"orders={events}", "--spine", spine)


@pytest.mark.quick
@pytest.mark.parametrize(("time_name", "spend"), [("log_timestamp", 10), ("updated_at", 15)])
def test_later_change_reaches_the_past_only_with_a_warning(servers, time_name, spend):
    done = evaluate_flat_rows(servers, time_name)
    assert done.column("spend_lifetime") == [spend]
    assert ("have no `log_timestamp`" in done.messages) == (spend == 15)


@pytest.mark.quick
def test_file_without_keys_is_told_where_they_belong(servers):
    done = evaluate_flat_rows(servers, "log_timestamp", EXAMPLE.replace("after.", ""))
    assert done.code != 0 and "`key` of a log record" in done.messages
