"""Rows whose topic grows, is created again, loses records, or cannot be copied to the store."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer, TopicPartition

from derived_shop import client_of, listing, now
from kafka_topics import Topic
from priced_payments import ORDERS, PRICES, PricedPayments, grow, looking_up, order, payment, price
from servers import PATIENCE_SECONDS, WAIT, Servers, featuregrid, json_lines, until

PARTIAL = ["partial_coverage"]


@pytest.fixture(scope="module")
def kafka():
    with Servers() as servers:
        yield servers.kafka()


@pytest.fixture
def shop(servers, kafka):
    return PricedPayments(servers, kafka)


def test_row_stays_deleted_after_its_tombstone_has_left_a_new_partition(shop):
    shop.orders.produce(map(order, range(3)))
    shop.prices.produce([price("tea", 10)])
    node = shop.start(ORDERS, PRICES)
    for name, tombstone in (("orders", order(0, None)), ("prices", price("tea", None))):
        topic = getattr(shop, name)
        shop.sync(name)
        grow(topic, 2)
        topic.produce([tombstone], partition=1)
        until("the row is deleted", lambda: shop.sync(name)["last_load"]["deleted"] == 1)
        assert "partitions were added" in shop.warnings(name)
        lose_first_records(topic, 1, 1)

    node.kill()
    node.start().ready()
    for name in ("orders", "prices"):
        assert "1 deleted rows stay deleted" in str(shop.sync(name, "--compare"))
    assert (shop.read("ordered"), shop.read("prices", "item=tea")) == ((2, []), (None, []))
    assert "loaded 1 absent rows" in str(shop.sync("orders", "--accept"))


def test_backlog_of_a_table_is_merged_by_time(shop):
    grow(shop.prices, 2)
    node = shop.start(PRICES)
    shop.sync("prices")
    node.stop()
    # Records from before the last load all get the same version time, so their order decides.
    old = now() - 600_000
    versions = [("tea", 1, 0), ("tea", 2, 1), ("cup", 1, 1), ("cup", 2, 0)]
    shop.prices.produce(price(item, value, old + at, partition=to) for at, (item, value, to) in enumerate(versions))
    node.start().ready()
    shop.sync("prices")
    assert [shop.read("prices", f"item={it}")[0] for it in ("tea", "cup")] == [2, 2]


def test_unfinished_snapshot_in_a_new_topic_deletes_no_row(shop, kafka):
    shop.orders.produce(map(order, range(10)))
    node = shop.start(ORDERS)
    shop.sync("orders")
    node.stop()
    shop.orders.delete()
    shop.orders = Topic(kafka, name=shop.orders.name)
    shop.orders.produce(map(order, range(6)))
    node.start().ready()
    assert "was missing 4 rows" in str(shop.sync("orders"))
    assert shop.read("ordered") == (10, [])

    shop.orders.produce([order(0, "paid"), *map(order, range(6, 9))])
    assert "was missing 1 rows" in str(shop.sync("orders", "--compare"))
    assert shop.read("ordered") == (9, [])
    assert shop.sync("orders", "--accept")["warnings"] == []
    assert shop.read("ordered") == (8, [])


def confirm_snapshot(shop, table, when):
    """Only one warning may remain: the lookups from an outage keep their flags."""
    warnings = shop.sync(table, "--accept", "--complete")["warnings"]
    assert ["may have missed changes" in it for it in warnings] == ([True] if when == "in an outage" else [])


@pytest.mark.parametrize("when", ["before the cluster", "before apply", "in an outage"])
def test_lost_changes_give_partial_coverage_until_a_snapshot_is_confirmed(shop, when):
    parts = ORDERS, looking_up("ordered", "open")
    if when == "in an outage":
        shop.start(*parts)
        shop.sync("orders")
        shop.node.stop()
    shop.orders.produce(map(order, range(10)))
    shop.orders.delete_records(9 / 10)
    if when == "before the cluster":
        shop.start(*parts)
    elif when == "before apply":
        shop.start()
        assert "--complete" in shop.apply(*parts)
    else:
        shop.node.start().ready()
        until("the loss is recorded", lambda: "--complete" in shop.warnings("orders"))
    shop.sync("orders")
    assert shop.read("ordered") == (1, PARTIAL)
    shop.payments.produce([payment(now())])
    shop.node.command("apply", shop.file, "--rebuild", "ordered", *WAIT)
    assert shop.read("ordered") == (1, PARTIAL)

    shop.orders.produce(map(order, range(10)))
    confirm_snapshot(shop, "orders", when)
    shop.node.kill()
    shop.node.start().ready()
    shop.sync("orders", "--compare")
    assert shop.read("ordered") == (10, [])
    assert shop.repaired() == (1, PARTIAL)


@pytest.mark.parametrize("when", ["before the cluster", "before apply", "in an outage"])
def test_table_flags_the_rows_that_lost_records_may_have_changed(shop, when):
    parts = PRICES, looking_up("prices", "price")
    if when == "in an outage":
        shop.prices.produce([price("tea", 1)])
        shop.start(*parts)
        shop.sync("prices")
        shop.node.stop()
    shop.prices.produce([price("tea", 2)])
    shop.prices.delete_records(1)
    shop.prices.produce([price("cup", 3)])
    if when == "before the cluster":
        shop.start(*parts)
    elif when == "before apply":
        shop.start()
        assert "--complete" in shop.apply(*parts)
    else:
        shop.node.start().ready()
        assert "--complete" in str(shop.sync("prices")["warnings"])
    shop.sync("prices")
    assert shop.read("prices", "item=tea") == (1 if when == "in an outage" else None, PARTIAL)
    assert shop.read("prices", "item=cup") == (3, [])
    shop.payments.produce([payment(now())])
    assert shop.repaired()[1] == ["inexact_input"]

    shop.prices.produce([price("tea", 2)])
    confirm_snapshot(shop, "prices", when)
    assert [shop.read("prices", f"item={it}") for it in ("tea", "pot")] == [(2, []), (None, [])]


def lose_first_records(topic, partition, count):
    admin = topic.admin()
    for deleted in admin.delete_records([TopicPartition(topic.name, partition, count)]).values():
        deleted.result()


def write_ten_rows(shop, partition):
    shop.orders.produce(map(order, range(10)), partition=partition)
    shop.prices.produce([price(f"item{it}", it + 1) for it in range(10)], partition=partition)


@pytest.mark.parametrize("when", ["before the cluster", "before --accept", "in an added partition"])
def test_upgrade_flags_the_records_that_were_lost_before_it(shop, when):
    parts, partition = (ORDERS, PRICES, looking_up("prices", "price")), 0
    if when == "in an added partition":
        shop.start(*parts, level=4)
        for name in ("orders", "prices"):
            shop.sync(name)
        shop.node.stop()
        for topic in (shop.orders, shop.prices):
            grow(topic, 2)
        partition = 1
    write_ten_rows(shop, partition)
    for topic in (shop.orders, shop.prices):
        lose_first_records(topic, partition, 9)
    node = shop.node.start().ready() if partition else shop.start(*parts, level=4)
    for name in ("orders", "prices"):
        shop.sync(name, *["--accept"] * (when == "before --accept"))
    shop.payments.produce([payment(now(), "item0")])
    shop.found()

    assert node.command("upgrade").stderr.count("--complete") == 2
    for _ in ("at once", "after a crash"):
        assert (shop.read("ordered"), shop.read("prices", "item=item0")) == ((1, PARTIAL), (None, PARTIAL))
        node.kill()
        node.start().ready()
    assert shop.refilled()[1] == ["inexact_input"]

    write_ten_rows(shop, partition)
    for name in ("orders", "prices"):
        shop.sync(name, "--accept", "--complete")
        assert "retention" not in str(shop.sync(name, "--compare")["warnings"])
    assert (shop.read("ordered"), shop.read("prices", "item=item0")) == ((10, []), (1, []))


def test_upgrade_flags_only_trimmed_topics_and_needs_no_snapshot_if_all_was_loaded(shop):
    write_ten_rows(shop, 0)
    node = shop.start(ORDERS, PRICES, level=4)
    for name in ("orders", "prices"):
        shop.sync(name)
    lose_first_records(shop.prices, 0, 9)
    said = node.command("upgrade").stderr
    assert said.count("--complete") == 1 and "--refill" not in said
    assert (shop.read("ordered"), shop.read("prices", "item=item0")) == ((10, []), (1, PARTIAL))
    shop.sync("prices", "--complete")
    assert shop.read("prices", "item=item0") == (1, [])


def train(shop, view, rows):
    """The only value of each row with its flags, and the warnings."""
    shop.write_history()
    spine, output = shop.servers.write_lines("spine.jsonl", rows), shop.servers.path("training.jsonl")
    flags = ["--views", view, "--spine", spine, "--known", "as-happened", "-o", output]
    done = featuregrid("training-set", shop.file, "--events", shop.store, *flags, *WAIT)
    rows = [(row["features"].popitem(), row.get("flags", {})) for row in json_lines(output.read_text())]
    return [(value, flags.get(name, [])) for (name, value), flags in rows], done.stderr


@pytest.mark.parametrize("new_price", [2, 1], ids=["changed", "changed back"])
def test_upgrade_flags_the_time_before_a_replaced_topic(shop, kafka, new_price):
    parts = PRICES, looking_up("prices", "price")
    shop.prices.produce([price("tea", 1)])
    node = shop.start(*parts, level=4)
    shop.sync("prices")
    node.stop()
    shop.prices.produce([price("tea", 2)])
    missed = now()
    shop.payments.produce([payment(missed)])
    shop.prices.delete()
    shop.prices = Topic(kafka, name=shop.prices.name)
    shop.prices.produce([price("tea", new_price)])
    node.start().ready()
    shop.sync("prices")
    assert shop.found() == (1, [])

    advice = node.command("upgrade").stderr
    node.kill()
    node.start().ready()
    assert shop.refilled() == (1, ["inexact_input"]) and "--refill enriched" in advice
    later = now()
    shop.sync("prices")
    rows, said = train(shop, "prices", [{"item": "tea", "as_of": time} for time in (missed, later)])
    assert rows == [(1, PARTIAL), (new_price, [])]
    assert "1 rows up to" in said and "may have missed changes" in said


def test_upgrade_flags_nothing_in_a_topic_that_was_followed(shop):
    shop.prices.produce([price("tea", 1)])
    node = shop.start(PRICES, looking_up("prices", "price"), level=4)
    shop.sync("prices")
    node.stop()
    shop.prices.produce([price("tea", 2)])
    paid = now()
    shop.payments.produce([payment(paid)])
    node.start().ready()
    shop.sync("prices", "--compare")
    shop.found()

    node.command("upgrade")
    assert shop.refilled() == (2, [])
    assert train(shop, "prices", [{"item": "tea", "as_of": paid}])[0] == [(2, [])]


@pytest.mark.parametrize("is_trimmed", [False, True], ids=["whole", "trimmed"])
def test_upgrade_tells_transaction_markers_from_lost_records(shop, is_trimmed):
    producer = Producer(shop.prices.client | {"transactional.id": shop.prices.name})
    producer.init_transactions()
    for item, value, is_committed in [("tea", 1, True), ("tea", 99, False), ("cup", 2, True)]:
        producer.begin_transaction()
        producer.produce(shop.prices.name, **price(item, value))
        producer.flush()
        producer.commit_transaction() if is_committed else producer.abort_transaction()
    until("the markers are written", lambda: shop.prices.ends() == [6])
    if is_trimmed:
        lose_first_records(shop.prices, 0, 1)
    node = shop.start(PRICES, looking_up("prices", "price"), level=4)
    shop.sync("prices")
    shop.payments.produce([payment(now())])
    shop.found()

    assert ("--complete" in node.command("upgrade").stderr) == is_trimmed
    assert shop.read("prices", "item=tea") == ((None, PARTIAL) if is_trimmed else (1, []))
    assert shop.refilled()[1] == (["inexact_input"] if is_trimmed else [])


def test_row_that_a_comparison_deletes_after_a_loss_keeps_its_flag(shop):
    shop.prices.produce([price("tea", 1)])
    node = shop.start(PRICES)
    shop.sync("prices")
    node.stop()
    shop.prices.produce([price("tea", 2), price("cup", 3)])
    lose_first_records(shop.prices, 0, 2)
    node.start().ready()
    shop.sync("prices", "--accept")
    assert shop.read("prices", "item=tea") == (None, PARTIAL)


def test_snapshots_can_be_confirmed_at_the_same_time(shop):
    write_ten_rows(shop, 0)
    for topic in (shop.orders, shop.prices):
        lose_first_records(topic, 0, 9)
    shop.start(ORDERS, PRICES)
    write_ten_rows(shop, 0)
    for name in ("orders", "prices"):
        shop.sync(name)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda name: shop.sync(name, "--complete"), ["orders", "prices"] * 2))
    assert (shop.read("ordered"), shop.read("prices", "item=pot")) == ((10, []), (None, []))


def test_loss_in_a_grown_topic_needs_a_snapshot_in_a_new_one(shop, kafka):
    shop.prices.produce([price("tea", 1), price("cup", 2)])
    node = shop.start(PRICES)
    shop.sync("prices")
    node.stop()
    grow(shop.prices, 2)
    shop.prices.produce([price("tea", None)], partition=1)
    lose_first_records(shop.prices, 1, 1)
    node.start().ready()
    shop.sync("prices")
    refused = node.command("tables", "sync", "prices", "--accept", "--complete", *WAIT, check=False)
    assert refused.returncode == 1 and "to a new topic" in refused.stderr
    assert shop.read("prices", "item=tea") == (1, PARTIAL)

    shop.prices = Topic(kafka)
    shop.prices.produce([price("cup", 2)])
    shop.apply(PRICES)
    shop.sync("prices", "--accept", "--complete")
    assert [shop.read("prices", f"item={it}") for it in ("tea", "cup")] == [(None, []), (2, [])]


def test_loss_cancels_a_backfill_that_would_delay_its_flags(shop, monkeypatch):
    # The backfill of this table waits for the marker of its export.
    fields = {"item": "item", "price": {"path": "price", "type": "int"}}
    waiting = {"entity": "item", "files": {"connection": "exports", "path": "unfinished"}, "fields": fields}
    exports = shop.servers.path("exports")
    (exports / "unfinished").mkdir(parents=True)
    (exports / "unfinished/a.csv").write_text("item,price\ntea,1\n")
    monkeypatch.setenv("FEATUREGRID_CONNECTIONS__EXPORTS__URL", f"file://{exports}")
    node = shop.start(ORDERS)
    shop.sync("orders")
    node.command("apply", shop.define(ORDERS, {"tables": {"items": waiting}}), "--detach")
    node.stop()

    shop.orders.produce(map(order, range(10)))
    shop.orders.delete_records(9 / 10)
    node.start().ready()
    shop.sync("orders")
    assert shop.read("ordered") == (1, PARTIAL)
    until("the log names the backfill", lambda: "has cancelled the running backfill" in node.log())

    shop.orders.produce(map(order, range(10)))
    with client_of(node) as client:
        client.sync_table("orders", accept=True, complete=True, timeout=PATIENCE_SECONDS)
    assert shop.read("ordered") == (10, [])


def test_max_staleness_refuses_only_the_rows_that_are_behind_their_topic(shop, s3):
    shop.store = f"{s3.url}/shop"
    shop.orders.produce([order(1)])
    shop.prices.produce([price("tea", 10)])
    node = shop.start(ORDERS, PRICES)
    shop.sync("prices")
    # The offsets of an aborted transaction have no row, and must not look like lag.
    producer = Producer(shop.prices.client | {"transactional.id": shop.prices.name})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(shop.prices.name, **price("tea", 99))
    producer.flush()
    producer.abort_transaction()
    until("the marker is written", lambda: shop.prices.ends() == [3])
    for name in ("orders", "prices"):
        shop.sync(name)

    def is_fresh(*read):
        return node.command("get", *read, "--max-staleness", "1s", check=False).returncode == 0

    s3("pause")
    shop.orders.produce([order(1, "paid")])
    until("the reply is stale", lambda: node.json("get", "ordered", "user=u1")[0]["staleness_ms"] > 5000)
    assert not is_fresh("ordered", "user=u1")
    assert listing(node, "orders")["lag_micros"] > 5_000_000
    until("the quiet table is fresh", lambda: is_fresh("prices", "item=tea"))

    s3("resume")
    until("the rows are fresh", lambda: is_fresh("ordered", "user=u1"))
    assert shop.read("ordered") == (0, [])
