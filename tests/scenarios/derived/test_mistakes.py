"""Inputs and changes that would otherwise give other values in silence."""

import json
from pathlib import Path

from derived_shop import DAY, FLAG, LOOKED_UP, PARENT, SECOND, WHOLE, DerivedShop, Flagged, read, summary
from list_shop import merged
from servers import WAIT, featuregrid, until
from shifted_clock import ShiftedClock

PRICES = """sources:
  prices:
    kafka: { topic: prices }
    format: json
    fields: { merchant_id: merchant_id, level: { path: level, type: text } }
    event_timestamp: ts
feature_views:
  price: { entity: merchant, source: prices, features: { level: { last: level, window: 30d } } }
"""
BY_LEVEL = """sources:
  priced: { from: payments, with: { price: price }, fields: { category: price.level } }
feature_views:
  by_level: { entity: category, source: priced, missing: empty, features: { sales: { count: true, window: 1h } } }
"""


def test_key_from_a_trimmed_history_flags_all_entities(servers):
    clock = ShiftedClock(servers.path("shift"))
    shop = DerivedShop(servers, merged(PARENT, PRICES))
    node = shop.start("--history-keep", "1d", env=clock.env)

    def set_price(merchant, ts):
        event = json.dumps({"merchant_id": merchant, "level": "high", "ts": ts})
        node.command("push", "prices", event, "--key", "all")

    set_price("m1", shop.now)
    shop.history()
    node.stop()
    old = list(Path(shop.store.removeprefix("file://")).glob("history/source=prices/*/*.parquet"))
    clock.set_ahead(3 * DAY // SECOND)
    node.start().ready()
    set_price("m1", shop.now + 3 * DAY + 1)
    shop.send([shop.payment(shop.now + 3 * DAY, merchant_id="m1")])
    until("the first day is deleted", lambda: shop.history() and not any(it.exists() for it in old))
    shop.apply(merged(PARENT, PRICES, BY_LEVEL))
    assert read(node, "by_level", category="high") == {"sales": Flagged(0, [FLAG])}


def test_fill_and_training_set_read_each_record_with_the_columns_of_its_time(servers):
    def with_columns(definitions):
        return merged(definitions).replace('"json"', json.dumps({"csv": {"columns": columns}}))

    def send(events):
        for event in events:
            shop.node.command("push", "payments", ",".join(str(event[it]) for it in columns))

    columns = ["id", "user_id", "merchant_id", "amount", "lat", "lon", "ts"]
    shop = DerivedShop(servers, with_columns(PARENT), users=4)
    shop.start()
    send(shop.present(8))
    columns.reverse()
    shop.apply(with_columns(PARENT))
    send(shop.present(8))
    shop.apply(with_columns(WHOLE))
    assert shop.served() == shop.trained(shop.history()) == shop.expected()


def test_misses_are_counted_and_named(servers):
    shop = DerivedShop(servers, rows=[("M1", 1000 * DAY, "food")])
    node = shop.start()
    event = json.dumps(shop.payment(merchant_id="m1"))
    node.command("push", "payments", event, "--features", "habits", "--deadline", "300s")
    assert summary(node)["missed"] == 2
    inputs = [word for it in shop.files() for word in ("--events", it)]
    done = featuregrid("eval", shop.file, *inputs, "--spine", servers.write_lines("spine.jsonl", shop.spine()))
    assert "lookup `merchant` has found nothing for 1 of 1 events" in done.stderr

    shop.write_merchants([("M1", 1000 * DAY, "food"), ("m1", 1000 * DAY, "food")])
    done = node.command("tables", "sync", "merchants", *WAIT)
    assert "--refill enriched" in done.stdout + done.stderr


def test_renamed_table_without_a_past_needs_consent(servers):
    definitions = json.loads(WHOLE)
    del definitions["tables"]["merchants"]["timestamp"]
    shop = DerivedShop(servers, text := json.dumps(definitions), rows=[("m1", 1000 * DAY, "food")])
    node = shop.start()
    shop.send([shop.payment(merchant_id="m1")])
    renamed = text.replace('"merchants"', '"shops"')
    done = node.command("apply", servers.write("renamed.yaml", renamed), check=False)
    assert done.returncode == 1 and "would lose the rows that they looked up" in done.stderr, done.stderr
    shop.apply(renamed, "--allow-gap")
    assert shop.served() == shop.expected()


def test_apply_names_a_view_without_its_past_and_a_longer_wait(servers):
    shop = DerivedShop(servers, PARENT)
    node = shop.start()
    shop.send(shop.past(20, DAY))
    shop.apply(merged(PARENT, {"feature_views": json.loads(merged(LOOKED_UP))["feature_views"]}), "--from-now")
    assert "--rebuild user_history" in shop.apply(WHOLE).stderr
    assert "--rebuild" not in shop.apply(WHOLE, "--rebuild", "user_history").stderr
    waiting = WHOLE.replace('"merchant": "merchants"', '"merchant": {"view": "merchants", "wait": "5m"}')
    done = node.command("plan", servers.write("waiting.yaml", waiting))
    assert "delays all views of `enriched` by 5m" in done.stdout + done.stderr
