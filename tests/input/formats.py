"""formats [RECORDS]: Avro, Protobuf and JSON Schema from Confluent's client, three versions of each, interleaved."""

from schema_topics import VERSIONS, OrderTopics, digest, total
from servers import Servers


def main(records=300_000):
    with Servers() as servers:
        topics = OrderTopics(servers, ["avro", "protobuf", "json"])
        node = servers.node(*topics.flags, "--schema-registry", topics.registry.address).ready()
        topics.write([topics.serializer(name, version) for name in topics.formats for version in VERSIONS], int(records))
        digest(node)
        return {"records": total(node, "routed"), "schemas": len(topics.ids), "differing": topics.differing(node), "values": len(topics.expected)}
