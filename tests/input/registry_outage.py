"""registry_outage [RECORDS]: a node is killed and started while the registry is frozen and records need a new schema."""

import time

from schema_topics import VERSIONS, OrderTopics, digest, total
from servers import Servers, until


def main(records=6_000):
    with Servers() as servers:
        topics = OrderTopics(servers, ["avro", "protobuf"])
        node = servers.node(*topics.flags, "--schema-registry", topics.registry.address).ready()
        new, *old = [topics.serializer(name, version) for name in topics.formats for version in reversed(VERSIONS)]
        topics.write(old, int(records))
        digest(node)

        topics.registry("pause")
        topics.write([new, *old], int(records))
        node.kill()
        node.start().ready()
        waiting_named = f"waiting for schema {new[1]} " in node.command("status").stdout
        outcomes = []

        def read_both():
            for name in topics.formats:
                try:
                    outcomes.append(bool(topics.read(node, name)))
                except OSError:
                    outcomes.append(False)

        # Longer than the timeout of a request to the registry.
        for _ in range(30):
            read_both()
            time.sleep(0.2)
        assert total(node, "records") < topics.written, "no record waits"

        topics.registry("resume")
        resumed = time.monotonic()
        until("all records are read", lambda: read_both() or total(node, "records") == topics.written)
        recovery = {"differing": topics.differing(node), "recovery_seconds": round(time.monotonic() - resumed, 2)}
        reads = {"reads": len(outcomes), "failed_reads": outcomes.count(False)}
        return {"waiting_named": waiting_named, "dead_letters": total(node, "dead_lettered")} | reads | recovery
