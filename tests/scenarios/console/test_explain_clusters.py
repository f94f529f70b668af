"""`explain` with Kafka, an event history and several nodes."""

import json
import random
import time
import uuid

import pytest

from clusters import Cluster, balanced
from explanations import (
    END,
    EVENTS_BY_USER,
    Explainer,
    checked,
    combinations,
    explain,
    listed,
    node_without,
    operator_definitions,
    operator_events,
    saved_reply,
)
from forms import sizes
from kafka_topics import Topic
from past_payments import DAY, definitions, iso, payment, refused, seconds_of, view, write_history
from servers import PROGRAM, WAIT, Servers, until
from value_profiles import await_rows, health

SPEND = {"sum": "amount", "window": "30d", "where": "kind == 'purchase'"}


@pytest.fixture(scope="module")
def shared():
    """A broker and a bucket for all tests."""
    with Servers() as servers:
        yield servers.kafka(), servers.s3()


class Payments:
    """A topic of two partitions, and a prefix of the bucket."""

    def __init__(self, servers, kafka, s3):
        self.servers = servers
        self.topic = Topic(kafka, 2, {"retention.ms": "-1"})
        self.source = {"kafka": {"topic": self.topic.name}}
        prefix = uuid.uuid4().hex
        self.files = s3.files / prefix
        self.flags = ["--brokers", kafka.address, "--store", f"{s3.url}/{prefix}", "--ranges", 16]
        self.ends = [0, 0]
        self.unsent = []

    def add(self, event, partition=0, logged=None):
        """Returns the partition and the offset that it will have."""
        timestamp = int((logged or seconds_of(event)) * 1000)
        self.unsent.append({"value": json.dumps(event), "partition": partition, "timestamp": timestamp})
        self.ends[partition] += 1
        return partition, self.ends[partition] - 1

    def pay(self, at, amount, partition=0, logged=None, **more):
        event = {"id": uuid.uuid4().hex, "user": "u1", "kind": "purchase", "amount": amount, "at": iso(at)}
        return self.add(event | more, partition, logged)

    def send(self, nodes=()):
        self.topic.produce(self.unsent)
        self.unsent = []
        for node in nodes:
            node.digest()

    def definitions(self, spend=SPEND, **source):
        return definitions({"users": view({"spend": spend})}, **self.source | source)

    def start(self, text, *flags, **options):
        self.send()
        file = self.servers.write("definitions.yaml", text)
        cluster = Cluster(self.servers, "--definitions", file, *self.flags, *flags, **options)
        balanced(cluster)
        self.send(cluster)
        return cluster


@pytest.fixture
def payments(servers, shared):
    return Payments(servers, *shared)


@sizes("every", 20, soak=1)
def test_node_without_the_key_explains_each_operator_and_each_window(servers, payments, every):
    views = {
        operator: {
            name: it for at, (name, it) in enumerate(features.items()) if (at - number) % min(every, len(features)) == 0
        }
        for number, (operator, features) in enumerate(combinations().items())
    }
    assert len({name for features in views.values() for name in features}) == 21
    for event in operator_events():
        payments.add(event, partition=int(event["id"][1:]) % 2)
    cluster = payments.start(operator_definitions(views, **payments.source))
    faults = []
    for user in EVENTS_BY_USER:
        stranger = node_without(cluster, explain(cluster[0], "count:f0", f"user={user}", "--as-of", iso(END))["range"])
        explainer = Explainer(servers, stranger)
        for operator in views:
            [served] = cluster[0].json("get", operator, f"user={user}", "--as-of", iso(END))
            faults += [it for name in served["features"] for it in explainer.faults(operator, name, user, served)]
    assert not faults, f"{len(faults)} faults:\n" + "\n".join(faults[:30])


def test_events_of_the_history_and_of_the_topic_are_listed_with_their_outcomes(payments, report):
    count, draw, start = 100_000, random.Random(1), int(time.time()) - 21 * DAY
    expected, cluster = [], None
    for half in range(2):
        for number in range(half * count // 2, (half + 1) * count // 2):
            at = start + 20 * DAY * number // count
            payments.add(payment(number, at, draw), number % 2)
            if number % (count // 2) == count // 4:
                expected += [
                    (*payments.pay(at - 1800, 1, logged=at), "counted"),
                    (*payments.pay(at, 20, id=f"retried-{half}"), "counted"),
                    (*payments.pay(at, 20, id=f"retried-{half}"), "duplicate"),
                    (*payments.pay(at + 1, 7, kind="refund"), "filtered"),
                    (*payments.pay(at + 2, None), "no_value"),
                    (*payments.pay(at + 3, 300, partition=1), "counted"),
                ]
                payments.pay(at - 7200, 4000, logged=at + 4)
        if not cluster:
            cluster = payments.start(payments.definitions(), "--history-every", "1h")
            write_history(cluster)
    payments.send(cluster)
    cluster[0].command("snapshot", "wait", *WAIT)
    payments.topic.delete_records(0.5)
    assert cluster[0].total("late") == 2

    node = node_without(cluster, explain(cluster[0], "users:spend", "user=u1")["range"])
    began = time.monotonic()
    whole = explain(node, "users:spend", "user=u1", "--events")
    report(scan_seconds=round(time.monotonic() - began, 1), records_read=whole["check"]["records_read"])
    assert checked(whole) == node.json("get", "users", "user=u1")[0]["features"]["spend"] == 642
    assert listed(whole) == expected and whole["check"]["events"] == len(expected)

    for event in (whole["events"][1], whole["events"][7]):
        tile = explain(node, "users:spend", "user=u1", "--tile", event["time"])
        assert tile["check"]["verdict"] == "equal" and event in tile["events"] and set(listed(tile)) < set(expected)
        assert 0 < tile["check"]["records_read"] < whole["check"]["records_read"]
    limited = explain(node, "users:spend", "user=u1", "--events", "--scan", 100)
    assert (limited["value"], limited["check"]["verdict"]) == (642, "incomplete")
    assert "--scan" in limited["check"]["reason"] and limited["check"]["records_read"] < count // 10


def test_saved_reply_is_explained_after_more_events_and_another_filter(servers, payments):
    served_at, spend = int(time.time()) - 3 * 3600, SPEND | {"window": "1h"}
    expected = [
        (*payments.pay(served_at - 900, 1), "counted"),
        (*payments.pay(served_at - 800, 20, kind="refund"), "filtered"),
        (*payments.pay(served_at - 700, 300, partition=1), "counted"),
    ]
    cluster = payments.start(payments.definitions(spend))
    reply = saved_reply(servers, cluster[0], "users", "user=u1", "--as-of", iso(served_at))
    served = json.loads(reply.read_text())
    assert served["features"] == {"spend": 301}

    # The first lies in the window of the reply, but behind its offsets.
    for minute in range(-1, 120):
        payments.pay(served_at + 60 * minute, 4000, minute % 2, kind=("purchase", "refund")[minute % 3 == 0])
    payments.send(cluster)
    write_history(cluster)
    changed = payments.definitions(spend | {"where": "kind == 'refund'"})
    cluster[0].command("apply", servers.write("changed.yaml", changed), *WAIT)
    for node in cluster:
        report = explain(node, "users:spend", "user=u1", "--reply", reply)
        assert checked(report) == 301 and listed(report) == expected
        assert report["is_replayed"] and "purchase" in report["definition"]
        assert report["control_index"] == served["control_index"] < cluster[0].status()["control_index"]
    now = explain(cluster[1], "users:spend", "user=u1", "--as-of", iso(served_at + 7200), "--events")
    assert checked(now) > 4000 and "refund" in now["definition"]


def test_late_event_is_listed_after_its_replay(payments):
    start = int(time.time()) - 10 * DAY
    first = payments.pay(start, 1)
    last = payments.pay(start + 5 * DAY, 300)
    payments.pay(start + 1, 20, logged=start + 5 * DAY)
    [node] = cluster = payments.start(payments.definitions(), size=1)
    assert checked(explain(node, "users:spend", "user=u1", "--events")) == 301
    node.command("dlq", "replay", "--reason", "late")
    until("it counts", lambda: node.json("get", "users", "user=u1")[0]["features"]["spend"] == 321)
    write_history(cluster)
    whole = explain(node, "users:spend", "user=u1", "--events", "--scan", "all")
    assert checked(whole) == 321 and [it["value"] for it in whole["events"]] == [1, 20, 300]
    assert listed(whole)[::2] == [(*first, "counted"), (*last, "counted")]
    tile = ["users:spend", "user=u1", "--tile", iso(start + 1)]
    assert explain(node, *tile)["check"]["verdict"] in ("equal", "incomplete")
    check = explain(node, *tile, "--scan", "all")["check"]
    assert check["verdict"] == "equal" and check["value"] in (20, 21)


def test_deleted_records_make_the_check_incomplete(servers, payments):
    start = int(time.time()) - 3600
    for number in range(20):
        # Without the deleted ones, the sum is the same.
        payments.pay(start + number, 0 if number < 10 else 1)
    [node] = payments.start(payments.definitions(), "--history-every", "off", size=1)
    reply = saved_reply(servers, node, "users", "user=u1")
    assert checked(explain(node, "users:spend", "user=u1", "--events")) == 10
    node.command("snapshot", "wait", *WAIT)
    payments.topic.delete_records(0.5)
    for flags in (["--events"], ["--events", "--scan", "all"], ["--reply", reply]):
        report = explain(node, "users:spend", "user=u1", *flags)
        assert (report["value"], report["check"]["verdict"]) == (10, "incomplete")
        assert "deleted" in report["check"]["reason"]
        assert listed(report) == [(0, offset, "counted") for offset in range(10, 20)]


def test_at_level_two_a_node_explains_its_own_keys_and_reports_its_own_reads(servers, payments, released):
    users = [f"u{number}" for number in range(24)]
    for user in users:
        payments.pay(time.time() - 60, 5, user=user)
    cluster = payments.start(payments.definitions(reading=None), size=1, level=2)
    cluster.restart(cluster[0], released)
    cluster.flags += ("--health-sample", "all", "--health-every", "1s")
    old, first, second = cluster[0], cluster.add(program=PROGRAM).ready(), cluster.add(program=PROGRAM).ready()
    cluster.complete()
    until("all nodes hold ranges", lambda: len({it["owner"] for it in old.json("ranges")}) == 3)
    balanced(cluster)
    digest = first.digest()

    refusals = {}
    for user in users:
        done = first.command("explain", "users:spend", f"user={user}", "--events", "-o", "json", check=False)
        if done.returncode:
            refusals[user] = done.stderr
        else:
            assert checked(json.loads(done.stdout)) == 5
    assert 0 < len(refusals) < len(users)
    for message in refusals.values():
        assert "featuregrid upgrade" in message and (old.name in message or second.name in message)

    for node, reads in ((first, 3), (second, 2), (old, 1)):
        for user in users[:reads]:
            assert node.json("get", "users", f"user={user}")[0]["features"] == {"spend": 5}
    await_rows(second, "users", spend=2)
    await_rows(first, "users", spend=3)
    assert first.json("health")[0]["warnings"]
    reference = servers.write_lines("training.jsonl", [{"spend": number} for number in range(1000)])
    assert "featuregrid upgrade" in refused(first, "health", "reference", reference)
    assert old.digest() == digest and not (payments.files / "health").exists()

    cluster.restart(old, PROGRAM)
    first.command("upgrade", *WAIT)
    until("all are at level 5", lambda: all(node.status()["format_level"] == 5 for node in cluster))
    assert {checked(explain(first, "users:spend", f"user={user}", "--events")) for user in refusals} == {5}
    first.command("health", "reference", reference)
    await_rows(old, "users", spend=5)
    until("the reference is shared", lambda: health(second, "users")["spend"]["reference"])
