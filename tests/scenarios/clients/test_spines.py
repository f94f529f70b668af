"""The spine of a read or a push reproduces its values, and the decision log has the caller's id."""

import json

import pyarrow.parquet as pq

from client_drivers import cells_of_batch, error_of, read_fields, values
from decision_shop import FEATURES, local_node, logged, payment
from servers import PUSH, featuregrid


def test_spine_reproduces_pushes_and_reads(servers, client):
    node, store = local_node(servers)
    client.connect(node)
    spine, served = [], []
    for number in range(12):
        options = {"service": "fraud", "with_spine": True, "decision_id": f"d{number}"}
        pushed = client.push("payments", json.dumps(payment(number)), **options)
        keys = {"user": ["1", "77"], "shop": ["s1", "s2"]}
        read = client.call("read", **read_fields("fraud", keys, request={"amount": [1, 2]}) | options)
        spine += [json.loads(row) if isinstance(row, str) else row for row in pushed["spine"] + read["spine"]]
        for cells in (pushed["before"], cells_of_batch(read)):
            served += zip(*map(values, cells.values()), strict=True)

    inputs = ["--events", store.as_uri(), "--spine", servers.write_lines("spine.jsonl", spine), "--wait", "5m"]
    definitions = servers.write("active.yaml", node.command("definitions").stdout)
    featuregrid("training-set", definitions, *inputs, "--service", "fraud", "-o", output := servers.path("set.parquet"))
    assert [tuple(row.values()) for row in pq.read_table(output, columns=FEATURES).to_pylist()] == served
    ids = logged(lambda: store.glob("sinks/decisions/*/*.parquet"), len(spine))["decision_id"].to_pylist()
    assert sorted(ids) == sorted(f"d{number}" for number in range(12) for _ in range(3))


def test_node_of_the_last_release_has_no_spine(servers, client, released):
    client.connect(servers.node("--definitions", PUSH, "--ranges", 2, program=released).ready())
    assert error_of(client.read, ["spend"], {"user_id": ["u1"]}, with_spine=True).kind == "invalid_request"
