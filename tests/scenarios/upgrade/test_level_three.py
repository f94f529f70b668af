"""Corrections hold from the upgrade on, and until then the last release and this tree agree."""

import json

from clusters import Load, payments_cluster
from kafka_topics import Topic
from mock_registry import avro_record, serialize_avro
from one_view import definitions, start_node
from servers import PROGRAM, WAIT, until


def test_records_before_the_upgrade_keep_their_values_in_every_replay(servers, kafka, s3, released):
    schema = avro_record("Order", user="string", total={"type": "long", "aliases": ["amount"]})
    text = definitions(
        {"spend": {"sum": "amount", "window": "lifetime"}}, format={"avro": {"schema": json.dumps(schema)}}
    )
    topic = Topic(kafka, name="s")
    flags = ["--brokers", kafka.address, "--store", s3.url, "--snapshot-interval", "1h"]
    node = start_node(servers, text, *flags, level=2).ready()
    node.stop()
    node.program = released
    node.start().ready()

    def spend_after(amount):
        topic.produce([serialize_avro(schema, {"user": "u1", "total": amount})])
        node.digest()
        return node.online_features(["v:spend"], {"user": ["u1"]})[0][0] or 0

    def restart():
        before = node.digest()
        node.kill()
        node.program = PROGRAM
        assert node.start().ready().digest() == before

    assert spend_after(1) == 0
    restart()
    assert spend_after(10) == 0 and node.status()["format_level"] == 2
    quarters = servers.write(
        "more.yaml", text.replace('"spend": {', '"n": {"count": true, "window": "calendar quarter UTC"}, "spend": {')
    )
    refused = node.command("apply", quarters, check=False)
    assert refused.returncode == 1 and "featuregrid upgrade" in refused.stdout + refused.stderr
    node.command("upgrade", *WAIT)
    assert spend_after(100) == 100
    node.command("apply", quarters, *WAIT)
    restart()
    assert spend_after(1000) == 1100


def test_cluster_of_both_releases_works_and_leaves_level_two_under_load(servers, kafka, s3, released):
    cluster = first, second, old = payments_cluster(servers, kafka, s3.url, level=2)
    for node in cluster:
        cluster.restart(node, released)
    with Load(cluster, kafka) as load:
        for node in (first, second):
            cluster.restart(node, PROGRAM)
            load.await_reads()
        refused = first.command("upgrade", check=False)
        assert refused.returncode == 1 and old.name in refused.stderr and first.status()["format_level"] == 2
        cluster.restart(old, PROGRAM)
        first.command("upgrade", *WAIT)
        until("all are at level 5", lambda: all(node.status()["format_level"] == 5 for node in cluster))
    assert load.report["failed"] == 0
