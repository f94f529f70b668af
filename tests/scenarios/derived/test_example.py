"""Five payments of one user, with and without an outage."""

import json

import pytest

from derived_shop import (
    DAY,
    FLAG,
    MINUTE,
    NO_REPAIR,
    SECOND,
    WHOLE,
    DerivedShop,
    Flagged,
    now,
    restart_with_repairs,
    summary,
    text_of,
)
from explanations import checked, explain
from servers import featuregrid, until

DEFINITIONS = WHOLE.replace('"merchant": "merchants"', '"merchant": {"view": "merchants", "wait": "2s"}')
# The minute after noon, the merchant and the amount. The fourth is late.
PAYMENTS = [(0, "m1", 10), (2, "m2", 20), (10, "m2", 15), (-60, "m1", 99), (20, "m3", 55)]
VALUES = {("total", "food"): 25, ("total", "travel"): 20, ("total", "toys"): 55, ("payments", "u1"): 4}
VALUES |= {("above", "u1"): 2}


@pytest.fixture
def shop(servers):
    noon = (now() // MINUTE - 21) * MINUTE
    rows = [("m1", noon - DAY, "food"), ("m2", noon - DAY, "travel")]
    changes = [("m2", noon + 5 * MINUTE, "food"), ("m3", noon + 20 * MINUTE + SECOND, "toys")]
    shop = DerivedShop(servers, DEFINITIONS, rows=rows + changes)
    for minute, merchant, amount in PAYMENTS:
        shop.payment(noon + minute * MINUTE, user_id="u1", merchant_id=merchant, amount=amount)
    return shop


def among(found, wanted):
    return {name: found[name] for name in wanted}


@pytest.mark.quick
def test_example_is_served_counted_trained_and_explained(shop):
    node = shop.start(*NO_REPAIR)
    for event in shop.events:
        node.command("push", "payments", json.dumps(event))
        node.digest()
    assert among(shop.served(), VALUES) == VALUES
    counts = {"parent": "payments", "copied": 4, "refused": 1, "records_behind": 0, "later": 0, "needs_repair": False}
    assert among(summary(node), counts) == counts
    assert "source payments" in node.command("tables").stdout
    until("a metric counts the records", lambda: node.metric("featuregrid_derived_records") == 5)

    del shop.events[3]
    for events in (shop.history(), shop.files()):
        assert among(shop.trained(events), VALUES) == VALUES
    assert checked(explain(node, "habits:above", "user_id=u1", "--events")) == 2
    assert checked(report := explain(node, "by_category:total", "category=food", "--events")) == 25
    assert [it["offset"] for it in sorted(report["events"], key=lambda it: it["offset"])] == [0, 2]
    assert "merchant.category" in json.dumps(report["events"])


def test_count_is_flagged_after_an_outage_and_right_after_its_repair(shop, kafka):
    rows = shop.rows
    shop.write_merchants(rows[:2])
    shop.use_kafka(kafka, 1)
    node = shop.start(*NO_REPAIR)
    shop.send(shop.events[:1])
    node.digest()
    node.kill()
    shop.write_merchants(rows)
    shop.send(shop.events[1:])
    node.start().ready()
    assert among(shop.served(), VALUES) == VALUES | {("above", "u1"): Flagged(1, [FLAG])}
    counts = {"copied": 4, "refused": 1, "later": 2, "needs_repair": True}
    assert among(summary(node), counts) == counts

    restart_with_repairs(node)
    assert among(shop.repaired(), VALUES) == VALUES


def test_example_passes_as_a_test_case(servers, shop):
    del shop.events[3]
    rows = [{"merchant_id": merchant, "since": text_of(since), "category": it} for merchant, since, it in shop.rows]
    expected = {"by_category": {"total": 55}, "habits": {"above": 2}}
    reads = [{"as_of": text_of(shop.now), "keys": {"user_id": "u1", "category": "toys"}, "expect": expected}]
    case = {"events": {"payments": shop.events}, "rows": {"merchants": rows}, "reads": reads}
    shop.file.with_suffix(".test.yaml").write_text(json.dumps({"cases": {"example": case}}))
    assert "1 passed" in featuregrid("test", shop.file).stdout
