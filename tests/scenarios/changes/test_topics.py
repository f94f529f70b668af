"""One node and the topic of its rows: bad records, lost records, and sources that are added, moved and removed."""

import json
from collections import Counter

import pytest

from changing_orders import EXAMPLE, Change, OrderShop, with_source, without_row_key
from derived_shop import DAY, client_of, listing, text_of
from kafka_topics import Topic
from list_shop import merged
from past_payments import refused
from servers import Servers, until
from shop_tables import read, state

EVENTS = without_row_key(EXAMPLE).replace('"orders"', '"records"').replace("bought", "logged")


@pytest.fixture(scope="module")
def kafka():
    """Each test has topics of its own."""
    with Servers() as servers:
        yield servers.kafka()


@pytest.fixture
def shop(servers, kafka):
    return OrderShop(servers, kafka, partitions=1)


def dead_letters(node, count):
    until(f"{count} records are dead letters", lambda: len(node.json("dlq", "ls")) >= count)
    return Counter(it["reason"] for it in node.json("dlq", "ls"))


@pytest.mark.parametrize("is_first_load", [False, True], ids=["followed", "first load"])
def test_unreadable_record_is_a_dead_letter_and_rows_stay(shop, is_first_load):
    if not is_first_load:
        shop.start()
        shop.sync()
    orders = shop.orders
    shop.send(orders.insert(1, 1) + orders.insert(2, 20) + orders.insert(3, 300))
    truncate = json.dumps({"op": "t", "before": None, "after": None})
    shop.topic.produce([{"key": '{"id": 1}', "value": "not JSON"}, truncate])
    shop.send([*orders.update(2, total=99, note="x" * 65_536), Change(7, "d"), Change(8)])
    if is_first_load:
        shop.start()
    shop.sync()
    assert shop.spend() == 321
    assert dead_letters(shop.node, 3) == {"undecodable": 1, "rejected": 1, "too_large": 1}
    shop.sync("--compare")
    assert shop.spend() == 321
    shop.send(orders.delete(1) + orders.update(2, total=40, note="x" * 60_000))
    shop.assert_agreement()


def test_unusable_row_is_a_dead_letter_and_counts_again_after_its_next_change(shop):
    orders = shop.orders
    shop.send(good := [it for id in range(4) for it in orders.insert(id, 10**id)])
    node = shop.start()
    shop.sync()
    future = text_of(orders.now + DAY)
    shop.load(
        orders.update(1, created_at=None) + orders.update(2, customer_id=None) + orders.update(3, created_at=future)
    )
    assert shop.spend() == 1
    assert dead_letters(node, 3) == {"no_timestamp": 1, "rejected": 1, "future": 1}
    shop.load([it for change in good for it in orders.insert(**change.after)])
    assert shop.spend() == 1111
    shop.assert_agreement()
    assert dead_letters(node, 3).total() == 3


def test_reads_are_unavailable_until_the_first_load_ends(shop, kafka, package):
    node = shop.start(with_source(kafka={"topic": "later"}))
    until("the loader misses its topic", lambda: state(node, "orders")[0] == "waiting")
    with client_of(node) as client, pytest.raises(package.Unavailable, match="`orders`.*does not exist"):
        client.get("bought", {"customer_id": "c1"})
    shop.topic = Topic(kafka, name="later")
    shop.load(shop.orders.insert(1, 10))
    assert shop.spend() == 10


def test_list_warns_if_the_topic_has_lost_records(shop):
    shop.send(shop.orders.insert(1, 1) + shop.orders.insert(2, 20))
    shop.topic.delete_records(1 / 2)
    node = shop.start()
    shop.sync()
    assert shop.spend() == 20
    summary = listing(node, "orders")
    assert summary["state"] == "ready" and "older rows may be absent" in summary["warnings"][0]
    assert "rows:orders" not in node.command("tables").stdout


@pytest.mark.parametrize("has_kafka", [True, False], ids=["Kafka", "own log"])
def test_source_over_the_topic_of_events_is_added_removed_and_added_again(servers, kafka, has_kafka):
    shop = OrderShop(servers, kafka if has_kafka else None)
    node, orders = shop.start(EVENTS), shop.orders

    def push_events(changes):
        for record in map(shop.converter.record, changes):
            node.command("push", "records", "--key", record["key"], record["value"])

    push_events(orders.insert(1, 1) + orders.insert(2, 20) + orders.insert(3, 300) + orders.update(1, total=2))
    both = merged(EVENTS, EXAMPLE)
    assert "`orders`" in refused(node, "apply", shop.write(with_source(both, fields={"order_id": {"path": "di"}})))
    shop.apply(both)
    assert shop.spend() == 322
    shop.load([Change(3)])
    node.digest()
    assert (shop.spend(), read(node, "logged", customer_id="c1")["spend_lifetime"]) == (22, 323)

    shop.apply(EVENTS)
    assert node.json("tables") == [{"tables": []}]
    push_events(orders.update(2, total=40))
    shop.apply(both)
    assert shop.spend() == 42
    shop.load(orders.update(1, total=5))
    assert shop.spend() == 45


def test_rows_that_a_new_topic_lacks_are_deleted_on_request(shop, kafka):
    orders = shop.orders
    shop.send(orders.fill(100))
    shop.start()
    shop.sync()

    def move_to_new_topic():
        shop.topic = Topic(kafka)
        shop.send(orders.snapshot())
        shop.apply(EXAMPLE)

    orders.random_changes(100)
    move_to_new_topic()
    shop.sync("--accept")
    shop.assert_agreement()

    orders.rows = dict(list(orders.rows.items())[:10])
    move_to_new_topic()
    assert "--accept" in shop.sync()["warnings"][0]
    shop.sync("--accept")
    shop.assert_agreement()
