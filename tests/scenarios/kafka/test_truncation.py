"""The log loses records and is refilled with identical ones, while no process that has read them runs."""

import shutil

from confluent_kafka.admin import NewPartitions

from clusters import Cluster, balanced
from kafka_topics import Topic, halted, payment, spend, wait_for_records
from servers import WAIT, until
from shop_tables import Shop, profile, read, sync

RECORD = {"value": payment("u1"), "partition": 0}
RECORD["timestamp"] = int(RECORD["value"].split()[-1].rstrip("}"))
UNVERIFIED = "featuregrid_log_unverified_total"


def hundred_records(kafka):
    topic = Topic(kafka, 2)
    for _ in range(2):
        topic.produce([RECORD] * 50)
    return topic


def snapshot_and_kill(node):
    node.command("snapshot", "wait", *WAIT)
    node.kill()
    shutil.rmtree(node.data)


def refill(topic):
    topic.cut(50)
    topic.produce([RECORD] * 80)


def assert_halted(topic, nodes, count=100):
    for node in nodes:
        assert "was truncated" in until("the partition halts", lambda node=node: halted(node))
    topic.produce([payment("other")] * 7, partition=1)
    for node in nodes:
        until("the other partition is read", lambda node=node: spend(node.ready(), "other") == [7])
        assert spend(node, "u1") == [count]


def test_restarted_node_halts_only_after_a_truncation(servers, kafka, s3):
    topic = hundred_records(kafka)
    node = topic.node(servers, "--store", s3.url).ready()
    snapshot_and_kill(node)
    kafka("restart")
    topic.produce([payment("u2")], partition=1)
    assert spend(node.start().ready(), "u1", "u2") == [100, 1]
    assert not halted(node) and node.metric(UNVERIFIED) == 0

    snapshot_and_kill(node)
    refill(topic)
    assert_halted(topic, [node.start()])


def test_successors_of_a_killed_log_reader_halt(servers, kafka, s3):
    topic = Topic(kafka)
    cluster = Cluster(servers, *topic.flags(servers), "--store", s3.url)
    balanced(cluster)

    def reader():
        readers = [node for node in cluster if node.metric('featuregrid_partitions{reader="self"}')]
        return len(readers) == 1 and readers[0]

    killed = until("one node reads for all", reader)
    admin = topic.admin()
    admin.create_partitions([NewPartitions(topic.name, 2)])[topic.name].result()
    for _ in range(2):
        topic.produce([RECORD] * 50)
    for node in cluster:
        wait_for_records(node, 100)
    others = [node for node in cluster if node is not killed]
    for node in others:
        node.freeze()
    killed.kill()
    refill(topic)
    for node in others:
        node.resume()
    for node in others:
        assert "was truncated" in until("the partition halts", lambda node=node: halted(node))
        assert node.total("records") == 100
    topic.produce([payment("other")] * 7, partition=1)
    for node in others:
        wait_for_records(node, 107)
    until("the values are served", lambda: spend(others[0], "u1", "other") == [100, 7])


def test_bucket_of_level_two_is_checked_after_the_upgrade(servers, kafka, s3):
    topic = hundred_records(kafka)
    node = servers.node(*topic.flags(servers), "--store", s3.url, level=2).ready()
    digest = node.digest()
    snapshot_and_kill(node)
    assert node.start().ready().digest() == digest
    assert until("the start is counted", lambda: node.metric(UNVERIFIED)) == 1
    node.command("upgrade", *WAIT)
    assert node.digest() == digest
    topic.produce([RECORD])
    wait_for_records(node, 101)
    snapshot_and_kill(node)
    refill(topic)
    assert_halted(topic, [node.start()], 101)


def test_record_that_retention_has_deleted_is_counted_and_halts_nothing(servers, kafka, s3):
    topic = hundred_records(kafka)
    node = topic.node(servers, "--store", s3.url).ready()
    snapshot_and_kill(node)
    topic.delete_records(1)
    topic.produce([RECORD])
    assert spend(node.start().ready(), "u1") == [101]
    assert not halted(node) and node.metric(UNVERIFIED) == 1


def test_history_does_not_continue_in_another_log(servers, kafka, s3):
    topic = Topic(kafka, 2)
    flags = ["--store", s3.url, "--history-every", "1s", "--snapshot-interval", "1h"]
    node = topic.node(servers, *flags).ready()
    for _ in range(2):
        topic.produce([RECORD] * 50)
    until("the history has the records", lambda: node.metric("featuregrid_history_events_total") == 100)
    node.kill()
    files = sorted(s3.files.rglob("*.parquet"))
    refill(topic)
    # No snapshot has a lost event, so the state is that of the new log.
    assert spend(node.start().ready(), "u1") == [130]
    until("the history refuses", lambda: "cannot write the event history" in node.log())
    assert "holds another record" in node.log() and sorted(s3.files.rglob("*.parquet")) == files


def test_table_is_compared_with_a_topic_that_was_cut(servers):
    shop = Shop(servers)
    shop.profiles.produce([profile("kept")], partition=0)
    shop.profiles.produce([profile("lost")], partition=0)
    shop.profiles.produce([profile(f"u{it}") for it in range(10)], partition=1)
    [node] = shop.start(size=1)
    sync(node)
    assert read(node, "profiles", user_id="lost")["country"] == "DE"
    node.kill()
    shop.profiles.cut(1)
    shop.profiles.produce([profile("new"), profile("later")], partition=0)
    sync(node.start().ready())
    countries = [read(node, "profiles", user_id=it)["country"] for it in ("kept", "lost", "new", "later")]
    assert countries == ["DE", "NOT_FOUND", "DE", "DE"]
