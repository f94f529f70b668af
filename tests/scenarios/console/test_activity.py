"""`featuregrid events`, and the keys and the lag that a node tells the console."""

import json

from confluent_kafka import Producer

from access_rules import Access
from kafka_topics import Topic, millis
from servers import until

DEFINITIONS = """project: shop
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user, amount: { path: amount, type: int } }
    event_timestamp: ts
feature_views:
  spend: { entity: user, source: payments, features: { total: { sum: amount, window: lifetime } } }
"""


def start(servers, *flags):
    return Access(servers).node(
        *flags, definitions=servers.write("shop.yaml", DEFINITIONS), env={"FEATUREGRID_LOG": "info"}
    )


def payment(user, **more):
    return json.dumps({"user": user, "ts": millis(-2)} | more)


def users(records):
    return [event["user_id"] for record in records for event in record["events"]]


def busy(node):
    return [(it.keys["user_id"], it.events) for it in node.admin.call("ListKeys", view="spend").busy]


def test_rows_of_an_import_follow_those_of_the_log(servers):
    node = start(servers, "--store", f"file://{servers.path('store')}")
    assert "has no records" in node.command("events", "payments").stderr and busy(node) == []
    rows = "user,amount,ts\nold,1,2025-01-01T00:00:00Z\nold,2,2025-01-02T00:00:00Z\n"
    node.command("import", "payments", servers.write("past.csv", rows), "--until", "2025-01-03T00:00:00Z")
    node.command("push", "payments", payment("new"))
    assert users(records := node.json("events", "payments")) == ["new", "old", "old"]
    assert [it["partition"] is None for it in records] == [False, True, True]
    assert busy(node) == [("old", 2), ("new", 1)]
    assert 'user_id="new"  amount=missing' in node.command("events", "payments", "--limit", 1).stdout
    for arguments, words in [(["nothing"], "no source `nothing`"), (["payments", "--limit", 101], "at most 100")]:
        assert words in node.command("events", *arguments, check=False).stderr


def test_only_the_end_of_a_topic_is_read_and_bad_records_are_explained(servers):
    topic = Topic(kafka := servers.kafka(), 3, name="payments")
    node = start(servers, "--brokers", kafka.address)
    topic.produce([payment("early")] * 100 + [payment("u1")] * 2000, partition=0)
    assert busy(node) == [("u1", 2000)]
    topic.produce([payment("u2", amount="many"), "\x1b[2J" + "x" * 5000, {"key": "k", "value": None}], partition=1)
    tombstone, garbage, rejected = node.json("events", "payments", "--limit", 3)
    assert [it["outcome"] for it in (tombstone, garbage, rejected)] == ["tombstone", "undecodable", "rejected"]
    assert (len(garbage["payload"]), garbage["payload_bytes"]) == (4096, 5004) and "many" in rejected["explanation"]
    assert "\x1b" not in node.command("events", "payments").stdout


def test_only_committed_events_are_listed(servers):
    topic = Topic(kafka := servers.kafka(), name="payments")
    node = start(servers, "--brokers", kafka.address)
    (producer := Producer(topic.client | {"transactional.id": "shop"})).init_transactions()
    for user, end in [
        ("committed", producer.commit_transaction),
        ("aborted", producer.abort_transaction),
        ("open", None),
    ]:
        producer.begin_transaction()
        producer.produce(topic.name, payment(user))
        producer.flush()
        if end:
            end()
    assert users(until("the commit is visible", lambda: node.json("events", "payments"))) == ["committed"]


def test_lag_is_that_of_status(servers):
    topic = Topic(kafka := servers.kafka(), name="payments")
    node = start(servers, "--brokers", kafka.address, "--memory-budget", "1KiB", "--disk-budget", "off")
    assert {it.records for it in node.admin.call("GetTraffic").lag} == {0}
    topic.produce([payment(f"u{number}", amount=1) for number in range(1000)])
    until("ingest has paused", lambda: node.status()["paused"])
    topic.produce([payment("waiting")] * 5000)
    until("both agree", lambda: node.admin.call("GetTraffic").lag[-1].records == node.total("lag") > 0)
