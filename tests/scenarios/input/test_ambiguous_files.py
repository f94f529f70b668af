"""A file that could be misread gives the right values, or a warning."""

import json
import os
from urllib.parse import parse_qsl, urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import mock_http
from file_tables import BY_DAY, FileTable
from one_view import FIELDS, NOON, definitions, evaluate_files
from shop_tables import day

EVENT = {"user": "u1", "at": NOON}


def evaluate(servers, events, **source):
    file = servers.write("definitions.yaml", definitions(event_timestamp="at", **source))
    spine = servers.write_lines("spine.jsonl", [{"user": "u1", "as_of": "2026-01-15T12:30:00Z"}])
    return evaluate_files(file, "--events", events, "--spine", spine)


@pytest.mark.parametrize("other", [{"fee": {"amount": 300}}, {"sorted_by": "amount"}], ids=["nested", "value"])
def test_name_in_another_case_is_matched_although_the_row_contains_the_declared_name(servers, other):
    events = servers.write_lines("events.jsonl", [EVENT | {"amount": 1}, EVENT | {"Amount": 20} | other])
    result = evaluate(servers, events)
    assert result.column("spend") == [21] and "`Amount` is read as `amount`" in result.messages


@pytest.mark.parametrize("number", ["nan", "-inf"])
def test_name_in_another_case_is_matched_beside_a_non_finite_number(servers, number):
    rows = [EVENT | {"amount": 1}, EVENT | {"Amount": 20, "score": float(number)}]
    assert evaluate(servers, servers.write_lines("events.jsonl", rows)).column("spend") == [21]


@pytest.mark.parametrize(("order", "spend"), [({"net": 5}, 5), ({"tax": 5}, 9), (5, 9), ([1], 9), ('{"net":5}', 9)])
def test_column_in_another_case_wins_over_the_field_name_if_it_has_the_path(servers, order, spend):
    events = servers.path("events.parquet")
    pq.write_table(pa.Table.from_pylist([EVENT | {"Order": order, "amount": 9}]), events)
    fields = FIELDS | {"amount": {"path": "order.net", "type": "int"}}
    result = evaluate(servers, events, fields=fields)
    assert result.column("spend") == [spend]
    assert ("to read it from `Order` instead" in result.messages) == (spend == 9)


NESTED = FIELDS | {"amount": {"path": "order.net", "type": "int"}}


@pytest.mark.parametrize(
    "member", [{"order.net": 1}, {"order": {"Net": 1}}, {"Order": {"net": 1}}, {"order": {"net": 1}}]
)
@pytest.mark.parametrize("exact_rows", [0, 10_000])
def test_json_lines_warn_of_a_spelling_that_a_topic_would_not_read(servers, member, exact_rows):
    rows = [EVENT | {"order": {"net": 1}}, EVENT | {"order": None}] * exact_rows + [EVENT | member]
    result = evaluate(servers, servers.write_lines("events.jsonl", rows), fields=NESTED)
    assert result.column("spend") == [exact_rows + 1]
    assert ("a topic" in result.messages) == (member != {"order": {"net": 1}})


@pytest.mark.parametrize("name", ["events.jsonl", "events.json"])
@pytest.mark.parametrize(
    "member",
    [
        {"a": {"b.c": 4}},
        {"a.b": {"c": 4}},
        {"a": "A1", "a.b.c": 4},
        {"a": None, "A": {"b": {"c": 4}}},
        {"a": {"b": {"c": None, "C": 4}}},
        {"a": '{"B": {"c": 4}}'},
    ],
    ids=str,
)
def test_member_that_resembles_a_path_and_is_not_read_warns(servers, name, member):
    rows = [EVENT | {"a": {"b": {"c": 1}}}, EVENT | member]
    events = servers.write(name, json.dumps(rows)) if name == "events.json" else servers.write_lines(name, rows)
    result = evaluate(servers, events, fields=FIELDS | {"amount": {"path": "a.b.c", "type": "int"}})
    assert result.column("spend") == [1] and "is not read as the path `a" in result.messages


@pytest.mark.parametrize("inner", [{"b": {"C": 4}}, {"b.c": 4}, {"b": {"d": 4}}], ids=str)
@pytest.mark.parametrize("encode", [dict, json.dumps], ids=["struct", "text"])
def test_parquet_member_that_resembles_a_path_and_is_not_read_warns(servers, inner, encode):
    events = servers.path("events.parquet")
    rows = [EVENT | {"a": encode(cell)} for cell in ({"b": {"c": 1}}, inner)]
    pq.write_table(pa.Table.from_struct_array(pa.array(rows)), events)
    result = evaluate(servers, events, fields=FIELDS | {"amount": {"path": "a.b.c", "type": "int"}})
    assert result.column("spend") == [1]
    assert ("is not read as the path `a.b.c`" in result.messages) == (inner != {"b": {"d": 4}})


def test_many_spellings_of_one_name_give_one_warning(servers):
    rows = [EVENT | {name: 1} for name in ("Amount", "AMOUNT", "aMount")]
    assert evaluate(servers, servers.write_lines("events.jsonl", rows)).messages.count("is read as `amount`") == 1


def test_json_lines_warn_of_a_spelling_inside_a_list(servers):
    rows = [EVENT | {"items": [{"net": 1}]}, EVENT | {"items": [{"net": 2}, {"Net": 4}]}]
    fields = FIELDS | {"amount": {"path": "items.net", "type": "int"}}
    result = evaluate(servers, servers.write_lines("events.jsonl", rows), fields=fields, explode="items")
    assert result.column("spend") == [7]
    assert "`items.Net` is read as `items.net`" in result.messages


@pytest.mark.parametrize("order", [{}, None])
def test_field_name_does_not_stand_for_a_path_that_the_row_begins(servers, order):
    rows = [EVENT | {"amount": 99, "order": {"net": 1}}, EVENT | {"amount": 99, "order": order}]
    assert evaluate(servers, servers.write("events.json", json.dumps(rows)), fields=NESTED).column("spend") == [1]


@pytest.mark.parametrize(("path", "member"), [("order.net", {"order": {"net": 1}}), ("net", {"Net": 1})])
@pytest.mark.parametrize("step", [1, -1])
def test_array_warns_if_only_some_rows_are_read_by_the_field_name(servers, path, member, step):
    fields = FIELDS | {"amount": {"path": path, "type": "int"}}
    by_name = EVENT | {"amount": 20}
    for other, spend in ((EVENT | member, 21), (by_name, 40)):
        result = evaluate(servers, servers.write("events.json", json.dumps([by_name, other][::step])), fields=fields)
        assert result.column("spend") == [spend]
        assert ("if that member is unrelated" in result.messages) == (spend == 21)


@pytest.mark.parametrize("other", [{"order.net": 2}, {"Order": {"net": 2}}, {"note": 2}], ids=str)
def test_parquet_file_with_two_spellings_of_a_path_warns(servers, other):
    events = servers.path("events.parquet")
    pq.write_table(pa.Table.from_struct_array(pa.array([EVENT | {"order": {"net": 1}}, EVENT | other])), events)
    assert ("to read it from" in evaluate(servers, events, fields=NESTED).messages) == ("note" not in other)


@pytest.mark.parametrize(
    ("columns", "cells", "warning"),
    [
        ("order,amount", ["1001,5"], "column `order` has plain values"),
        ("order", ["", '"{""Net"": 2}"'], "names inside a text must match exactly"),
        ("order", ['"{""tax"": NaN, ""Net"": 2}"'], "names inside a text must match exactly"),
        ("order", ['"{""net"": 1, ""Net"": 1}"', '"{""net"": NaN, ""Net"": 2}"'], "merge the two"),
        ("order,order.net", ['"{""net"": 1}",', ",2"], "to read it from `order` instead"),
        ("order,order.net", ["1001,2"], None),
        ("order", ["", '"{""net"": 2}"', '"{""tax"": 2}"'], None),
    ],
)
def test_csv_cell_that_makes_a_nested_field_doubtful_warns(servers, columns, cells, warning):
    events = servers.write("events.csv", f"user,at,{columns}\n" + "".join(f"u1,{NOON},{row}\n" for row in cells))
    messages = evaluate(servers, events, fields=NESTED).messages
    assert warning in messages if warning else "warning" not in messages


@pytest.mark.parametrize(("order", "is_warned"), [(' {"net": 1}', True), ('{"tax": 1}', False), ("1001", False)])
def test_parquet_text_column_with_the_path_warns_beside_a_flat_column(servers, order, is_warned):
    events = servers.path("events.parquet")
    pq.write_table(pa.Table.from_pylist([EVENT | {"order": order, "order.net": 2}]), events)
    result = evaluate(servers, events, fields=NESTED)
    assert result.column("spend") == [2]
    assert ("to read it from `order` instead" in result.messages) == is_warned


def test_json_text_inside_a_struct_warns_beside_a_flat_column(servers):
    events = servers.path("events.parquet")
    pq.write_table(pa.Table.from_pylist([EVENT | {"a": {"b": '{"c": 1}'}, "a.b.c": None}]), events)
    fields = FIELDS | {"amount": {"path": "a.b.c", "type": "int"}}
    assert "to read it from `a` instead" in evaluate(servers, events, fields=fields).messages


def test_json_in_a_cell_may_begin_with_a_space(servers):
    events = servers.write("events.csv", f'user,at,order\nu1,{NOON}," {{""net"": 2}}"\n')
    assert evaluate(servers, events, fields=NESTED).column("spend") == [2]


def test_plain_parquet_column_warns_unless_it_has_the_field_name(servers):
    events = servers.path("events.parquet")
    pq.write_table(pa.Table.from_pylist([EVENT | {"order": 1001}]), events)
    fields = NESTED | {"user": {"path": "user.id", "type": "text"}}
    messages = evaluate(servers, events, fields=fields).messages
    assert "column `order` has plain values" in messages and "`user`" not in messages


def test_null_struct_is_missing_and_ambiguous_structs_are_named(servers):
    events = servers.path("events.parquet")
    pq.write_table(pa.Table.from_pylist([EVENT | {"Order": {"Net": 1}}, EVENT | {"Order": None}]), events)
    assert evaluate(servers, events, fields=NESTED).column("spend") == [1]

    pq.write_table(pa.Table.from_pylist([EVENT | {"Order": {"net": 1}, "ORDER": {"net": 2}}]), events)
    assert "several members could be `order`" in evaluate(servers, events, fields=NESTED).messages


def test_table_refuses_a_row_whose_nested_field_has_a_flat_name(servers):
    rows = '{"k":"a","order":{"net":1},"order.net":1}\n{"k":"b","order.net":null}\n'
    t = FileTable(servers, {"t": rows}, fields="v: { path: order.net, type: int }")
    t.sync()
    assert t.served(["a", "b"]) == [1, None]

    for flat in (rows + '{"k":"c","Order.Net":2}\n', "k,order,order.net\nc,,2\n"):
        for message in (t.refusal(files={"t": flat}), t.train(["c"], check=False).stderr):
            assert 'declare the path as ["order.net"]' in message


def test_table_warns_of_an_unread_nested_name_until_its_file_is_corrected(servers):
    exact = '{"k":"a","order":{"net":1}}\n'
    shadowed = {"k": "b", "order": {"net": None, "Net": 2}}
    parquet = servers.path("rows.parquet")
    pq.write_table(pa.Table.from_pylist([shadowed]), parquet)
    old, new = (f"t/day={day(ago)}/a" for ago in (1, 0))
    t = FileTable(servers, {old: exact}, BY_DAY, "max_missing: 100%", fields="v: { path: order.net, type: int }")

    doubtful_files = [
        exact + json.dumps(shadowed) + "\n",
        exact + json.dumps({"k": "b", "order": '\n{"Net":2}'}) + "\n",
        'k,order\nb,"{""Net"":2}"\n',
        'k,order\nb,"{""Net"":2,""ratio"":Infinity}"\n',
        exact + '{"k":"b","order":{"net":1,"Net":1}}\n{"k":"b","order":{"net":"","Net":2}}\n',
        exact + json.dumps({"k": "b", "order": json.dumps('{"Net":2}')}) + "\n",
        parquet.read_bytes(),
    ]
    for number, content in enumerate(doubtful_files):
        loaded = t.sync(files={old: content})
        after_another_file = t.sync(files={new: exact.replace("1", "1" * (number + 1))})
        for message in (loaded, after_another_file, t.train(["b"]).stderr):
            assert f"{old}: `order.Net` is not read as the path `order.net`" in str(message)
        assert "is not read" not in str(t.sync(files={old: exact + '{"k":"b","order":{"Net":2}}\n'}))
        assert t.served(["b"]) == [2]


@pytest.mark.parametrize("unit", ["ms", "us"])
def test_end_of_9999_west_of_greenwich_is_a_value_in_each_unit(servers, unit):
    expiry = pa.array([253_402_318_799], pa.timestamp("s", "UTC")).cast(pa.timestamp(unit, "UTC"))
    events = servers.path("events.parquet")
    pq.write_table(pa.table({"user": ["u1"], "at": [NOON], "amount": [1], "expiry": expiry}), events)
    fields = FIELDS | {"expiry": {"path": "expiry", "type": "timestamp"}}
    where = 'expiry == timestamp("9999-12-31T23:59:59.999999Z")'
    assert evaluate(servers, events, fields=fields, where=where).column("spend") == [1]


def test_event_that_spills_into_an_unnamed_column_gives_a_warning(servers):
    for cells, is_warned in [("1,250,", True), ("1,,a note", False)]:
        result = evaluate(servers, servers.write("events.csv", f"user,at,amount,,\nu1,{NOON},{cells}\n"))
        assert result.column("spend") == [1]
        assert ("after the last named column" in result.messages) == is_warned


def test_table_warns_of_a_spilled_cell_until_its_file_is_corrected(servers):
    old, new = (f"t/day={day(ago)}/a.csv" for ago in (1, 0))
    t = FileTable(servers, {old: "k,v,\nu1,5\nu2,1,250\n"}, BY_DAY)
    for message in (t.sync(), t.sync(files={new: "k,v\nu1,6\n"}), t.train(["u2"]).stderr):
        assert f"{old}: a cell directly after the last named column" in str(message)
    assert "named column" not in str(t.sync(files={old: "k,v,\nu1,5\nu2,1250\n"}))
    assert "named column" in str(t.sync(files={old: "k,v,\nu1,5\nu2,1250,000\n"}))
    assert "named column" not in str(t.sync(files={old: "k,v,\nu1,5\nu2,1250,\n"}))


@pytest.mark.parametrize("name", ["part-0", "renamed.csv"])
def test_doubled_backslash_gives_one_warning_under_any_file_name(servers, name):
    t = FileTable(servers, {name: 'k,v\nu1,"x,C:\\\\dir"\n'}, path=name, fields="v: { path: v, type: text }")
    for message in (str(t.sync()["warnings"]), t.train(["u1"]).stderr):
        assert message.count("is read as two backslashes") == 1


def test_object_with_the_key_of_a_folder_gives_a_warning(servers):
    content = f"user,at,amount\nu1,{NOON},1\n".encode()

    def answer(request, _):
        query = dict(parse_qsl(urlsplit(request.path).query))
        if "list-type" not in query:
            return 200, {"ETag": '"1"'}, content
        keys = [key for key in ("t", "t/a") if key.startswith(query.get("prefix", ""))]
        listed = "".join(f"<Contents><Key>{key}</Key><Size>{len(content)}</Size></Contents>" for key in keys)
        return 200, {}, f"<ListBucketResult>{listed}</ListBucketResult>".encode()

    account = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_REGION": "us-east-1"}
    os.environ.update(account, AWS_ENDPOINT_URL=mock_http.serve(servers, answer), AWS_EC2_METADATA_DISABLED="true")
    result = evaluate(servers, "s3://lake/t")
    assert result.column("spend") == [1] and "both an object and a folder" in result.messages
