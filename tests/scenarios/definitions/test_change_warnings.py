"""Every way of applying definitions shows the warnings that the change introduces, and shows them once."""

import json

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from kafka_topics import millis
from servers import WAIT, featuregrid, until

RISKS = ("REPLICA IDENTITY FULL", "unavailable.value.placeholder")


def definitions(*topics):
    fields = {
        "id": {"from": "key", "type": "text"},
        "title": {"path": "title", "type": "text"},
        "taste": {"path": "taste", "type": "vector(3)"},
    }
    table = {"entity": "item", "format": "json", "fields": fields}
    tables = {topic: table | {"kafka": {"topic": topic}} for topic in topics}
    document = {"project": "shop", "entities": {"item": {"join_keys": ["id"]}}, "tables": tables}
    return json.dumps(document)


def risks_of(topic, output):
    return [risk for line in output.splitlines() if f"topic `{topic}`" in line for risk in RISKS if risk in line]


@pytest.mark.quick
def test_first_start_restart_and_apply_each_warn_about_the_new_topic(servers):
    file = servers.write("definitions.yaml", definitions("first"))
    node = servers.node("--definitions", file, "--ranges", 2).ready()
    assert sorted(risks_of("first", node.log())) == sorted(RISKS)

    node.stop()
    file.write_text(definitions("first", "second"))
    node.start()
    node.ready()
    assert sorted(risks_of("second", node.log())) == sorted(RISKS)

    file.write_text(definitions("first", "second", "third"))
    applied = node.command("apply", file, *WAIT)
    said = applied.stdout + applied.stderr
    assert sorted(risks_of("third", said)) == sorted(RISKS)
    assert risks_of("first", said) == []


def test_removed_table_does_not_silence_the_warnings_about_its_topic(servers):
    file = servers.write("definitions.yaml", definitions("first", "second"))
    node = servers.node("--definitions", file, "--ranges", 2).ready()
    node.command("apply", servers.write("without.yaml", definitions("first")), "--yes", *WAIT)

    planned = node.command("plan", file, check=False)
    assert sorted(risks_of("second", planned.stdout + planned.stderr)) == sorted(RISKS)


EVENTS = """
project: shop
entities: { document: { join_keys: [id] } }
sources:
  changes:
    kafka: { topic: documents }
    format: json
    event_timestamp: ts
    fields: { id: id, body: { path: body, type: text } }
feature_views:
  latest: { entity: document, source: changes, features: { body: { last: body, window: lifetime } } }
"""


def test_placeholder_in_an_event_is_reported_by_the_node_and_offline(servers):
    file = servers.write("definitions.yaml", EVENTS)
    events = [{"id": "d1", "ts": millis(), "body": body} for body in ("a", "b", "__debezium_unavailable_value")]
    node = servers.node("--definitions", file, "--ranges", 2).ready()

    def problems():
        return str(node.status()["input_problems"])

    for event in events:
        assert "REPLICA IDENTITY FULL" not in problems()
        node.command("push", "changes", json.dumps(event))
    until("the status names the placeholder", lambda: "REPLICA IDENTITY FULL" in problems())

    spine = servers.write_lines("spine.jsonl", [{"id": "d1", "as_of": "2100-01-01T00:00:00Z"}])
    pq.write_table(pa.Table.from_pylist(events), columns := servers.path("events.parquet"))
    for events_file in (servers.write_lines("events.jsonl", events), columns):
        assert "REPLICA IDENTITY FULL" in featuregrid("eval", file, "--events", events_file, "--spine", spine).stderr
