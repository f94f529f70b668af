"""A column is renamed in the database."""

import json

from derived_shop import now, read
from servers import WAIT, until
from shop_tables import sync

TOTAL = "total: { path: after.total, type: int }"
ORDERS = f"""project: shop
entities: {{ user: {{ join_keys: [user_id] }} }}
sources:
  orders:
    kafka: {{ topic: orders }}
    format: json
    row_key: [id]
    delete_if: op == "d"
    event_timestamp: after.at
    fields:
      id: {{ from: key }}
      op: op
      user_id: after.user
      {TOTAL}
feature_views:
  bought: {{ entity: user, source: orders, features: {{ spend: {{ sum: total, window: 30d }} }} }}
"""
BOTH = """old: { path: after.total, type: int }
      new: { path: after.amount, type: int }
      total: { expr: 'coalesce(new, old)' }"""


def test_status_and_backfill_name_the_absent_path_and_their_advice_works(servers):
    flags = ["--definitions", servers.write("orders.yaml", ORDERS), "--store", f"file://{servers.path('store')}"]
    node = servers.node(*flags, "--ranges", 2).ready()

    def change(ids, **columns):
        record = {"op": "u", "after": {"user": "u1", "at": now(), **columns}} if columns else {"op": "d", "after": None}
        for id in ids:
            node.command("push", "orders", json.dumps(record), "--key", id)
        sync(node, "orders")

    def apply(definitions):
        return node.command("apply", servers.write("changed.yaml", definitions), *WAIT).stderr

    change("12345", total=5)
    change("4", total=None)
    change("5")
    assert node.status()["input_problems"] == []
    change("1", amount=5)
    [problem] = until("the status names the path", lambda: node.status()["input_problems"])
    assert "orders: total: `after.total` has stopped occurring" in problem
    assert node.metric("featuregrid_fields_absent_total") == 1

    # A control entry resets the report, and the next record without the path brings it back.
    node.command("erase", "user_id=nobody")
    change("1", amount=5)
    until("the status names the path again", lambda: "after.total" in str(node.status()["input_problems"]))

    assert "`after.amount` is absent from 3 of 4 rows" in apply(ORDERS.replace("after.total", "after.amount"))
    apply(ORDERS.replace(TOTAL, BOTH))
    assert read(node, "bought", user_id="u1") == {"spend": 15}
