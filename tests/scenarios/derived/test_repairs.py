"""Repairs have a budget, wait for erasures, and report the events that they drop."""

from derived_shop import DAY, FLAG, Flagged, await_repair, listing, now, read
from erasure_shop import INTERVALS
from servers import WAIT, until

CHARGEBACKS = """project: risk
entities: { merchant: { join_keys: [merchant_id] }, payment: { join_keys: [payment_id] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields: { payment_id: id, shop: { path: shop, type: text } }
    event_timestamp: at
  chargebacks:
    kafka: { topic: chargebacks }
    format: json
    reading: 2
    fields: { payment_id: id }
    event_timestamp: at
    allowed_lateness: 120d
  enriched: { from: chargebacks, every: 100ms, with: { payment: paid }, fields: { merchant_id: payment.shop } }
feature_views:
  paid: { entity: payment, source: payments, features: { shop: { last: shop, window: 120d } } }
  lost: { entity: merchant, source: enriched, missing: empty, features: { n: { count: true, window: 90d } } }
"""
BUDGET = "FEATUREGRID_BACKFILL__REPAIRS_PER_DAY"


class Disputes:
    """The payments are weeks old, so the lookup of each chargeback needs a repair."""

    def __init__(self, servers):
        self.servers = servers
        self.store = servers.path("store")
        flags = ["--definitions", servers.write("risk.yaml", CHARGEBACKS), "--store", f"file://{self.store}"]
        self.node = servers.node(*flags, *INTERVALS, "--ranges", 2, "--backfill-repair", "1s").ready()
        self.payments = [{"id": f"p{age}", "shop": "m1", "at": now() - age * DAY} for age in range(40, -1, -1)]
        self.push("payments", self.payments)

    def push(self, source, events):
        self.node.command("push", source, "--events", self.servers.write_lines("events.jsonl", events))

    def dispute(self, number):
        payment = self.payments[number]
        self.push("chargebacks", [payment | {"at": payment["at"] + DAY}])

    def lost(self):
        return read(self.node, "lost", merchant_id="m1")["n"]

    def await_warning(self, text):
        until(f"`tables` warns of {text}", lambda: text in str(listing(self.node)["warnings"]))

    def restart(self):
        self.node.stop()
        self.node.start().ready()


def test_repair_reports_dropped_events_and_its_advice_restores_them(servers):
    shop = Disputes(servers)
    shop.push("chargebacks", shop.payments[:1])
    await_repair(shop.node)
    [warning] = listing(shop.node)["warnings"]
    assert shop.lost() == 0 and "found nothing for 1 of" in warning and "`wait: 1s`" in warning

    waiting = CHARGEBACKS.replace("payment: paid", "payment: { view: paid, wait: 1s }")
    shop.node.command("apply", servers.write("waiting.yaml", waiting), *WAIT)
    assert shop.lost() == 1 and listing(shop.node)["warnings"] == []


def test_ninth_repair_waits_in_spite_of_restarts_until_the_budget_is_raised(servers):
    shop = Disputes(servers)
    for number in range(8):
        shop.dispute(number)
        await_repair(shop.node)
        shop.restart()
    shop.dispute(8)
    shop.await_warning("`backfill.repairs_per_day` is used up")
    shop.node.digest()
    assert shop.lost() == Flagged(9, [FLAG])

    shop.node.env[BUDGET] = "1000000"
    shop.restart()
    await_repair(shop.node)
    assert shop.lost() == 9


def test_repair_waits_for_the_rewrite_of_an_erasure(servers):
    shop = Disputes(servers)
    file = until("the history has a file", lambda: next(shop.store.glob("history/source=payments/*/*.parquet"), None))
    content = file.read_bytes()
    file.write_bytes(content[:10] + bytes(10) + content[20:])
    shop.node.command("erase", "payment_id=p1")
    until("the rewrite fails", lambda: file.name in shop.node.command("erase", "status", check=False).stdout)
    shop.dispute(0)
    shop.await_warning("waits up to a day for an erasure")

    file.write_bytes(content)
    shop.node.command("erase", "status", *WAIT)
    await_repair(shop.node)
    assert shop.lost() == 1
