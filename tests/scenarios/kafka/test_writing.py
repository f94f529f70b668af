"""Appends, dead letters and access rules of Kafka."""

import time

import grpc
from confluent_kafka.admin import AclBinding

from kafka_proxy import KafkaProxy
from kafka_topics import (
    BAD,
    UNBOUNDED,
    Topic,
    kafka_settings,
    millis,
    obstacles,
    origins,
    payment,
    spend,
    wait_for_records,
)
from servers import until


def restricted_node(servers, topic, *flags, password="grid-secret"):
    """A node that signs in as `grid`."""
    tls = kafka_settings("security.protocol=SASL_SSL", f"ssl.ca.location={topic.kafka.folder}/secure/ca.pem")
    sasl = kafka_settings("sasl.mechanism=SCRAM-SHA-512", "sasl.username=grid", f"sasl.password={password}")
    return topic.node(servers, *tls, *sasl, *flags, brokers=topic.kafka.secure_address)


def allow(topic, *operations):
    admin = topic.admin()
    rules = [AclBinding("TOPIC", topic.name, "LITERAL", "User:grid", "*", it, "ALLOW") for it in operations]
    for created in admin.create_acls(rules).values():
        created.result()


def push(node, seconds=60):
    """Pushes a payment of u1, and returns gRPC's status with its message."""
    event = payment("u1").encode()
    with grpc.insecure_channel(node.address) as channel:
        try:
            channel.unary_unary("/featuregrid.v1.FeatureGrid/Push")(
                b"\x0a\x08payments\x12" + bytes([len(event)]) + event, timeout=seconds
            )
            return "OK"
        except grpc.RpcError as error:
            return f"{error.code().name}: {error.details()}"


def test_dead_letters_may_be_undated_dated_ahead_or_too_large(servers, broker):
    topic, dead = Topic(broker, config=UNBOUNDED), Topic(broker, config={"max.message.bytes": "10000"})
    ahead = millis(7200)
    topic.produce([BAD], timestamp=-1)
    topic.produce(
        [{"value": BAD, "timestamp": ahead}, BAD * 2000, {"value": BAD, "key": "k" * 20000}, BAD, payment("u1")]
    )
    node = topic.node(servers, "--dead-letters", dead.name).ready()
    assert spend(node, "u1") == [1] and len(dead.records()) == 5
    listed = sorted(node.json("dlq", "ls"), key=lambda it: it["offset"])
    assert [it["payload"] for it in listed] == [BAD, BAD, None, None, BAD], listed
    assert listed[1]["timestamp"].startswith(time.strftime("%FT%T", time.gmtime(ahead // 1000))), listed


def test_dead_letters_and_starting_nodes_wait_for_absent_brokers(servers, broker):
    topic, dead, proxy = Topic(broker), Topic(broker), KafkaProxy(servers, broker)
    node = topic.node(
        servers, "--dead-letters", dead.name, *kafka_settings("message.timeout.ms=5000"), brokers=proxy.address
    ).ready()
    proxy.loses_appends = True
    topic.produce([BAD, payment("u1")])
    until("the dead letter is on its way", lambda: proxy.lost_appends)
    broker("kill")
    try:
        proxy.loses_appends = False
        starting, stopped = topic.node(servers), topic.node(servers)
        until("status names the outage", lambda: obstacles(node, "dead_letters") and obstacles(node, "log"))
        until(
            "the new nodes name it",
            lambda: all("Connection refused" in it.http("/readyz")[1] for it in (starting, stopped)),
        )
        assert spend(node, "u1") == [None] and stopped.stop() == 0
    finally:
        broker("restart")
    wait_for_records(node, 2)
    assert spend(node, "u1") == spend(starting.ready(), "u1") == [1] and origins(dead) == {(0, 0)}


def test_producer_is_replaced_after_a_fatal_error(servers, broker):
    proxy = KafkaProxy(servers, broker)
    node = Topic(broker).node(servers, brokers=proxy.address).ready()
    assert push(node) == "OK"
    proxy.fail_next_producer()
    assert (reply := push(node)).startswith("DEADLINE_EXCEEDED: the event may be in the log"), reply
    assert obstacles(node, "append")
    assert push(node) == "OK" and not obstacles(node, "append")


def test_no_client_creates_a_deleted_topic_again(servers, broker):
    topic = Topic(broker)
    node = topic.node(servers, *kafka_settings("topic.metadata.refresh.interval.ms=500")).ready()
    assert push(node) == "OK"
    topic.delete()
    time.sleep(5)
    assert not topic.exists()
    assert (reply := push(node)).startswith("UNAVAILABLE: the event was not appended"), reply


def test_existing_dead_letter_topic_needs_no_right_to_create_topics(servers, broker):
    topic, dead = Topic(broker), Topic(broker)
    allow(topic, "READ")
    allow(dead, "WRITE")
    topic.produce([BAD])
    restricted_node(servers, topic, "--dead-letters", dead.name).ready()
    assert origins(dead) == {(0, 0)}


def test_append_of_unknown_outcome_says_that_the_event_may_be_in_the_log(servers, broker):
    proxy = KafkaProxy(servers, broker)
    env = {"FEATUREGRID_LOG": "featuregrid_server::ingest::kafka=debug"}
    node = Topic(broker).node(servers, *kafka_settings("debug=conf"), brokers=proxy.address, env=env).ready()
    assert push(node) == "OK"
    proxy.loses_acknowledgements = True
    assert (reply := push(node, None)).startswith("DEADLINE_EXCEEDED: the event may be in the log"), reply
    proxy.loses_acknowledgements = False
    proxy.disconnect()
    assert push(node) == "OK"
    until("each event counts one time", lambda: spend(node, "u1") == [3])
    assert "message.timeout.ms = 100000" in node.log()


def test_missing_right_wrong_password_and_wrong_protocol_are_named(servers, broker):
    topic = Topic(broker)
    topic.produce([payment("u1")])
    wrong_password = restricted_node(servers, topic, password="wrong")
    wrong_protocol = topic.node(servers, brokers=broker.secure_address)
    # A commit waits this long for the coordinator of the group.
    node = restricted_node(servers, topic, *kafka_settings("session.timeout.ms=6000"))
    until("the right to describe is named", lambda: "TopicAuthorizationFailed" in node.http("/readyz")[1])
    allow(topic, "DESCRIBE")
    until("the right to read is named", lambda: "Topic authorization failed" in obstacles(node, "log"))
    allow(topic, "READ")
    # The node may be ready already, and refuses the reads of this source until it has caught up.
    until("the source is read", lambda: not obstacles(node.ready(), "log") and node.total("records") == 1)
    assert spend(node, "u1") == [1]
    until("the password is named", lambda: "SASL authentication error" in wrong_password.http("/readyz")[1])
    until("the protocol is named", lambda: "security.protocol" in wrong_protocol.http("/readyz")[1])
    wrong_password.kill()
    wrong_protocol.kill()
    assert "allow this user to read the group" in (
        reason := until("a commit fails", lambda: obstacles(node, "offset_commit"))
    ), reason
    assert not obstacles(node, "log")


def test_reply_to_a_push_includes_an_event_acknowledged_without_its_offset(servers, broker):
    topic, proxy = Topic(broker), KafkaProxy(servers, broker)
    topic.produce([payment("u1")] * 5)
    node = topic.node(servers, brokers=proxy.address).ready()
    assert push(node) == "OK"
    proxy.append_replies.append((0, -1))
    (reply,) = node.json("push", "payments", payment("u1", seconds_ahead=0), "--features", "spend")
    assert (reply["offset"], *reply["after"].values()) == (6, 7) and not proxy.append_replies, reply


def test_clients_connect_again_after_metadata_without_brokers(servers, broker):
    """A fenced broker sends that. librdkafka's own recovery fails only in a race, so it is turned off."""
    topic, proxy = Topic(broker), KafkaProxy(servers, broker)
    settings = kafka_settings("metadata.recovery.strategy=none", "topic.metadata.refresh.interval.ms=500")
    node = topic.node(servers, *settings, brokers=proxy.address).ready()
    assert push(node) == "OK"
    proxy.lists_no_brokers = True
    until("the clients have lost the broker", lambda: "brokers are down" in node.log() and obstacles(node, "log"))
    proxy.lists_no_brokers = False
    topic.produce([payment("u1")])
    wait_for_records(node, 2)
    until("a push succeeds", lambda: push(node) == "OK")
