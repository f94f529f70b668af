"""Lists enter tables and leave through sinks in each format, with their null items."""

import io
import json
import math
import struct
from datetime import datetime
from decimal import Decimal

import fastavro
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from file_tables import HEAD, FileTable, hours
from kafka_topics import Topic
from list_shop import PURCHASES, example, features_of, merged, start_shop, train
from mock_registry import MockRegistry
from one_view import sink, start_node
from servers import WAIT, until
from sink_endpoints import messages

TYPES = {"tags": "text", "ids": "int", "prices": "decimal(2)", "scores": "float", "flags": "bool", "times": "timestamp"}
FIELDS = {name: {"path": name, "type": {"list": item, "max": 2}} for name, item in TYPES.items()}
NOON = "2026-03-05T12:00:00Z"
ITEMS = {"tags": 'a,"b', "ids": 2**53 + 1, "prices": 1.25, "scores": 0.1, "flags": True, "times": NOON}
TYPED_ITEMS = ITEMS | {"prices": Decimal("1.25"), "times": datetime.fromisoformat(NOON)}


def rows_of(items):
    """By key. The lists of the last one are too long."""
    forms = {"full": lambda it: [it, None], "empty": lambda _: [], "null": lambda _: None, "long": lambda it: [it] * 3}
    return {key: {name: form(item) for name, item in items.items()} for key, form in forms.items()}


def file_of(format):
    rows = [{"k": key} | row for key, row in rows_of(TYPED_ITEMS if format == "parquet" else ITEMS).items()]
    if format == "parquet":
        pq.write_table(pa.Table.from_pylist(rows), stream := io.BytesIO())
        return stream.getvalue()
    if format == "csv":
        return pd.DataFrame(rows).set_index("k").map(json.dumps, na_action="ignore").to_csv()
    return "".join(json.dumps(row) + "\n" for row in rows)


def row_of(node, key):
    return node.json("get", "t", f"k={key}")[0]["features"]


@pytest.mark.parametrize("format", ["jsonl", "csv", "parquet"])
def test_table_has_the_lists_of_a_file(servers, format):
    table = FileTable(servers, {f"t.{format}": file_of(format)}, path=f"t.{format}", fields=json.dumps(FIELDS)[1:-1])
    table.sync()
    expected = rows_of(ITEMS) | {"long": dict.fromkeys(ITEMS)}
    assert {key: row_of(table.node, key) for key in expected} == expected
    assert table.train(expected).rows == table.train(expected, history=True).rows == list(expected.values())
    [letter] = until("the long row is a dead letter", lambda: table.node.json("dlq", "ls"))
    assert letter["reason"] == "rejected" and "3 items" in str(letter)


def avro_row(_):
    items = ["string", "long", {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}, "double"]
    items += ["boolean", {"type": "long", "logicalType": "timestamp-micros"}]
    arrays = ({"type": "array", "items": ["null", it]} for it in items)
    fields = [{"name": name, "type": array} for name, array in zip(TYPES, arrays, strict=True)]
    schema = {"type": "record", "name": "Row", "fields": fields}
    fastavro.schemaless_writer(stream := io.BytesIO(), schema, rows_of(TYPED_ITEMS)["full"])
    return {"avro": {"schema": json.dumps(schema)}}, stream.getvalue(), rows_of(ITEMS)["full"]


def protobuf_row(servers):
    schema = """syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message Row { repeated string tags = 1; repeated int64 ids = 2; repeated double prices = 3;
        repeated double scores = 4; repeated bool flags = 5; repeated google.protobuf.Timestamp times = 6; }"""
    lists = {name: [item] * 2 for name, item in ITEMS.items()} | {"flags": []}
    row = messages(servers, schema)["Row"](
        **lists | {"times": [{"seconds": int(TYPED_ITEMS["times"].timestamp())}] * 2}
    )
    return {"protobuf": {"schema": schema, "message": "Row"}}, row.SerializeToString(), lists


@pytest.mark.parametrize("encode", [avro_row, protobuf_row])
def test_table_has_the_lists_of_a_topic(servers, encode):
    format, payload, expected = encode(servers)
    table = {"entity": "e", "kafka": {"topic": "t"}, "format": format, "fields": {"k": {"from": "key"}} | FIELDS}
    node = start_node(servers, merged(HEAD, {"tables": {"t": table}})).ready()
    (file := servers.path("row")).write_bytes(payload)
    node.command("push", "t", "--file", file, "--key", "a")
    node.command("tables", "sync", "t", *WAIT)
    assert row_of(node, "a") == expected


def test_two_embeddings_of_a_profile_are_multiplied(servers):
    liked = pa.array([[2, 4], [0, 1]], pa.list_(pa.float32(), 2))
    pq.write_table(pa.table({"k": ["a", "b"], "taste": [[0.5, 0.25], None], "liked": liked}), file := servers.path("t"))
    fields = {"k": "k"} | {it: {"path": it, "type": "vector(2)"} for it in ("taste", "liked")}
    table = {"entity": "e", "files": {"connection": "exports", "path": "t"}, "fields": fields}
    match = {"joins": {"p": "t"}, "derived": {"product": "dot(p.taste, p.liked)"}}
    text = merged(HEAD, {"tables": {"t": table}, "joined_views": {"match": match}})
    done = train(servers, text, [{"k": it, "as_of": hours(0)} for it in "ab"], "--views", "match", events=[f"t={file}"])
    assert features_of(done, ["product"]) == [{"product": 2}, {"product": None}]


def with_sinks(destinations, features=("bought:recent", "bought:plain")):
    """Each sink sends only the record of the last purchase of u1."""
    common = {"trigger": "event", "where": '"c" in recent_item', "features": features}
    sinks = {name: common | destination for name, destination in destinations.items()}
    text = example({"sinks": sinks}, features={"plain": {"last_n": "item", "n": 2, "window": "30d"}})
    return text.replace("30d", "lifetime")


def test_kafka_sinks_keep_null_items(servers, kafka):
    topics = {name: Topic(kafka, name=name) for name in ("json", "avro", "protobuf")}
    Topic(kafka, name="purchases").produce(map(json.dumps, PURCHASES))
    registry = MockRegistry(servers)
    text = with_sinks({name: {"kafka": {"topic": name, "format": name}} for name in topics})
    node = start_node(servers, text, "--brokers", kafka.address, *registry.flags).ready()
    payloads = {name: until("the record is sent", topic.records)[0].value() for name, topic in topics.items()}
    schemas = {subject: versions[0]["schema"] for subject, versions in registry.subjects.items()}
    times = [datetime.fromisoformat(it["ts"]) for it in PURCHASES[3:0:-1]]

    record = json.loads(payloads["json"])
    assert record["recent_price"] == ["5.00", "30.00", None]
    assert list(map(datetime.fromisoformat, record["recent_event_time"])) == times
    avro = fastavro.schemaless_reader(io.BytesIO(payloads["avro"][5:]), json.loads(schemas["avro-value"]))
    assert (avro["recent_price"], avro["recent_event_time"]) == ([5, 30, None], times)
    message = messages(servers, schemas["protobuf-value"])["shop.protobuf"].FromString(payloads["protobuf"][6:])
    assert [it.value if it.HasField("value") else None for it in message.recent_price] == record["recent_price"]
    assert [it.value.seconds for it in message.recent_event_time] == [it.timestamp() for it in times]
    assert record["plain"] == avro["plain"] == message.plain == ["c", "a"]
    for name in topics:
        until("all events are passed", lambda: sum(sink(node, name)["offsets"].values()) == len(PURCHASES))
        [report] = node.json("sinks", "verify", name, "--brokers", kafka.address)
        assert (report["compared"], report["differing"]) == (1, 0), report


def test_parquet_sink_writes_released_lists_as_json_unless_asked(servers):
    """Trace Q8."""
    text = with_sinks({"usual": {"parquet": {"every": "1s"}}, "asked": {"parquet": {"every": "1s", "lists": "native"}}})
    start_shop(servers, text, "--store", f"file://{(store := servers.path('store'))}")
    for name, plain in {"usual": '["c","a"]', "asked": ["c", "a"]}.items():
        [file] = until("the file is written", lambda: list(store.glob(f"**/sinks/{name}/*/*.parquet")))
        [row] = pq.read_table(file).to_pylist()
        assert (row["recent_price"], row["plain"]) == ([5, 30, None], plain)


def test_redis_gets_nan_for_a_null_number_and_no_null_text(servers, redis):
    text = with_sinks({name: {"redis": {"connection": "cache", "layout": name}} for name in ("plain", "feast")})
    node = start_shop(servers, text, connections={"cache": {"url": f"redis://{redis.address}"}})
    until("both have sent", lambda: sink(node, "plain")["sent"] and sink(node, "feast")["sent"])
    assert json.loads(redis("GET", "u1:recent_price")) == [5, 30, None]
    script = "return {table.concat(redis.call('HVALS', redis.call('KEYS', '*shop')[1])):byte(1, -1)}"
    assert struct.pack("<3d", 5, 30, math.nan) in bytes(map(int, redis("EVAL", script, 0).split()))
    node.command("push", "purchases", json.dumps(PURCHASES[3] | {"item": None}))
    [letter] = until("the record is refused", lambda: node.json("dlq", "ls", "--sink", "feast"))
    assert letter["reason"] == "refused"
