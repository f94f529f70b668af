"""Avro, Protobuf and JSON Schema from Confluent's client, with a real schema registry."""

import time

from forms import sizes
from schema_topics import VERSIONS, OrderTopics
from servers import until


def start_node(servers, topics, registry=None):
    return servers.node(*topics.flags, "--schema-registry", (registry or topics.registry).address).ready()


def all_serializers(topics):
    return [topics.serializer(name, version) for name in topics.formats for version in VERSIONS]


@sizes("records", 9_000, soak=300_000)
def test_three_interleaved_versions_of_each_format_are_read(servers, records):
    topics = OrderTopics(servers, ["avro", "protobuf", "json"])
    node = start_node(servers, topics)
    topics.write(all_serializers(topics), records)
    node.digest()
    assert node.total("routed") == records and len(topics.ids) == 9
    assert topics.expected and topics.differing(node) == 0


def test_records_wait_for_a_frozen_registry_while_reads_continue(servers, report):
    topics = OrderTopics(servers, ["avro", "protobuf"])
    node = start_node(servers, topics)
    new, *old = [topics.serializer(name, version) for name in topics.formats for version in reversed(VERSIONS)]
    topics.write(old, 6_000)
    node.digest()

    topics.registry("pause")
    topics.write([new, *old], 6_000)
    node.kill()
    node.start().ready()
    until("status names the schema", lambda: f"waiting for schema {new[1]} " in node.command("status").stdout)

    def read_both():
        assert all(topics.read(node, name) for name in topics.formats)

    # Longer than the timeout of a request to the registry.
    for _ in range(30):
        read_both()
        time.sleep(0.2)
    assert node.total("records") < topics.written, "no record waits"

    topics.registry("resume")
    resumed = time.monotonic()
    until("all records are read", lambda: read_both() or node.total("records") == topics.written)
    report(recovery_seconds=round(time.monotonic() - resumed, 2))
    assert topics.differing(node) == node.total("dead_lettered") == 0


def test_another_registry_with_the_same_ids_changes_no_value_and_is_named(servers):
    topics = OrderTopics(servers, ["avro", "protobuf"])
    node = start_node(servers, topics)
    topics.write(all_serializers(topics), 12_000)
    before = node.digest()
    node.kill()

    topics.registry("stop")
    other = servers.service("tests/servers/registry/server")
    reused = {topics.serializer(name, version, other)[1] for name in topics.formats for version in (2, 3, 1)}
    assert reused == topics.ids, "the new registry assigns other ids"
    node = start_node(servers, topics, other)
    assert node.digest() == before and topics.differing(node) == 0
    until("the schemas are compared", lambda: len(node.status()["schema_conflicts"]) == len(reused))
    status = node.command("status").stdout
    assert all(f"schema {schema}: CONFLICT" in status for schema in reused)
    assert node.status()["recovery"]["replayed_records"] == topics.written
