"""Erasures after changed definitions, and the warnings about keys that erase more or less than was meant."""

import json

import pytest

from erasure_shop import NOT_FOUND, PLACES, VIEWS, ErasureShop, arguments, event, new_key, values
from list_shop import merged
from past_payments import refused
from servers import Servers, until
from shop_tables import sync
from stored_texts import files_with
from terminals import on_terminal

ORDERS = """sources:
  orders:
    kafka: { topic: orders }
    format: json
    row_key: [order_id]
    fields: { order_id: { from: key }, user_id: user_id, merchant_id: merchant_id }
    event_timestamp: ts
feature_views:
  booked: { entity: merchant, source: orders, features: { open: { count: true, window: lifetime } } }
"""
SHARED = """sources:
  payments: { fields: { recipient: recipient } }
  carts:
    kafka: { topic: carts }
    format: json
    reading: 2
    explode: items
    fields: { user_id: items.user_id, merchant_id: merchant_id }
    event_timestamp: ts
  enriched: { from: payments, with: { before: spend }, fields: { earlier: before.total } }
  transfers: { from: payments, with: { to: { view: spend, key: { user_id: recipient } } }, fields: { got: to.total } }
"""
RENAMED = """project: shop
entities: { by_KEY: { join_keys: [KEY] } }
sources:
  payments: { kafka: { topic: payments }, format: json, fields: { KEY: user_id }, event_timestamp: ts }
feature_views:
  of_KEY: { entity: by_KEY, source: payments, features: { n: { count: true, window: lifetime } } }
"""


@pytest.fixture(scope="module")
def shop():
    with Servers() as servers:
        yield ErasureShop(servers, merged(VIEWS, {"feature_views": {"spend": {"missing": "empty"}}}))


def warnings_of(shop, *keys):
    """Those of an erasure, which its dry run must have too."""
    [planned], [done] = (shop.node.json("erase", *keys, *flags) for flags in (["--dry-run"], []))
    assert planned["warnings"] == done["warnings"]
    return done["warnings"]


def test_records_from_before_a_changed_or_removed_field_are_erased(servers):
    """Traces X11 and X8."""
    shop = ErasureShop(servers, merged(VIEWS, ORDERS))
    person = shop.fill()
    for number, user in enumerate((person, "u1")):
        shop.node.command("push", "orders", "--key", number, json.dumps(event(user)))
    sync(shop.node, "orders")
    shop.await_stored(person, *PLACES)
    changed = json.loads(merged(VIEWS, ORDERS, {"sources": {"payments": {"fields": {"user_id": "uid"}}}}))
    for source in ("visits", "orders"):
        del changed["sources"][source]["fields"]["user_id"]
    shop.apply(merged(changed), "--from-now")
    assert "source=visits" in str(shop.verify(person)["found"])
    assert set(shop.erase(person)["sources"]) == {"payments", "visits", "orders"}
    shop.assert_nothing_stored(person)
    assert shop.of_merchants("booked")[0] == 1
    shop.apply(merged(VIEWS, ORDERS), "--rebuild", "spend,booked")
    assert shop.of_users("spend", person) == [NOT_FOUND] and shop.of_merchants("booked")[0] == 1


def test_corrected_path_does_not_erase_the_records_of_others(servers):
    shop = ErasureShop(servers, merged(VIEWS, {"sources": {"payments": {"fields": {"user_id": "recipient"}}}}))
    shop.pay(event("bob", 5) | {"recipient": "ann"}, event("ann") | {"recipient": "bob"})
    shop.erase("eve")
    shop.apply(VIEWS)
    shop.erase("ann")
    shop.await_completion()
    shop.rebuild("spend")
    assert shop.of_users("spend", "ann", "bob") == [NOT_FOUND, 5]
    assert shop.verify("ann")["found"] == []


def test_renamed_join_key_is_a_loss(servers):
    before, after = (RENAMED.replace("KEY", name) for name in ("user_id", "customer"))
    shop = ErasureShop(servers, before)
    shop.pay(event("ann"))
    shop.erase("ann")
    file = servers.write("renamed.yaml", after)
    planned = shop.node.command("plan", file, check=False)
    code, output = on_terminal(shop.node, "n", "apply", file)
    assert code != 0 and "[y/N]" in output and shop.status()["warnings"] == []
    shop.apply(after)
    [warning] = shop.status()["warnings"]
    assert "`user_id`" in warning and "erase them again" in warning
    assert warning in output and warning in planned.stdout + planned.stderr
    assert values(shop.node, "of_customer", [{"customer": "ann"}]) == [NOT_FOUND]
    shop.apply(before)
    assert shop.status()["warnings"] == []


def test_file_that_may_be_cut_warns_before_the_question(shop):
    for end in ("", "\n"):
        _, output = on_terminal(shop.node, "n", "erase", "--file", shop.servers.write("keys.csv", "user_id\n12" + end))
        assert ("cut off" in output[: output.index("[y/N]")]) == (not end), output


def test_rounded_number_is_a_key_only_as_an_argument(shop):
    file = shop.servers.write("sheet.csv", "user_id\n12\n1.23457E+18\n")
    assert "sheet.csv:3: column `user_id`: a spreadsheet" in refused(shop.node, "erase", "--file", file)
    assert shop.erase("1.23457E+18")["keys"] == 1


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("--file keys.csv verify", "erase verify --file"),
        ("stauts", "`status`"),
        ("--file -", "/dev/stdin"),
        ("--file .", "is a folder"),
    ],
)
def test_mistyped_command_gets_advice(shop, words, advice):
    assert advice in refused(shop.node, "erase", *words.split())


def test_keys_without_an_entity_are_counted(shop):
    known, *unknown = (new_key() for _ in range(3))
    shop.send("payments", [event(known)])
    shop.send("visits", [event(known, merchant="only_visited")])
    [warning] = warnings_of(shop, *arguments(known, *unknown), "merchant_id=only_visited")
    assert "for 2 of the values of `user_id`" in warning and "spelling" in warning and "computed" in warning
    assert not any(key in warning for key in unknown)


def test_keys_are_counted_at_a_node_that_lacks_their_ranges(servers, kafka, s3):
    shop = ErasureShop(servers, kafka=kafka, s3=s3, users=30)
    shop.fill(100)
    [warning] = warnings_of(shop, *arguments(*shop.users, new_key()))
    assert "for 1 of the values" in warning


def test_keys_are_not_counted_without_a_view_of_their_own(servers):
    shop = ErasureShop(servers, merged(VIEWS, {"feature_views": {"spend": {"entity": "pair"}}}))
    assert warnings_of(shop, "user_id=nobody") == []


def test_records_that_others_share_cause_a_warning(servers):
    shop = ErasureShop(servers, merged(VIEWS, SHARED))
    shop.pay(event("ann") | {"recipient": "bob"})
    exploded, looked_up = warnings_of(shop, "user_id=ann")
    assert "`carts` has `user_id` inside `explode`" in exploded and "`transfers` looks up `user_id`" in looked_up
    assert warnings_of(shop, "merchant_id=m0") == []


def test_advice_for_a_damaged_history_file_works(servers):
    shop = ErasureShop(servers)
    person = shop.fill()
    shop.await_stored(person, *PLACES)
    file = shop.objects / files_with(person, shop.objects / "history")[0]
    file.write_text("PAR1")
    shop.erase(person)
    named = until("it is named", lambda: [it for it in shop.status()["erasures"][0]["problems"] if file.name in it])
    for problem in named + shop.verify(person)["problems"]:
        assert "delete it" in problem and "`featuregrid erase` again" in problem and "--allow-gap" not in problem
    file.unlink()
    shop.erase(person)
    shop.assert_nothing_stored(person)
