"""The decision log has what a service has served, and is a spine that reproduces it."""

import io
import json
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from clusters import Cluster
from decision_shop import DEFINITIONS, FEATURES, SINK, local_node, logged, payment
from kafka_topics import Topic
from python_package import import_package
from servers import READ_DEADLINE_SECONDS, WAIT, featuregrid

TOPIC = "    kafka: { topic: payments }\n    format: json\n"
RELEASED = DEFINITIONS.replace("version: 2\n", "").replace("    fields:", f"{TOPIC}    fields:")


def client_of(*nodes):
    return import_package().Client([node.address for node in nodes], timeout=READ_DEADLINE_SECONDS, decimals="exact")


def files_in(store):
    return lambda: store.glob("sinks/decisions/*/*.parquet")


def test_log_of_three_nodes_reproduces_every_value_beside_concurrent_producers(servers, kafka):
    s3 = servers.slow_s3()
    definitions = servers.write("definitions.yaml", DEFINITIONS + SINK)
    Topic(kafka, 4, name="payments")
    flags = ["--definitions", definitions, "--brokers", kafka.address, "--store", s3.url, "--ranges", 16]
    nodes = Cluster(servers, *flags, "--history-every", "2s")

    def decide(worker):
        served = {}
        with client_of(nodes[worker % 3]) as grid:
            for number in range(worker * 100, worker * 100 + 50):
                event = payment(number)
                served[f"p{number}", 0] = grid.push("payments", event, service="fraud", decision_id=f"p{number}").before
                rows = grid.get(service="fraud", entities=[event, payment(number + 1)], decision_id=f"g{number}")
                served |= {(f"g{number}", at): row for at, row in enumerate(rows)}
                grid.get(service="other", entities=event, decision_id="unlogged")
        return served

    with ThreadPoolExecutor(6) as pool:
        served = {key: dict(row) for part in pool.map(decide, range(6)) for key, row in part.items()}
    log = logged(lambda: [io.BytesIO(s3.read(key)) for key in s3.keys("sinks/decisions/")], len(served))
    assert log.schema.field("user").type == pa.int64()

    pq.write_table(log, spine := servers.path("log.parquet"))
    inputs = ["--events", s3.url, "--spine", spine, "--service", "fraud", "--wait", "5m"]
    done = featuregrid("training-set", definitions, *inputs, "-o", output := servers.path("table.parquet"))
    assert "warning" not in done.stderr
    rows = pq.read_table(output).to_pylist()
    assert {(row["decision_id"], row["row"]) for row in rows} == set(served)
    for row in rows:
        reply = served[row["decision_id"], row["row"]]
        assert row["call"] == {"p": "push", "g": "get"}[row["decision_id"][0]]
        for name in FEATURES:
            assert row[name] == row[f"served_{name}"] == reply[name], (name, row)
            assert row[f"{name}__status"] == row[f"served_{name}__status"], (name, row)
    assert len({row["paid"] for row in rows}) > 100


@pytest.mark.quick
def test_commands_are_logged_and_an_erasure_removes_their_rows(servers):
    node, store = local_node(servers, DEFINITIONS + SINK.replace("service:", "push_values: after, service:"))
    for number in (6, 7):
        node.command("push", "payments", json.dumps(payment(number)), "--service", "fraud", "--decision-id", number)
    node.command("get", "--service", "fraud", "user=1", "shop=s1", "--request", "amount=9", "--decision-id", "read")
    rows = {row["decision_id"]: row for row in logged(files_in(store), 3).to_pylist()}
    found = {name: (row["user"], float(row["amount"]), float(row["served_paid"])) for name, row in rows.items()}
    assert found == {"6": (1, 1.5, 1.5), "7": (2, 1.75, 1.75), "read": (1, 9, 1.5)}

    node.command("erase", "user=1", "--yes")
    node.command("erase", "status", *WAIT)
    assert [row["decision_id"] for row in logged(files_in(store), 1).to_pylist()] == ["7"]
    refused = node.command("get", "--service", "other", "user=1", "--decision-id", "x" * 129, check=False)
    assert refused.returncode and "the limit is 128" in refused.stderr


def test_rows_of_a_read_that_python_splits_keep_their_numbers(servers):
    node, store = local_node(servers)
    users = list(range(12_000))
    with client_of(node) as grid:
        grid.get(service="fraud", entities={"user": users, "shop": "s1", "amount": 1}, decision_id="many")
    rows = logged(files_in(store), len(users)).sort_by("row")
    assert rows["row"].to_pylist() == rows["user"].to_pylist() == users


def test_decision_log_is_refused_below_level_5(servers):
    node = servers.node("--definitions", servers.write("old.yaml", RELEASED), "--ranges", 2, level=4).ready()
    refused = node.command("apply", servers.write("new.yaml", RELEASED + SINK), "--yes", check=False)
    assert refused.returncode and "featuregrid upgrade" in refused.stderr
