"""A read that another node refuses names that node's reason."""

import grpc
import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic
from raw_reads import entities, reader
from servers import PUSH, until


def test_read_ahead_of_the_log_is_refused_alike_by_the_holder_and_the_other_node(servers, kafka, s3):
    Topic(kafka, name="payments")
    flags = ["--definitions", PUSH, "--brokers", kafka.address, "--store", s3.url]
    cluster = Cluster(servers, *flags, "--ranges", 8, "--copies", 1, size=2)
    balanced(cluster)

    def refusal(node):
        with pytest.raises(grpc.RpcError) as refused:
            reader(node.address, timeout=3)(views=["spend"], entities=entities(["u1"]), at_least={"offsets": {0: 1}})
        return refused.value.details()

    # On a busy machine, a single refusal may still miss its deadline.
    for node in cluster:
        until(f"{node.name} names the offsets", lambda node=node: "the offsets of `at_least`" in refusal(node))
