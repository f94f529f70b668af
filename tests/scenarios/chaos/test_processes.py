"""`featuregrid chaos` with own definitions, on built-in and on real servers."""

import json
import os
import random
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

from kafka_topics import Topic, millis
from mock_http import serve
from mock_registry import MockRegistry, avro_record, serialize_avro
from past_payments import write_history
from run_reports import opened_report
from servers import DEADLINE, PROGRAM, featuregrid, json_lines, run, until

FAULTS = "kill kill_all freeze isolate one_way store_cut store_outage store_errors log_stall join drain restart"
ONE_VIEW = """project: shop
entities:
  user: { join_keys: [user] }
  pair: { join_keys: [user, shop] }
  shop: { join_keys: [shop] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields: { user: user, shop: { path: shop, type: text }, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
feature_views:
  spend:
    entity: user
    source: payments
    features:
      total: { sum: amount, windows: [1h, lifetime] }
      p90: { percentile: amount, p: 90, window: 24h }
      last_shop: { last: shop, window: lifetime }
"""
CLICKS = """  clicks:
    kafka: { topic: clicks }
    format: json
    fields: { user: user, shop: shop }
    event_timestamp: ts
feature_views:
  visits: { entity: pair, source: clicks, features: { n: { count: true, window: session 30m } } }
"""
SHOP = (
    ONE_VIEW.replace("feature_views:\n", CLICKS)
    + """tables:
  profiles: { entity: user, kafka: { topic: profiles }, format: json, fields: { user: user, age: { path: age, type: int } } }
  shops:
    entity: shop
    files: { connection: exports, path: shops.csv }
    fields: { shop: shop, kind: { path: kind, type: text } }
joined_views:
  checkout:
    joins: { paid: spend, profile: profiles, seller: { view: shops, key: { shop: paid.last_shop } } }
    derived: { total: paid.total_1h, age: profile.age, kind: seller.kind }
sinks:
  alerts: { trigger: event, features: [spend], http: { connection: hook } }
"""
)


def events(count, prefix="u", amount=None):
    """Over the three days of a month ago. Some are late."""
    draw, first = random.Random(count), millis(-30 * 86_400)
    for number in range(count):
        ts = first + number * 3 * 86_400_000 // count - (3_600_000 if number % 100 == 99 else draw.randrange(2000))
        yield {
            "user": f"{prefix}{draw.randrange(300)}",
            "shop": f"s{draw.randrange(5)}",
            "amount": amount or draw.randrange(9999) / 100,
            "ts": ts,
        }


def one_view(servers, count=500, **options):
    return [
        servers.write("definitions.yaml", ONE_VIEW),
        "--events",
        servers.write_lines("events.jsonl", events(count, **options)),
    ]


def chaos(servers, *arguments, **options):
    """The exit code, the result and the folder of the run."""
    done = featuregrid("chaos", *arguments, "--out", out := servers.path("run"), "-o", "json", check=False, **options)
    print(done.stderr)
    result = json.loads((out / "result.json").read_text())
    assert result == json_lines(done.stdout)[-1]
    return done.returncode, result, out


def failed_checks(result):
    return {it["name"]: it["detail"] for it in result["checks"] if it["verdict"] != "passed"}


def test_own_definitions_survive_all_faults_without_root_and_without_kafka(servers, report):
    requests = []
    hook = serve(servers, lambda request, _: requests.append(request.path) or (200, {}, b""))
    (folder := Path(servers.enter_context(tempfile.TemporaryDirectory(dir="/tmp")))).chmod(0o777)
    profiles = ({"user": f"u{number % 250}", "age": number} for number in range(1000))
    for name, rows in {"payments": events(14_000), "clicks": events(6_000), "profiles": profiles}.items():
        (folder / f"{name}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    (folder / "shops.csv").write_text("Shop;kind\n" + "".join(f"s{number};k{number}\n" for number in range(4)))
    (folder / "definitions.yaml").write_text(SHOP)
    # Only flags select servers.
    settings = {"connections": {"hook": {"url": hook}}, "kafka": {"brokers": hook.removeprefix("http://")}}
    (folder / "node.yaml").write_text(json.dumps(settings | {"node": {"ranges": 16, "shards": 2}}))
    env = {"TMPDIR": str(folder), "FEATUREGRID_STORE__URL": "s3://bucket", "FEATUREGRID_STORE__ENDPOINT": hook}
    files = ["payments=payments.jsonl", "clicks=clicks.jsonl", "profiles=profiles.jsonl", "shops=shops.csv"]
    command = ["chaos", "definitions.yaml", "--events", *files, "--config", "node.yaml", *DEADLINE, "--out", "run"]
    user = {"user": 65534, "group": 65534} if os.getuid() == 0 else {}
    done = run(shutil.copy(PROGRAM, folder), *command, cwd=folder, env=env, check=False, **user)
    print(done.stdout, done.stderr)

    result, plan = (json.loads((folder / f"run/{name}.json").read_text()) for name in ("result", "plan"))
    assert (done.returncode, failed_checks(result), result["verdict"]) == (0, {}, "passed")
    assert sorted(it["fault"] for it in result["faults"]) == sorted(FAULTS.split()) and plan["ranges"] == 16
    assert all(it["effect"] and it["ended_ms"] - it["at_ms"] >= 8000 for it in result["faults"])
    assert result["events"] == 21_004 and result["present"] > 10_000 and result["differing"] == 0
    assert requests == [] and "Sinks are left out: alerts." in done.stdout
    with opened_report(folder / "run/report.html", [step["fault"] for step in plan["steps"]]) as tab:
        assert tab.text("h1").startswith("passed") and "Sinks are left out" in tab.text("body")
    report(compared=result["compared"], failed_reads=result["failed_reads"], seconds=result["duration_ms"] // 1000)


def test_cluster_recovers_on_a_slow_store_and_the_plan_records_the_latency(servers):
    arguments = [*one_view(servers), "--faults", "kill", "--ranges", 8, *DEADLINE]
    code, result, out = chaos(servers, *arguments, "--store-latency", "30ms")
    assert (code, failed_checks(result)) == (0, {})
    assert json.loads((out / "plan.json").read_text())["store_latency_ms"] == 30

    refused = featuregrid("chaos", *arguments, "--store-latency", "1s", check=False)
    assert refused.returncode == 2 and "at most 400ms" in refused.stderr


def test_history_of_avro_runs_on_real_servers_and_leaves_nothing(servers, kafka, s3):
    registry = MockRegistry(servers)
    schema = avro_record("Payment", user="string", shop="string", amount="double", ts="long")
    number = registry.register("payments-value", {"schema": json.dumps(schema)})["id"]
    topic = Topic(kafka, 2, {"retention.ms": "-1"}, "payments")
    topic.produce({"value": serialize_avro(schema, it, number), "timestamp": it["ts"]} for it in events(2000))
    definitions = servers.write("definitions.yaml", ONE_VIEW.replace("format: json", "format: avro"))
    places = ["--brokers", kafka.address, "--store", f"{s3.url}/grid", *registry.flags]
    node = servers.node("--definitions", definitions, *places, "--ranges", 4).ready()
    write_history([node])
    node.stop()
    history = shutil.copytree(s3.files / "grid/history/source=payments", servers.path("history"))

    def contents():
        objects = {file: file.read_bytes() for file in (s3.files / "grid").rglob("*") if file.is_file()}
        admin = topic.admin()
        groups = {group.group_id for group in admin.list_consumer_groups().result().valid}
        return objects, set(admin.list_topics(timeout=60).topics), groups, topic.ends()

    before = contents()
    flags = ["--nodes", 4, "--ranges", 16, "--faults", "kill,store_errors", *DEADLINE]
    code, result, _ = chaos(servers, definitions, "--events", history, *places, *flags)
    assert (code, failed_checks(result)) == (0, {}) and result["present"] > 1000
    until("the topics are deleted", lambda: contents()[1] == before[1])
    assert contents() == before


def test_wrong_value_fails_the_run_and_its_key_stays_text(servers):
    arguments = one_view(servers, prefix="<script>alert(1)</script>", amount=0.125)
    flags = ["--nodes", 2, "--ranges", 4, "--faults", "restart", "--plant", "round_half_up", *DEADLINE]
    code, result, out = chaos(servers, *arguments, *flags)
    assert (code, list(failed_checks(result))) == (1, ["values equal a replay"])
    violation = result["violation"]
    with opened_report(out / "report.html", ["restart"]) as tab:
        assert tab.each("#violation code", "it.textContent") == [violation["expected"], violation["served"]]
        assert "<script>alert(1)</script>" in tab.text("#violation p") and "0.125" in tab.text("#violation pre")
    assert violation["expected"] != violation["served"]


def test_failed_reads_decide_with_a_limit(servers):
    flags = ["--nodes", 2, "--ranges", 16, "--copies", 1, "--faults", "kill", "--max-failed-reads", 0]
    code, result, out = chaos(servers, *one_view(servers), *flags)
    assert (code, list(failed_checks(result))) == (1, ["few reads fail"]) and result["faults"][0]["failed_reads"] > 0
    assert f"{result['failed_reads']} failed reads" in (out / "report.html").read_text()


def test_load_that_the_machine_cannot_carry_is_lowered_and_then_inconclusive(servers):
    # No machine meets this deadline.
    flags = ["--nodes", 2, "--ranges", 4, "--reads", 64, "--deadline", "0ms", "--out", servers.path("run")]
    done = featuregrid("chaos", *one_view(servers), *flags, "-o", "json", check=False)
    assert done.returncode == 3, done.stderr
    result = json_lines(done.stdout)[-1]
    assert (list(failed_checks(result)), result["faults"]) == (["the machine carries the load"], [])
    assert "lowered to 16" in done.stderr and " events; " in done.stderr


def start(servers, *arguments):
    """Returns when the cluster is whole, with the processes of its nodes."""
    process = servers.spawn(PROGRAM, "chaos", *arguments, "--out", out := servers.path("run"), stderr=subprocess.PIPE)
    assert any("the cluster is healthy" in line for line in process.stderr)
    return process, out, Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()


def states(pids):
    """Of those that have not ended."""
    return run("ps", "-o", "state=", "-p", ",".join(pids), check=False).stdout.replace("Z", "").split()


@pytest.mark.quick
def test_demo_needs_nothing_and_ctrl_c_leaves_a_report(servers):
    process, out, nodes = start(servers, "--ranges", 4)
    process.send_signal(signal.SIGINT)
    assert process.wait() == 3 and len(nodes) == 3 and states(nodes) == []
    assert "it was interrupted" in (out / "report.html").read_text()
    assert json.loads((out / "result.json").read_text())["verdict"] == "inconclusive"


def test_seed_and_plan_repeat_the_faults_and_no_node_outlives_the_command(servers):
    arguments = [*one_view(servers), "--ranges", 4, "--nodes", 2, "--faults", "freeze", "--rounds", 20]
    plans = []
    for flags in (arguments, [*arguments, "--seed", 8], arguments, None):
        process, out, nodes = start(servers, *flags or ["--plan", plans[0]])
        plans.append(out / "plan.json")
        until("a node is frozen", lambda nodes=nodes: "T" in states(nodes))
        process.kill()
        until("all nodes have ended", lambda nodes=nodes: states(nodes) == [])
    first, other, *again = (json.loads(plan.read_text()) for plan in plans)
    assert again == [first, first] and other["steps"] != first["steps"]


@pytest.mark.quick
def test_bad_input_is_named_before_anything_runs(servers):
    definitions, *sample = one_view(servers)

    def refusal(*arguments, out=None):
        done = featuregrid("chaos", *arguments, "--out", out or (new := servers.path("run")), check=False)
        assert done.returncode == 2 and "panicked" not in done.stderr and (out or not new.exists()), done.stderr
        return done.stderr

    invalid = servers.write("invalid.yaml", ONE_VIEW.replace("sum:", "summ:"))
    assert f"{invalid}:" in refusal(invalid, *sample)
    assert "add --events payments=FILE" in refusal(definitions)
    both = [f"{name}={sample[1]}" for name in ("payments", "clicks")]
    assert "add --events profiles=FILE" in refusal(servers.write("shop.yaml", SHOP), "--events", *both)
    assert "there is no source `clicks`; available: payments" in refusal(definitions, "--events", *both)
    assert "store_outage" in refusal(definitions, *sample, "--faults", "outage")
    others = servers.write_lines("others.jsonl", [{"user": "u1", "time": 1}])
    assert "no view accepts any event of `payments`" in refusal(definitions, "--events", others)
    table = servers.write("table.csv", "user,shop,amount,ts\nu1,s1,1,2026-01-01T00:00:00Z\n")
    assert "use JSON lines" in refusal(definitions, "--events", table)
    large = servers.write_lines("large.jsonl", (it | {"note": "x" * 10_000} for it in events(600)))
    assert "--brokers" in refusal(definitions, "--events", large, "--partitions", 1)
    assert "is not an empty folder" in refusal(definitions, *sample, out=servers.folder)
    assert "`copies` is 4; write 1 to 3" in refusal("--copies", 4)

    plan = {
        "events": [],
        "seed": 1,
        "nodes": 3,
        "copies": 2,
        "ranges": 8,
        "partitions": 1,
        "steps": [{"fault": "kill_all"}],
    }
    for change, message in [
        ({"brokers": "127.0.0.1:1"}, "unknown field `brokers`"),
        ({"nodes": 0}, "`nodes` is 0; write 2 to 16"),
        ({"ranges": 7}, "`ranges` is 7; write a power of two"),
        ({"steps": [{"fault": "kill", "node": 99}]}, "`steps[0].node` is 99; write one of [1, 2, 3]"),
    ]:
        file = servers.write("plan.json", json.dumps(plan | change))
        assert f"{file}: {message}" in refusal("--plan", file)
    assert "only `featuregrid chaos`" in featuregrid("chaos-node", check=False).stderr
