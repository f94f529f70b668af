"""registry_replaced [RECORDS]: a node reads its topics again while another registry has other schemas for the same ids."""

from schema_topics import VERSIONS, OrderTopics, digest
from servers import Servers, until


def main(records=12_000):
    with Servers() as servers:
        topics = OrderTopics(servers, ["avro", "protobuf"])
        node = servers.node(*topics.flags, "--schema-registry", topics.registry.address).ready()
        topics.write([topics.serializer(name, version) for name in topics.formats for version in VERSIONS], int(records))
        before = digest(node)
        node.kill()

        topics.registry("stop")
        other = servers.service("tests/registry/server")
        reused = {topics.serializer(name, version, other)[1] for name in topics.formats for version in (2, 3, 1)}
        assert reused == topics.ids, "the new registry assigns other ids"
        node = servers.node(*topics.flags, "--schema-registry", other.address).ready()
        same_digest = digest(node) == before and topics.differing(node) == 0
        until("the schemas are compared", lambda: len(node.json("status")[0]["schema_conflicts"]) == len(reused))
        status = node.command("status").stdout
        replayed = node.json("status")[0]["recovery"]["replayed_records"]
        assert replayed == topics.written, f"{replayed} of {topics.written} records were read again"
        return {"same_digest": same_digest, "conflict_named": all(f"schema {id}: CONFLICT" in status for id in reused), "replayed": replayed}
