"""Files as people save them yield the right value, or a message that names the cause.

A line of tests/data/input/files/expected.jsonl is a trial for both `eval` and `training-set`. With `spend`, the command must
succeed with that value, and otherwise fail. `says` lists parts of its message.
"""

import json
import time

import pyarrow.parquet as pq
import pytest

from servers import ROOT, featuregrid, json_lines

FILES = ROOT / "tests/data/input/files"
LABELS_TO_TABLE = ["training-set", "definitions.yaml", "--spine", "labels.parquet", "-o"]


@pytest.mark.parametrize("trial", json_lines((FILES / "expected.jsonl").read_text()), ids=lambda trial: trial["folder"])
def test_file_gives_the_right_value_or_names_the_cause(servers, trial):
    inputs = [trial.get("definitions", "definitions.yaml"), *trial.get("flags", [])]
    inputs += ["--events", trial.get("events", "events.jsonl"), "--spine", trial.get("spine", "spine.jsonl")]
    table = servers.path("table.jsonl")
    for command in (["eval"], ["training-set", "--known=as-happened", "-o", table]):
        done = featuregrid(*command, *inputs, cwd=FILES / trial["folder"], check=False)
        rows = json_lines(table.read_text() if table.exists() else done.stdout)
        result = (done.returncode, [row["features"]["spend_1h"] for row in rows[:1]])
        assert result == ((0, [trial["spend"]]) if "spend" in trial else (1, [])), done.stderr
        for part in trial.get("says", []):
            assert part in done.stderr


def test_plain_parquet_names_the_missing_flag(servers):
    folder = FILES / "22-readme-command-on-plain-parquet"
    done = featuregrid(
        *LABELS_TO_TABLE, servers.path("table.parquet"), "--events=events.parquet", cwd=folder, check=False
    )
    assert done.returncode == 1 and "--known as-happened" in done.stderr


def test_decimal_labels_keep_their_type(servers):
    folder, table = FILES / "12-decimal-column-becomes-text", servers.path("table.parquet")
    featuregrid(*LABELS_TO_TABLE, table, "--events=events.jsonl", "--known=as-happened", cwd=folder)
    labels = pq.read_table(folder / "labels.parquet")
    assert pq.read_table(table, columns=labels.column_names).equals(labels)


def test_get_takes_keys_by_name_and_names_a_wrong_key_or_port(servers):
    node = servers.node("--definitions", FILES / "04-get-ignores-key-names/definitions.yaml", "--ranges", 16).ready()
    event = {"user_id": "1001", "shop_id": "s1", "amount": 7, "event_timestamp": int(time.time() - 1) * 1000}
    node.command("push", "payments", json.dumps(event))
    assert 7 in node.json("get", "basket_spend", "shop_id=s1", "user_id=1001")[0]["features"].values()
    assert "join keys user_id" in node.command("get", "spend", "shop_id=1001").stderr
    for address in (node.feast, node.monitoring):
        done = featuregrid("get", "spend", "user_id=1001", "--address", address, check=False)
        assert done.returncode == 1 and "gRPC port" in done.stderr and "7450" in done.stderr
