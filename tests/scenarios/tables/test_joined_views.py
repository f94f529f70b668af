"""Joined views in every API and in training sets."""

import csv
import json
import random
import re
import shlex
import threading
import time
from datetime import UTC, datetime

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic
from manual_pages import without_version
from past_payments import iso, write_history
from servers import ROOT, WAIT, featuregrid, json_lines, result_of, until

# Without the setting, views are NOT_FOUND, which joined views must handle, and the previous release reads them.
EXAMPLE = without_version((ROOT / "docs/examples/joins.yaml").read_text())
WITHOUT = EXAMPLE[: EXAMPLE.index("joined_views:")]
WIDER = (
    EXAMPLE.replace("      shop:", "      shops: { last_n: merchant_id, n: 2, window: 24h }\n      shop:")
    + """  peers:
    request: { peer: text, since: timestamp }
    joins:
      own: spend
      peer: { view: spend, key: { user_id: request.peer } }
      merchant: { view: merchant_disputes, key: { merchant_id: own.shop } }
    derived:
      difference: own.n - peer.n
      shop: own.shop
      shops: own.shops
      risk: merchant.n
      at: as_of()
      start: { expr: request.since, default: "2026-01-01T00:00:00Z" }
feature_services:
  fraud: [checkout, spend:shop]
"""
)
KNOWN = {"payments": 1, "dispute_rate": 0.0, "last_merchant_disputes": 1, "is_new_merchant": False}
UNKNOWN = {"payments": 0, "dispute_rate": None, "last_merchant_disputes": None, "is_new_merchant": True}


def event(user, merchant, seconds=None):
    return {"user_id": user, "merchant_id": merchant, "amount": 5, "ts": iso(seconds or time.time() - 1)}


@pytest.fixture
def node(servers):
    node = servers.node("--definitions", servers.write("definitions.yaml", WIDER), "--ranges", 4).ready()
    node.command("push", "disputes", json.dumps(event("u2", "m7")))
    node.command("push", "payments", json.dumps(event("u1", "m7")))
    return node


@pytest.mark.quick
def test_every_api_returns_the_same_values(node, package):
    known, unknown = (
        node.json("get", "checkout", f"user_id={user}", "--request", "merchant_id=m7")[0] for user in ("u1", "u9")
    )
    assert (known["features"], unknown["features"]) == (KNOWN, UNKNOWN)
    assert unknown["status"] == {
        "payments": "PRESENT",
        "dispute_rate": "NULL_VALUE",
        "last_merchant_disputes": "NULL_VALUE",
        "is_new_merchant": "DEFAULTED",
    }
    assert known["tokens"].keys() == {"checkout", "checkout.merchant", "spend", "user_disputes"}
    assert unknown["staleness_ms"] is not None

    entities = {"user_id": ["u1", "u9"], "merchant_id": ["m7", "m7"]}
    request = {"features": [f"checkout:{name}" for name in KNOWN], "entities": entities}
    # Feast's reply does not repeat request values.
    assert node.online_features(**request)[-3:] == [[KNOWN[name], UNKNOWN[name]] for name in KNOWN][-3:]

    with package.Client(node.address, timeout=60) as client:
        rows = client.get("fraud", [{"user_id": "u1"}, {"user_id": "u9"}], request={"merchant_id": "m7"})
        assert rows.to_dicts() == [KNOWN | {"shop": "m7"}, UNKNOWN | {"shop": None}]
        assert rows[1].status["shop"] == "NOT_FOUND"
    assert 'featuregrid_feature_status_total{view="checkout"' in node.http("/metrics")[1]


@pytest.mark.quick
def test_push_takes_the_join_keys_from_the_event(node, package):
    pushed = node.json("push", "disputes", json.dumps(event("u1", "m7")), "--features", "checkout")[0]
    values = [
        [pushed[when][name] for name in ("dispute_rate", "last_merchant_disputes")] for when in ("before", "after")
    ]
    assert values == [[0.0, 1], [1.0, 2]]
    with package.Client(node.address, timeout=60) as client:
        moved = client.push("payments", event("u1", "m8"), features="peers")
        assert [(row["shop"], row["risk"]) for row in (moved.before, moved.after)] == [("m7", 2), ("m8", 0)]
        assert client.push("disputes", event(None, "m7"), features="checkout").after == {}


@pytest.mark.quick
def test_results_of_every_type_are_served_and_trained(node, package, servers):
    now = datetime.now(UTC)
    start = datetime(2026, 1, 1, tzinfo=UTC)
    expected = {"difference": 0, "shop": "m7", "shops": ["m7"], "risk": 1, "at": now, "start": start}
    spine = [{"user_id": "u1", "peer": "u1", "as_of": now}]
    events = {"payments": [event("u1", "m7", time.time() - 60)], "disputes": [event("u2", "m7", time.time() - 60)]}
    with package.Client(node.address, timeout=60) as client:
        rows = client.get("peers", spine, as_of=now)
        assert rows.to_dicts() == rows.to_arrow().to_pylist() == [expected]
        assert rows.to_pandas()["at"][0] == now
    [trained] = package.evaluate(WIDER, events, spine, features="peers")
    assert {name: trained[name] for name in expected} == expected
    shown = node.json("get", "peers", "user_id=u1", "--as-of", now.isoformat())[0]["features"]
    assert (datetime.fromisoformat(shown["at"]), shown["start"], shown["difference"]) == (
        now,
        iso(start.timestamp()),
        None,
    )
    assert node.online_features(["peers:start"], {"user_id": ["u1"]}) == [["2026-01-01T00:00:00Z"]]

    files = [f"--events={name}={servers.write_lines(f'{name}.jsonl', rows)}" for name, rows in events.items()]
    spine = servers.write_lines("spine.jsonl", [{"user_id": "u1", "as_of": now.isoformat()}])
    command = ["training-set", servers.write("definitions.yaml", WIDER), *files, "--spine", spine, "--views", "peers"]
    parquet, text = servers.path("table.parquet"), servers.path("table.csv")
    for output in (parquet, text):
        featuregrid(*command, "--known", "as-happened", "-o", output)
    assert pq.read_schema(parquet).field("at").type == pa.timestamp("us", "UTC")
    [row] = csv.DictReader(text.read_text().splitlines())
    assert (row["start"], row["risk"], "n" in row) == ("2026-01-01T00:00:00Z", "1", False)


@pytest.mark.quick
def test_eval_equals_a_direct_computation_in_one_part_and_in_several(servers):
    draw = random.Random(1)
    begin = 1_767_225_600
    payments, disputes = (
        [event(f"u{draw.randrange(300)}", f"m{draw.randrange(40)}", begin + 10 * number) for number in range(count)]
        for count in (6_000, 300)
    )
    rows = [{"user_id": f"u{draw.randrange(330)}", "as_of": iso(begin + draw.randrange(60_000))} for _ in range(300)]

    def expected(row):
        def before(events, key, value):
            return [it for it in events if it[key] == value and it["ts"] < row["as_of"]]

        paid = before(payments, "user_id", row["user_id"])
        if not paid:
            return UNKNOWN
        return UNKNOWN | {
            "payments": len(paid),
            "dispute_rate": len(before(disputes, "user_id", row["user_id"])) / len(paid),
            "last_merchant_disputes": len(before(disputes, "merchant_id", paid[-1]["merchant_id"])),
        }

    files = [
        f"--events={name}={servers.write_lines(f'{name}.jsonl', events)}"
        for name, events in (("payments", payments), ("disputes", disputes))
    ]
    inputs = [servers.write("definitions.yaml", EXAMPLE), *files, "--spine", servers.write_lines("spine.jsonl", rows)]
    evaluated = json_lines(featuregrid("eval", *inputs).stdout)
    assert [{name: row["features"][name] for name in KNOWN} for row in evaluated] == list(map(expected, rows))
    output = servers.path("table.jsonl")
    options = ["--known", "as-happened", "--views", "checkout", "--memory", "300KiB", "-o", output]
    assert result_of("training-set", *inputs, *options)["spilled_bytes"] > 0
    assert [row["features"] for row in json_lines(output.read_text())] == list(map(expected, rows))


def test_replies_of_a_busy_cluster_are_consistent_and_reproduced(servers, kafka, s3, package):
    topics = [Topic(kafka, 2, name=name) for name in ("payments", "disputes")]
    file = servers.write("definitions.yaml", WIDER)
    store = f"{s3.url}/shop"
    cluster = Cluster(servers, "--definitions", file, "--brokers", kafka.address, "--store", store, "--ranges", 16)
    balanced(cluster)
    done = threading.Event()

    def produce():
        draw = random.Random(2)
        while not done.is_set():
            for topic in topics:
                events = [event(f"u{draw.randrange(20)}", f"m{draw.randrange(5)}") for _ in range(20)]
                topic.produce({"value": json.dumps(it), "key": it["user_id"]} for it in events)

    producer = threading.Thread(target=produce)
    producer.start()
    try:
        until("events arrive", lambda: cluster[0].json("get", "checkout", "user_id=u0")[0]["features"]["payments"])
        replies = []
        for number in range(100):
            [reply] = cluster[number % 3].json("get", "checkout", f"user_id=u{number % 25}")
            replies.append({"user_id": f"u{number % 25}", "as_of": reply["effective_instant"]} | reply)
        with package.Client(cluster[0].address, timeout=60) as client:
            entities = [{"user_id": f"u{user}", "peer": f"u{user % 10}"} for user in range(25)]
            reads = [client.get(["peers", "spend"], entities) for _ in range(40)]
    finally:
        done.set()
        producer.join()
    cluster[0].digest()
    write_history(cluster)

    served = [row for rows in reads for row in rows]
    assert len({row["n"] for row in served}) > 5
    # One read of each key, also if it is the key of two joins (trace J1).
    assert all(row["peers__shop"] == row["spend__shop"] for row in served)
    assert all(row["difference"] == 0 for rows in reads for row in list(rows)[:10])
    trained = package.training_set(
        file, store, [it for rows in reads for it in rows.spine()], features=["peers", "spend"]
    )
    assert [{name: row[name] for name in served[0]} for row in trained] == list(map(dict, served))

    spine = servers.write_lines(
        "spine.jsonl", [{name: it[name] for name in ("user_id", "as_of", "tokens")} for it in replies]
    )
    compare = ["--compare", servers.write_lines("served.jsonl", replies), "-o", servers.path("table.jsonl")]
    report = result_of("training-set", file, "--events", store, "--spine", spine, *compare)
    assert (report["compared"], report["differing"]) == (100 * len(KNOWN), 0)


@pytest.mark.quick
def test_apply_adds_changes_and_removes_a_joined_view_at_once(servers):
    node = servers.node("--definitions", servers.write("start.yaml", WITHOUT), "--ranges", 4).ready()
    node.command("push", "payments", json.dumps(event("u1", "m7")))
    doubled = EXAMPLE.replace("payments: paid.n", "payments: paid.n * 2")
    for text, change, payments in [(EXAMPLE, "added", 1), (doubled, "changed", 2), (WITHOUT, "removed", None)]:
        file = servers.write("new.yaml", text)
        [listed] = node.json("plan", file)[0]["changes"]
        assert (listed["subject"], listed["change"], listed["effect"]) == ("joined view checkout", change, "at_once")
        node.command("apply", file, *WAIT)
        if payments:
            node.kill()
            assert node.start().ready().json("get", "checkout", "user_id=u1")[0]["features"]["payments"] == payments
    assert "no feature view `checkout`" in node.command("get", "checkout", "user_id=u1", check=False).stderr


def test_level_two_needs_an_upgrade_and_the_last_release_reads_other_views(servers, released):
    node = servers.node("--definitions", servers.write("start.yaml", WITHOUT), "--ranges", 4, level=2).ready()
    node.command("push", "payments", json.dumps(event("u1", "m7")))
    node.stop()
    node.start().ready()
    file = servers.write("new.yaml", EXAMPLE)
    assert "featuregrid upgrade" in node.command("apply", file, check=False).stderr
    node.command("upgrade")
    node.command("apply", file, *WAIT)
    assert node.json("get", "checkout", "user_id=u1")[0]["features"]["payments"] == 1
    assert node.json("get", "spend", "user_id=u1", program=released)[0]["features"] == {"n": 1, "shop": "m7"}


MANY_JOINS = "".join(f"      j{number}: spend\n" for number in range(14))
SINK = "sinks:\n  out: { trigger: event, features: [checkout], kafka: { topic: out } }\njoined_views:"


@pytest.mark.quick
@pytest.mark.parametrize(
    "right, wrong, message",
    [
        ("payments: paid.n", "payments: payd.n", "no join `payd`; did you mean `paid`"),
        ("payments: paid.n", "payments: paid.shp", "no result `shp` in feature view `spend`; did you mean `shop`"),
        ("payments: paid.n", "payments: payments + 1", "depends on itself"),
        ("payments: paid.n", "payments: event_time()", "no event here"),
        ("paid: spend", "paid: spent", "no feature view or table `spent`; did you mean `spend`"),
        ("paid: spend", "paid: checkout", "is a joined view; join its feature views"),
        ("paid: spend", "request: spend", "rename the join"),
        ("  checkout:", "  spend:", "has the same name as a feature view or table; rename"),
        ("merchant_id: paid.shop }", "merchant: paid.shop }", "has no join key `merchant`"),
        ("{ merchant_id: paid.shop }", "{}", "`key` is empty"),
        (
            "merchant_id: paid.shop }",
            "merchant_id: merchant.n }",
            "use only request values and results of joins without",
        ),
        ("merchant_id: paid.shop }", "merchant_id: paid.n / 2 }", "a key must be text or a whole number"),
        ("      paid: spend\n      disputed: user_disputes\n", "", "needs a join without `key`"),
        ("      paid: spend\n", f"{MANY_JOINS}      paid: spend\n", "the limit is 16 joins"),
        ("  user_disputes:", "    derived: { t: hour_of_day(as_of()) + n }\n  user_disputes:", "only in joined views"),
        ("joined_views:", SINK, "list a feature view first"),
    ],
)
def test_mistake_is_named_with_its_line(servers, right, wrong, message):
    done = featuregrid("validate", servers.write("wrong.yaml", EXAMPLE.replace(right, wrong)), check=False)
    assert done.returncode == 1 and re.search(rf"wrong.yaml:\d+:\d+: .*{re.escape(message)}", done.stderr), done.stderr


@pytest.mark.quick
def test_guide_shows_the_example_and_its_output(servers):
    guide = (ROOT / "docs/use/joins.md").read_text()
    assert EXAMPLE[len(WITHOUT) :] in guide
    node = servers.node("--definitions", ROOT / "docs/examples/joins.yaml", "--ranges", 4).ready()
    for command in re.findall(r"^\$ featuregrid ((?:push|get) .*)", guide, re.MULTILINE):
        output = node.command(*shlex.split(command)).stdout
    assert output.split("\n", 1)[1] in guide
