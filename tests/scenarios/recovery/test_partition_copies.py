"""Copies of an event in different partitions count twice, and are reported."""

import json

import pytest
from confluent_kafka.admin import NewPartitions

from kafka_topics import Topic, millis
from servers import WAIT, until

DEFINITIONS = """project: shop
entities: { user: { join_keys: [user] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user: user, id: { path: id, type: text } }
    event_timestamp: ts
    event_id: id
feature_views:
  paid:
    entity: user
    source: payments
    features: { n: { count: true, window: 1d }, ids: { distinct_count: id, window: 1d } }
"""


@pytest.mark.quick
def test_retry_after_added_partitions_is_reported(servers, kafka):
    topic = Topic(kafka, 1, name="payments")
    file = servers.write("definitions.yaml", DEFINITIONS)
    node = servers.node("--definitions", file, "--brokers", kafka.address, "--ranges", 2).ready()
    events = [json.dumps({"id": f"e{number}", "user": "u1", "ts": millis(-1)}) for number in range(20)]

    def send(partition, records):
        topic.produce(events, partition=partition)
        until("the node has read them", lambda: node.total("records") == records)
        return node.json("get", "paid", "user=u1")[0]["features"]

    assert send(0, 20) == send(0, 40) == {"n": 20, "ids": 20} and node.status()["warnings"] == []
    admin = topic.admin()
    admin.create_partitions([NewPartitions(topic.name, 2)])[topic.name].result()
    until("the node knows the partition", lambda: len(node.status()["partitions"]) == 2)
    assert send(1, 60) == {"n": 40, "ids": 20}
    [warning] = node.status()["warnings"]
    assert "partition 0 offset" in warning and "partition 1 offset" in warning and "same record key" in warning
    assert 0 < node.metric("featuregrid_partition_copies_total") <= 20


@pytest.mark.quick
def test_added_and_renamed_views_do_not_change_the_key_of_pushed_records(servers, kafka):
    topic = Topic(kafka, name="orders")
    text = """project: shop
entities: { user: { join_keys: [user] }, shop: { join_keys: [shop] } }
sources:
  orders:
    kafka: { topic: orders }
    format: json
    fields: { user: user, shop: shop, id: { path: id, type: text } }
    event_timestamp: ts
    event_id: id
feature_views:
  spend: { entity: user, source: orders, features: { n: { count: true, window: 1d } } }
"""
    node = servers.node("--definitions", servers.write("shop.yaml", text), "--brokers", kafka.address).ready()
    added = "  by_shop: { entity: shop, source: orders, features: { n: { count: true, window: 1d } } }\n"
    event = json.dumps({"user": "u1", "shop": "s1", "id": "a", "ts": millis()})
    node.command("push", "orders", event)
    node.command("apply", servers.write("shop.yaml", text + added), *WAIT)
    node.command("push", "orders", event)
    node.command("apply", servers.write("shop.yaml", text.replace("spend:", "total:") + added), *WAIT)
    assert node.stop() == 0
    node.start().ready().command("push", "orders", event)
    assert [record.key() for record in topic.records()] == [b"u1"] * 3

    done = node.command("apply", servers.write("shop.yaml", text[: text.index("  spend:")] + added), *WAIT)
    assert "the key `shop` instead of `user`" in done.stdout + done.stderr
