"""Total changes of texts, sparse numbers and vectors, and profiles that cannot show them."""

import json
import random

from one_view import start_node
from servers import PROGRAM, WAIT, until
from value_profiles import await_rows


def start_with_rows(servers, types, rows, tables=("t",), **options):
    file = servers.write_lines("rows.jsonl", [row | {"user": f"u{number}"} for number, row in enumerate(rows)])
    fields = {"user": "user"} | {name: {"path": name, "type": kind} for name, kind in types.items()}
    table = {"entity": "user", "files": {"connection": "files", "path": file.name}, "fields": fields}
    parts = {"project": "shop", "entities": {"user": {"join_keys": ["user"]}}, "tables": dict.fromkeys(tables, table)}
    flags, files = ["--health-sample", "all", "--health-every", "1s"], {"files": {"url": f"file://{file.parent}"}}
    return start_node(servers, json.dumps(parts), *flags, connections=files, **options).ready()


def read(node, table, names, rows):
    node.command("tables", "sync", table, *WAIT)
    node.online_features([f"{table}:{name}" for name in names], {"user": [f"u{it}" for it in range(rows)]})
    return await_rows(node, table, **dict.fromkeys(names, rows))


def test_reference_of_release_0_2_keeps_its_bins_and_a_new_one_sees_more(servers, release_0_2):
    draw = random.Random(1)

    def row(is_changed):
        x, y = draw.gauss(3, 1), draw.gauss(0, 1)
        return {
            "city": f"c{draw.randrange(300)}",
            "place": [x, y],
            "country": "DEU" if is_changed else "DE",
            "refunds": (draw.random() < 0.08) * draw.uniform(5, 50) * (1 if is_changed else 100),
            "turned": [y, x] if is_changed else [x, y],
            "zeros": [0, 0] if is_changed else [x, y],
        }

    def drifted():
        [report] = node.json("health")
        return {it["feature"] for it in report["features"] if it["has_drifted"]}, " ".join(report["warnings"])

    types = dict.fromkeys(row(False), "vector(2)") | {"city": "text", "country": "text", "refunds": "float"}
    reference = servers.write_lines("training.jsonl", [row(False) for _ in range(1200)])
    node = start_with_rows(servers, types, [row(True) for _ in range(1200)], program=release_0_2)
    for program in (PROGRAM, release_0_2):
        node.command("health", "reference", reference, program=program)
    node.stop()
    node.program = PROGRAM
    node.start().ready().command("upgrade")
    read(node, "t", types, 1200)
    features, warning = drifted()
    assert features == {"refunds"} and "`t:country`" in warning and "store the reference again" in warning
    node.command("health", "reference", reference)
    node.stop()
    assert await_rows(node.start().ready(), "t", zeros=1200)["zeros"]["measure"] == "norm"
    assert drifted() == ({"country", "refunds", "turned", "zeros"}, "")


def test_profiles_that_are_too_large_to_store_are_a_warning(servers):
    types, tables = {f"f{number}": "text" for number in range(60)}, [f"t{number}" for number in range(24)]
    node = start_with_rows(servers, types, [dict.fromkeys(types, str(number)) for number in range(256)], tables)
    for table in tables:
        read(node, table, types, 256)
    until("the report warns", lambda: "exceed 4 MiB" in node.command("health", "t0").stderr)
    assert "exceed 4 MiB" in node.log()
    # A new process knows it only from the store, as the other nodes of a cluster do.
    node.stop()
    node.start().ready()
    until("the next report warns", lambda: "exceed 4 MiB" in node.command("health", "t0").stderr)
