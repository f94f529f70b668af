"""`init` writes definitions that read its sample as DuckDB does, or says what it needs."""

import base64
import json
import re
import shlex
from datetime import timedelta
from decimal import Decimal

import duckdb
import pandas as pd
import pytest
import yaml

from first_payments import END, payments
from kafka_topics import Topic
from manual_pages import section
from mock_registry import MockRegistry, avro_record, compile_protobuf, serialize_avro, serialize_protobuf
from servers import Servers, featuregrid, json_lines, until

FRAME = payments()
ROWS = [row | {"amount": None if pd.isna(row["amount"]) else row["amount"]} for row in FRAME.to_dict("records")]
PROTO = """syntax = "proto3"; import "google/protobuf/timestamp.proto";
message Payment {
  message User { string id = 1; }
  User user = 1; optional double amount = 2; int32 items = 3; google.protobuf.Timestamp ts = 4; repeated string tags = 5;
}"""
MILLIS = {"type": "long", "logicalType": "timestamp-millis"}
AVRO = avro_record("Payment", user_id="string", amount=["null", "double"], items="int", ts=MILLIS)


def nested(row, time):
    return {
        "user": {"id": row["user_id"]},
        "order": {"amount": row["amount"], "items": row["items"], "tags": []},
        "at": time,
    }


def write_lines(path, rows):
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))


def excel(path, separator, decimal, dates, encoding):
    frame = FRAME.assign(ts=FRAME.ts.dt.tz_convert("Europe/Berlin").dt.strftime(dates))
    frame.columns = ["User ID", "Amount (€)", "Items", "Country", "Paid at"]
    text = frame.to_csv(sep=separator, decimal=decimal, na_rep="#N/A", index=False, lineterminator="\r\n")
    path.write_bytes((f"Payments{separator * 4}\r\n" + text).encode(encoding))


def partitioned(path):
    FRAME.to_parquet(path, partition_cols=["country"])


def of_kcat(row, offset):
    payload = json.dumps(nested(row, row["ts"].isoformat()))
    return {
        "topic": "payments",
        "partition": 0,
        "offset": offset,
        "ts": int(row["ts"].timestamp()) * 1000,
        "payload": payload,
    }


BERLIN = ["--zone", "Europe/Berlin"]
# The name, the writer and the flags of each file.
FILES = {
    "pandas": ("payments.csv", lambda path: FRAME.to_csv(path), []),
    "r": (
        "payments.csv",
        lambda path: FRAME.assign(ts=FRAME.ts.dt.tz_localize(None)).to_csv(path, na_rep="NA", index=False),
        ["--zone", "UTC"],
    ),
    "excel_german": ("Payments 2026.csv", lambda path: excel(path, ";", ",", "%d.%m.%Y %H:%M:%S", "cp1252"), BERLIN),
    "excel_american": ("payments.csv", lambda path: excel(path, ",", ".", "%m/%d/%Y %I:%M:%S %p", "utf-8-sig"), BERLIN),
    "seconds_gzip": (
        "payments.tsv.gz",
        lambda path: FRAME.assign(ts=FRAME.ts.map(lambda it: int(it.timestamp()))).to_csv(path, sep="\t"),
        [],
    ),
    "nested_millis": (
        "payments.jsonl",
        lambda path: write_lines(path, (nested(it, int(it["ts"].timestamp()) * 1000) for it in ROWS)),
        [],
    ),
    "nested_unsorted": (
        "payments.jsonl",
        lambda path: write_lines(path, (nested(it, it["ts"].isoformat()) for it in reversed(ROWS))),
        [],
    ),
    "json_array": ("payments.json", lambda path: FRAME.to_json(path, orient="records", date_unit="ns"), []),
    "parquet": ("payments.parquet", lambda path: FRAME.to_parquet(path), []),
    "parquet_folder": ("payments", partitioned, []),
    "kcat": ("payments.jsonl", lambda path: write_lines(path, map(of_kcat, ROWS, range(len(ROWS)))), []),
}


def init(servers, *arguments):
    """Returns the file, after checking that a second run writes the same, and that it is valid and passes its case."""
    first, second = servers.path("definitions.yaml"), servers.path("again.yaml")
    featuregrid("init", *arguments, "-o", first)
    featuregrid("init", *arguments, "-o", second)
    assert first.read_bytes() == second.read_bytes()
    assert featuregrid("validate", first).stderr == ""
    featuregrid("test", first)
    return first


def check_against_duckdb(values_of):
    """`values_of` takes users, and returns for each its count and its two means over 30 days."""
    query = "select user_id, count(*), avg(amount), avg(items) from FRAME group by all order by all"
    expected = duckdb.sql(query).fetchall()
    for (_, *want), got in zip(expected, values_of([user for user, *_ in expected]), strict=True):
        assert got == pytest.approx(want, rel=1e-12)


@pytest.mark.quick
@pytest.mark.parametrize("kind", FILES)
def test_file_has_the_count_and_means_of_duckdb(servers, kind):
    name, write, flags = FILES[kind]
    write(path := servers.folder / name)
    definitions = init(servers, path, *flags)

    def values_of(users):
        spine = servers.write_lines("spine.jsonl", ({"user_id": it, "as_of": END.isoformat()} for it in users))
        done = featuregrid("eval", definitions, "--events", path, "--spine", spine, *flags)
        assert "routed 400\nrows 400 = applied 400" in done.stderr and "warning" not in done.stderr.replace(
            "warning: " + str(path) + ": it is not UTF-8", ""
        )
        rows = json_lines(done.stdout)
        assert not any(flags for row in rows for flags in row["flags"].values())
        return [[value for name, value in row["features"].items() if name.endswith("_30d")] for row in rows]

    check_against_duckdb(values_of)


@pytest.mark.quick
@pytest.mark.parametrize("kind", ["pandas", "excel_german"])
def test_printed_training_set_command_runs(servers, kind):
    name, write, flags = FILES[kind]
    write(servers.folder / name)
    command = featuregrid("init", name, *flags, cwd=servers.folder).stdout.splitlines()[1]
    featuregrid(*shlex.split(command)[1:], cwd=servers.folder)
    assert (
        pd.read_parquet(servers.folder / "table.parquet")["events_30d"].max() == FRAME.user_id.value_counts().max() - 1
    )


@pytest.mark.quick
def test_guide_shows_the_file_that_init_writes(servers):
    rows = [
        "u1,12.5,2026-12-27T09:30:00Z",
        "u2,NA,2026-12-27T10:05:00Z",
        "u1,30,2026-12-27T10:15:00Z",
        "u1,0.004,2026-12-27T10:40:00Z",
    ]
    (path := servers.folder / "payments.csv").write_text("\n".join(["user_id,amount,ts", *rows]))
    shown = re.search(r"```text\n(.*?)```", section("docs/use/first-definitions.md", "From a file"), re.DOTALL)[1]
    assert featuregrid("init", path, "-o", "-").stdout == shown


@pytest.mark.quick
def test_names_that_are_no_identifiers_stay_text(servers):
    names = ["a.b", "2nd: price # net", "in", "金额", "null", 'say "hi"', "line\nbreak", "A b", "a-B", "{x}", "yes"]
    rows = [{"user_id": 7, "ts": f"2026-01-01T12:00:0{n}Z"} | dict.fromkeys(names, n + 1) for n in range(3)]
    definitions = init(servers, events := servers.write_lines("0 odd.jsonl", rows))
    (source,) = yaml.safe_load(definitions.read_text())["sources"].values()
    assert [it["path"] for it in source["fields"].values()] == ["user_id", ["a.b"], *names[1:]]
    spine = servers.write("spine.csv", "user_id,as_of\n7,2026-01-01T13:00:00Z\n")
    (row,) = json_lines(featuregrid("eval", definitions, "--events", events, "--spine", spine).stdout)
    assert list(row["features"].values()) == [3, 3] + [2.0] * 10


@pytest.mark.quick
def test_rows_without_a_key_are_filtered_and_codes_are_text(servers):
    text = "user_id,zip,ts\n1,01234,1767268800\nNA,54321,1767268801\n,11111,1767268802\n1.0,01234,1767268803\n1,1,1767268804\n"
    definitions = init(servers, events := servers.write("events.csv", text))
    assert "zip: { path: zip, type: text }" in definitions.read_text()
    done = featuregrid(
        "eval", definitions, "--events", events, "--spine", servers.write("s.csv", "user_id,as_of\n1,1767268900\n")
    )
    assert "dead_lettered 0 + tombstones 0 + unmatched 2 + routed 3" in done.stderr
    assert json_lines(done.stdout)[0]["features"]["events_24h"] == 3


@pytest.mark.quick
def test_stray_text_and_long_fractions_have_a_warning(servers):
    rows = [f"u1,{cell},0.1234567,{0.1 + 0.2!r},176726880{nth}\n" for nth, cell in enumerate(["1", "2", "#DIV/0!"])]
    done = featuregrid("init", servers.write("events.csv", "".join(["user_id,a,b,c,ts\n", *rows])), "-o", "-")
    assert '`a` is text, because "#DIV/0!" is not a number' in done.stderr
    assert "`b` has more than 6 digits" in done.stderr
    assert re.findall(r"type: (.*) }", done.stdout) == ["text", "text", "decimal(6)", "decimal(1)", "timestamp(s)"]


TIME = "2026-01-01T12:00:00Z"
BAD_FILES = {
    "empty.csv": ("", [], "it has no rows; name a file with some events"),
    "header.csv": ("user_id,ts\n", [], "it has no rows"),
    "cut.parquet": ("PAR1 and no more", [], "damaged or incomplete"),
    "cut.jsonl": (
        f'{{"user_id": "u1", "ts": "{TIME}"}}\n{{"user_id": "u',
        [],
        ":2: the row is not a JSON object; correct",
    ),
    "ragged.csv": (f"user_id,ts\nu1,{TIME}\nu1,{TIME}\nu1\n", [], ":4: the header has 2 cells"),
    "keyless.csv": (f"name,ts\nu1,{TIME}\nu1,{TIME}\n", [], "name it with `--key`: the columns are `name`"),
    "keys.csv": (
        f"user_id,shopId,ts\nu1,s1,{TIME}\nu1,s1,{TIME}\n",
        [],
        "can be the key: `user_id`, `shopId`; choose one with `--key`",
    ),
    "typo.csv": (f"user_id,ts\nu1,{TIME}\n", ["--key", "usr"], "there is no column `usr`; the columns are `user_id`"),
    "timeless.csv": ("user_id,n\nu1,1\nu1,2\n", [], "name it with `--time`: the columns are `user_id`, `n`"),
    "times.csv": (
        f"user_id,ts,paid\nu1,{TIME},{TIME}\n",
        [],
        "can be the time: `ts`, `paid`; choose one with `--time`",
    ),
    "words.csv": ("user_id,ts\nu1,noon\n", ["--time", "ts"], '"noon", which are not times'),
    "local.csv": (
        "user_id,ts\nu1,2026-01-01 12:00:00\n",
        [],
        "have no offset; add their zone, for example `--zone UTC`",
    ),
    "ambiguous.csv": ("user_id,ts\nu1,3/5/2026 10:00\n", ["--zone", "UTC"], "--date-order"),
}


@pytest.mark.quick
@pytest.mark.parametrize("name", BAD_FILES)
def test_bad_file_has_its_message(servers, name):
    text, flags, message = BAD_FILES[name]
    done = featuregrid("init", servers.write(name, text), *flags, cwd=servers.folder, check=False)
    assert done.returncode == 1 and name in done.stderr and message in done.stderr, done.stderr
    assert not (servers.folder / "definitions.yaml").exists()


@pytest.mark.quick
def test_no_file_is_replaced_and_a_missing_one_may_be_a_topic(servers):
    FRAME.to_csv(events := servers.path("payments.csv"))
    done = featuregrid("init", events, "-o", mine := servers.write("mine.yaml", "mine"), check=False)
    assert done.returncode == 1 and "name another with `-o`" in done.stderr and mine.read_text() == "mine"
    assert "add `--brokers" in featuregrid("init", "payments", cwd=servers.folder, check=False).stderr


@pytest.fixture(scope="module")
def broker():
    with Servers() as servers:
        yield servers.kafka()


def json_records(servers, registry, topic):
    return [json.dumps(nested(it, int(it["ts"].timestamp()) * 10**6)) for it in ROWS], []


def csv_records(servers, registry, topic):
    lines = FRAME.to_csv(sep=";", index=False, header=False).splitlines()
    return lines, ["--columns", ",".join(FRAME.columns)]


def avro_records(servers, registry, topic):
    number = registry.register(f"{topic}-value", {"schema": json.dumps(AVRO)})["id"]
    return [serialize_avro(AVRO, it, number) for it in ROWS], registry.flags


def plain_avro_records(servers, registry, topic):
    return [serialize_avro(AVRO, it) for it in ROWS], [
        "--schema",
        servers.write("payment.avsc", json.dumps(AVRO, indent=2)),
    ]


def protobuf_records(servers, registry, topic):
    kind = compile_protobuf(servers, PROTO)("Payment")
    messages = (
        kind(user={"id": it["user_id"]}, amount=it["amount"], items=it["items"], ts=it["ts"].to_pydatetime())
        for it in ROWS
    )
    return [serialize_protobuf(registry.client, it, topic) for it in messages], registry.flags


def serve(servers, broker, registry, definitions):
    return servers.node(
        "--definitions", definitions, "--brokers", broker.address, "--ranges", 4, *registry.flags
    ).ready()


@pytest.mark.parametrize("records", [json_records, csv_records, avro_records, plain_avro_records, protobuf_records])
def test_topic_has_the_count_and_means_of_duckdb(servers, broker, package, records):
    registry, topic = MockRegistry(servers), Topic(broker, partitions=3)
    payloads, flags = records(servers, registry, topic.name)
    # Each event arrives after some later ones, which only the inferred lateness allows.
    topic.produce(payloads[start + 4 - nth] for start in range(0, len(payloads), 5) for nth in range(5))
    definitions = init(servers, topic.name, "--brokers", broker.address, *flags)
    assert "allowed_lateness" in definitions.read_text()
    assert not topic.admin().list_consumer_groups().result().valid or records is not json_records
    node = serve(servers, broker, registry, definitions)
    until("the node has read the topic", lambda: node.total("records") == len(ROWS))
    node.digest()
    assert node.total("routed") == len(ROWS) and not node.status()["input_problems"]

    def values_of(users):
        with package.Client(node.address, timeout=30) as grid:
            rows = grid.get(f"user_{topic.name}", [{"user_id": it} for it in users], as_of=END)
        return [[value for name, value in row.items() if name.endswith("_30d")] for row in rows]

    check_against_duckdb(values_of)


def test_sample_of_a_topic_is_its_newest_records_with_their_key_and_timestamp(servers, broker):
    topic = Topic(broker)
    topic.produce([{"key": "u1", "value": "old", "timestamp": 1_767_268_800_000}] * 50)
    topic.produce([{"key": "u1", "value": "2.5", "timestamp": 1_767_268_801_000}] * 10)
    flags = ["--brokers", broker.address, "--sample", 10, "--key", "record.key", "--time", "record.timestamp"]
    (source,) = yaml.safe_load(init(servers, topic.name, *flags).read_text())["sources"].values()
    assert source["format"] == "text" and source["event_timestamp"] == {"from": "record", "path": "timestamp"}
    assert source["fields"] == {
        "key": {"from": "key", "type": "text"},
        "value": {"path": "value", "type": "decimal(1)"},
    }


CHANGES = [
    ("c", 1, "Ada", "10.50"),
    ("c", 2, "Bo", "-3.00"),
    ("c", 3, None, "7.25"),
    ("u", 1, "Ada L", "11.75"),
    ("d", 2, None, None),
]
DECIMAL = {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}


def envelope(op, row):
    before, after = (row, None) if op == "d" else (None, row)
    return {"before": before, "after": after, "source": {"table": "customers"}, "op": op, "ts_ms": 1_767_268_800_000}


def debezium_json(registry, topic, op, key, name, balance):
    return json.dumps({"id": key}), json.dumps(
        envelope(op, {"id": key, "name": name, "balance": balance and float(balance)})
    )


def debezium_json_with_schemas(registry, topic, op, key, name, balance):
    unscaled = base64.b64encode(int(Decimal(balance or 0) * 100).to_bytes(2, "big", signed=True)).decode()
    after = {"type": "struct", "field": "after", "fields": [DECIMAL | {"field": "balance"}]}
    value = {
        "schema": {"type": "struct", "fields": [after]},
        "payload": envelope(op, {"id": key, "name": name, "balance": unscaled}),
    }
    return json.dumps({"schema": {"type": "struct", "fields": []}, "payload": {"id": key}}), json.dumps(value)


def debezium_avro(registry, topic, op, key, name, balance):
    decimal = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    row = avro_record("Value", id="int", name=["null", "string"], balance=decimal)
    source = avro_record("Source", table="string")
    value = avro_record(
        "Envelope", before=["null", row], after=["null", "Value"], source=source, op="string", ts_ms="long"
    )
    parts = {
        "key": (avro_record("Key", id="int"), {"id": key}),
        "value": (value, envelope(op, {"id": key, "name": name, "balance": Decimal(balance or 0)})),
    }
    return [
        serialize_avro(schema, it, registry.register(f"{topic}-{part}", {"schema": json.dumps(schema)})["id"])
        for part, (schema, it) in parts.items()
    ]


@pytest.mark.parametrize("record", [debezium_json, debezium_json_with_schemas, debezium_avro])
def test_changes_of_debezium_become_a_table_with_the_rows_of_duckdb(servers, broker, package, record):
    registry, topic = MockRegistry(servers), Topic(broker)
    topic.produce(dict(zip(["key", "value"], record(registry, topic.name, *it), strict=True)) for it in CHANGES)
    node = serve(
        servers,
        broker,
        registry,
        init(servers, topic.name, "--brokers", broker.address, "--name", "customers", *registry.flags),
    )
    database = duckdb.connect()
    database.execute("create table customers (id int primary key, name text, balance double)")
    for op, *row in CHANGES:
        database.execute(
            *(
                ("delete from customers where id = ?", row[:1])
                if op == "d"
                else ("insert or replace into customers values (?, ?, ?)", row)
            )
        )
    expected = database.sql(
        "select name, balance from range(1, 4) left join customers on id = range order by range"
    ).fetchall()
    with package.Client(node.address, timeout=30) as grid:
        grid.sync_table("customers", timeout=timedelta(minutes=5))
        assert [tuple(row.values()) for row in grid.get("customers", [{"id": it} for it in (1, 2, 3)])] == expected
    assert node.total("dead_lettered") == 0


def test_bad_topic_has_its_message(servers, broker):
    def refusal(name):
        done = featuregrid("init", name, "--brokers", broker.address, cwd=servers.folder, check=False)
        assert done.returncode == 1 and name in done.stderr
        return done.stderr

    topic = Topic(broker)
    assert "it has no records; produce some" in refusal(topic.name)
    assert "does not exist" in refusal("absent") and "absent" not in topic.admin().list_topics(timeout=60).topics
    topic.produce([serialize_avro(AVRO, ROWS[0])])
    assert "add `--schema FILE`" in refusal(topic.name)
    topic.produce([serialize_avro(AVRO, ROWS[0], 1)])
    assert "add `--schema-registry URL`" in refusal(topic.name)
