"""Imports, tables, derived sources and rows that change."""

import json

from derived_shop import DAY, HOUR, await_repair, now, text_of
from erasure_shop import EXAMPLE, NOT_FOUND, PLACES, VIEWS, ErasureShop, arguments, event, new_key
from list_shop import merged
from servers import PROGRAM, WAIT, until
from shop_tables import Exports, day, sync

PROFILES = """tables:
  profiles:
    entity: user
    kafka: { topic: profiles }
    format: json
    fields: { user_id: { from: key }, street: { path: street, type: text } }
"""
DERIVED = """sources:
  enriched: { from: payments, with: { before: spend }, fields: { earlier: before.total } }
feature_views:
  habits: { entity: user, source: enriched, features: { paid: { sum: amount, window: lifetime } } }
"""
OTHERS = """sources:
  orders:
    kafka: { topic: orders }
    format: json
    row_key: [order_id]
    fields: { order_id: { from: key }, user_id: user_id, merchant_id: merchant_id, amount: { path: amount, type: int } }
    event_timestamp: ts
tables:
  tastes:
    entity: user
    files: { connection: exports, path: tastes }
    timestamp: { path: day, pattern: "%Y-%m-%d", zone: UTC }
    fields: { user_id: user_id, churn: { path: churn, type: float } }
feature_views:
  bought: { entity: user, source: orders, features: { ordered: { sum: amount, window: lifetime } } }
  booked: { entity: merchant, source: orders, features: { revenue: { sum: amount, window: lifetime } } }
"""
TRANSFERS = """sources:
  payments: { fields: { recipient: recipient } }
  transfers:
    from: payments
    every: 200ms
    with: { to: { view: profiles, key: { user_id: recipient } } }
    fields: { street: to.street }
feature_views:
  sent: { entity: user, source: transfers, features: { known: { count: true, where: street != "", window: lifetime } } }
"""
LOADED = ("profiles", "tastes", "orders")
OF_USERS = ("profiles", "tastes", "habits", "bought")


def load_orders(shop, **orders):
    shop.topics["orders"].produce({"key": id, "value": row and json.dumps(row)} for id, row in orders.items())
    sync(shop.node, "orders")


def write_tastes(exports, days_ago, churn, users):
    exports.tastes(day(days_ago), dict.fromkeys(users, (churn, [])))


def import_payments(shop, file, until, *flags):
    """Returns the warnings about erased rows."""
    done = shop.node.command("import", "payments", file, "--until", text_of(until), "--allow-gap", *flags, *WAIT)
    await_repair(shop.node)
    return [line for line in done.stderr.splitlines() if "warning" in line and "erase" in line]


def test_person_leaves_every_kind_of_source_and_no_reload_brings_them_back(servers, kafka, s3):
    exports = Exports(servers)
    definitions = merged(EXAMPLE, PROFILES, DERIVED, OTHERS)
    shop = ErasureShop(servers, definitions, "--backfill-repair", "1s", kafka=kafka, s3=s3, users=500)
    person = shop.fill(1_100)
    everybody = [person, *shop.users]
    shop.topics["profiles"].produce({"key": it, "value": json.dumps({"street": "High Street"})} for it in everybody)
    write_tastes(exports, 1, 0.25, everybody)
    write_tastes(exports, 0, 0.5, everybody)
    load_orders(
        shop, own=event(person, 1), passed_on=event(person, 20), taken=event("u1", 300), other=event("u1", 4000)
    )
    load_orders(shop, own=event(person, 2), passed_on=event("u2", 20), taken=event(person, 300))
    sync(shop.node, *LOADED)
    past = servers.write_lines("past.jsonl", [event(it, 70, 2 * DAY) for it in [person, person, *everybody]])
    seam = now() - DAY
    assert import_payments(shop, past, seam, "--complete") == []
    shop.await_stored(person, *PLACES, "/import/", "/table/", "/derived/")
    others = shop.of_others()
    served = {view: shop.of_users(view, *everybody) for view in OF_USERS}
    assert NOT_FOUND not in [it[0] for it in served.values()] and shop.of_merchants("booked")[0] == 4322

    def assert_erased():
        shop.assert_not_found(person, OF_USERS)
        assert shop.of_merchants("booked")[0] == 4020
        shop.assert_erased(person, others)
        for view, before in served.items():
            assert shop.of_users(view, *everybody) == shop.trained(view, *everybody) == [NOT_FOUND, *before[1:]], view
        assert shop.status()["warnings"] == []

    shop.erase(person)
    assert_erased()
    sync(shop.node, *LOADED, flags=["--compare"])
    assert_erased()
    [warning] = import_payments(shop, past, seam, "--complete")
    assert " 3 " in warning and person not in warning
    assert_erased()

    shop.rebuild("bought,booked")
    assert shop.of_merchants("booked")[0] == 4020
    load_orders(shop, own=None, passed_on=None, taken=event("u1", 600))
    assert shop.of_merchants("booked")[0] == 4600
    assert shop.of_users("bought", person, "u1") == [NOT_FOUND, 4600]
    for node in shop.nodes:
        assert "\nfeaturegrid_retractions_unmatched_total 0\n" in node.http("/metrics")[1]

    today = servers.write_lines("today.jsonl", [event(person, 800, 3 * HOUR), later := event(person, 9)])
    [warning] = import_payments(shop, today, later["ts"] + 1, "--append")
    assert " 1 " in warning and shop.of_users("spend", person) == shop.of_users("habits", person) == [9]

    write_tastes(exports, -1, 0.75, everybody)
    sync(shop.node, "tastes")
    assert shop.of_users("tastes", person) == [0.75]
    [warning] = until("the status warns", lambda: shop.status()["warnings"])
    listed = shop.node.command("tables")
    assert "tastes" in warning and "erase" in listed.stdout + listed.stderr
    assert person not in warning + listed.stdout + listed.stderr


def test_derived_loader_that_is_behind_starts_no_new_entity(servers):
    """Trace L5."""
    shop = ErasureShop(servers, merged(VIEWS, DERIVED, {"sources": {"enriched": {"every": "3s"}}}))
    person, busy = shop.fill(), new_key()
    shop.send("payments", [event(person), event(busy, 1_000_000)])
    erase = servers.spawn(PROGRAM, "erase", *arguments(person, busy), "--address", shop.node.address)
    # The command first lets the loader catch up, so only further events keep it behind.
    while erase.poll() is None:
        shop.send("payments", [event(busy)])
    assert erase.returncode == 0
    shop.pay(event(busy))
    [total] = shop.of_users("spend", busy)
    assert total < 1_000_000 and shop.of_users("habits", person, busy) == [NOT_FOUND, total]
    shop.assert_nothing_stored(person)


def test_values_that_another_user_has_looked_up_are_erased(servers):
    """Trace L16, for a lookup of a fill and one of the loader."""
    shop = ErasureShop(servers, merged(VIEWS, PROFILES))
    person, street = new_key(), new_key()
    for user, row in {person: {"street": street}, "u2": {"street": "High Street"}}.items():
        shop.node.command("push", "profiles", "--key", user, json.dumps(row))
    sync(shop.node, "profiles")

    def transfer():
        shop.pay(*(event("u1") | {"recipient": it} for it in (person, "u2")))

    transfer()
    shop.apply(merged(VIEWS, PROFILES, TRANSFERS))
    transfer()
    shop.await_stored(street, "/lookups/", "/derived/", "/history/source=transfers/")

    shop.erase(person)
    shop.await_completion()
    assert shop.search(street) == []
    findings = shop.verify(person)
    assert findings["found"] == findings["problems"] == [] and "source=payments" in str(findings["mentions"])
    assert shop.of_users("sent", "u1") == [4]
    shop.rebuild("sent,spend")
    assert shop.of_users("sent", "u1") == shop.trained("sent", "u1") == [2]
    assert shop.of_users("spend", "u1") == [4]
