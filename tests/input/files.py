"""Files as people save them yield the right value, or a message that names the cause.

A line of files/expected.jsonl is a trial for both `eval` and `training-set`. With `spend`, the command must succeed with that value,
and otherwise fail. `says` lists parts of its message.
"""

import json
import time
from pathlib import Path

import pyarrow.parquet as pq
from servers import Servers, featuregrid, json_lines

FILES = Path(__file__).parent / "files"


def listed_trials(servers):
    for trial in json_lines((FILES / "expected.jsonl").read_text()):
        inputs = [trial.get("definitions", "definitions.yaml"), *trial.get("flags", [])]
        inputs += ["--events", trial.get("events", "events.jsonl"), "--spine", trial.get("spine", "spine.jsonl")]
        table = servers.path("table.jsonl")
        for command in (["eval"], ["training-set", "--known=as-happened", "-o", table]):
            done = featuregrid(*command, *inputs, cwd=FILES / trial["folder"], check=False)
            rows = json_lines(table.read_text() if table.exists() else done.stdout)
            result = (done.returncode, [row["features"]["spend_1h"] for row in rows[:1]])
            yield done, result == ((0, [trial["spend"]]) if "spend" in trial else (1, [])), trial.get("says", [])


def parquet_trials(servers):
    table = servers.path("table.parquet")
    command = ["training-set", "definitions.yaml", "--spine", "labels.parquet", "-o", table]
    done = featuregrid(*command, "--events=events.parquet", cwd=FILES / "22-readme-command-on-plain-parquet", check=False)
    yield done, done.returncode == 1, ["--known as-happened"]
    folder = FILES / "12-decimal-column-becomes-text"
    done = featuregrid(*command, "--events=events.jsonl", "--known=as-happened", cwd=folder)
    labels = pq.read_table(folder / "labels.parquet")
    yield done, pq.read_table(table, columns=labels.column_names).equals(labels), []


def node_trials(servers):
    node = servers.node("--definitions", FILES / "04-get-ignores-key-names/definitions.yaml", "--ranges", 16).ready()
    event = {"user_id": "1001", "shop_id": "s1", "amount": 7, "event_timestamp": int(time.time() - 1) * 1000}
    node.command("push", "payments", json.dumps(event))
    done = node.command("get", "basket_spend", "shop_id=s1", "user_id=1001", "-o", "json")
    yield done, 7 in json.loads(done.stdout)["features"].values(), []
    done = node.command("get", "spend", "shop_id=1001", check=False)
    yield done, done.returncode == 0, ["join keys user_id"]
    for address in (node.feast, node.monitoring):
        done = featuregrid("get", "spend", "user_id=1001", "--address", address, check=False)
        yield done, done.returncode == 1, ["gRPC port", "7450"]


def main():
    result = {"files": 0, "wrong": 0, "silent": 0}
    with Servers() as servers:
        for trials in (listed_trials, parquet_trials, node_trials):
            for done, is_right, parts in trials(servers):
                missing = [part for part in parts if part not in done.stderr]
                result["files"] += 1
                result["wrong"] += not is_right
                result["silent"] += bool(missing)
                if missing or not is_right:
                    print(f"{' '.join(done.args[1:])}: exit {done.returncode}, lacks {missing}\n{done.stdout}{done.stderr}")
    return result
