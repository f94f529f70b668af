"""Feature health on one node without Kafka."""

import json
import random
import re
import subprocess
import time

import pytest

import mock_http
from one_view import definitions, start_node
from past_payments import definitions as shop_definitions
from past_payments import iso, refused, view
from servers import DEADLINE, PROGRAM, WAIT, featuregrid, http_get, until
from value_profiles import assert_describes, await_rows, health

ALL = ["--health-sample", "all"]
SPEND = {"spend": {"sum": "amount", "window": "lifetime"}, "n": {"count": True, "window": "lifetime"}}
KINDS = {
    "spend": {"sum": "amount", "window": "lifetime"},
    "last_kind": {"last": "lower(kind)", "window": "lifetime"},
    "is_large": {"any": "amount > 500", "window": "lifetime"},
    "kinds": {"last_n": "lower(kind)", "n": 3, "window": "lifetime"},
}


@pytest.fixture
def connect(servers, package):
    return lambda node: servers.enter_context(package.Client(node.address, timeout=60))


def users(count):
    return [{"user": f"u{number}"} for number in range(count)]


@pytest.mark.quick
def test_requested_features_of_every_api_count_and_outlive_a_stop(servers, connect):
    node = start_node(servers, definitions(SPEND), *ALL).ready()
    unread = health(node, "v")["spend"]
    assert (unread["rows"], unread["missing_ratio"], unread["psi"], unread["quantiles"]) == (0, None, None, {})
    client = connect(node)
    client.push("s", {"user": "other", "amount": 1})
    client.push("s", {"user": "u0", "amount": 8}, features="v")
    node.digest()
    client.get("v:spend", users(4))
    node.online_features(["v:spend"], {"user": ["u0"] * 3})
    reported = await_rows(node, "v", spend=8, n=1)["spend"]
    assert reported["statuses"] == {"PRESENT": 4, "NOT_FOUND": 4}
    assert_describes(reported, [8, None] * 4)
    assert re.search(r"spend\b.* 8 .*50", node.command("health").stdout)

    assert node.stop() == 0
    assert await_rows(node.start().ready(), "v", spend=8, n=1)["spend"] == reported
    changed = definitions(SPEND | {"spend": SPEND["spend"] | {"where": "amount > 1"}})
    node.command("apply", servers.write("changed.yaml", changed), *WAIT)
    assert {name: it["rows"] for name, it in health(node, "v").items()} == {"spend": 0, "n": 1}


@pytest.mark.parametrize("flags, scored", [([], 5), (["--health-push", "after"], 12)])
def test_push_counts_one_side(servers, connect, flags, scored):
    node = start_node(servers, definitions(SPEND), *ALL, *flags).ready()
    client = connect(node)
    client.push("s", {"user": "u0", "amount": 5})
    time.sleep(0.002)  # the next event has a later time
    client.push("s", {"user": "u0", "amount": 7}, features="v")
    assert_describes(await_rows(node, "v", spend=1)["spend"], [scored])


def test_inputs_of_a_model_count(servers, connect):
    inputs = []

    def answer(request, body):
        instances = json.loads(body)["instances"] if request.path == "/score" else []
        inputs.extend(it["spend"] for it in instances)
        return 200, {}, json.dumps({"predictions": [0.5] * len(instances)}).encode()

    plain = {"trigger": "event", "features": ["v"], "http": {"connection": "server"}}
    sinks = {
        "plain": plain,
        "scores": plain | {"model": {"connection": "server", "path": "/score", "inputs": ["spend"]}},
    }
    connections = {"server": {"url": mock_http.serve(servers, answer)}}
    node = start_node(servers, definitions(SPEND, sinks=sinks), *ALL, connections=connections).ready()
    client = connect(node)
    for amount, user in enumerate(users(30), 1):
        client.push("s", user | {"amount": amount})
    until("both sinks have sent all", lambda: [it["sent"] for it in node.json("sinks")] == [30, 30])
    assert sorted(set(inputs)) == list(range(1, 31))
    assert_describes(await_rows(node, "v", spend=30, n=0)["spend"], sorted(set(inputs)))


def test_reference_is_the_same_in_every_format_of_a_training_set(servers, connect):
    draw, at = random.Random(1), time.time() - 60
    events = [
        {"id": f"e{number}", "user": f"u{draw.randrange(90)}", "amount": draw.randint(1, 999), "at": iso(at)}
        | {"kind": draw.choice(["purchase", "refund", 'a "b", c', "007"])}
        for number in range(150)
    ]
    derived = {"share": {"expr": "100 / spend", "default": 0}}
    text = shop_definitions({"v": view(KINDS, derived=derived)})
    node = start_node(servers, text, *ALL).ready()
    client = connect(node)
    for event in events:
        client.push("payments", event)
    node.digest()
    spine = users(100) * 12
    client.get("v", spine)
    served = await_rows(node, "v", spend=len(spine))
    measures = {"spend": "number", "last_kind": "text", "is_large": "bool", "kinds": "length", "share": "number"}
    assert {name: it["measure"] for name, it in served.items()} == measures

    rows = servers.write_lines("spine.jsonl", [it | {"as_of": iso(at + 1)} for it in spine])
    inputs = [servers.write("definitions.yaml", text), "--events", servers.write_lines("events.jsonl", events)]
    for ending, flags in (
        ("parquet", []),
        ("csv", []),
        ("jsonl", []),
        ("csv", ["--full-names"]),
        ("jsonl", ["--full-names"]),
    ):
        file = servers.path(f"training.{ending}")
        featuregrid("training-set", *inputs, "--spine", rows, "--known", "as-happened", *flags, "-o", file)
        node.command("health", "reference", file)
        [report] = node.json("health", "--check")
        assert report["reference"]["file"].endswith(file.name) and report["reference"]["rows"] == len(spine)
        for feature in report["features"]:
            expected = {name: feature[name] for name in ("rows", "missing_ratio", "quantiles")} | {"kind": "stored"}
            assert (feature["reference"], feature["psi"]) == (expected, 0), (file.name, feature["feature"])
    node.command("health", "reference", "--clear")
    [report] = node.json("health")
    assert report["reference"] is None and {it["psi"] for it in report["features"]} == {None}


@pytest.mark.quick
def test_bad_input_says_what_to_do_and_keeps_the_reference(servers):
    node = start_node(servers, shop_definitions({"users": view(SPEND), "buyers": view(SPEND)})).ready()

    def column(name, rows=1000, value=1):
        return servers.write("training.csv", f"user,{name}\n" + f"u1,{value}\n" * rows)

    node.command("health", "reference", column("users__spend"))
    [before] = node.json("health")
    assert [it["view"] for it in before["features"] if it["reference"]] == ["users"]
    (damaged := servers.path("damaged.parquet")).write_bytes(b"PAR1" + bytes(range(256)))
    for arguments, words in [
        (["user"], "did you mean `users`?"),
        (["reference", damaged], "damaged.parquet"),
        (["reference", servers.path("absent.csv")], "absent.csv"),
        (["reference", servers.write("cut.jsonl", '{"users__spend": 1}\n' * 1500 + '{"users__sp')], "cut.jsonl"),
        (["reference", column("users__spend", rows=999)], "1,000"),
        (["reference", column("users__spend", value="much")], "training.csv:2"),
        (["reference", column("revenue")], "no feature columns"),
        (["reference", column("spend")], "--view"),
        (["reference", column("spend"), "--view", "buyer"], "did you mean `buyers`?"),
    ]:
        assert words in refused(node, "health", *arguments)
    [after] = node.json("health")
    assert (after["reference"], after["features"]) == (before["reference"], before["features"])
    node.command("health", "reference", column("spend"), "--view", "buyers")
    assert [it["view"] for it in node.json("health")[0]["features"] if it["reference"]] == ["buyers"]


def test_reads_are_answered_and_counted_while_the_store_is_away(servers, s3, connect):
    node = start_node(servers, definitions(SPEND), *ALL, "--health-every", "1s", "--store", s3.url).ready()
    client = connect(node)
    client.get("v", users(10))
    until("a profile is stored", lambda: any(it.is_file() for it in s3.files.glob("health/**/*")))
    s3("pause")
    # Long enough for the next profile to be due.
    for _ in range(10):
        assert len(client.get("v", users(10))) == 10
        time.sleep(0.2)
    s3("resume")
    await_rows(node, "v", spend=110)


def test_processor_time_of_a_read_with_and_without_samples(servers, connect, report):
    for name, sample in (("off", "off"), ("default", "100/s"), ("all", "all")):
        node = start_node(servers, shop_definitions({"v": view(KINDS)}), "--health-sample", sample).ready()
        client = connect(node)
        event = {"id": "e1", "user": "u1", "kind": "refund", "amount": 5, "at": iso(time.time() - 1)}
        client.push("payments", event)
        node.digest()
        before, reads = node.cpu_seconds(), 1_000
        for _ in range(reads):
            client.get("v", {"user": "u1"})
        report(**{f"cpu_micros_per_read_{name}": round((node.cpu_seconds() - before) / reads * 1e6)})
        reported = health(node, "v")["spend"]
        assert (reported["rows"] == 0) == (sample == "off") and reported["sampled_rows"] <= reported["rows"]
        node.kill()


def test_demo_prints_its_console_and_drifts(servers):
    with open(log := servers.path("demo.log"), "w") as stderr:
        command = [PROGRAM, "demo", "--no-open", "--shift-after", "2s", *DEADLINE]
        demo = servers.spawn(*command, stdout=subprocess.DEVNULL, stderr=stderr)

    def printed():
        assert demo.poll() is None, log.read_text()
        return re.search(r"console: (http://127\.0\.0\.1:\d+)\s", log.read_text())

    url = until("the address is printed", printed)[1]
    until("the overview names the drift", lambda: printed() and "Drift in" in http_get(url)[1])
