"""`apply` computes new features from the event history and the topic."""

import json
import time

import pytest

from clusters import balanced
from forms import sizes
from past_payments import LONG, RECENT, PastPayments, refused, view, write_history
from servers import PROGRAM, WAIT, until

BEFORE = {
    "users": view(RECENT),
    "refunds": view({"refunded": {"sum": "amount", "window": "30d"}}, where="kind == 'refund'"),
}
AFTER = {
    "users": view(LONG),
    "refunds": BEFORE["refunds"] | {"where": "kind == 'refund' && amount > 100"},
    "merchants": view({"revenue": {"sum": "amount", "window": "30d"}}, "merchant"),
}


def apply_and_compare(payments, cluster, topic, report):
    """The history has all events, and the topic the last tenth."""
    write_history(cluster)
    topic.delete_records(0.9)
    after = payments.file(AFTER)
    planned = cluster[0].json("plan", after)[-1]
    cpu, began = sum(node.cpu_seconds() for node in cluster), time.monotonic()
    applied = cluster[1].json("apply", after)[-1]
    cpu = sum(node.cpu_seconds() for node in cluster) - cpu
    report(seconds=round(time.monotonic() - began, 1), paused_ms=applied["paused_ms"])
    report(cpu_micros_per_event_and_node=round(cpu / 3 / len(payments.events) * 1e6, 1))
    assert planned["changes"] == applied["changes"] and applied["backfill"]["state"] == "switched"
    assert {it["effect"] for it in applied["changes"]} == {"backfill"} and applied["partial_features"] == []
    assert payments.differing(cluster, after) == 0
    assert all(node.status()["accounting"] == "holds" for node in cluster)


@sizes("count", 200_000, soak=2_000_000)
def test_new_features_have_all_past_events(servers, kafka, s3, report, count):
    payments = PastPayments(servers, count, 120)
    topic = payments.topic(kafka)
    apply_and_compare(payments, payments.cluster(kafka, s3, payments.file(BEFORE)), topic, report)


def test_history_of_level_two_is_backfilled_after_the_upgrade(servers, kafka, s3, report):
    payments = PastPayments(servers, 20_000, 120)
    topic = payments.topic(kafka, batch_days=30)
    cluster = payments.cluster(kafka, s3, payments.file(BEFORE), level=2)
    write_history(cluster)
    digest = cluster[0].digest()
    after = payments.file(AFTER)
    for node in cluster[:2]:
        assert {it["effect"] for it in node.json("plan", after)[-1]["changes"]} == {"from_activation"}
        assert "featuregrid upgrade" in refused(node, "apply", after, "--rebuild", "users")
        assert "featuregrid upgrade" in refused(node, "import", "payments", after, "--until", "2020-01-01T00:00:00Z")
    for node in cluster:
        cluster.restart(node)
    assert cluster[2].digest() == digest and cluster[2].status()["control_index"] == 0
    cluster[0].command("upgrade", *WAIT)
    apply_and_compare(payments, cluster, topic, report)


def test_earlier_definitions_answer_until_a_backfill_is_cancelled_or_replaced(servers, kafka, s3):
    payments = PastPayments(servers, 5_000, 20)
    payments.topic(kafka)
    before = payments.file(BEFORE)
    cluster = node, other, _ = payments.cluster(kafka, s3, before, "--backfill-rate", 1)
    digest = node.digest()
    after = payments.file(AFTER)
    assert node.command("apply", after, "--wait", "2s", check=False).returncode == 3
    assert payments.differing(cluster, before) == 0
    until("all nodes have read", lambda: all(it["records_done"] for it in other.status()["backfill"]["nodes"]))
    assert "backfill.rate" in other.command("status").stdout
    assert other.metric("featuregrid_backfill_running") == 1 and other.metric("featuregrid_backfill_records") > 5_000
    assert other.json("apply", after, "--detach")[-1]["control_index"] == 1
    events = servers.write_lines("events.jsonl", payments.events)
    assert "apply --cancel" in refused(node, "import", "payments", events, "--until", payments.events[99]["at"])

    replacement = other.json("apply", payments.file({"users": view(LONG)}), env={"FEATUREGRID_DETACH": "true"})[-1]
    assert replacement["backfill"]["state"] == "running" and replacement["control_index"] > 1
    other.command("apply", "--cancel", *WAIT)
    assert other.digest() == digest and other.status()["backfill"] is None
    assert "no backfill" in refused(other, "apply", "--cancel")

    other.command("apply", after, "--from-now", *WAIT)
    assert payments.partial(other, ["users"]) == {"spend", "payments", "latest"}


def test_rebuild_survives_kills_and_a_drain(servers, kafka, s3):
    payments = PastPayments(servers, 20_000, 120)
    topic = payments.topic(kafka, payments.events[:15_000], batch_days=30)
    file = payments.file(AFTER)
    cluster = payments.cluster(kafka, s3, file, "--backfill-rate", 10_000)
    write_history(cluster)
    payments.produce(topic, payments.events[15_000:], batch_days=30)
    digest = servers.node("--definitions", file, "--brokers", kafka.address, "--ranges", 16).ready().digest()
    rebuild = ["apply", file, "--rebuild", ",".join(AFTER)]

    for point in ("in_backfill:9", "before_switch:1", "after_switch:1"):
        victim = next(node for node in cluster if node.name == cluster[0].json("ranges")[0]["owner"])
        survivor = next(node for node in cluster if node is not victim)
        victim.env["FEATUREGRID_CRASH_AT"] = point
        cluster.restart(victim)
        balanced(cluster)
        applying = servers.spawn(PROGRAM, *rebuild, "--address", survivor.address)
        victim.process.wait()
        assert f"killed at {point.split(':')[0]}" in victim.log()
        del victim.env["FEATUREGRID_CRASH_AT"]
        victim.start()
        assert applying.wait() == 0
        cluster.complete()
        balanced(cluster)
        assert {node.digest() for node in cluster} == {digest}

    cluster[0].command(*rebuild, "--detach")
    cluster[0].command("drain", cluster[2].name, *WAIT)
    cluster[0].command("apply", file)
    assert {node.digest() for node in cluster[:2]} == {digest}


@pytest.mark.parametrize("loss", ["damaged", "gone", "offsets"])
def test_lost_events_are_named(servers, kafka, s3, loss):
    payments = PastPayments(servers, 3_000, 100)
    topic = payments.topic(kafka, batch_days=25)
    file = payments.file({"users": view(LONG)})
    history = ["--history-every", "off" if loss == "offsets" else "1h"]
    cluster = [node] = payments.cluster(kafka, s3, file, "--backfill-rate", 1, *history, size=1)
    rebuild = ["apply", file, "--rebuild", "users"]
    node.command("snapshot", "wait", *WAIT)
    if loss != "offsets":
        write_history(cluster)
    digest = node.digest()
    node.command(*rebuild, "--detach")
    node.kill()
    if loss == "offsets":
        topic.delete_records(0.5)
        name = "retention has deleted"
    else:
        victim = sorted(s3.files.glob("shop/history/*/*/00001-*"))[2]
        victim.unlink() if loss == "gone" else victim.write_bytes(victim.read_bytes()[:-9])
        name = "is gone" if loss == "gone" else victim.name
    node.flags[node.flags.index("--backfill-rate") + 1] = 100_000
    node.start().ready()
    failed = until("the backfill fails", lambda: node.status()["backfill"]["failure"])
    assert name in failed and node.digest() == digest

    topic.delete_records(0.9)
    message = refused(node, *rebuild)
    assert "--allow-gap" in message and ("would become partial" if loss == "offsets" else victim.name) in message
    applied = node.json(*rebuild, "--allow-gap")[-1]
    assert (
        {it["feature"] for it in applied["partial_features"]}
        == payments.partial(node, ["users"])
        >= set(LONG) - {"recent"}
    )


def test_history_is_written_after_a_restart_without_new_events(servers):
    payments = PastPayments(servers, 1, 1)
    store = servers.path("store")
    node = servers.node("--definitions", payments.file(BEFORE), "--ranges", 4, "--store", f"file://{store}").ready()
    node.command("push", "payments", json.dumps(payments.events[0]))
    node.command("snapshot", "wait", *WAIT)
    node.kill()
    write_history([node.start().ready()])
    assert len(list(store.glob("history/*/*/*.parquet"))) == 1


def test_rejected_record_counts_once_after_a_backfill_and_a_replay(servers, kafka):
    payments = PastPayments(servers, 1_000, 1)
    for event in payments.events[::10]:
        event["merchant"] = None
    payments.topic(kafka)
    features = {"payments": LONG["payments"]}
    flags = ["--brokers", kafka.address, "--ranges", 4]
    node = servers.node("--definitions", payments.file({"v": view(features, "merchant")}), *flags).ready()
    node.digest()
    corrected = payments.file({"v": view(features)}, event_id=None)
    node.command("apply", corrected)
    assert node.json("dlq", "replay", "--reason", "rejected")[-1]["replayed"] >= 100
    assert payments.differing([node], corrected) == 0
