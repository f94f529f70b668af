"""The health of the values that three nodes have served."""

import json
import random
import re
import time
from collections import Counter

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic
from past_payments import DAY, definitions, iso, view
from python_package import import_package
from servers import ROOT, Servers, featuregrid, run, until
from value_profiles import assert_describes, await_rows, health, psi

USERS = [f"u{number}" for number in range(1_500)]
SOURCES = ("steady", "tripled", "renamed")
FEATURES = {"latest": {"last": "amount", "window": "lifetime"}, "mean": {"mean": "amount", "window": "7d"}}
DERIVED = {"balance": "latest - 300", "filled": {"expr": "mean", "default": 0}}
VIEWS = {name: view(FEATURES, source=name) for name in SOURCES} | {
    "rare": view(FEATURES, source="tripled"),
    "counted": view(FEATURES, source="steady", derived=DERIVED),
}


def payments(seed, at, factor=1, field="amount"):
    """Two for each user."""
    draw = random.Random(seed)
    return [
        {"id": f"e{number}", "user": user, field: factor * round(draw.lognormvariate(5.5, 0.8)), "at": iso(at)}
        for number, user in enumerate(USERS * 2)
    ]


@pytest.fixture(scope="module")
def cluster():
    """Each test reads views of its own."""
    with Servers() as servers:
        kafka, s3, at = servers.kafka(), servers.s3(), time.time() - 60
        for name, changes in zip(SOURCES, ({}, {"factor": 3}, {"field": "total"}), strict=True):
            Topic(kafka, name=name).produce(map(json.dumps, payments(2, at, **changes)))
        file = servers.write("definitions.yaml", definitions(VIEWS, SOURCES))
        flags = ["--definitions", file, "--brokers", kafka.address, "--store", s3.url, "--ranges", 16]
        cluster = Cluster(servers, *flags, "--health-sample", "all", "--health-every", "1s")
        cluster.file = file
        balanced(cluster)
        for node in cluster:
            node.digest()
        yield cluster


def read(cluster, view, users, batch):
    """Each node gets a third of the calls."""
    rows = []
    for number, node in enumerate(cluster):
        with import_package().Client(node.address, timeout=60, discover=False) as client:
            for start in range(number * batch, len(users), len(cluster) * batch):
                rows += client.get(view, [{"user": user} for user in users[start : start + batch]])
    return rows


def series(node, name):
    """By view and feature."""
    found = re.findall(rf"^featuregrid_feature_{name}{{(.*)}} (\S+)", node.http("/metrics")[1], re.MULTILINE)
    labels = (dict(re.findall(r'(\w+)="(.*?)"', text)) for text, _ in found)
    return {(it["view"], it["feature"]): float(value) for it, (_, value) in zip(labels, found, strict=True)}


def test_rows_quantiles_and_drift_are_those_of_the_replies_also_after_a_restart(servers, cluster):
    draw = random.Random(3)
    latest = [round(draw.lognormvariate(5.7, 0.7)) if draw.random() < 0.95 else None for _ in range(4_000)]
    means = [draw.lognormvariate(5.5, 0.5) for _ in latest]
    reference = {"latest": latest, "mean": means, "balance": [it and it - 300 for it in latest]}
    pq.write_table(pa.table(reference), file := servers.path("training.parquet"))
    cluster[0].command("health", "reference", file, "--view", "counted")

    users = [draw.choice(USERS) if draw.random() < 0.9 else "unknown" for _ in range(6_000)]
    rows = read(cluster, "counted", users, batch=1)
    served = {name: [it[name] if it.status[name] == "PRESENT" else None for it in rows] for name in rows[0]}
    assert served["latest"].count(None) == users.count("unknown")

    def assert_reported(node):
        reported = await_rows(node, "counted", **dict.fromkeys(served, 6_000))
        for name, values in served.items():
            assert_describes(reported[name], values)
            assert reported[name]["sampled_rows"] == 6_000
            assert reported[name]["statuses"] == Counter(str(it.status[name]) for it in rows)
            assert 0 <= reported[name]["staleness_ms_p50"] <= reported[name]["staleness_ms_p99"]
        for name, values in reference.items():
            assert_describes(reported[name]["reference"], values)
            assert reported[name]["psi"] == pytest.approx(psi(served[name], values), abs=0.001)
        assert reported["filled"]["psi"] is reported["filled"]["reference"] is None
        share = pytest.approx(users.count("unknown") / 6_000)
        until("the metric follows", lambda: series(node, "missing_ratio").get(("counted", "latest")) == share)

    for node in cluster:
        assert_reported(node)
        assert node.metric("featuregrid_health_dropped_total") == 0
    for node in cluster:
        node.kill()
    for node in cluster:
        node.start()
    cluster.complete()
    for node in cluster:
        assert_reported(node)


def assert_firing(servers, metrics, **views_by_alert):
    """Of the chart's alerts, if the metrics were 0 for three hours, and have had these values for half an hour."""
    inputs = [
        {"series": f'featuregrid_feature_{name}{{view="{view}",feature="{feature}"}}', "values": f"0x180 {value}x30"}
        for name, values in metrics.items()
        for (view, feature), value in values.items()
        if view in SOURCES
    ]
    samples = [
        {"labels": f'{{alertname="FeaturegridFeature{alert}",view="{view}"}}', "value": len(FEATURES)}
        for alert, views in views_by_alert.items()
        for view in views
    ]
    query = {"expr": 'count by (alertname, view) (ALERTS{alertstate="firing"})', "eval_time": "210m"}
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [query | {"exp_samples": samples}]}
    rules = {"rule_files": [str(ROOT / "chart/files/alerts.yaml")], "tests": [test]}
    run("promtool", "test", "rules", servers.write("alerts.yaml", json.dumps(rules)))


def test_tripled_amounts_and_a_renamed_field_drift_from_the_training_set(servers, cluster):
    node, then = cluster[1], time.time() - 30 * DAY
    past = servers.write_lines("past.jsonl", payments(1, then))
    spine = servers.write_lines("spine.jsonl", [{"user": user, "as_of": iso(then + 60)} for user in USERS])
    inputs = ["--events", *(f"{name}={past}" for name in SOURCES), "--spine", spine, "--known", "as-happened"]
    featuregrid("training-set", cluster.file, *inputs, "--full-names", "-o", file := servers.path("training.parquet"))
    cluster[0].command("health", "reference", file)
    for name in SOURCES:
        read(cluster, name, USERS, batch=50)
    read(cluster, "rare", USERS[:500], batch=50)

    for name in SOURCES:
        await_rows(node, name, latest=len(USERS))
        until("the reference is shared", lambda: health(node, name)["mean"]["reference"])
        for feature in health(node, name).values():
            assert feature["psi"] < 0.1 if name == "steady" else feature["psi"] > 0.25
            assert feature["has_drifted"] == (name != "steady")
            assert feature["missing_ratio"] == (name == "renamed")
        checked = node.command("health", name, "--check", check=False)
        assert checked.returncode == (name != "steady") and "latest" in checked.stdout
    assert node.command("health", "--check", check=False).returncode == 1
    rare = await_rows(node, "rare", latest=500)["latest"]
    assert (rare["psi"], rare["has_drifted"], rare["reference"]["rows"]) == (None, False, len(USERS))
    node.command("health", "rare", "--check")

    scores = {(name, feature): it["psi"] for name in SOURCES for feature, it in health(node, name).items()}
    for member in cluster:
        until(
            "the metric follows",
            lambda: {it: series(member, "drift").get(it) for it in scores} == pytest.approx(scores),
        )
        assert ("rare", "latest") not in series(member, "drift")
    metrics = {name: series(node, name) for name in ("drift", "missing_ratio")}
    assert_firing(servers, metrics, Drifts=["tripled", "renamed"], GoesMissing=["renamed"])
