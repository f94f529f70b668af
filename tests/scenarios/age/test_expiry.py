"""Every replica frees its expired entities, in memory and on disk."""

import json
import os
import statistics
import time
from contextlib import suppress
from pathlib import Path

import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic
from servers import until

DEFINITIONS = """project: shop
entities: { session: { join_keys: [session] } }
sources:
  clicks: { kafka: { topic: clicks }, format: json, fields: { session: session }, event_timestamp: ts }
  quiet: { kafka: { topic: quiet }, format: json, fields: { session: session }, event_timestamp: ts }
feature_views:
  clicked: { entity: session, source: clicks, features: { clicks: { count: true, window: 1h } } }
  seen: { entity: session, source: quiet, features: { visits: { count: true, window: 1h } } }
"""
KEYS = 3000
GENERATION_SECONDS = 3 * 3600


def event(session, seconds):
    return json.dumps({"session": session, "ts": seconds * 1000})


def eviction_file_bytes(node):
    """The files are unlinked, so only the node's descriptors lead to them."""
    total = 0
    for descriptor in Path(f"/proc/{node.process.pid}/fd").iterdir():
        with suppress(OSError):
            if "/passive-" in os.readlink(descriptor):
                total += descriptor.stat().st_blocks * 512
    return total


def settled_sizes(nodes, records, keys):
    """Waits until the nodes have read the records, and hold only the live keys."""

    def statuses():
        found = [node.status() for node in nodes]
        have_read = all(sum(partition["records"] for partition in status["partitions"]) == records for status in found)
        return have_read and sum(status["keys"] for status in found) == keys and found

    found = until("only live keys are left", statuses, 120)
    return {
        "memory": sum(status["state_bytes"] for status in found),
        "index": sum(status["memory"]["bytes"]["index"] for status in found),
        "evicted": sum(status["passivated_bytes"] for status in found),
        "files": sum(map(eviction_file_bytes, nodes)),
    }


@pytest.mark.parametrize(
    "size, budget, generations",
    [(2, "640KiB", 30), (1, "640KiB", 30), (2, "1GiB", 9)],
    ids=["evicting replicas", "evicting owner", "resident replicas"],
)
def test_short_lived_keys_leave_memory_and_disk_flat(servers, kafka, report, size, budget, generations):
    clicks, quiet = Topic(kafka, name="clicks"), Topic(kafka, name="quiet")
    flags = ["--definitions", servers.write("definitions.yaml", DEFINITIONS), "--brokers", kafka.address]
    flags += ["--store", f"file://{servers.path('store')}", "--history-every", "off", "--snapshot-interval", "2s"]
    cluster = Cluster(servers, *flags, "--ranges", 4, "--shards", 1, "--memory-budget", budget, size=size)
    balanced(cluster)
    first = int(time.time()) - generations * GENERATION_SECONDS
    # The clock of its own source does not advance, so this key must outlive all generations.
    quiet.produce([event("idle", first)])

    sizes = []
    for generation in range(generations):
        clicks.produce(event(f"{generation:02}-{key}", first + generation * GENERATION_SECONDS) for key in range(KEYS))
        sizes.append(settled_sizes(cluster, records=(generation + 1) * KEYS + 1, keys=size * (KEYS + 1)))

    # Eviction takes about six generations to warm up, and a single sample depends on when it last ran. A steady leak
    # would make the late sizes 2.5 times the early ones.
    third = generations // 3
    early = {name: max(row[name] for row in sizes[:third]) for name in sizes[0]}
    late = {name: statistics.median_high(row[name] for row in sizes[-third:]) for name in early}
    report(early=early, late=late)
    assert all(late[name] <= 1.5 * early[name] for name in early), sizes
    assert (late["evicted"] > 0) == (budget != "1GiB")

    [digest] = {node.digest() for node in cluster}
    cluster.restart(cluster[0])
    assert cluster[0].digest() == digest
    as_of = time.strftime("%FT%TZ", time.gmtime(first + 60))
    assert cluster[-1].json("get", "seen", "session=idle", "--as-of", as_of)[0]["features"] == {"visits": 1}
