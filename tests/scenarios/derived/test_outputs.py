"""Sinks and commands that combine a derived source with its parent."""

import json

import pytest

import mock_http
from derived_shop import DAY, FLAG, WHOLE, DerivedShop, read, summary
from list_shop import merged
from servers import WAIT, featuregrid, until

ONLY_DERIVED = """project: shop
entities:
  merchant: { join_keys: [merchant_id] }
  category: { join_keys: [category] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { merchant_id: merchant_id, amount: { path: amount, type: int } }
    event_timestamp: ts
  enriched: { from: payments, with: { merchant: merchants }, fields: { category: merchant.category } }
tables:
  merchants:
    entity: merchant
    files: { connection: exports, path: merchants.csv }
    timestamp: since
    fields: { merchant_id: merchant_id, category: { path: category, type: text } }
feature_views:
  by_category: { entity: category, source: enriched, features: { total: { sum: amount, window: lifetime } } }
"""


def start(servers, definitions, **options):
    shop = DerivedShop(servers, definitions)
    shop.start(**options).command("tables", "sync", "merchants", *WAIT)
    return shop


@pytest.mark.parametrize("views", [["paid", "habits"], ["habits", "paid"]])
def test_record_of_a_sink_includes_its_event_in_the_views_of_both_sources(servers, views):
    records = {}

    def receive(_, body):
        record = json.loads(body)
        records[record["amount"]] = record
        return 200, {}, b""

    sink = {"trigger": "event", "fields": ["amount"], "features": views, "http": {"connection": "web"}}
    env = {"FEATUREGRID_CONNECTIONS__WEB__URL": mock_http.serve(servers, receive)}
    shop = start(servers, merged(WHOLE, {"sinks": {"both": sink}}), env=env)
    shop.send([shop.payment(user_id="u1", amount=amount) for amount in (1, 2)])
    until("the records are sent", lambda: len(records) == 2)
    assert [[records[it][name] for name in ("n", "payments", FLAG)] for it in (1, 2)] == [[1, 1, False], [2, 2, False]]


def test_parent_without_views_takes_pushes_and_imports(servers):
    shop = start(servers, ONLY_DERIVED)
    node = shop.node
    shop.import_until(DAY, shop.past(40, 3 * DAY, 2 * DAY), "--complete", "--allow-gap")
    assert node.command("push", "payments", json.dumps(shop.payment())).stderr == ""
    assert summary(node)["copied"] == 1
    assert read(node, "by_category", category="food")["total"] == shop.expected()["total", "food"]

    [status] = node.json("status")
    assert [it["source"] for it in status["imports"]] == ["payments"]
    assert status["derived_sources"]["enriched"]["needs_repair"] is False
    assert "enriched: 1 records of `payments` copied" in node.command("status").stdout
    assert "derived source" in featuregrid("validate", shop.file).stdout


def test_replay_leaves_out_the_dead_letters_of_a_derived_source(servers):
    shop = start(servers, ONLY_DERIVED)
    shop.send([shop.payment(merchant_id="unknown")])
    [record] = until("the payment is rejected", lambda: shop.node.json("dlq", "ls"))
    assert record["source"] == "enriched" and "the lookup found no value" in record["explanation"]
    assert shop.node.json("dlq", "replay") == [{"matched": 0, "replayed": 0}]
