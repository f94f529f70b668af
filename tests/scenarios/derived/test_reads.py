"""Tokens, pushes and the kinds of records, on one node without Kafka."""

import json

import pytest

from derived_shop import (
    DAY,
    LOOKED_UP,
    MINUTE,
    PARENT,
    VIEWS,
    WHOLE,
    DerivedShop,
    client_of,
    listing,
    now,
    summary,
    values_of,
)
from kafka_topics import obstacles
from list_shop import merged
from servers import WAIT, until


@pytest.mark.quick
def test_tokens_and_pushes_include_the_event_without_kafka_and_a_store(servers):
    shop = DerivedShop(servers, merged(PARENT, LOOKED_UP))
    node = shop.start(has_store=False)
    shop.send(shop.past(50, 10 * DAY))
    shop.apply(WHOLE)
    with client_of(node) as client:
        for _ in range(3):
            token = client.push("payments", shop.payment(user_id="u1")).token
            assert shop.by_key(map(values_of, client.get(list(VIEWS), shop.keys(), at_least=token))) == shop.expected()

        before = shop.expected()
        pushed = client.push("payments", event := shop.payment(user_id="u1"), features=list(VIEWS))
    [keys] = [it for it in shop.enriched() if it["id"] == event["id"]]
    for row, sums in (pushed.before, before), (pushed.after, shop.expected()):
        assert values_of(row) == {name: sums[name, keys[it.key]] for it in VIEWS.values() for name in it.features}

    digest = node.digest()
    node.kill()
    assert node.start().ready().digest() == digest


def test_loader_that_waits_holds_back_only_its_own_views(servers, package):
    """Trace L11. The file of the table is missing."""
    shop = DerivedShop(servers)
    shop.merchants.unlink()
    node = shop.start()
    with client_of(node) as client:
        token = client.push("payments", shop.payment(user_id="u1")).token
        pushed = now()
        assert client.get("paid", {"user_id": "u1"}, at_least=token) == {"n": 1}
        with pytest.raises((package.DeadlineExceeded, package.Unavailable)):
            client.get("habits", {"user_id": "u1"}, at_least=token, timeout=1)
    assert "merchants" in until("the lookup is an obstacle", lambda: obstacles(node, "lookup"))
    waited = now() - pushed
    [reply] = node.json("get", "habits", "user_id=u1")
    assert reply["features"]["payments"] == 0 and (reply["staleness_ms"] is None or reply["staleness_ms"] >= waited - 1)
    assert listing(node)["derived"]["records_behind"] == 1
    until("a metric shows the delay", lambda: node.metric("featuregrid_derived_lag_seconds") > 0)

    node.kill()
    node.start().ready()
    shop.write_merchants(shop.rows)
    node.command("tables", "sync", "merchants", *WAIT)
    assert shop.served() == shop.expected()
    until("the obstacle ends", lambda: not obstacles(node, "lookup"))


def test_repeated_and_replayed_payments_count_once(servers):
    shop = DerivedShop(servers, merged(WHOLE, {"sources": {"payments": {"slack": "1h"}}}))
    node = shop.start()
    with client_of(node) as client:
        repeated = shop.payment(user_id="u1")
        for event in (repeated, repeated, shop.payment(shop.now - 10 * MINUTE, user_id="u2")):
            client.push("payments", event, key="same")
    assert shop.served()["payments", "u2"] == 0
    assert len(until("the dead letter is stored", lambda: node.json("dlq", "ls"))) == 1
    node.command("dlq", "replay", "--reason", "late")
    assert shop.repaired() == shop.expected()
    assert [summary(node)[it] for it in ("copied", "refused")] == [3, 1]


def test_payment_without_any_key_is_a_dead_letter_of_the_derived_source(servers):
    definitions = json.loads(WHOLE)
    del definitions["feature_views"]["habits"]
    shop = DerivedShop(servers, json.dumps(definitions))
    node = shop.start()
    shop.send([shop.payment(merchant_id="unknown")])
    [letter] = until("the dead letter is stored", lambda: node.json("dlq", "ls"))
    assert (letter["source"], letter["reason"]) == ("enriched", "rejected")


def test_each_row_of_an_exploded_record_has_its_own_lookups(servers):
    fields = json.loads(WHOLE)["sources"]["payments"]["fields"]
    source = {"explode": "rows", "event_timestamp": "rows.ts", "fields": {it: {"path": f"rows.{it}"} for it in fields}}
    exploded = {"sources": {"payments": source}}
    shop = DerivedShop(servers, merged(PARENT, LOOKED_UP, exploded), users=4)

    def push(count):
        with client_of(shop.node) as client:
            for rows in (shop.present(5) for _ in range(count)):
                client.push("payments", {"id": rows[0]["id"], "rows": rows})

    shop.start()
    push(10)
    shop.apply(merged(WHOLE, exploded))
    push(10)
    assert shop.repaired() == shop.trained(shop.history()) == shop.expected()


def test_looked_up_result_takes_its_request_value_from_the_event(servers):
    view = {"request": {"amount": "int"}, "derived": {"is_more": "request.amount > mean"}}
    source = {"fields": {"is_above": {"expr": "before.is_more"}}}
    text = merged(WHOLE.replace('"amount > before.mean"', "{}"), {"sources": {"enriched": source}})
    shop = DerivedShop(servers, merged(text, {"feature_views": {"user_history": view}}))
    shop.start()
    shop.send(shop.present(100))
    assert shop.repaired() == shop.trained(shop.files()) == shop.expected()
