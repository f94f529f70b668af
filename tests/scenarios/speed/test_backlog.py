"""A backlog of few events over a long time, with and without a sink."""

import json
import time

from forms import sizes
from kafka_topics import DEFINITIONS, Topic, obstacles, payment
from servers import until

SINK = "sinks:\n  out: {{ trigger: event, features: [spend], kafka: {{ topic: {topic} }} }}\n"
SECONDS = 2 * 86_400


def seconds_until_applied(servers, source, events, sinks):
    """From the start of a node whose backlog these events are. Polls often, because the times are short."""
    definitions = servers.write("backlog.yaml", DEFINITIONS.format(topic=source.name, more="") + sinks)
    began = time.monotonic()
    node = servers.node("--definitions", definitions, "--brokers", source.kafka.address, "--ranges", 16)
    while node.http("/readyz")[0] != 200 or node.total("records") < events:
        assert node.is_alive(), node.log()
        time.sleep(0.01)
    return node, time.monotonic() - began


@sizes("events", 1000, soak=10_000)
def test_each_event_of_a_sparse_backlog_gets_the_values_of_its_time(servers, kafka, report, events):
    source, out = Topic(kafka), Topic(kafka)
    source.produce(payment("u1", seconds_ahead=SECONDS * (nth / events - 1)) for nth in range(events))
    node, without = seconds_until_applied(servers, source, events, "")
    node.kill()
    node, with_sink = seconds_until_applied(servers, source, events, SINK.format(topic=out.name))
    report(seconds_without_a_sink=round(without, 2), seconds_with_a_sink=round(with_sink, 2))
    until("all records are sent", lambda: sum(out.ends()) >= events)
    assert [json.loads(it.value())["spend_lifetime"] for it in out.records()] == list(range(1, events + 1))


def test_starting_node_names_the_sink_that_holds_its_backlog(servers, kafka):
    source = Topic(kafka)
    source.produce(payment("u1", seconds_ahead=-3600 * hours) for hours in range(10, 0, -1))
    # The sink cannot commit before its topic exists, so the backlog waits for as long as the test needs.
    topic = f"{source.name}-out"
    sinks = SINK.format(topic=f"{topic}, delivery: exactly_once").replace("trigger:", "behind: pause, trigger:")
    definitions = servers.write("backlog.yaml", DEFINITIONS.format(topic=source.name, more="") + sinks)
    node = servers.node("--definitions", definitions, "--brokers", kafka.address, "--ranges", 2)

    until("the sink is named", lambda: "sink `out` to process the backlog" in node.http("/readyz")[1])
    Topic(kafka, name=topic)
    node.ready()
    until("the obstacle has ended", lambda: not obstacles(node, "sink"))
