"""Values as warehouses, Spark and spreadsheets write them are read, or refused with their true cause."""

import json

import pyarrow as pa
import pyarrow.parquet as pq

from file_tables import HEAD, VALUE, FileTable, hours, table
from servers import WAIT, featuregrid, json_lines

TEXT = "v: { path: v, type: text }"


def of_topic(name="t", key="k"):
    declared = f"{{ entity: e, kafka: {{ topic: t }}, format: json, fields: {{ k: {key}, {VALUE} }} }}"
    return HEAD + f"tables: {{ {name}: {declared} }}"


def test_times_up_to_the_end_of_9999_and_names_of_months_are_values(servers):
    written = {"a": "9999-12-31T23:59:59Z", "b": "9999-12-31", "c": "12/31/9999 23:59", "d": "25 Mar 2019"}
    text = "k,v\n" + "".join(f"{key},{time}\n" for key, time in written.items())
    t = FileTable(servers, {"t": text}, fields="v: { path: v, type: timestamp, zone: UTC }")
    assert t.sync()["last_load"]["rejected"] == 0
    wanted = ["9999-12-31T23:59:59Z", "9999-12-31T00:00:00Z", "9999-12-31T23:59:00Z", "2019-03-25T00:00:00Z"]
    assert [f"{time:%FT%TZ}" for time in t.served(list(written))] == wanted
    for history in (False, True):
        assert [row["v"] for row in t.train(list(written), history=history).rows] == wanted


def test_end_of_9999_west_of_greenwich_is_a_value_in_parquet_and_infinity_is_explained(servers):
    times = pa.array([253_402_318_799_000_000, 0, 2**63 - 1], pa.timestamp("us", "UTC"))
    pq.write_table(pa.table({"k": ["a", "b", "c"], "v": times}), stream := pa.BufferOutputStream())
    t = FileTable(servers, {"t": stream.getvalue().to_pybytes()}, fields="v: { path: v, type: timestamp }")
    t.sync()
    assert t.train(["a"]).rows == [{"v": "9999-12-31T23:59:59.999999Z"}]
    assert "as `infinity` is" in t.node.command("dlq", "ls").stderr


def test_day_in_digits_needs_a_pattern(servers):
    t = FileTable(servers, {"t/day=20260114/a": "k,v\nu1,1\n"}, "timestamp: { path: day, zone: UTC }")
    for message in (t.refusal(), t.train(["u1"], check=False).stderr):
        assert 'timestamp: { path: day, pattern: "%Y%m%d", zone: UTC }' in message
    t.apply(table('timestamp: { path: day, pattern: "%Y%m%d", zone: UTC }'))
    t.sync()
    t.assert_rows({"u1": 1})


def test_table_may_have_the_columns_of_a_log_record(servers):
    row = {"k": "u2", "v": 2, "offset": 6, "payload": '{"k": "u2", "v": 88}'}
    files = {"t/a": 'k,v,offset,payload\nu1,1,5,"{""k"": ""u1"", ""v"": 77}"\n', "t/b": json.dumps(row) + "\n"}
    t = FileTable(servers, files | {"t/_SUCCESS": ""})
    t.sync()
    t.assert_rows({"u1": 1, "u2": 2})


def test_part_of_spark_that_fits_both_readings_gives_a_warning(servers):
    t = FileTable(servers, {"t/part-0": 'k,v\nu1,"x,C:\\\\dir"\n', "t/_SUCCESS": ""}, fields=TEXT)
    for message in (t.sync()["warnings"][0], t.train(["u1"]).stderr):
        assert "t/part-0: " in message and "is read as two backslashes" in message


def test_quotes_of_spark_and_notes_beside_a_table_are_read(servers):
    t = FileTable(servers, {"t": 'k,v,,,\nu1,"Joe \\"Big\\" Shop",,a note,\nu2,"12\\" pizza, \\\\",,,\n'}, fields=TEXT)
    t.sync()
    t.assert_rows({"u1": 'Joe "Big" Shop', "u2": '12" pizza, \\'})


def test_single_file_without_a_last_line_end_is_loaded_with_a_warning(servers):
    t = FileTable(servers, {"t": "k,v\nu1,65"})
    for message in (t.sync()["warnings"][0], t.train(["u1"]).stderr):
        assert "its last value may be cut off" in message
    assert t.sync(files={"t": "k,v\nu1,65000\n"})["warnings"] == []


def test_key_that_is_not_of_its_type_is_a_dead_letter_with_a_hint(servers):
    t = FileTable(servers, {"t": "k,v\n0010,1\n11,2\n9.5,3\n"})
    t.apply(t.definitions.read_text().replace(f"k: k, {VALUE}", f"k: {{ path: k, type: int }}, {VALUE}"))
    assert t.sync()["last_load"]["rejected"] == 1 and "declare type: text" in t.node.command("dlq", "ls").stderr
    t.assert_rows({"10": 1, "9.5": None})
    t.apply(of_topic("u", key="{ from: key, type: int }"))
    for key, hint in [('{"id":7}', "name the member with `path`"), ('"8"', "JSON quotes"), ("\x01*", "binary")]:
        assert hint in t.node.command("push", "u", '{"v": 1}', "--key", key, check=False).stderr


def test_renamed_table_has_the_rows_of_its_topic_without_kafka(servers):
    t = FileTable(servers, {"t": "k,v\n"})
    for value, name in enumerate(["first", "second", "t"]):
        t.apply(of_topic(name))
        t.node.command("push", name, json.dumps({"k": f"u{value}", "v": value}))
    t.node.kill()
    t.node.start().ready()
    t.sync()
    assert t.served(["u0", "u1", "u2"]) == [0, 1, 2]


def test_names_of_events_match_in_every_json_row(servers):
    text = HEAD.replace("{ k: k }", f"{{ k: k, {VALUE} }}").replace("count: true", "sum: v")
    rows = [{}, {"V": 5}, {"v": 10}]
    events = servers.write_lines("events.jsonl", [{"k": "u1", "ts": hours(-1)} | row for row in rows])
    spine = servers.write_lines("spine.jsonl", [{"k": "u1", "as_of": hours(0)}])
    done = featuregrid("eval", servers.write("events.yaml", text), "--events", events, "--spine", spine)
    assert json_lines(done.stdout)[0]["features"] == {"n": 15}


def test_init_finds_a_header_with_empty_names_and_warns_about_currencies(servers):
    rows = "".join(f"u{n % 2},${n}.50,2025-01-01T0{n}:00:00Z,,{'16.8,50' if n == 3 else ','}\n" for n in range(5))
    done = featuregrid("init", servers.write("sheet.csv", "user_id,amount,ts,,,\n" + rows), "-o", "-")
    assert "join_keys: [user_id]" in done.stdout and "sample of 5 records" in done.stdout
    assert '`amount` is text, because "$0.50" has a symbol' in done.stderr


def test_training_set_needs_no_history_of_a_table_that_it_does_not_read(servers):
    t = FileTable(servers, {"t": "k,v\nu1,1\n"})
    t.sync()
    t.train(["u1"], history=True)
    spine = servers.write_lines("spine.jsonl", [{"k": "u1", "as_of": hours(-1)}])
    added = "  later: { entity: e, kafka: { topic: l }, format: json, fields: { k: k, w: { path: w, type: int } } }\n"
    definitions = servers.write("later.yaml", t.definitions.read_text() + added)
    flags = ["--views", "t", "--spine", spine, "--known", "as-happened", "-o", out := servers.path("out.jsonl")]
    featuregrid("training-set", definitions, "--events", t.store, *flags, *WAIT)
    assert json_lines(out.read_text())[0]["features"] == {"v": 1}
