"""Records whose types, names, scales or quotes once gave a wrong value."""

import base64
import json
import uuid
from decimal import Decimal

import pytest

from kafka_topics import Topic
from mock_registry import avro_record, compile_protobuf, serialize_avro
from one_view import AMOUNT, FIELDS, SPEND, definitions, evaluate, pay, read_back, start_node
from servers import featuregrid, until

ORDER = {"user": "u1", "amount": 7}


def validate(servers, text):
    done = featuregrid("validate", servers.write("definitions.yaml", text), check=False)
    return done.returncode, done.stdout + done.stderr


def test_debezium_snapshots_are_warned_of_unless_the_view_excludes_them(servers):
    fields = {"op": "op", "user": "after.user", "amount": {"path": "after.amount", "type": "int"}}
    source = {"fields": fields, "event_timestamp": "source.ts_ms"}
    for where, is_warned in [(None, True), ('op in ["c", "r"]', True), ('op == "c"', False), ('op != "r"', False)]:
        code, output = validate(servers, definitions(where=where, **source))
        assert code == 0 and ("snapshot" in output) == is_warned, output
    rows = [("r", 400), ("c", 5), ("r", 400), ("r", 5)]
    changes = [{"op": op, "after": ORDER | {"amount": it}, "source": {"ts_ms": 1768478400000}} for op, it in rows]
    assert evaluate(servers, definitions(where='op == "c"', **source), changes).column("spend") == [5]


def test_tombstones_beside_last_over_lifetime_are_warned_of_once(servers, kafka):
    fields = {"user": {"from": "key", "type": "text"}} | AMOUNT
    profile = definitions({"limit": {"last": "amount", "window": "lifetime"}}, fields=fields)
    changes = [(it, {"key": "u1"}) for it in ({"amount": 500}, None, None)]
    assert evaluate(servers, profile, changes).messages.count("a tombstone deletes nothing") == 1
    assert "deletes nothing" not in evaluate(servers, definitions(fields=fields), changes).messages
    Topic(kafka, name="s").produce(['{"amount": 500}', None, None], key="u1")
    node = start_node(servers, profile, "--brokers", kafka.address)
    until("all records are read", lambda: node.total("records") == 3)
    assert node.log().count("a tombstone deletes nothing") == 1


@pytest.mark.quick
def test_type_of_an_avro_record_or_union_selects_events(servers):
    kinds = [
        avro_record(it, user="string", amount="long", note=["null", "string"])
        for it in ("shop.Purchase", "shop.Refund")
    ]
    orders = [("shop.Purchase", ORDER | {"amount": 30, "note": "gift"}), ("shop.Refund", ORDER | {"note": None})]
    payloads = [serialize_avro(kinds, it) for it in orders]
    form = {"avro": {"schema": json.dumps(kinds)}}
    fields = {"kind": {"from": "schema"}, "note": {"from": "schema", "path": "note"}}
    result = read_back(servers, fields, payloads, format=form)
    assert result.column("kind") == ["shop.Purchase", "shop.Refund"] and result.column("note") == ["string", None]
    purchases = definitions(where='kind == "shop.Purchase"', format=form, fields=FIELDS | fields)
    assert evaluate(servers, purchases, payloads).column("spend") == [30]
    code, output = validate(servers, definitions(fields=FIELDS | fields))
    assert code == 1 and "needs Avro or Protobuf" in output


def test_member_of_a_oneof_is_named_even_if_it_is_empty(servers):
    schema = """syntax = "proto3"; package shop; message Login {}
        message Action { oneof what { Login login = 1; int64 clicks = 2; } Action cause = 3; }"""
    action = compile_protobuf(servers, schema)("shop.Action")
    payloads = [it.SerializeToString() for it in (action(login={}), action(clicks=0), action(cause={"login": {}}))]
    fields = {name: {"from": "schema", "path": path} for name, path in {"what": "what", "cause": "cause.what"}.items()}
    form = {"protobuf": {"schema": schema, "message": "shop.Action"}}
    result = read_back(servers, fields | {"kind": {"from": "schema"}}, payloads, format=form)
    assert result.column("what") == ["login", "clicks", None] and result.column("cause") == [None, None, "login"]
    assert result.column("kind") == ["shop.Action"] * 3


def test_scale_of_kafka_connect_is_that_of_each_record(servers):
    def order(unscaled, scale):
        amount = {"field": "amount", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal"}
        schema = {"type": "struct", "fields": [amount | {"parameters": {"scale": str(scale)}}]}
        return {"schema": schema, "payload": ORDER | {"amount": base64.b64encode(unscaled.to_bytes(3, "big")).decode()}}

    fields = {"user": "payload.user", "amount": {"path": "payload.amount", "type": "decimal(2)", "encoding": "base64"}}
    assert evaluate(servers, definitions(fields=fields), [order(1100, 2), order(32500, 4)]).column("spend") == [14.25]


def test_sixteen_bytes_are_a_uuid_with_its_encoding_and_else_the_reason_names_it(servers):
    key = uuid.UUID("3f2b8c1e-9a47-4d05-b6e3-71c0d8a5f924")
    schema = avro_record("Order", user="bytes", amount="long")

    def spend(user, **settings):
        text = definitions(
            format={"avro": {"schema": json.dumps(schema)}}, fields=AMOUNT | {"user": {"path": "user"} | settings}
        )
        return evaluate(servers, text, [serialize_avro(schema, ORDER | {"user": user})], users=[str(key)])

    assert spend(key.bytes, type="text", encoding="uuid").column("spend") == [7]
    assert "encoding: uuid" in spend(key.bytes, type="text").messages
    assert "is not the 16 bytes of a UUID" in spend(key.bytes[1:], type="text", encoding="uuid").messages


def test_renamed_avro_field_is_found_by_its_alias_and_the_new_name_is_warned_of(servers):
    old = avro_record("Order", user="string", amount="long")
    new = avro_record("Order", user="string", total={"type": "long", "aliases": ["amount"]})
    form = {"avro": {"schemas": {"1": json.dumps(old), "2": json.dumps(new)}}}
    payloads = [serialize_avro(old, ORDER | {"amount": 60}, 1), serialize_avro(new, {"user": "u1", "total": 10}, 2)]
    by_alias = evaluate(servers, definitions(format=form), payloads)
    assert by_alias.column("spend") == [70] and "warning" not in by_alias.messages
    renamed = definitions(format=form, fields=FIELDS | {"amount": {"path": "total", "type": "int"}})
    messages = evaluate(servers, renamed, payloads).messages
    assert "in schema 2, but not in schema 1" in messages and "coalesce" in messages


def test_csv_records_may_have_no_quoting_and_a_long_delimiter(servers):
    def spend(lines, **csv):
        form = {"csv": {"columns": ["user", "item", "amount"]} | csv}
        return evaluate(servers, definitions(format=form), lines)

    lines = [b"u1\tlamp\t1", b'u1\t"Best" mug\t2', b'u1\t"open quote\t4', b'u1\t27" screen\t8']
    assert spend(lines, delimiter="\t", quote="none").column("spend") == [15]
    assert "quote: none" in spend(lines, delimiter="\t").messages
    assert spend([b"u1||a|b||15", b'u1||"a||b"||1'], delimiter="||").column("spend") == [16]


@pytest.mark.parametrize("unit, expected", [("year", [6, 1]), ("quarter", [4, 2])])
def test_calendar_quarters_and_years_follow_their_zone(servers, unit, expected):
    times = {"2025-12-31T22:30:00Z": 1, "2025-12-31T23:30:00Z": 2, "2026-04-10T08:00:00Z": 4}
    records = [(ORDER | {"amount": amount}, {"log_timestamp": at}) for at, amount in times.items()]
    windows = [f"calendar {unit} Europe/Berlin", f"calendar {unit} Europe/Berlin last"]
    text = definitions({"spend": {"sum": "amount", "windows": windows}})
    result = evaluate(servers, text, records, as_of="2026-04-15T00:00:00Z")
    assert result.column(f"spend_calendar_{unit}") + result.column(f"spend_last_calendar_{unit}") == expected


def test_big_decimals_are_read_and_single_objects_are_named(servers):
    plain = avro_record("Order", amount="bytes")
    schema = avro_record("Order", amount={"type": "bytes", "logicalType": "big-decimal"})
    parts = avro_record("Parts", unscaled="bytes", scale="int")
    amount = serialize_avro(parts, {"unscaled": (123450).to_bytes(3, "big"), "scale": 3})
    payload = serialize_avro(plain, {"amount": amount})
    fields, form = {"amount": {"path": "amount", "type": "decimal(2)"}}, {"avro": {"schema": json.dumps(schema)}}
    assert Decimal(str(read_back(servers, fields, [payload], format=form).column("amount")[0])) == Decimal("123.45")
    assert "single-object" in read_back(servers, fields, [b"\xc3\x01" + bytes(8) + payload], format=form).messages


def test_paths_reach_boolean_keys_and_members_of_a_struct(servers):
    schema = """syntax = "proto3"; import "google/protobuf/struct.proto";
        message Order { map<bool, int64> votes = 1; google.protobuf.Struct extra = 2; }"""
    order = compile_protobuf(servers, schema)("Order")(votes={True: 5, False: 6}, extra={"size": 7})
    paths = {"yes": "votes.true", "no": "votes.false", "size": "extra.fields.size.number_value"}
    fields = {name: {"path": path, "type": "int"} for name, path in paths.items()}
    result = read_back(servers, fields, [order.SerializeToString()], format={"protobuf": {"schema": schema}})
    assert result.rows[0]["features"] == {"yes": 5, "no": 6, "size": 7}


def test_advice_for_the_last_timestamp_can_be_followed(servers):
    fields = FIELDS | {"seen": {"path": "seen", "type": "timestamp"}}
    code, output = validate(servers, definitions({"seen": {"last": "seen", "window": "1h"}}, fields=fields))
    assert code == 1
    advice = output.split("to seconds: ")[1].splitlines()[0].replace("...", "seen")
    assert validate(servers, definitions({"seen": {"last": advice, "window": "1h"}}, fields=fields))[0] == 0


def test_push_says_that_an_event_is_late(servers):
    node = start_node(servers, definitions(SPEND, event_timestamp="at")).ready()
    assert json.loads(pay(node, "u1", 1, "-o", "json").stdout)["late"] is False
    assert ", late" in pay(node, "u1", 10, age_seconds=600).stdout
    assert json.loads(pay(node, "u1", 10, "-o", "json", age_seconds=600).stdout)["late"] is True
    until("the events are dead letters", lambda: node.total("late") == 2)
