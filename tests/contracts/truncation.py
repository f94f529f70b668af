"""A node has read 100 records. While it is frozen, the log loses the last 50 and gets 80 others."""

import signal

from kafka_topics import Topic, halted, payment, spend
from servers import Servers, until


def cut_and_refill(servers, kafka):
    topic = Topic(kafka, 2)
    for _ in range(2):
        topic.produce([payment("old")] * 50, partition=0)
    node = topic.node(servers).ready()
    assert spend(node, "old") == [100]
    node.process.send_signal(signal.SIGSTOP)
    topic.cut(50)
    topic.produce([payment("new")] * 80, partition=0)
    node.process.send_signal(signal.SIGCONT)
    reason = until("the partition halts", lambda: halted(node))
    topic.produce([payment("other")] * 7, partition=1)
    others = until("the other partition is read", lambda: spend(node, "other") == [7])
    assert spend(node, "old", "new") == [100, None], "records of the new log were applied"
    return {"halted": "truncated" if "was truncated" in reason else reason, "other_partitions_read": others, "reason": reason}


def main():
    with Servers() as servers:
        return cut_and_refill(servers, servers.kafka())
