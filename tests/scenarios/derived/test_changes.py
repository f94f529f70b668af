"""A derived source is whole when it first answers, after each kind of change and import."""

import json
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from derived_shop import (
    DAY,
    LOOKED_UP,
    NO_REPAIR,
    PARENT,
    VIEWS,
    WHOLE,
    DerivedShop,
    client_of,
    summary,
    text_of,
    values_of,
)
from explanations import checked, explain
from list_shop import merged
from servers import WAIT

TWO_DAYS = WHOLE.replace("30d", "2d")
LOOKUPS = 2


@pytest.fixture
def shop(servers):
    """It has payments from before its derived source, and later ones."""
    shop = DerivedShop(servers, PARENT)
    shop.start(*NO_REPAIR)
    shop.send(shop.past(300, 20 * DAY))
    shop.apply(WHOLE)
    shop.send(shop.present(30))
    return shop


def test_view_table_and_source_are_added_together_on_a_quiet_topic(shop):
    assert shop.served() == shop.trained(shop.history()) == (expected := shop.expected())
    assert [summary(shop.node)[it] for it in ("filled", "copied")] == [300 * LOOKUPS, 30]
    assert checked(explain(shop.node, "habits:above", "user_id=u1", "--events")) == expected["above", "u1"]


def test_view_table_and_source_are_added_together_on_a_busy_topic(servers):
    shop = DerivedShop(servers, PARENT, users=50)
    node = shop.start(*NO_REPAIR, "--backfill-rate", 1000)
    shop.send(shop.past(2000, 20 * DAY))
    with ThreadPoolExecutor(1) as pool, client_of(node) as client:
        applying = pool.submit(shop.apply, WHOLE)
        while not applying.done():
            # They are less than ten seconds apart, so no lookup is rounded, however slow the loader is.
            client.push("payments", shop.payment(shop.now + len(shop.events) - 2000))
            wait([applying], 0.05)
        applying.result()
    assert shop.served() == shop.trained(shop.history()) == shop.expected()
    assert summary(node)["unfilled"] > 0


def test_changed_window_of_a_lookup_is_trained_anew_and_filled(servers, shop):
    """Trace L15."""
    assert (expected := shop.expected(days=2)) != shop.expected()
    assert shop.trained(shop.history(), file=servers.write("experiment.yaml", TWO_DAYS)) == expected
    shop.apply(TWO_DAYS)
    assert shop.served() == shop.trained(shop.history()) == expected
    assert summary(shop.node)["filled"] == len(shop.events)


def test_changed_expression_needs_no_lookup(shop):
    shop.apply(WHOLE.replace("amount > before.mean", "is_null(before.mean) || amount <= before.mean"))
    assert shop.served() == shop.sums([it | {"above": 1 - it["above"]} for it in shop.enriched()])
    assert summary(shop.node)["filled"] == 0


def test_corrected_table_counts_for_the_past_only_after_a_refill(shop):
    recorded = shop.served()
    shop.write_merchants([(merchant, since, "toys") for merchant, since, _ in shop.rows])
    shop.node.command("tables", "sync", "merchants", *WAIT)
    shop.apply(WHOLE, "--rebuild", "by_category")
    assert shop.served() == shop.trained(shop.history()) == recorded
    assert shop.trained([shop.store, f"merchants={shop.merchants}"]) == shop.expected() != recorded

    assert "by_category" in shop.node.command("plan", shop.file, "--refill", "enriched").stdout
    shop.apply(WHOLE, "--refill", "enriched")
    assert shop.served() == shop.trained(shop.history()) == shop.expected()
    assert summary(shop.node)["filled"] == len(shop.events) * LOOKUPS


def test_source_that_is_added_again_has_the_payments_of_its_absence(shop):
    shop.apply(merged(PARENT, LOOKED_UP))
    assert "enriched" not in shop.node.command("tables").stdout
    shop.send(shop.present(30))
    shop.apply(WHOLE)
    shop.send(shop.present(30))
    assert shop.served() == shop.trained(shop.history()) == shop.expected()
    shop.node.kill()
    assert shop.served(shop.node.start().ready()) == shop.expected()


def test_interval_fills_only_its_lookups_and_those_that_see_it(servers):
    shop = DerivedShop(servers, TWO_DAYS)
    node = shop.start(*NO_REPAIR)
    daily = 50
    shop.send(shop.present(200))
    shop.import_until(10 * DAY, shop.past(30 * daily, 40 * DAY, 10 * DAY), "--complete")
    assert summary(node)["filled"] == 30 * daily * LOOKUPS

    shop.import_until(9 * DAY, shop.past(daily, 10 * DAY, 9 * DAY), "--append")
    assert shop.served() == shop.expected(days=2)
    assert summary(node)["filled"] == daily * LOOKUPS

    start = shop.now - 30 * DAY
    shop.events = [it for it in shop.events if not start <= it["ts"] < start + DAY]
    shop.import_until(29 * DAY, shop.past(daily - 7, 30 * DAY, 29 * DAY), "--from", text_of(start))
    assert shop.served() == shop.trained(shop.history()) == shop.expected(days=2)
    # With its hop, the looked-up window reaches back by two to three days.
    assert 2 * daily <= summary(node)["filled"] - (daily - 7) * LOOKUPS <= 3 * daily + 1


def test_tokens_reproduce_what_was_served(shop):
    with client_of(shop.node) as client:
        rows = client.get(list(VIEWS), shop.keys())
    shop.send([shop.payment(shop.events[-1]["ts"] + 1) for _ in range(30)])
    spine = [it | {"tokens": json.loads(it["tokens"])} for it in rows.spine()]
    assert shop.trained(shop.history(), spine, known="as-known") == shop.by_key(map(values_of, rows))
