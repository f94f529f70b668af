"""Every way of applying definitions shows the warnings that the change introduces, and shows them once."""

import json

import pytest

from servers import WAIT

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
