"""Lists in CSV are read as pandas, NumPy, DuckDB and PostgreSQL write them, or refused with the cause."""

import csv
import io
import json
from datetime import UTC, datetime
from decimal import Decimal

import duckdb
import numpy as np
import pandas as pd
import pyarrow as pa
import pytest

from file_tables import FileTable, table
from servers import featuregrid, json_lines

TOOLS = ["pandas", "numpy", "duckdb", "postgresql"]
NOON = "2026-03-05T12:00:00Z"
TEXTS = [["hot", "new"], ["a b"], ["a,b", "it's", 'q"x'], ["", None, "NULL"], [" a", "back\\slash", "two\nlines"]]
TEXTS += [["é", "[x]", "{y}"], ["1", "2.50"], ["007", "true"], [], [None], ["x" * 30] * 4]
# What `COPY ... TO STDOUT CSV` of PostgreSQL 15 has in the cells for those texts.
POSTGRES_TEXTS = ["{hot,new}", '{"a b"}', r"""{"a,b",it's,"q\"x"}""", '{"",NULL,"NULL"}']
POSTGRES_TEXTS += ['{" a","back\\\\slash","two\nlines"}', '{é,[x],"{y}"}', "{1,2.50}", "{007,true}", "{}", "{NULL}"]
POSTGRES_TEXTS += ["{" + ",".join(["x" * 30] * 4) + "}"]
# By column: its type, a cell, that cell from PostgreSQL, and its value.
OTHERS = {
    "ids": ({"list": "int"}, [1000, None], "{1000,NULL}", [1000, None]),
    "prices": ({"list": "decimal(2)"}, [Decimal("1.50")], "{1.50}", [1.5]),
    "flags": ({"list": "bool"}, [True, False, None], "{t,f,NULL}", [True, False, None]),
    "v": ("vector(2)", [0.5, 2.0], "{0.5,2}", [0.5, 2]),
}

DEFINITIONS = """project: shop
entities: { e: { join_keys: [k] } }
sources:
  orders:
    kafka: { topic: orders }
    format: json
    explode: items
    fields: { k: k, item: { path: items.item, type: text }, price: { path: items.price, type: int } }
    event_timestamp: ts
feature_views:
  bought:
    entity: e
    source: orders
    features: { items: { first_n: [item, price], n: 5, window: 1d } }
  asked:
    entity: e
    source: orders
    features: { n: { count: true, window: 1d } }
    request: { tags: { list: text }, note: text, cart: { list: { item: text, price: int } } }
    derived:
      size: size(request.tags)
      first: request.tags[0]
      echo: request.note
      total: sum(request.cart.filter(c, c.item == "007").map(c, c.price))
"""
RECORDS = [{"item": "007", "price": 2}, {"item": "a, b", "price": 3}]


def export(servers, tool, rows):
    path, arrow = servers.path(f"{tool}.csv"), pa.Table.from_pylist(rows)
    if tool == "duckdb":
        duckdb.from_arrow(arrow).write_csv(str(path))
    else:
        # A frame from Arrow or Parquet has an array of NumPy in each cell.
        (arrow.to_pandas() if tool == "numpy" else pd.DataFrame(rows)).to_csv(path, index=False)
    return path


def evaluate(servers, definitions, events, spine, *flags, **options):
    file = servers.write("definitions.yaml", definitions)
    spine = servers.write_lines("spine.jsonl", spine) if isinstance(spine, list) else spine
    done = featuregrid("eval", file, "--events", events, "--spine", spine, *flags, **options)
    done.rows = [row["features"] for row in json_lines(done.stdout)]
    return done


def read_table(servers, kind, rows, *flags, **options):
    definitions = table(fields=f"v: {{ path: v, type: {kind} }}")
    return evaluate(
        servers, definitions, f"t={rows}", [{"k": "a", "as_of": NOON}], "--features", "t", *flags, **options
    )


@pytest.mark.parametrize("tool", TOOLS)
def test_table_has_the_lists_of_each_tool(servers, tool):
    is_postgres = tool == "postgresql"
    cells = {name: of_postgres if is_postgres else cell for name, (_, cell, of_postgres, _) in OTHERS.items()}
    rows = [
        {"k": f"k{at}", "tags": tags, "note": "[a, b]"} | cells
        for at, tags in enumerate(POSTGRES_TEXTS if is_postgres else TEXTS)
    ]
    types = {"tags": {"list": "text"}, "note": "text"} | {name: kind for name, (kind, *_) in OTHERS.items()}
    fields = json.dumps({name: {"path": name, "type": kind} for name, kind in types.items()})[1:-1]
    files = FileTable(servers, {"t": export(servers, tool, rows).read_bytes()}, fields=fields)
    files.sync()

    expected = [
        {"tags": tags, "note": "[a, b]"} | {name: value for name, (*_, value) in OTHERS.items()} for tags in TEXTS
    ]
    keys = [row["k"] for row in rows]
    assert [files.node.json("get", "t", f"k={key}")[0]["features"] for key in keys] == expected
    assert files.train(keys).rows == expected


@pytest.mark.parametrize("tool", TOOLS)
def test_spine_has_the_lists_of_each_tool_and_is_copied_as_written(servers, tool):
    cells = POSTGRES_TEXTS if tool == "postgresql" else TEXTS
    cart = json.dumps(RECORDS) if tool == "postgresql" else RECORDS
    spine = export(
        servers, tool, [{"k": "a", "as_of": NOON, "tags": it, "note": "{a,b}", "cart": cart} for it in cells]
    )
    events = servers.write_lines("orders.jsonl", [{"k": "a", "ts": "2026-03-05T11:00:00Z", "items": RECORDS}])
    done = evaluate(servers, DEFINITIONS, events, spine, "--features", "asked")
    assert done.rows == [
        {"n": 2, "size": len(it), "first": (it or [None])[0], "echo": "{a,b}", "total": 2} for it in TEXTS
    ]

    output = servers.path("out.jsonl")
    flags = ["--events", events, "--spine", spine, "--known", "as-happened", "-o", output]
    featuregrid("training-set", servers.write("definitions.yaml", DEFINITIONS), *flags)
    written = [row["tags"] for row in csv.DictReader(io.StringIO(spine.read_text()))]
    assert [row["tags"] for row in json_lines(output.read_text())] == written


@pytest.mark.parametrize("tool", TOOLS[:3])
def test_exploded_column_has_the_records_of_each_tool(servers, tool):
    events = export(servers, tool, [{"k": "a", "ts": "2026-03-05T11:00:00Z", "items": RECORDS}])
    expected = {"items_item": ["007", "a, b"], "items_price": [2, 3]}
    assert evaluate(servers, DEFINITIONS, events, [{"k": "a", "as_of": NOON}], "--features", "bought").rows == [
        expected
    ]

    node = servers.node("--definitions", servers.write("definitions.yaml", DEFINITIONS), "--ranges", 2).ready()
    node.command("import", "orders", events, "--until", NOON, "--complete")
    assert node.json("get", "bought", "k=a", "--as-of", NOON)[0]["features"] == expected


def test_exploded_column_has_the_items_of_postgresql(servers):
    definitions = DEFINITIONS.replace("items.item", "items").replace("items.price", "price")
    rows = 'k,ts,price,items\na,2026-03-05T11:00:00Z,2,"{007,b}"\na,2026-03-05T11:30:00Z,3,{}\n'
    done = evaluate(
        servers, definitions, servers.write("orders.csv", rows), [{"k": "a", "as_of": NOON}], "--features", "bought"
    )
    assert done.rows == [{"items_item": ["007", "b"], "items_price": [2, 2]}]


def test_times_are_read_with_their_offsets(servers):
    of_pandas = export(servers, "pandas", [{"k": "a", "v": [pd.Timestamp(NOON), None]}])
    of_duckdb = export(servers, "duckdb", [{"k": "a", "v": [datetime(2026, 3, 5, 12, tzinfo=UTC), None]}])
    for rows in (of_pandas, of_duckdb, servers.write("t.csv", 'k,v\na,"{""2026-03-05 12:00:00+00"",NULL}"\n')):
        assert read_table(servers, "{ list: timestamp }", rows).rows == [{"v": [NOON, None]}]


@pytest.mark.parametrize(
    "kind, cell, cause",
    [
        ("vector(1024)", np.arange(1024.0), "is missing items, which NumPy has replaced by `...`"),
        ("{ list: int }", np.array([1234567891, np.nan]), "NumPy may have rounded"),
        ("{ list: text }", [None], 'is [null] from pandas or NumPy, and ["None"] from DuckDB'),
        ("{ list: text }", {"a"}, "is a Python set"),
    ],
)
def test_ambiguous_list_is_refused_with_its_place_and_cause(servers, kind, cell, cause):
    pd.DataFrame({"k": ["a"], "v": [cell]}).to_csv(rows := servers.path("t.csv"), index=False)
    done = read_table(servers, kind, rows, check=False)
    assert done.returncode == 1 and "t.csv:2, column `v`" in done.stderr and cause in done.stderr, done.stderr


def test_ambiguous_list_of_a_spine_matters_only_if_it_is_read(servers):
    spine = servers.write("spine.csv", f"k,as_of,tags\na,{NOON},['a' 'b' ... 'z']\n")
    events = servers.write_lines("orders.jsonl", [{"k": "a", "ts": "2026-03-05T11:00:00Z", "items": RECORDS}])
    evaluate(servers, DEFINITIONS, events, spine, "--features", "bought")
    assert "spine.csv:2, column `tags`" in evaluate(servers, DEFINITIONS, events, spine, check=False).stderr


@pytest.mark.parametrize(
    "tool, kind, cell, cause",
    [("numpy", "float", [1 / 3, 0.5], "NumPy rounds"), ("duckdb", "text", ["a", "b"], "DuckDB before 1.3")],
)
def test_list_that_its_tool_may_have_changed_gets_a_warning_in_each_kind_of_file(servers, tool, kind, cell, cause):
    rows = export(servers, tool, [{"k": "a", "ts": "2026-03-05T11:00:00Z", "as_of": NOON, "v": cell}])
    assert cause in read_table(servers, f"{{ list: {kind} }}", rows).stderr
    files = FileTable(servers, {"t": rows.read_bytes()}, fields=f"v: {{ path: v, type: {{ list: {kind} }} }}")
    assert cause in "".join(files.sync()["warnings"])

    item = "decimal(9)" if kind == "float" else kind
    definitions = f"""project: shop
entities: {{ e: {{ join_keys: [k] }} }}
sources:
  orders:
    kafka: {{ topic: orders }}
    format: json
    explode: v
    fields: {{ k: k, item: {{ path: v, type: {item} }} }}
    event_timestamp: ts
feature_views:
  bought:
    entity: e
    source: orders
    features: {{ item: {{ last: item, window: 1d }} }}
    request: {{ v: {{ list: {kind} }} }}
    derived: {{ size: size(request.v) }}
"""
    warnings = [line for line in evaluate(servers, definitions, rows, rows).stderr.splitlines() if cause in line]
    assert ["the spine" in line for line in warnings] in ([True, False], [False, True])
