"""Events that are late by days."""

import json
import time

import pytest

from one_view import definitions, start_node
from past_payments import DAY, LONG, PastPayments, payment, refused, view
from servers import WAIT

VIEWS = {"users": view(LONG | {"week": {"sum": "amount", "window": "7d"}})}


def test_events_of_an_offline_device_count_once(servers, kafka, s3):
    payments = PastPayments(servers, 2_000, 30)
    topic = payments.topic(kafka)
    file = payments.file(VIEWS, allowed_lateness="7d")
    cluster = node, *_ = payments.cluster(kafka, s3, file)
    retries = len(payments.events) - 2_000
    draw = payments.random
    late = [payment(f"late{number}", payments.ago(draw.uniform(0.01, 6)), draw) for number in range(10_000)]
    payments.produce(topic, late + late)
    assert payments.differing(cluster, file, events=payments.events + late) == 0
    alone = servers.node("--definitions", file, "--brokers", kafka.address, "--ranges", 16).ready()
    assert alone.digest() == node.digest()
    assert node.total("late") == 0 and alone.status()["views"][0]["duplicate"] == retries + 10_000
    payments.produce(topic, [payment("too late", payments.ago(8), draw)])
    node.digest()
    assert node.total("late") == 1


def test_lateness_is_raised_from_the_change_on(servers):
    payments = PastPayments(servers, 0, 1)
    node = servers.node("--definitions", payments.file(VIEWS, allowed_lateness="1m"), "--ranges", 4).ready()

    def is_late(days_ago):
        event = payment(days_ago, payments.ago(days_ago), payments.random)
        done = node.command("push", "payments", json.dumps(event | {"user": "k1"}), check=False)
        return "is late" in done.stdout + done.stderr

    assert not is_late(3)
    raised = node.json("apply", payments.file(VIEWS, allowed_lateness="7d"), *WAIT)[-1]
    assert raised["backfill"] is None and [it["effect"] for it in raised["changes"]] == ["from_activation"]
    assert [is_late(days) for days in (6, 0, 2.9, 3.1)] == [True, False, False, True]
    assert node.total("late") == 2
    assert "cannot be lowered" in refused(node, "apply", payments.file(VIEWS, allowed_lateness="1d"))


@pytest.mark.parametrize("window, spend", [("1h", 12), ("3h", 2)])
def test_dedup_window_counts_from_the_arrival(servers, window, spend):
    features = {"spend": {"sum": "amount", "window": "lifetime"}}
    source = {"event_timestamp": "at", "event_id": "id", "allowed_lateness": "7d", "dedup_window": window}
    node = start_node(servers, definitions(features, **source)).ready()
    now = int(time.time())
    old = {"user": "u1", "id": "old", "amount": 0, "at": now - 5 * DAY}
    for event in [
        {"user": "u1", "id": "a", "amount": 1, "at": now - 7_200},
        old,
        old | {"amount": 100},
        {"user": "u1", "id": "b", "amount": 1, "at": now},
        old | {"amount": 10},
    ]:
        node.command("push", "s", json.dumps(event), check=False)
    assert node.online_features(["v:spend"], {"user": ["u1"]}) == [[spend]]


@pytest.mark.parametrize("flags", [[], ["--header", "featuregrid-admit=1"]])
def test_admitted_and_replayed_records_keep_their_ids(servers, flags):
    node = start_node(servers, definitions(event_timestamp="at", event_id="id")).ready()
    now = int(time.time())
    node.command("push", "s", json.dumps({"user": "u1", "id": "a", "amount": 1, "at": now}))
    for _ in range(2):
        old = {"user": "u1", "id": "b", "amount": 110, "at": now - 1_800}
        node.command("push", "s", json.dumps(old), *flags, check=False)
    if not flags:
        node.command("dlq", "replay", "--reason", "late")
    node.digest()
    assert node.online_features(["v:spend"], {"user": ["u1"]}) == [[111]]
