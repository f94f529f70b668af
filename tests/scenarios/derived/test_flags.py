"""An approximate lookup is flagged wherever it counts, until its repair."""

import json

import pytest

import mock_http
from derived_shop import (
    CATEGORIES,
    DAY,
    FLAG,
    LOOKED_UP,
    MINUTE,
    NO_REPAIR,
    PARENT,
    SECOND,
    WHOLE,
    DerivedShop,
    Flagged,
    await_repair,
    read,
    restart_with_repairs,
    summary,
)
from explanations import explain
from list_shop import merged
from servers import until

# A payment may be older than the state that its lookups need.
DELAYED = merged(WHOLE, {"sources": {"payments": {"allowed_lateness": "1h", "slack": "5m"}}})
CHAIN = """sources:
  scored: { from: payments, every: 200ms, with: { habit: habits }, fields: { above_before: habit.above } }
feature_views:
  scores: { entity: user, source: scored, missing: empty, features: { score: { sum: above_before, window: lifetime } } }
"""


def pay(shop, user, ts, amount):
    shop.send([shop.payment(ts, user_id=user, amount=amount)])
    shop.node.digest()


def pay_with_delay(shop, age=30 * MINUTE):
    """The second payment of u1 arrives after a newer one of u2, and shares its five seconds with the first."""
    first = (shop.now - age) // MINUTE * MINUTE + SECOND
    pay(shop, "u1", first, 10)
    pay(shop, "u2", shop.now, 5)
    pay(shop, "u1", first + SECOND, 20)


def flagged(values):
    return {key: value.flags for key, value in values.items() if isinstance(value, Flagged)}


@pytest.mark.parametrize(
    "mark, age", [pytest.param("later", 30 * MINUTE, marks=pytest.mark.quick), ("rounded", 2 * MINUTE)]
)
def test_only_features_of_a_marked_value_are_flagged_until_the_repair(servers, mark, age):
    shop = DerivedShop(servers, DELAYED)
    node = shop.start(*NO_REPAIR)
    pay_with_delay(shop, age)
    assert summary(node)[mark] == 1 and summary(node)["needs_repair"]
    assert flagged(served := shop.served()) == {("above", "u1"): [FLAG], ("km", "u1"): [FLAG]}
    assert shop.trained(shop.history()) == served
    assert mark in json.dumps(explain(node, "habits:above", "user_id=u1", "--events")["events"])
    for metric in ("marked_lookups", "needs_repair"):
        until("a metric shows it", lambda: node.metric(f"featuregrid_derived_{metric}") == 1)

    restart_with_repairs(node)
    assert shop.repaired() == shop.trained(shop.history()) == shop.expected()
    assert summary(node)["filled"] == 1


def test_marked_key_flags_all_entities_of_its_view(servers):
    by_size = {"sources": {"enriched": {"fields": {"category": 'is_above ? "large" : merchant.category'}}}}
    shop = DerivedShop(servers, merged(DELAYED, by_size))
    node = shop.start(*NO_REPAIR)
    pay_with_delay(shop)
    assert read(node, "by_category", category="unknown") == {"total": Flagged(0, [FLAG])}
    for values in (shop.served(), shop.trained(shop.history())):
        assert flagged(values).keys() >= {("total", it) for it in CATEGORIES}

    shop.apply(shop.file.read_text(), "--refill", "enriched")
    assert [read(node, "by_category", category=it)["total"] for it in ("large", "unknown")] == [20, 0]


def test_sink_tells_which_records_are_inexact(servers):
    records = {}

    def receive(_, body):
        record = json.loads(body)
        records[record["amount"]] = record
        return 200, {}, b""

    sink = {
        "trigger": "event",
        "fields": ["amount"],
        "features": ["habits"],
        "http": {"connection": "web", "path": "/"},
    }
    shop = DerivedShop(servers, merged(DELAYED, {"sinks": {"alerts": sink}}))
    node = shop.start(*NO_REPAIR, env={"FEATUREGRID_CONNECTIONS__WEB__URL": mock_http.serve(servers, receive)})

    def is_inexact(user, amount):
        pay(shop, user, None, amount)
        return until("the record is sent", lambda: records.get(amount))[FLAG]

    pay_with_delay(shop)
    assert [is_inexact("u1", 101), is_inexact("u2", 102)] == [True, False]
    await_repair(restart_with_repairs(node))
    assert is_inexact("u1", 103) is False and records[103]["above"] == 3


def test_second_source_of_a_chain_inherits_the_flag_and_the_repair(servers):
    shop = DerivedShop(servers, merged(DELAYED, CHAIN))
    node = shop.start(*NO_REPAIR)
    pay_with_delay(shop)
    pay(shop, "u1", None, 30)
    assert flagged(read(node, "scores", user_id="u1")) == {"score": [FLAG]}
    assert read(node, "scores", user_id="u2") == {"score": 0}
    await_repair(restart_with_repairs(node))
    await_repair(node, "scored")
    assert read(node, "scores", user_id="u1") == {"score": 1}


def test_chain_is_filled_and_continues_without_a_flag(servers):
    shop = DerivedShop(servers, PARENT)
    node = shop.start()

    def assert_scores():
        enriched = shop.enriched()
        for user in shop.users:
            own = [it for it in enriched if it["user_id"] == user]
            score = sum(earlier["above"] for it in own for earlier in own if earlier["ts"] < it["ts"])
            assert read(node, "scores", user_id=user) == {"score": score}

    shop.send(shop.past(200, 10 * DAY))
    shop.apply(merged(WHOLE, CHAIN))
    assert_scores()
    shop.send(shop.present(100))
    await_repair(node, "scored")
    assert_scores()


def test_lookup_of_a_view_from_now_is_flagged_until_the_history_replaces_it(servers):
    shop = DerivedShop(servers, PARENT)
    node = shop.start(*NO_REPAIR)
    shop.send(shop.past(100, 10 * DAY))
    shop.apply(merged(PARENT, LOOKED_UP.partition("tables:")[0]), "--from-now")
    shop.apply(WHOLE)
    shop.send([shop.payment(user_id="u1")])
    assert flagged(shop.served()) == {("above", "u1"): [FLAG], ("km", "u1"): [FLAG]}
    restart_with_repairs(node)
    assert shop.repaired() == shop.expected()


def test_feature_is_partial_if_only_its_lookups_reach_a_gap(servers):
    shop = DerivedShop(servers, WHOLE.replace("lifetime", "24h"))
    shop.start()
    shop.send(events := shop.past(100, 10 * DAY))
    shop.import_until(2 * DAY, events[50:])
    partial = {(name, user): ["partial_coverage"] for name in ("above", "km") for user in shop.users}
    assert flagged(shop.repaired()) == flagged(shop.trained(shop.history())) == partial
