"""The broker of three nodes is stopped or killed at random, under load."""

import random
import time

from clusters import Cluster, Load
from forms import sizes
from kafka_proxy import KafkaProxy
from kafka_topics import BAD, Topic, halted, origins
from servers import FRAUD, until


@sizes("restarts", 3, soak=50)
def test_values_and_dead_letters_survive_broker_restarts_and_fatal_producer_errors(servers, kafka, s3, restarts):
    chance = random.Random(7)
    proxy = KafkaProxy(servers, kafka)
    topic, dead = Topic(kafka, 4, name="payments"), Topic(kafka)
    flags = ["--definitions", FRAUD, "--brokers", proxy.address, "--dead-letters", dead.name, "--ranges", 16]
    nodes = Cluster(servers, *flags, "--store", s3.url)

    def fatal_errors():
        return sum(node.log().count("replacing the Kafka producer") for node in nodes)

    with Load(nodes, kafka, events=50, reads=10):
        # `load` outlasts an outage only after its first append.
        until("the load has appended", lambda: len(topic.records()) > 50)
        for _ in range(restarts):
            proxy.fail_next_producer()
            topic.produce([BAD], partition=chance.randrange(4))
            until("a producer has failed", fatal_errors)
            time.sleep(chance.uniform(0, 5))
            kafka(chance.choice(["kill", "stop"]))
            kafka("restart")
    assert not any(map(halted, nodes))
    bad = {(record.partition(), record.offset()) for record in topic.records() if record.value() == BAD.encode()}
    until("all dead letters are written", lambda: bad <= origins(dead))
