"""What a node notices when it reads from Kafka."""

import itertools
import re
import time
from pathlib import Path

import pytest
from confluent_kafka import ConsumerGroupTopicPartitions, Producer

from kafka_proxy import KafkaProxy
from kafka_topics import UNBOUNDED, Topic, halted, kafka_settings, obstacles, payment, spend, wait_for_records
from servers import WAIT, featuregrid, until


@pytest.mark.quick
def test_log_that_was_cut_and_refilled_halts_its_partition(servers, broker):
    topic = Topic(broker, 2)
    for _ in range(2):
        topic.produce([payment("old")] * 50, partition=0)
    node = topic.node(servers).ready()
    assert spend(node, "old") == [100]
    node.freeze()
    topic.cut(50)
    topic.produce([payment("new")] * 80, partition=0)
    node.resume()
    assert "was truncated" in until("the partition halts", lambda: halted(node))
    topic.produce([payment("other")] * 7, partition=1)
    until("the other partition is read", lambda: spend(node, "other") == [7])
    assert spend(node, "old", "new") == [100, None], "records of the new log were applied"


def test_undated_record_is_a_dead_letter_or_a_warning(servers, broker):
    topic = Topic(broker)
    topic.produce([payment("u1", seconds_ahead=10**9)], timestamp=-1)
    topic.produce([payment("u1")] * 5)
    for source in ["undated: reject", "reading: 2"]:
        node = topic.node(servers, source=source).ready()
        assert spend(node, "u1") == [5]
        assert [it["reason"] for it in node.json("dlq", "ls")] == ["undated"]
    node = topic.node(servers).ready()
    assert node.total("late") == 5 and node.log().count("undated: reject") == 1


def test_topic_id_of_zero_is_no_other_topic(servers, broker):
    topic, proxy = Topic(broker), KafkaProxy(servers, broker)
    node = topic.node(servers, brokers=proxy.address).ready()
    for count, shown in enumerate([True, False, True], 1):
        proxy.show_topic_ids(shown)
        topic.produce([payment("u1")])
        until("the record is read", lambda: halted(node) or spend(node, "u1") == [count])
        assert not halted(node), halted(node)


def test_recreated_topic_halts_its_partitions_without_topic_ids(servers, broker):
    topic, proxy = Topic(broker), KafkaProxy(servers, broker)
    proxy.show_topic_ids(False)
    topic.produce([payment("u1")] * 5)
    node = topic.node(servers, brokers=proxy.address).ready()
    node.freeze()
    time.sleep(1)  # the broker answers the last fetch before the topic is deleted
    topic.delete()
    Topic(broker, name=topic.name).produce([payment("u2")] * 20)
    node.resume()
    until("the node reacts", lambda: halted(node) or node.total("records") > 5)
    assert "another record" in halted(node) and spend(node, "u1", "u2") == [5, None], halted(node)


@pytest.mark.parametrize("level, has_ids, halts", [(4, True, False), (4, False, True), (3, True, True)])
def test_shifted_timestamps_are_no_truncation_of_a_topic_with_an_id(servers, broker, level, has_ids, halts):
    topic, proxy = Topic(broker), KafkaProxy(servers, broker)
    proxy.show_topic_ids(has_ids)
    topic.produce([payment("u1")] * 3)
    node = servers.node(*topic.flags(servers, brokers=proxy.address), "--snapshot-interval", "1s", level=level).ready()
    for command in (["snapshot", "wait", *WAIT], ["upgrade"]):
        node.command(*command)
    node.stop()
    assert not halted(node.start().ready()) and node.stop() == 0
    topic.shift_timestamps(5)
    topic.produce([payment("u1")])
    node.start()
    until("the node reacts", lambda: halted(node) or node.total("records") == 4)
    assert ("another record" in halted(node)) == halts


def test_damaged_batch_is_neither_applied_nor_skipped(servers, broker):
    topic = Topic(broker)
    for amount in [1, 1111, 20]:
        topic.produce([payment("u1", amount)])
    with open(topic.segment(), "r+b", buffering=0) as segment:
        at = segment.read().index(b" 1111,") + 1
        segment.seek(at)
        segment.write(b"9")
        node = topic.node(servers)
        until("status names the damage", lambda: "CRC" in obstacles(node, "log"))
        assert spend(topic.node(servers, *kafka_settings("check.crcs=false")).ready(), "u1") == [9132]
        wait_for_records(node, 1)
        segment.seek(at)
        segment.write(b"1")
    assert spend(node.ready(), "u1") == [1132]
    until("the obstacle ends", lambda: not obstacles(node, "log"))


def test_client_logs_and_statistics_do_not_fill_memory(servers, broker):
    node = Topic(broker, 16).node(servers, *kafka_settings("debug=all", "statistics.interval.ms=10")).ready()
    kilobytes = []
    for _ in range(4):
        time.sleep(5)
        kilobytes.append(int(re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]))
    # A queue that is not served grows by megabytes in every interval.
    assert min(after - before for before, after in itertools.pairwise(kilobytes)) < 1000, kilobytes


def test_doctor_knows_the_older_bound_of_timestamps(servers, broker):
    topic, proxy = Topic(broker, config=UNBOUNDED), KafkaProxy(servers, broker)
    doctor = ["doctor", *topic.flags(servers, proxy.address), "--data", servers.path("data")]
    assert "accepts any future time" in featuregrid(*doctor, check=False).stderr
    proxy.renamed_settings = {"delete.retention.ms": "message.timestamp.difference.max.ms"}
    warnings = featuregrid(*doctor, check=False).stderr
    assert "accepts any future time" not in warnings and "cannot read the settings" not in warnings, warnings


def test_status_counts_records_behind_an_open_transaction(servers, broker):
    topic = Topic(broker)
    producer = Producer(topic.client | {"transactional.id": topic.name, "transaction.timeout.ms": 600_000})
    producer.init_transactions(120)
    producer.begin_transaction()
    producer.produce(topic.name, payment("u1"))
    producer.flush(120)
    topic.produce([payment("u2")] * 19)
    node = topic.node(servers).ready()
    until("status names them", lambda: "20 records behind an open transaction" in node.command("status").stdout)
    producer.commit_transaction(120)
    wait_for_records(node, 20)
    until("none is left", lambda: node.total("behind_transaction") == 0)


def test_dropped_offsets_are_committed_again_without_new_records(servers, broker):
    topic = Topic(broker)
    topic.produce([payment("u1")] * 3)
    admin, group = topic.admin(), f"featuregrid-{topic.name}"
    topic.node(servers).ready().command("snapshot", "wait")

    def is_committed():
        listed = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group]
        return not listed.exception() and [it.offset for it in listed.result().topic_partitions] == [3]

    until("the offsets are committed", is_committed)
    admin.delete_consumer_groups([group])[group].result()
    until("they are committed again", is_committed)
