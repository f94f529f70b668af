"""Partitions whose events are more than `slack` behind those of the others."""

import json

from kafka_topics import Topic, millis
from mock_http import serve
from one_view import definitions, sink, start_node
from servers import until


def test_start_does_not_wait_for_a_healthy_sink(servers, kafka):
    topic, store = Topic(kafka, 2, name="s"), servers.path("store")

    def pay(partition, seconds_ago):
        topic.produce([json.dumps({"user": "u1", "amount": 1, "at": millis(-seconds_ago)})], partition=partition)

    def positions():
        return [it.read_bytes() for it in store.glob("sink*/**/*") if it.is_file()]

    # Ingest never gives up on this sink, so a start that waits for it hangs.
    out = {"trigger": "event", "features": ["v"], "http": {"connection": "hook"}, "behind": "pause"}
    text = definitions({"n": {"count": True, "window": "lifetime"}}, sinks={"out": out}, event_timestamp="at")
    flags = ["--brokers", kafka.address, "--store", f"file://{store}", "--snapshot-interval", "1h"]
    node = start_node(servers, text, *flags, connections={"hook": {"url": serve(servers, lambda *_: (200, {}, b""))}})
    node.ready()
    for sent, (partition, seconds_ago) in enumerate([(0, 90_000), (1, 3), (1, 2)], 1):
        before = positions()
        pay(partition, seconds_ago)
        until("the position is stored", lambda: sink(node, "out")["sent"] == sent and positions() != before)  # noqa: B023
    node.kill()
    pay(0, 89_999)
    assert node.start().ready().online_features(["v:n"], {"user": ["u1"]}) == [[4]]
