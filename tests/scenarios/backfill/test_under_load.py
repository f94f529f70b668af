"""Backfills beside live events, sinks, schemas and exploded records."""

import json
import time

from clusters import Load, payments_cluster
from kafka_topics import Topic
from past_payments import LONG, RECENT, PastPayments, iso, payment, view, write_history
from schema_topics import OrderTopics
from servers import FRAUD, WAIT, until

MORE = """      ever: { count: true, window: lifetime }
      refunds: { sum: amount, where: type == "refund", windows: [5m, 7d] }
"""


def test_reads_stay_right_during_a_backfill(servers, kafka, s3, report):
    cluster = payments_cluster(
        servers, kafka, s3.url, "--backfill-rate", 5_000, "--history-every", "2s", prefill=20_000
    )
    with Load(cluster, kafka, events=500, reads=100) as load:
        load.await_reads(5)
        applied = cluster[0].json("apply", servers.write("more.yaml", FRAUD.read_text() + MORE))[-1]
        load.await_reads(15)
    assert applied["backfill"]["state"] == "switched" and applied["partial_features"] == []
    assert load.report["failed"] == 0
    report(paused_ms=applied["paused_ms"])


def test_retries_count_once_and_sinks_send_nothing_for_past_events(servers, kafka, s3):
    payments = PastPayments(servers, 2_000, 100)
    topic = Topic(kafka, 2, name="payments")
    scores = Topic(kafka, name="scores")
    sinks = {
        "scores": {"trigger": "event", "features": ["users"], "kafka": {"topic": "scores", "delivery": "exactly_once"}}
    }
    cluster = node, *_ = payments.cluster(kafka, s3, payments.file({"users": view(RECENT)}, sinks=sinks))
    now = int(time.time())
    live = [payment(f"live{number}", now - 100 + number // 20, payments.random) for number in range(1_002)]

    def send(events):
        topic.produce({"value": json.dumps(event), "key": event["user"]} for event in events)

    def await_records(count):
        until("the records are sent", lambda: len(scores.records()) >= count)
        assert len(scores.records()) == count

    send(live[:1_000])
    await_records(1_000)
    after = payments.file(
        {"users": view(RECENT), "merchants": view({"sales": LONG["payments"]}, "merchant")}, sinks=sinks
    )
    node.command("apply", after)
    send([live[999], live[1_000]])
    await_records(1_001)
    old = servers.write_lines("old.jsonl", payments.events)
    node.command("import", "payments", old, "--until", iso(payments.as_of))
    send(live[1_001:])
    await_records(1_002)
    payments.events += live
    payments.as_of = now // 5 * 5
    assert payments.differing(cluster, after) == 0


def test_avro_is_backfilled_without_its_registry(servers):
    orders = OrderTopics(servers, ["avro"])
    file = orders.flags[1]
    whole = file.read_text()
    first = json.loads(whole)
    first["feature_views"]["avro"]["features"] = {"recent": {"count": True, "window": "5m"}}
    file.write_text(json.dumps(first))
    serializers = [orders.serializer("avro", version) for version in (1, 2)]
    orders.write(serializers, 3_000)
    node = servers.node(*orders.flags, "--schema-registry", orders.registry.address).ready()
    write_history([node])
    orders.write(serializers, 1_000)
    node.digest()
    orders.registry("stop")
    assert node.stop() == 0
    node.start().ready().command("apply", servers.write("whole.yaml", whole), *WAIT)
    assert len(orders.ids) == 2 and orders.differing(node) == 0


def test_exploded_records_are_backfilled_and_imported(servers, kafka, s3):
    payments = PastPayments(servers, 6_000, 6)
    rows = payments.events
    batches = [
        {"id": f"b{at}", "user": "batch", "at": rows[at + 2]["at"], "rows": rows[at : at + 3]}
        for at in range(0, len(rows) - 2, 3)
    ]
    fields = {name: f"rows.{name}" for name in ("user", "merchant")} | {
        "amount": {"path": "rows.amount", "type": "int"}
    }
    source = {"explode": "rows", "fields": fields, "event_timestamp": "rows.at"}
    topic = payments.topic(kafka, batches[:1_500])
    cluster = payments.cluster(kafka, s3, payments.file({"users": view(RECENT)}, **source))
    write_history(cluster)
    payments.produce(topic, batches[1_500:] + batches[-1:])
    after = payments.file({"users": view(LONG)}, **source)
    cluster[0].command("apply", after)
    assert payments.differing(cluster, after, events=batches) == 0

    # The seam runs through a record.
    old = servers.write_lines("old.jsonl", batches[:1_000])
    cluster[0].command("import", "payments", old, "--until", batches[900]["rows"][1]["at"])
    assert payments.differing(cluster, after, events=batches) == 0
