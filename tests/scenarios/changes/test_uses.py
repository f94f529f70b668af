"""A view of changing rows on one node: in joined views, sinks and lookups, in `explain`, and through its own changes."""

import json

import mock_http
from changing_orders import EXAMPLE, VISITS, OrderShop, with_features, with_source
from derived_shop import DAY, now
from explanations import checked, explain
from list_shop import merged
from servers import WAIT, until
from shop_tables import read

USES = """sources:
  enriched: { from: visits, every: 200ms, with: { so_far: bought }, fields: { spent: so_far.spend_lifetime } }
feature_views:
  at_visits: { entity: customer, source: enriched, features: { spends: { first_n: spent, n: 5, window: lifetime } } }
joined_views:
  worth: { joins: { b: bought, s: seen }, derived: { per_visit: b.spend_lifetime / s.visits } }
sinks:
  out: { trigger: event, features: [seen, bought], http: { connection: web } }
"""


def test_joined_view_sink_and_lookup_have_the_rows_at_each_event(servers):
    sent = {}

    def receive(_, body):
        record = json.loads(body)
        sent[record["visits"]] = record["spend_lifetime"]
        return 200, {}, b""

    shop = OrderShop(servers)
    env = {"FEATUREGRID_CONNECTIONS__WEB__URL": mock_http.serve(servers, receive)}
    node, orders = shop.start(merged(VISITS, EXAMPLE, USES), env=env), shop.orders
    shop.sync()
    steps = [orders.insert(1, 10) + orders.insert(2, 30), orders.update(1, total=20), orders.delete(1)]
    for visits, changes in enumerate(steps, 1):
        # No `tables sync` follows, because sinks and lookups wait for the loader.
        shop.send(changes)
        node.command("push", "visits", json.dumps({"customer_id": "c1", "ts": now()}), "--features", "seen")
        until("the record is sent", lambda: visits in sent)
        node.digest()
    assert sent == {1: "40.00", 2: "50.00", 3: "30.00"}
    assert read(node, "worth", customer_id="c1") == {"per_visit": 10}
    assert read(node, "at_visits", customer_id="c1") == {"spends": [40, 50, 30]}
    node.command("apply", shop.file, "--refill", "enriched", *WAIT)
    assert read(node, "at_visits", customer_id="c1") == {"spends": [40, 50, 30]}


def test_explain_lists_the_current_rows(servers):
    shop = OrderShop(servers)
    node, orders = shop.start(), shop.orders
    shop.load(orders.insert(1, 100, 400 * DAY) + [it for id in (2, 3, 4) for it in orders.insert(id, id)])
    shop.load(orders.update(2, total=15) + orders.update(3, customer_id="c2") + orders.delete(4))
    for customer, value, row_keys in ("c1", 115, [["1"], ["2"]]), ("c2", 3, [["3"]]):
        report = explain(node, "bought:spend_lifetime", f"customer_id={customer}", "--events")
        assert checked(report) == value
        assert sorted(it["row_key"] for it in report["events"]) == row_keys


def test_rows_are_retracted_from_a_view_after_each_change_of_it(servers):
    shop = OrderShop(servers)
    shop.start()
    orders = shop.orders
    shop.load(orders.insert(1, 1, 20 * DAY) + orders.insert(2, 20, items="many") + orders.insert(3, 300))
    # Trace U8: the view lacks order 2 only while it has this feature.
    items = {"items": {"path": "after.items", "type": "int", "on_error": "reject"}}
    rejecting = with_features(with_source(fields=items), items={"sum": "items", "window": "1h"})
    longer = with_features(month={"sum": "total", "window": "30d"})
    filtered = EXAMPLE.replace('!= "cancelled"', '!= "cancelled" && total > 50')
    for definitions, id in (longer, 1), (rejecting, 3), (EXAMPLE, 2), (filtered, 2):
        shop.apply(definitions)
        shop.send(orders.update(id, total=orders.rows[id]["total"] * 2))
        shop.assert_agreement()
