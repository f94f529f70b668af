"""Findings about reading from Kafka."""

import re
import signal
import time
from pathlib import Path

from confluent_kafka import ConsumerGroupTopicPartitions, Producer

from kafka_proxy import KafkaProxy
from kafka_shared import UNBOUNDED, broker, settings
from kafka_topics import Topic, halted, obstacles, payment, spend, total, wait_for_records
from servers import featuregrid, until
from truncation import cut_and_refill

NOT_STORED = "the last record is not stored: a restarted node, or one that takes over reading, does not notice it"


def kafka_1(servers):
    """A log that was cut and refilled halts its partition."""
    assert cut_and_refill(servers, broker())["halted"] == "truncated"
    return NOT_STORED


def kafka_2(servers):
    """An undated record is a dead letter with `undated: reject`, and a warning without."""
    topic = Topic(broker())
    topic.produce([payment("u1", seconds_ahead=10**9)], timestamp=-1)
    topic.produce([payment("u1")] * 5)
    for source in ["undated: reject", "reading: 2"]:
        node = topic.node(servers, source=source).ready()
        assert spend(node, "u1") == [5]
        assert [it["reason"] for it in node.json("dlq", "ls")] == ["undated"]
    node = topic.node(servers).ready()
    assert total(node, "late") == 5 and node.log().count("undated: reject") == 1


def kafka_5(servers):
    """A topic id of zero is no other topic."""
    topic, proxy = Topic(broker()), KafkaProxy(servers, broker())
    node = topic.node(servers, brokers=proxy.address).ready()
    for count, shown in enumerate([True, False, True], 1):
        proxy.show_topic_ids(shown)
        topic.produce([payment("u1")])
        until("the record is read", lambda: halted(node) or spend(node, "u1") == [count])
        assert not halted(node), halted(node)


def kafka_6(servers):
    """A re-created topic halts its partitions also without topic ids."""
    topic, proxy = Topic(broker()), KafkaProxy(servers, broker())
    proxy.show_topic_ids(False)
    topic.produce([payment("u1")] * 5)
    node = topic.node(servers, brokers=proxy.address).ready()
    node.process.send_signal(signal.SIGSTOP)
    time.sleep(1)  # the broker answers the last fetch before the topic is deleted
    topic.delete()
    Topic(broker(), name=topic.name).produce([payment("u2")] * 20)
    node.process.send_signal(signal.SIGCONT)
    until("the node reacts", lambda: halted(node) or total(node, "records") > 5)
    assert "another record" in halted(node) and spend(node, "u1", "u2") == [5, None], halted(node)
    return NOT_STORED


def kafka_11(servers):
    """A damaged batch is neither applied nor skipped."""
    topic = Topic(broker())
    for amount in [1, 1111, 20]:
        topic.produce([payment("u1", amount)])
    with open(topic.segment(), "r+b", buffering=0) as segment:
        at = segment.read().index(b" 1111,") + 1
        segment.seek(at)
        segment.write(b"9")
        node = topic.node(servers)
        until("status names the damage", lambda: "CRC" in obstacles(node, "log"))
        assert spend(topic.node(servers, *settings("check.crcs=false")).ready(), "u1") == [9132]
        wait_for_records(node, 1)
        segment.seek(at)
        segment.write(b"1")
    assert spend(node.ready(), "u1") == [1132]
    until("the obstacle ends", lambda: not obstacles(node, "log"))


def kafka_14(servers):
    """Log lines and statistics of all clients are taken from their queues."""
    node = Topic(broker(), 16).node(servers, *settings("debug=all", "statistics.interval.ms=10")).ready()
    kilobytes = []
    for _ in range(4):
        time.sleep(5)
        kilobytes.append(int(re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]))
    # A queue that is not served grows by megabytes in every interval.
    assert min(after - before for before, after in zip(kilobytes, kilobytes[1:])) < 1000, kilobytes


def kafka_15(servers):
    """The older bound of timestamps counts beside the newer one."""
    topic, proxy = Topic(broker(), config=UNBOUNDED), KafkaProxy(servers, broker())
    doctor = ["doctor", *topic.flags(servers, proxy.address), "--data", servers.path("data")]
    assert "accepts any future time" in featuregrid(*doctor, check=False).stderr
    proxy.renamed_settings = {"delete.retention.ms": "message.timestamp.difference.max.ms"}
    warnings = featuregrid(*doctor, check=False).stderr
    assert "accepts any future time" not in warnings and "cannot read the settings" not in warnings, warnings


def kafka_17(servers):
    """`status` counts the records behind an open transaction."""
    topic = Topic(broker())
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
    until("none is left", lambda: total(node, "behind_transaction") == 0)


def kafka_18(servers):
    """Offsets that Kafka has dropped are committed again without new records."""
    topic = Topic(broker())
    topic.produce([payment("u1")] * 3)
    admin, group = topic.admin(), f"featuregrid-{topic.name}"
    topic.node(servers).ready().command("snapshot", "wait")

    def is_committed():
        listed = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group]
        return not listed.exception() and [it.offset for it in listed.result().topic_partitions] == [3]

    until("the offsets are committed", is_committed)
    admin.delete_consumer_groups([group])[group].result()
    until("they are committed again", is_committed)
