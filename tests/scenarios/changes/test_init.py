"""`init` aggregates the rows of a topic of changes, if they have an entity and a time."""

import json

import pytest
import yaml

from changing_orders import AvroConverter, JsonConverter, OrderShop
from derived_shop import DAY
from servers import ROOT, featuregrid, json_lines
from shop_tables import read

RECORDED = ROOT / "tests/data/debezium/orders.jsonl"


@pytest.mark.parametrize("converter", [JsonConverter, AvroConverter])
def test_proposed_view_has_the_current_rows(servers, kafka, converter):
    shop = OrderShop(servers, kafka, converter)
    orders = shop.orders
    for id, total, age in [(1, 100.5, 400 * DAY), (2, 10.5, 2 * DAY), (3, 20.5, 2 * DAY), (4, 7.5, 2 * DAY)]:
        shop.send(orders.insert(id, total, age, merchant_id=f"m{id}"))
    shop.send(orders.update(2, total=15.5) + orders.update(3, customer_id="c2") + orders.delete(4))
    file = servers.path("proposed.yaml")
    flags = ["--brokers", kafka.address, "--name", "orders", *shop.converter.flags]
    done = featuregrid("init", shop.topic.name, *flags, "-o", file)
    assert "featuregrid tables sync orders" in done.stdout and "warning" not in done.stderr
    assert featuregrid("validate", file).stderr == ""
    featuregrid("test", file)

    node = shop.start(file.read_text())
    shop.sync()
    values = read(node, "customer_orders", customer_id="c1")
    assert [values[it] for it in ("rows_30d", "rows_lifetime", "total_mean_lifetime")] == [1, 2, 58]
    assert node.total("dead_lettered") == 0


def test_decimals_of_the_real_connector_are_aggregated(servers):
    file = servers.path("proposed.yaml")
    assert "featuregrid import" not in featuregrid("init", RECORDED, "-o", file).stdout
    featuregrid("test", file)
    spine = servers.write_lines("spine.jsonl", [{"customer_id": "c2", "as_of": "2027-01-02T00:00:00Z"}])
    [row] = json_lines(featuregrid("eval", file, "--events", RECORDED, "--spine", spine).stdout)
    assert [row["features"][it] for it in ("rows_lifetime", "total_mean_lifetime")] == [1, 20]


def test_table_is_written_on_request():
    definitions = yaml.safe_load(featuregrid("init", RECORDED, "--table", "-o", "-").stdout)
    assert list(definitions["tables"]) == ["orders"] and "sources" not in definitions


NOON, NOON_MILLIS = "2026-01-15T12:00:00Z", 1_768_478_400_000
LETTERS = {"insert": "c", "update": "u", "delete": "d"}
DMS = {"record-type": "data", "schema-name": "shop", "table-name": "orders"}
MAXWELL = {"database": "shop", "table": "orders"}


def envelope(op, after):
    return {"op": LETTERS[op], "source": {"db": "shop"}, "after": None if op == "delete" else after}


def wrapped(name, payload, *fields):
    return {"schema": {"type": "struct", "name": f"shop.orders.{name}", "fields": fields}, "payload": payload}


def document(row):
    typed = {"customer_id": {"$oid": "c1"}, "total": {"$numberDecimal": "12.5"}, "created_at": {"$date": NOON_MILLIS}}
    return json.dumps(typed | {"_id": row["id"]})


# The key and the payload of a change.
LAYOUTS = {
    "flattened with __op": lambda op, key, row: (key, row | {"__op": LETTERS[op], "__ts_ms": NOON_MILLIS}),
    "flattened with __deleted": lambda op, key, row: (key, row | {"__deleted": str(op == "delete").lower()}),
    "flattened with schemas": lambda op, key, row: (
        wrapped("Key", key),
        wrapped("Value", None if op == "delete" else row),
    ),
    "maxwell": lambda op, key, row: (MAXWELL | {"pk.id": key["id"]}, MAXWELL | {"type": op, "data": row}),
    "dms": lambda op, key, row: (key["id"], {"data": row, "metadata": DMS | {"operation": op}}),
    "mongodb": lambda op, key, row: ({"id": json.dumps({"$oid": f"a{key['id']}"})}, envelope(op, document(row))),
    "numeric": lambda op, key, row: (key, envelope(op, row | {"total": {"scale": 2, "value": "BOI="}})),
}


def write_changes(servers, layout):
    """Four orders are inserted and updated, and one is deleted."""
    changes = [(op, id) for op in ("insert", "update") for id in range(1, 5)] + [("delete", 4)]
    records = []
    for offset, (op, id) in enumerate(changes):
        key, payload = layout(op, {"id": id}, {"id": id, "customer_id": "c1", "total": 12.5, "created_at": NOON})
        key = key if key is None or isinstance(key, str) else json.dumps(key)
        records.append({"offset": offset, "log_timestamp": NOON, "key": key, "payload": payload})
    return servers.write_lines("orders.jsonl", records)


def assert_current_rows_count(servers, changes, *flags, customer="c1"):
    file = servers.path("proposed.yaml")
    featuregrid("init", changes, *flags, "-o", file)
    assert featuregrid("validate", file).stderr == ""
    featuregrid("test", file)
    spine = servers.write_lines("spine.jsonl", [{"customer_id": customer, "as_of": "2026-01-15T13:00:00Z"}])
    [row] = json_lines(featuregrid("eval", file, "--events", changes, "--spine", spine).stdout)
    assert [row["features"][it] for it in ("rows_24h", "total_mean_24h")] == [3, 12.5]


@pytest.mark.parametrize("name", LAYOUTS)
def test_changes_of_each_layout_count_as_rows(servers, name):
    assert_current_rows_count(servers, write_changes(servers, LAYOUTS[name]))


def test_bare_rows_give_a_warning_whose_advice_works(servers):
    for layout in [lambda op, key, row: (key, row), lambda op, key, row: (key["id"], None if op == "delete" else row)]:
        changes = write_changes(servers, layout)
        assert "add `--changes`" in featuregrid("init", changes, "-o", "-").stderr
    assert_current_rows_count(servers, changes, "--changes")


@pytest.mark.parametrize(
    "layout, message",
    [
        (lambda op, key, row: (None, row | {"__op": LETTERS[op]}), "no record key"),
        (lambda op, key, row: (key, MAXWELL | {"table": op, "type": op, "data": row}), "3 tables"),
        (lambda op, key, row: ("shop.orders", LAYOUTS["dms"](op, key, row)[1]), "name the table"),
    ],
)
def test_keys_that_identify_no_row_are_reported(servers, layout, message):
    assert message in featuregrid("init", write_changes(servers, layout), "-o", "-", check=False).stderr


@pytest.mark.parametrize("name, is_reported", [("before-image", True), ("old", False)])
def test_old_rows_of_dms_are_reported_unless_erasures_reach_them(servers, name, is_reported):
    def layout(op, key, row):
        key, payload = LAYOUTS["dms"](op, key, row)
        return key, payload | {name: row}

    warnings = featuregrid("init", write_changes(servers, layout), "-o", "-").stderr
    assert (f"if `{name}` has the old row" in warnings) == is_reported


def test_local_times_and_binary_uuids_follow_the_schema(servers):
    columns = {"created_at": NOON_MILLIS + 9 * 3_600_000, "customer_id": "AAECAwQFBgcICQoLDA0ODw=="}
    time = {"field": "created_at", "type": "int64", "name": "io.debezium.time.Timestamp"}

    def layout(op, key, row):
        value = wrapped("Value", row | columns, time, {"field": "customer_id", "type": "bytes"})
        return wrapped("Key", key), None if op == "delete" else value

    changes = write_changes(servers, layout)
    assert "--zone" in featuregrid("init", changes, "-o", "-").stderr
    assert_current_rows_count(servers, changes, "--zone", "Asia/Tokyo", customer="00010203-0405-0607-0809-0a0b0c0d0e0f")
