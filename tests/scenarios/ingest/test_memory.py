"""The memory of a node under a backlog."""

import re

from kafka_topics import obstacles
from servers import until
from user_backlog import UserBacklog


def test_node_names_the_limit_that_it_needs_and_keeps_answering(servers, kafka):
    backlog = UserBacklog(kafka, 400_000)
    flags = ["--definitions", servers.write("definitions.yaml", backlog.definitions), "--brokers", kafka.address]
    node = servers.node(*flags, "--ranges", 16, "--memory-limit", "128MiB", "--disk-budget", "off")
    reason = until("ingest pauses", lambda: obstacles(node, "memory"))
    needed = int(re.search(r"from 128MiB to at least (\d+)MiB", reason)[1])
    memory = node.status()["memory"]
    assert needed > 128 and memory["needed_bytes"] > memory["limit_bytes"] == 128 << 20
    assert memory["bytes"]["entities"] > memory["bytes"]["index"] > 0
    assert node.metric("featuregrid_memory_needed_bytes") > 128 << 20
    assert "the smallest supported limit is 256MiB" in node.log()
    assert re.search(r"^memory \d+ of 128 MiB: entities \d+", node.command("status").stdout, re.MULTILINE)
