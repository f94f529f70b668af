"""The lookup of a sink sees the rows that came before its event, or names the table and the cause."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial

from confluent_kafka import Producer

from file_tables import HEAD, VALUE, FileTable, hours, table
from kafka_proxy import KafkaProxy
from kafka_topics import Topic
from servers import WAIT, until
from shop_tables import state

OF_TOPIC = (
    HEAD + f"tables: {{ t: {{ entity: e, kafka: {{ topic: t }}, format: json, fields: {{ k: k, {VALUE} }} }} }}\n"
)


def sink(destination):
    return f"sinks: {{ enrich: {{ trigger: event, features: [seen, t], {destination} }} }}\n"


def skipped(node):
    def reasons():
        listed = node.command("dlq", "ls", "--sink", "enrich").stdout
        return "skipped" in listed and listed

    return until("the event is skipped", reasons)


def test_event_sees_the_row_that_was_written_just_before_it(servers, kafka):
    events, rows, enriched = (Topic(kafka, name=name) for name in ("s", "t", "enriched"))
    definitions = servers.write("definitions.yaml", OF_TOPIC + sink("kafka: { topic: enriched }"))
    node = servers.node("--definitions", definitions, "--brokers", kafka.address, "--ranges", 2).ready()
    node.command("tables", "sync", "t", *WAIT)
    for value in range(10):
        rows.produce([json.dumps({"k": f"u{value % 3}", "v": value})])
        events.produce([json.dumps({"k": f"u{value % 3}", "ts": datetime.now(UTC).isoformat()})])
        until("the event is sent", lambda count=value: len(enriched.records()) > count)
    assert [json.loads(record.value())["v"] for record in enriched.records()] == list(range(10))

    rows.delete()
    until("the table waits", lambda: state(node, "t")[0] == "waiting")
    events.produce([json.dumps({"k": "u1", "ts": hours(0)})])
    assert "table `t` did not get the records of its topic in time, because it is waiting" in skipped(node)
    assert len(enriched.records()) == 10


def test_lookups_stay_right_through_changes_a_split_and_a_kill(servers, kafka):
    events, rows, enriched = (Topic(kafka, name=name) for name in ("s", "t", "enriched"))
    text = OF_TOPIC + sink("kafka: { topic: enriched, delivery: exactly_once }").replace("seen, t", 'seen, "t:v"')
    flags = ["--definitions", servers.write("definitions.yaml", text), "--brokers", kafka.address, "--ranges", 2]
    node = servers.node(*flags, "--store", f"file://{servers.path('store')}").ready()
    node.command("tables", "sync", "t", *WAIT)
    producer = Producer(rows.client | {"linger.ms": 0})
    wanted = []

    def send(topic, **payload):
        producer.produce(topic.name, json.dumps(payload))
        assert producer.flush(300) == 0
        # Timestamps of records have milliseconds.
        time.sleep(0.002)

    def while_writing(action):
        """No key has more versions than a table keeps."""
        with ThreadPoolExecutor() as pool:
            running = pool.submit(action)
            while not running.done():
                key = f"u{len(wanted) // 4}"
                send(rows, k=key, v=len(wanted))
                send(events, k=key, ts=datetime.now(UTC).isoformat())
                wanted.append(len(wanted))
                time.sleep(0.05)
            running.result()
        until("the events are sent", lambda: len(enriched.records()) >= len(wanted))

    def restart():
        node.kill()
        node.start().ready()

    with_field = text.replace(VALUE, f"{VALUE}, w: {{ expr: v * 2 }}")
    for changed in (with_field, with_field.replace("window: 1d } }", "window: 1d }, m: { count: true, window: 1h } }")):
        while_writing(partial(node.command, "apply", servers.write("changed.yaml", changed), *WAIT))
    while_writing(partial(node.command, "tables", "sync", "t", "--compare", *WAIT))
    while_writing(partial(node.command, "ranges", "split", "--to", 4, *WAIT))
    while_writing(restart)
    assert sorted(json.loads(record.value())["v"] for record in enriched.records()) == wanted


def test_event_beyond_keep_names_the_table(servers):
    t = FileTable(servers, {"t": "k,v\nu2,1\n"})
    t.sync()
    t.apply(table() + sink("parquet: { every: 5s }"))
    t.node.command("push", "s", json.dumps({"k": "u1", "ts": hours(-8)}))
    reason = skipped(t.node)
    assert "table `t`" in reason and "`keep` is 6h" in reason and "slack" not in reason


def test_table_waits_for_the_settings_of_its_topic(servers, kafka):
    Topic(kafka, name="s")
    Topic(kafka, name="t").produce(['{"k": "u1", "v": 1}'])
    proxy = KafkaProxy(servers, kafka)
    proxy.loses_settings = True
    node = servers.node("--definitions", servers.write("definitions.yaml", OF_TOPIC), "--brokers", proxy.address)
    node.ready()
    until("the table waits", lambda: "the settings of topic `t`" in state(node, "t")[1])
    proxy.loses_settings = False
    assert node.json("tables", "sync", "t", *WAIT)[0]["tables"][0]["last_load"]["loaded"] == 1
