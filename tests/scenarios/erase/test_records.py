"""Which records belong to a key, also under later definitions."""

import json

from derived_shop import HOUR
from erasure_shop import NOT_FOUND, VIEWS, ErasureShop, event, new_key, values
from kafka_topics import Topic
from list_shop import merged
from servers import WAIT, until

BASKETS = """sources:
  payments: { explode: shares, fields: { user_id: shares.user } }
"""
TRANSFERS = """sources:
  transfers:
    from: payments
    with: { to: { view: spend, key: { user_id: merchant_id } } }
    fields: { is_new: "coalesce(to.total, 0) == 0" }
feature_views:
  sent: { entity: user, source: transfers, features: { new: { count: true, where: is_new, window: lifetime } } }
"""
REFUNDS = """sources:
  refunds:
    kafka: { topic: refunds }
    format: json
    fields: { user_id: user_id, amount: { path: amount, type: int } }
    event_timestamp: ts
feature_views:
  returned: { entity: user, source: refunds, features: { refunded: { sum: amount, window: lifetime } } }
"""


def test_each_spelling_of_a_number_is_erased_but_no_other_text(servers):
    shop = ErasureShop(servers)
    payments = [event(user, 10**at) | {"note": new_key()} for at, user in enumerate([7, 7.0, "7", "007"])]
    shop.pay(*payments)
    assert shop.of_users("spend", "7", "007") == [111, 1000]
    assert all(shop.search(it["note"]) for it in payments)
    shop.erase(7)
    shop.await_completion()
    assert [bool(shop.search(it["note"])) for it in payments] == [False, False, False, True]
    assert shop.verify(7)["found"] == [] and shop.verify("007")["found"]
    shop.rebuild("sales")
    assert shop.of_merchants("sales")[0] == 1000
    assert shop.of_users("spend", "7", "007") == shop.trained("spend", "7", "007") == [NOT_FOUND, 1000]


def test_exploded_record_is_erased_as_a_whole(servers):
    shop = ErasureShop(servers, merged(VIEWS, BASKETS))
    person = new_key()
    baskets = {1: ["u1", "u2"], 20: ["u1", person, "u2"], 300: ["u2", "u1"]}
    shop.pay(*(event(None, amount) | {"shares": [{"user": it} for it in users]} for amount, users in baskets.items()))
    shop.await_stored(person, "/history/")
    shop.erase(person)
    shop.assert_nothing_stored(person)
    assert shop.of_users("spend", person, "u1") == [NOT_FOUND, 321]
    shop.rebuild("spend")
    assert shop.of_users("spend", person, "u1") == shop.trained("spend", person, "u1") == [NOT_FOUND, 301]


def test_topics_bring_nothing_back_through_dead_letters_a_new_source_or_a_renamed_field(servers, kafka):
    topics = {name: Topic(kafka, name=name) for name in ("payments", "visits", "refunds")}
    person = new_key()
    for topic in topics.values():
        topic.produce(json.dumps(event(user, 10, age)) for age in (0, HOUR) for user in (person, "u1"))
    # Without a history, each backfill reads the topics, which still have the records.
    flags = ["--brokers", kafka.address, "--dead-letters", "dead", "--ranges", 2, "--history-every", "off"]
    node = servers.node("--definitions", servers.write("first.yaml", VIEWS), *flags).ready()
    until("the late events are listed", lambda: len(node.json("dlq", "ls")) == 4)
    users = [{"user_id": person}, {"user_id": "u1"}]

    node.command("erase", f"user_id={person}")
    assert len(node.json("dlq", "ls")) == node.json("dlq", "replay")[0]["replayed"] == 2
    node.digest()
    assert values(node, "spend", users) == [NOT_FOUND, 20]

    topics["refunds"].produce([json.dumps(event(person, 5))])
    node.command("apply", servers.write("added.yaml", merged(VIEWS, REFUNDS)), *WAIT)
    node.digest()
    assert values(node, "returned", users) == [5, 10]

    renamed = VIEWS.replace(
        "user_id: user_id, merchant_id: merchant_id }", "guest: user_id, merchant_id: merchant_id }"
    )
    assert values(node, "traffic", [{"merchant_id": "m0"}]) == [3]
    node.command("apply", servers.write("renamed.yaml", merged(renamed, REFUNDS)), "--rebuild", "traffic", *WAIT)
    assert values(node, "traffic", [{"merchant_id": "m0"}]) == [2]


def test_repeated_copy_of_an_erased_event_stays_erased_after_a_rebuild(servers):
    shop = ErasureShop(servers, merged(VIEWS, "sources: { payments: { event_id: id } }"))
    person = new_key()
    original = event(person, 1) | {"id": new_key()}
    shop.pay(original)
    [warning] = [it for it in shop.erase(person)["warnings"] if "dropped as copies" in it]
    assert "`payments`" in warning and person not in warning
    shop.pay(original, event(person, 20) | {"id": "new"})
    assert shop.of_users("spend", person) == [20] and shop.of_merchants("sales")[0] == 21
    shop.rebuild("spend,sales")
    assert shop.of_users("spend", person) == shop.trained("spend", person) == shop.of_merchants("sales")[:1] == [20]
    shop.await_completion()
    assert "/history/" not in str(shop.search(original["id"]))


def test_lookup_that_is_added_after_an_erasure_takes_nothing_from_the_sender(servers):
    shop = ErasureShop(servers)
    person = new_key()
    shop.pay(event(person, 5, age=1000), *(event("u1", merchant=person) for _ in range(3)))
    shop.erase(person)
    shop.apply(merged(VIEWS, TRANSFERS))
    assert shop.of_users("sent", "u1") == shop.trained("sent", "u1") == [3]
    shop.erase("u2")
    shop.await_completion()
    shop.apply(merged(VIEWS, TRANSFERS), "--refill", "transfers")
    assert shop.of_users("sent", "u1") == shop.trained("sent", "u1") == [3]


def test_erasure_warns_if_a_copy_of_an_event_from_the_future_could_return(servers):
    shop = ErasureShop(servers, merged(VIEWS, "sources: { payments: { event_id: id, max_skew: 2h } }"))
    person = new_key()
    shop.pay(event(person, age=1000) | {"id": "past"})
    assert "dated after this erasure" not in str(shop.erase(person)["warnings"])
    shop.pay(event(person, age=-3_600_000) | {"id": "future"})
    assert "`payments` has events that are dated after this erasure" in str(shop.erase(person)["warnings"])


def test_copy_in_the_local_log_fails_the_verification_until_the_next_erasure(servers):
    shop = ErasureShop(servers, merged(VIEWS, "sources: { payments: { event_id: id } }"))
    person = new_key()
    original = event(person) | {"id": "1"}
    shop.pay(original)
    shop.erase(person)
    shop.assert_nothing_stored(person)
    shop.pay(original)
    assert shop.verify(person)["found"]
    shop.erase(person)
    shop.assert_nothing_stored(person)
