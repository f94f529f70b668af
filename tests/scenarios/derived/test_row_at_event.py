"""An unflagged lookup has the same value live, after a refill and in `eval`."""

import json

import pytest
from confluent_kafka import Producer

from clusters import Cluster, balanced
from derived_shop import DAY, MINUTE, NO_REPAIR, now, summary, text_of
from kafka_topics import Topic
from priced_payments import ORDERS, PRICES, PricedPayments, looking_up, order, payment, price
from servers import WAIT, Servers, featuregrid, json_lines, until

PRICED = looking_up("prices", "price", wait="0s")


@pytest.fixture(scope="module")
def kafka():
    with Servers() as servers:
        yield servers.kafka()


@pytest.fixture
def shop(servers, kafka):
    return PricedPayments(servers, kafka)


def evaluated(shop, table):
    def log_record(message):
        payload = message.value() and json.loads(message.value())
        record = {"offset": message.offset(), "payload": payload, "log_timestamp": text_of(message.timestamp()[1])}
        return record | {"key": message.key() and message.key().decode()}

    flags = ["--spine", shop.servers.write_lines("spine.jsonl", [{"user": "u1", "as_of": now()}])]
    for name in ("payments", table):
        file = shop.servers.write_lines(f"{name}.jsonl", map(log_record, getattr(shop, name).records()))
        flags += ["--events", f"{name}={file}"]
    return json_lines(featuregrid("eval", shop.file, *flags, "--features", "found").stdout)[0]["features"]["total"]


def train(shop, view, as_of, *flags, known="as-happened"):
    """The row and the warnings of a training set from the store. The cluster lacks a lookup with this `wait`."""
    shop.write_history()
    file, output = shop.define(PRICES, looking_up("prices", "price", wait="1s")), shop.servers.path("set.jsonl")
    spine = shop.servers.write_lines("spine.jsonl", [{"user": "u1", "item": "tea", "as_of": as_of}])
    inputs = ["--events", shop.store, "--spine", spine, "--features", view, "--known", known]
    done = featuregrid("training-set", file, *inputs, "-o", output, *flags)
    [row] = json_lines(output.read_text())
    return row, done.stderr


def trained(shop, paid_at, *flags):
    """The looked-up price and its flags."""
    row, _ = train(shop, "found", paid_at + 1, *flags)
    return row["features"]["total"], row.get("flags", {}).get("total", [])


def next_millisecond():
    began = now()
    until("a millisecond has passed", lambda: now() > began + 1)
    return now()


def start_three_nodes(shop, *parts):
    cluster = Cluster(shop.servers, *shop.flags(*parts), "--ranges", 8, *NO_REPAIR)
    balanced(cluster)
    shop.node = cluster[0]


def test_lookup_sees_the_order_before_its_payment_and_not_the_change_after_it(shop, s3):
    shop.store = f"{s3.url}/shop"
    start_three_nodes(shop, ORDERS, looking_up("ordered", "open"))
    shop.sync("orders")
    for id in range(10):
        # The order is published after the time of the payment, but before the payment is.
        paid_at = now()
        shop.orders.produce([order(id)])
        shop.sync("orders")
        arrived = next_millisecond()
        shop.orders.produce([order(id, "paid", timestamp=next_millisecond())])
        shop.payments.produce([payment(paid_at, timestamp=arrived)])
    assert shop.found() == shop.refilled() == (10, [])
    assert evaluated(shop, "orders") == 10


def test_change_from_before_a_restart_is_marked_and_repaired(shop):
    node = shop.start(ORDERS, looking_up("ordered", "open"), repairs=False)
    shop.orders.produce([order(1)])
    shop.sync("orders")
    paid_at = next_millisecond()
    shop.orders.produce([order(1, "paid", timestamp=next_millisecond())])
    shop.sync("orders")
    node.command("snapshot", "wait", *WAIT)
    node.stop()
    node.start().ready()
    shop.payments.produce([payment(paid_at)])
    assert shop.found() == (0, ["inexact_input"])
    assert shop.refilled() == (1, [])


def test_bursts_on_one_key_have_no_marks(shop, s3):
    shop.store = f"{s3.url}/shop"
    start_three_nodes(shop, looking_up("latest", "amount"))
    began = now() - 10 * MINUTE
    for burst in range(20):
        shop.payments.produce(payment(began + 2000 * burst + at, amount=100 * burst + at) for at in range(100))
        if burst % 4 == 3:
            summary(shop.node)
    counts = summary(shop.node)
    assert (counts["copied"], counts["later"] + counts["rounded"]) == (2000, 0)
    assert shop.found() == shop.refilled() == (sum(range(1999)), [])


@pytest.mark.parametrize("is_added", [False, True], ids=["new cluster", "apply"])
def test_past_payments_get_the_prices_of_their_time(shop, is_added):
    day = now() - DAY
    versions = [("tea", 10, 0), ("cup", 7, 0), ("tea", 30, 20), ("cup", None, 20), ("pot", 99, 40)]
    shop.prices.produce(price(item, value, day + at * MINUTE) for item, value, at in versions)
    shop.payments.produce(payment(day + at * MINUTE, item) for at in (10, 30) for item in ("tea", "cup", "pot"))
    if is_added:
        shop.start()
        shop.apply(PRICES, PRICED)
    else:
        shop.start(PRICES, PRICED)
    assert shop.repaired() == shop.refilled() == (47, [])
    assert evaluated(shop, "prices") == 47
    assert [shop.read("prices", f"item={it}")[0] for it in ("tea", "cup")] == [30, None]


@pytest.mark.parametrize("has_lost_version", [False, True], ids=["snapshot", "lost version"])
def test_payment_before_the_known_versions_gets_the_first_load_with_a_flag(shop, has_lost_version):
    if has_lost_version:
        shop.prices.produce([price("tea", 10, now() - 2 * DAY), price("cup", 7, now() - 2 * DAY)])
        shop.prices.delete_records(1 / 2)
    shop.payments.produce([payment(now() - DAY), payment(now() - 5000)])
    shop.prices.produce([price("tea", 10)])
    shop.start(PRICES, PRICED)
    assert shop.repaired() == (20, ["inexact_input"])

    shop.prices.produce([price("tea", 50)])
    assert shop.refilled() == (20, ["inexact_input"])
    assert "2 events are older than the versions" in shop.warnings("enriched")
    shop.apply(PRICES, looking_up("prices", "price", backdate=False))
    # The lost record may have been that of the missing row.
    assert shop.found() == (0, ["inexact_input"] if has_lost_version else [])


@pytest.mark.parametrize("age, wait", [(DAY, "0s"), (MINUTE, "2s")], ids=["in a repair", "live after wait"])
def test_miss_before_the_known_versions_is_flagged(shop, age, wait):
    # Compaction has left only the tombstone of a row that the payment should have found.
    shop.payments.produce([payment(now() - age)])
    shop.prices.produce([price("tea", None)])
    shop.start(PRICES, looking_up("prices", "price", wait=wait))
    assert shop.repaired() == shop.refilled() == (0, ["inexact_input"])


def test_row_that_may_have_replaced_a_lost_version_within_the_wait_is_flagged(shop):
    paid_at = now() - DAY
    shop.prices.produce([price("tea", 1, paid_at - MINUTE), price("tea", 2, paid_at + 100)])
    shop.prices.delete_records(1 / 2)
    shop.prices.produce([price("tea", 3)])
    shop.payments.produce([payment(paid_at)])
    shop.start(PRICES, looking_up("prices", "price", wait="2s"))
    shop.sync("prices", "--complete")
    assert shop.repaired() == shop.refilled() == (2, ["inexact_input"])


def test_payment_that_is_dated_far_ahead_is_flagged(shop):
    shop.prices.produce([price("tea", 1)])
    shop.start(PRICES, PRICED, repairs=False)
    shop.sync("prices")
    shop.payments.produce([payment(now() + 50_000, timestamp=now())])
    until("the payment is looked up", lambda: shop.found()[0])
    assert shop.found() == (1, ["inexact_input"])


@pytest.mark.parametrize("dated_by", ["field", "record"])
def test_refill_waits_for_the_time_of_a_payment_that_is_dated_ahead(shop, dated_by):
    shop.prices.produce([price("tea", 1)])
    node = shop.start(PRICES, PRICED, repairs=False)
    shop.sync("prices")
    ahead = now() + 20_000
    shop.payments.produce([payment(ahead, timestamp=now()) if dated_by == "field" else payment(now(), timestamp=ahead)])
    until("the payment is looked up", lambda: shop.found()[0])
    node.command("apply", shop.file, "--refill", "enriched", "--detach")

    until("the price may change", lambda: now() > ahead - 5000)
    changed_at = now()
    shop.prices.produce([price("tea", 2, changed_at)])
    until("the refill has ended", lambda: not shop.found()[1])
    # On a very slow machine, the price may have changed after the payment.
    assert shop.found() == shop.refilled() == (2 if changed_at <= ahead else 1, [])


def test_payment_that_is_too_far_ahead_to_wait_for_keeps_its_flag(shop):
    shop.prices.produce([price("tea", 1)])
    shop.start(PRICES, PRICED)
    shop.sync("prices")
    paid_at = now()
    shop.payments.produce([payment(paid_at, timestamp=paid_at + 30 * MINUTE)])
    until("the payment is looked up", lambda: shop.found()[0])
    assert shop.repaired() == shop.refilled() == (1, ["inexact_input"])
    assert "1 events are dated ahead" in shop.warnings("enriched")
    assert trained(shop, paid_at) == (1, ["inexact_input"])


@pytest.mark.parametrize("is_loader_stuck", [False, True], ids=["healthy", "stuck"])
def test_training_set_flags_a_price_only_if_the_loader_may_lack_it(shop, is_loader_stuck):
    shop.prices.produce([price("tea", 1)])
    shop.start(PRICES)
    shop.sync("prices")
    if is_loader_stuck:
        shop.prices.delete()
    paid_at = next_millisecond()
    shop.payments.produce([payment(paid_at)])
    if is_loader_stuck:
        assert trained(shop, paid_at) == (1, ["inexact_input"])
    else:
        until("the history has the topic's rows", lambda: trained(shop, paid_at) == (1, []))


@pytest.mark.parametrize(
    ("view", "known", "is_warned"),
    [("prices", "as-happened", True), ("prices", "as-known", False), ("found", "as-known", True)],
)
def test_training_set_warns_if_it_needs_rows_that_the_loader_may_lack(shop, view, known, is_warned):
    shop.prices.produce([price("tea", 1)])
    shop.payments.produce([payment(now())])
    shop.start(PRICES)
    shop.sync("prices")
    as_of = next_millisecond()
    until("the history covers the row", lambda: "does not cover" not in train(shop, view, as_of, known=known)[1])

    shop.prices.delete()
    _, warnings = train(shop, view, next_millisecond(), known=known)
    assert ("the event history of `prices` does not cover 1 rows" in warnings) == is_warned, warnings


def test_refill_replaces_a_repair_of_the_same_source(shop):
    shop.prices.produce([price("tea", 1)])
    node = shop.start(PRICES, PRICED)
    shop.sync("prices")
    # This payment holds up its repair.
    shop.payments.produce([payment(now() + 4 * MINUTE, timestamp=now())])
    until("the repair has begun", lambda: "a repair is replacing" in node.log())
    node.command("apply", shop.file, "--refill", "enriched", "--detach")
    until("the refill has replaced it", lambda: "another change has replaced it" in node.log())


@pytest.mark.parametrize("shift", [MINUTE, -MINUTE], ids=["ahead", "behind"])
def test_row_that_does_not_count_from_its_timestamp_gives_a_warning_if_it_is_looked_up(shop, shift):
    shop.prices.produce([price("tea", 1)])
    shop.start(PRICES)
    shop.sync("prices")
    shop.prices.produce([price("tea", 2, now() + shift)])
    assert shop.sync("prices")["warnings"] == []
    shop.apply(PRICES, PRICED)
    assert "takes effect at its arrival time" in shop.warnings("prices")


def publish(topic, record, in_transaction):
    if not in_transaction:
        return topic.produce([record])
    producer = Producer(topic.client | {"transactional.id": topic.name})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(topic.name, **record)
    producer.commit_transaction()


def pay_in_an_outage(shop, in_transaction, is_over):
    """The price is 2 at the payment, and another one before and after it."""
    publish(shop.prices, price("tea", 1), in_transaction)
    shop.start(PRICES, PRICED)
    shop.sync("prices")
    shop.node.stop()
    stopped = now()
    publish(shop.prices, price("tea", 2), in_transaction)
    shop.payments.produce([payment(next_millisecond())])
    publish(shop.prices, price("tea", 3, next_millisecond()), in_transaction)
    until("the outage is over", lambda: now() > stopped + 6000 and is_over())
    shop.node.start().ready()


@pytest.mark.parametrize("policy", ["compact", "delete"], ids=["always", "meanwhile"])
@pytest.mark.parametrize("in_transaction", [False, True], ids=["plain", "transactions"])
def test_payment_from_a_short_outage_in_which_the_topic_was_compacted_is_flagged(servers, in_transaction, policy):
    kafka = servers.kafka(MORE_PROPERTIES="log.cleaner.enable=true\nlog.cleaner.backoff.ms=200")
    shop = PricedPayments(servers, kafka)
    shop.prices = Topic(kafka, config={"cleanup.policy": policy, "segment.ms": "500", "min.cleanable.dirty.ratio": "0"})

    def has_lost_the_price():
        shop.prices.configure("cleanup.policy", "compact")
        # The cleaner leaves out the open segment.
        shop.prices.produce([price("cup", 1)])
        if any(json.loads(record.value())["price"] == 2 for record in shop.prices.records()):
            return False
        shop.prices.configure("cleanup.policy", policy)
        return True

    pay_in_an_outage(shop, in_transaction, has_lost_the_price)
    assert shop.repaired()[1] == shop.refilled()[1] == ["inexact_input"]
    assert "may have missed changes" in shop.warnings("prices")


@pytest.mark.parametrize(
    "config", [{}, {"cleanup.policy": "compact", "min.compaction.lag.ms": "3600000"}], ids=["uncompacted", "lag"]
)
def test_gaps_from_an_outage_are_flagged_whatever_the_settings_are_afterwards(shop, config):
    shop.prices = Topic(shop.kafka, config=config)
    pay_in_an_outage(shop, True, lambda: True)
    # Kafka does not show whether the settings were different in between.
    assert shop.repaired() == shop.refilled() == (2, ["inexact_input"])
    assert "may have missed changes" in shop.warnings("prices")


def test_outage_without_a_gap_needs_no_flag(shop):
    shop.prices = Topic(shop.kafka, config={"cleanup.policy": "compact"})
    pay_in_an_outage(shop, False, lambda: True)
    assert shop.repaired() == shop.refilled() == (2, [])


@pytest.mark.parametrize("table", ["prices", "orders"])
def test_payment_from_an_outage_that_ends_with_a_comparison_is_flagged(shop, table):
    # Tombstones may have expired in any outage, so the loader compares the topic instead of following it.
    setattr(shop, table, Topic(shop.kafka, config={"cleanup.policy": "compact", "delete.retention.ms": "1"}))
    parts = (PRICES, PRICED) if table == "prices" else (ORDERS, looking_up("ordered", "open"))
    shop.start(*parts)
    shop.sync(table)
    shop.node.stop()
    getattr(shop, table).produce([price("tea", 10) if table == "prices" else order(1)])
    shop.payments.produce([payment(next_millisecond())])
    shop.node.start().ready()
    assert shop.repaired()[1] == shop.refilled()[1] == ["inexact_input"]


def test_payment_from_the_time_in_which_its_table_was_removed_is_flagged(shop):
    shop.prices.produce([price("tea", 10)])
    shop.start(PRICES)
    shop.sync("prices")
    shop.apply()
    shop.prices.produce([price("tea", 30)])
    shop.payments.produce([payment(next_millisecond())])
    shop.apply(PRICES, PRICED)
    assert shop.repaired()[1] == ["inexact_input"]


def test_backdate_needs_a_table_from_a_topic(shop):
    file = shop.define(looking_up("latest", "amount", backdate=False))
    assert "`backdate` only applies to a table from a topic" in featuregrid("validate", file, check=False).stderr


def test_status_names_the_sources_that_need_an_upgrade(shop):
    node = shop.start(PRICES, ORDERS, PRICED, level=4)
    assert sorted(node.status()["sources_needing_upgrade"]) == ["enriched", "orders", "prices"]
    file = shop.define(PRICES, ORDERS, looking_up("prices", "price", backdate=False))
    for command in (["apply", file], ["tables", "sync", "orders", "--complete", *WAIT]):
        assert "featuregrid upgrade" in node.command(*command, check=False).stderr
    node.command("upgrade")
    assert node.status()["sources_needing_upgrade"] == []


def test_row_whose_tombstone_has_expired_in_an_outage_is_deleted_whatever_the_settings_are_afterwards(servers):
    kafka = servers.kafka(MORE_PROPERTIES="log.cleaner.enable=true\nlog.cleaner.backoff.ms=200")
    shop = PricedPayments(servers, kafka)
    config = {"segment.ms": "500", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "1"}
    shop.prices = Topic(kafka, config=config)
    shop.prices.produce([price("tea", 1), price("cup", 1)])
    shop.start(PRICES, PRICED)
    shop.sync("prices")
    shop.node.stop()
    stopped = now()
    shop.prices.produce([price("tea", 1) | {"value": None}])
    shop.prices.configure("cleanup.policy", "compact")

    def has_lost_the_tombstone():
        shop.prices.produce([price("cup", 1)])
        return now() > stopped + 3000 and all(b"tea" not in record.key() for record in shop.prices.records())

    until("the tombstone has expired", has_lost_the_tombstone)
    shop.prices.configure("cleanup.policy", "delete")
    shop.node.start().ready()
    shop.sync("prices")
    assert shop.node.json("get", "prices", "item=tea")[0]["features"]["price"] is None
