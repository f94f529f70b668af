"""The old rows that Debezium sends as `before`."""

import json

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import pytest

from derived_shop import DAY, now, text_of
from erasure_shop import INTERVALS, ErasureShop, new_key, values
from kafka_topics import Topic
from list_shop import merged
from mock_registry import MockRegistry, avro_record, compile_protobuf, serialize_avro, serialize_protobuf
from servers import WAIT, featuregrid, until
from shop_tables import sync
from stored_texts import files_with

ORDERS = """project: shop
entities: { user: { join_keys: [user_id] } }
sources:
  orders:
    kafka: { topic: orders }
    format: json
    row_key: [id]
    fields: { id: { from: key }, user_id: after.user }
    event_timestamp: ts
feature_views:
  bought: { entity: user, source: orders, features: { n: { count: true, window: lifetime } } }
"""
LOGINS = """sources:
  logins:
    kafka: { topic: logins }
    format: json
    reading: 2
    fields: { user_id: after.user }
    event_timestamp: ts
  enriched: { from: logins, every: 200ms, with: { earlier: seen }, fields: { is_known: earlier.logins > 0 } }
feature_views:
  seen: { entity: user, source: logins, features: { logins: { count: true, window: lifetime } } }
  again: { entity: user, source: enriched, features: { all: { count: true, window: lifetime } } }
"""
READER = "sources: { orders: { fields: { old_mail: before.mail } } }"
DROPPING = "sources: { orders: { keep_before: false } }"


def change(before, after, age=0):
    rows = [user and {"user": user, "mail": f"{user}@example.org"} for user in (before, after)]
    return {"before": rows[0], "after": rows[1], "ts": now() - age}


def order(shop, id, before, after):
    shop.node.command("push", "orders", json.dumps(change(before, after)), "--key", id)
    sync(shop.node, "orders")


def test_old_rows_leave_all_places_and_others_keep_their_values(servers):
    shop = ErasureShop(servers, merged(ORDERS, LOGINS))
    person, other = new_key(), new_key()
    for id in "12":
        order(shop, id, None, person)
        order(shop, id, person, "u1")
    order(shop, "2", "u1", "u1")
    order(shop, "3", other, "u1")
    shop.send("logins", [change(None, person), change(person, "u1"), change(person, "u1", DAY // 2)])
    past = servers.write_lines("past.jsonl", [change(person, "u1", 2 * DAY)])
    shop.node.command("import", "logins", past, "--until", text_of(now() - DAY), "--allow-gap", "--complete", *WAIT)
    shop.await_stored(person, "/part/", "source=orders", "source=logins", "source=enriched", "/import/", "dead_letters")

    shop.erase(person)
    shop.assert_nothing_stored(person)
    assert shop.search(other)
    assert shop.node.json("dlq", "replay")[0]["replayed"] == 1
    shop.rebuild("bought,seen,again")
    for view in ("bought", "seen", "again"):
        assert shop.of_users(view, "u1") == shop.trained(view, "u1") == [3], view
    order(shop, "1", "u1", "u2")
    assert shop.of_users("bought", "u1", "u2") == [2, 1]
    shop.assert_nothing_stored(person)


@pytest.mark.parametrize("obstacle", ["remove the field `old_mail`", "run `featuregrid upgrade`"])
def test_old_row_that_stays_fails_the_verification_and_the_advice_removes_it(servers, obstacle):
    is_read = "field" in obstacle
    shop = ErasureShop(servers, merged(ORDERS, READER)) if is_read else ErasureShop(servers, ORDERS, level=4)
    person = new_key()
    order(shop, "1", person, "u1")
    assert obstacle in str(shop.erase(person)["warnings"])
    shop.await_completion()
    found = str(shop.verify(person)["found"])
    assert all(place in found for place in ("state of", "history/", ": log"))

    if is_read:
        shop.apply(ORDERS)
    else:
        advice = "from before format level 5"
        assert advice not in str(shop.status()["warnings"])
        assert advice in shop.node.command("upgrade").stderr
        shop.erase("u2")
        assert advice in str(shop.status()["warnings"])
    shop.erase(person)
    assert "format level" not in str(shop.status()["warnings"])
    shop.assert_nothing_stored(person)
    assert shop.of_users("bought", "u1") == [1]


def test_old_row_that_only_a_lookup_links_to_the_key_is_a_mention(servers):
    logins = LOGINS.replace("earlier: seen", "earlier: { view: seen, key: { user_id: friend } }")
    shop = ErasureShop(servers, merged(ORDERS, logins, "sources: { logins: { fields: { friend: after.friend } } }"))
    person = new_key()
    record = change("u1", "u1")
    record["before"]["friend"], record["after"]["friend"] = person, "u2"
    shop.send("logins", [record])
    shop.await_stored(person, "source=logins")

    shop.erase(person)
    shop.await_completion()
    findings = shop.verify(person)
    assert not findings["found"] and "source=logins" in str(findings["mentions"])
    shop.rebuild("seen,again")
    assert shop.of_users("seen", "u1") == shop.of_users("again", "u1") == [1]


def test_topics_of_each_format_bring_no_old_row_back(servers, kafka):
    registry = MockRegistry(servers)
    row = avro_record("Row", user="string", mail="string")
    avro = avro_record("Change", ts="long", before=[row, "null"], after=["null", "Row"])
    avro_id = registry.register("avro-value", {"schema": json.dumps(avro)})["id"]
    proto = """syntax = "proto3"; message Row { string user = 1; string mail = 2; }
        message Change { Row before = 1; Row after = 2; int64 ts = 3; }"""
    message = compile_protobuf(servers, proto)("Change")
    encoders = {
        "json": json.dumps,
        "avro": lambda record: serialize_avro(avro, record, avro_id),
        "protobuf": lambda record: serialize_protobuf(registry.client, message(**record), "protobuf"),
    }
    person = new_key()
    document = json.loads(merged(ORDERS))
    source, view = document["sources"].pop("orders"), document["feature_views"].pop("bought")
    for name, encode in encoders.items():
        document["sources"][name] = source | {"kafka": {"topic": name}, "format": name}
        document["feature_views"][f"of_{name}"] = view | {"source": name}
        Topic(kafka, name=name).produce([encode(change(person, "u1"))], key="1")
    store, file = servers.path("store"), servers.write("formats.yaml", json.dumps(document))
    flags = ["--definitions", file, "--brokers", kafka.address, "--store", f"file://{store}", "--ranges", 2]
    node = servers.node(*flags, *registry.flags, *INTERVALS).ready()
    sync(node, *encoders)
    assert files_with(person, store)

    node.command("erase", f"user_id={person}")
    node.command("erase", "status", *WAIT)
    sync(node, *encoders, flags=["--compare"])
    Topic(kafka, name="logins").produce([json.dumps(change(person, None, DAY))], timestamp=now() - DAY)
    file.write_text(merged(json.dumps(document), LOGINS))
    node.command("apply", file, "--rebuild", ",".join(document["feature_views"]), *WAIT)
    until("the new source has a history", lambda: any(store.glob("history/source=logins/*/*.parquet")))
    node.command("erase", "verify", f"user_id={person}")
    assert not files_with(person, store, node.data)
    assert [values(node, f"of_{name}", [{"user_id": "u1"}]) for name in encoders] == [[1]] * 3


def test_keep_before_false_stores_no_old_row_and_cleans_the_current_ones(servers):
    shop = ErasureShop(servers, ORDERS)
    earlier, later = new_key(), new_key()
    order(shop, "1", earlier, "u1")
    shop.apply(merged(ORDERS, DROPPING))
    order(shop, "2", later, "u1")
    assert shop.of_users("bought", "u1") == [2]
    until("the history has both orders", lambda: shop.trained("bought", "u1") == [2])
    assert not files_with(later, shop.objects) and "state of" not in str(shop.verify(earlier)["found"])

    for definitions, error in [
        (merged(ORDERS, DROPPING, READER), "which `old_mail` reads"),
        (merged(ORDERS, DROPPING).replace("after.", ""), "needs a change data capture topic"),
        (merged(ORDERS, LOGINS, DROPPING.replace("orders", "logins")), "needs `row_key`"),
    ]:
        assert error in featuregrid("validate", servers.write("wrong.yaml", definitions), check=False).stderr


def test_carried_values_leave_with_their_owner_and_stay_for_the_next_one(servers):
    sized = """sources: { orders: { fields: { note: after.note, size: { path: after.doc.size, type: int } } } }
feature_views:
  sized: { entity: user, source: orders, features: { total: { sum: size, window: lifetime } } }
"""
    shop = ErasureShop(servers, merged(ORDERS, sized))
    person, secret = new_key(), new_key()
    for id, owner, note in [("1", person, secret), ("2", "u1", "harmless")]:
        insert, update = change(None, person), change(person, owner)
        insert["after"] |= {"note": note, "doc": json.dumps({"size": 7})}
        update["after"] |= dict.fromkeys(["note", "doc"], "__debezium_unavailable_value")
        for record in (insert, update):
            shop.node.command("push", "orders", json.dumps(record), "--key", id)
            sync(shop.node, "orders")
    assert shop.of_users("sized", person, "u1") == [7, 7]

    shop.erase(person)
    shop.assert_nothing_stored(person)
    assert not shop.search(secret) and shop.of_users("sized", "u1") == [7]
    sync(shop.node, "orders", flags=["--compare"])
    shop.rebuild("sized")
    assert shop.of_users("sized", "u1") == [7]


@pytest.mark.parametrize("layout", ["structs", "flat columns", "an envelope"])
@pytest.mark.parametrize("order_of_steps", ["import first", "erase first"])
def test_old_rows_leave_imported_columns(servers, layout, order_of_steps):
    definitions = merged(ORDERS, LOGINS)
    person, other = new_key(), new_key()
    rows = [change(it, "u1", 2 * DAY) for it in (person, other)]
    if layout == "flat columns":
        pa.csv.write_csv(pa.Table.from_pylist(rows).flatten(), past := servers.path("past.csv"))
    else:
        if layout == "an envelope":
            definitions = definitions.replace("after.user", "payload.after.user")
            rows = [{"payload": it, "ts": it["ts"]} for it in rows]
        pq.write_table(pa.Table.from_pylist(rows), past := servers.path("past.parquet"))

    shop = ErasureShop(servers, definitions)
    if order_of_steps == "erase first":
        shop.erase(person)
        shop.await_completion()
    shop.node.command("import", "logins", past, "--until", text_of(now() - DAY), "--allow-gap", "--complete", *WAIT)
    if order_of_steps == "import first":
        assert "import/" in str(shop.verify(person)["found"])
        shop.erase(person)
    shop.assert_nothing_stored(person)
    assert shop.search(other)
    shop.rebuild("seen")
    assert shop.of_users("seen", "u1") == [2]


@pytest.mark.parametrize("log", ["local", "Kafka", "compacted"])
def test_update_that_lacks_the_erased_key_does_not_return(servers, kafka, log):
    definitions = merged(
        ORDERS.replace("after.user", "after.doc.user, shop: after.shop"),
        """entities: { shop: { join_keys: [shop] } }
feature_views: { sold: { entity: shop, source: orders, features: { all: { count: true, window: lifetime } } } }""",
    )
    topic = Topic(kafka, name="orders")
    shop = ErasureShop(servers, definitions, *([] if log == "local" else ["--brokers", kafka.address]))
    person, secret = new_key(), new_key()
    for id, user, mail in [("1", person, secret), ("2", "u1", "harmless")]:
        for doc in (json.dumps({"user": user}), "__debezium_unavailable_value"):
            record = json.dumps({"after": {"doc": doc, "shop": "s1", "mail": mail}, "ts": now()})
            shop.node.command("push", "orders", record, "--key", id)
    sync(shop.node, "orders")
    if log == "compacted":
        topic.delete_records(1 / 4)

    shop.erase(person)
    shop.assert_nothing_stored(person)
    sync(shop.node, "orders", flags=["--compare"])
    assert values(shop.node, "sold", [{"shop": "s1"}]) == [1]
    assert not shop.search(secret)
