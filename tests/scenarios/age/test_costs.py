"""The requests for a derived source depend on the nodes and not on its partitions, and `status` shows all of them."""

import json
import re
import time
from collections import Counter

import pytest

from clusters import Cluster, balanced, running
from kafka_topics import DEFINITIONS, Topic, millis
from past_payments import write_history
from servers import PROGRAM, WAIT, featuregrid, until

DERIVED = "\n  enriched: { from: payments, every: 200ms, with: { past: spend }, fields: { paid: amount, seen: past.spend_lifetime } }"
VIEW = "  totals: { entity: user, source: enriched, features: { paid: { sum: paid, windows: [lifetime] } } }\n"
ROUNDS = 10


class DerivedCluster:
    def __init__(self, servers, kafka, s3, partitions, *flags, **options):
        self.topic = Topic(kafka, partitions)
        self.folder = self.topic.name
        self.store = f"{s3.url}/{self.folder}"
        file = servers.write("a.yaml", DEFINITIONS.format(topic=self.topic.name, more=DERIVED) + VIEW)
        inputs = ["--definitions", file, "--brokers", kafka.address, "--store", self.store]
        self.nodes = Cluster(servers, *inputs, "--ranges", 8, *flags, **options)
        balanced(self.nodes)
        self.paid = 0

    def pay(self):
        """One event in each partition."""
        value = json.dumps({"user_id": "u", "amount": 1, "ts": millis()})
        self.topic.produce({"value": value, "partition": number} for number in range(self.topic.partitions))
        self.paid += self.topic.partitions

    def await_paid(self):
        def paid(node):
            done = node.command("get", "totals", "user_id=u", "-o", "json", check=False)
            return done.returncode == 0 and json.loads(done.stdout)["features"]["paid_lifetime"]

        until("all nodes have the payments", lambda: all(paid(node) == self.paid for node in running(self.nodes)))


@pytest.mark.parametrize("partitions", [6, 48])
def test_each_node_writes_one_object_for_all_its_partitions(servers, kafka, partitions):
    s3 = servers.slow_s3(in_memory=True)
    cluster = DerivedCluster(servers, kafka, s3, partitions)
    cluster.pay()
    cluster.await_paid()

    since, began = s3.mark(), time.monotonic()
    for _ in range(ROUNDS):
        cluster.pay()
        cluster.await_paid()
    writes = s3.requests("PUT", "/derived/", since)
    # No node writes more than once in `every`, however many partitions have new events.
    assert ROUNDS <= len(writes) <= len(cluster.nodes) * ((time.monotonic() - began) / 0.2 + 1)
    assert len({request.key.split("/")[-2] for request in writes}) <= len(cluster.nodes)
    assert all("/bundles/" in request.key for request in s3.requests("PUT", "/derived/"))

    write_history(cluster.nodes)
    # Each of the other nodes reads a bundle once, for its log reader and its history writer.
    reads = Counter(it.key for it in s3.requests("GET", "/derived/", since) if it.status != 404)
    assert sum(reads.values()) <= 3 * len(writes)


def test_status_has_the_requests_of_all_nodes_by_cause(servers, kafka):
    s3 = servers.slow_s3(in_memory=True)
    cluster = DerivedCluster(servers, kafka, s3, 6)
    cluster.pay()
    cluster.await_paid()

    def is_complete():
        costs = cluster.nodes[0].status()["store"]["cluster"]
        billed = len(s3.requests("PUT|LIST", "/derived/."))
        return costs["nodes"] == costs["members"] == 3 and costs["causes"]["derived"]["writes"] == billed

    until("the counts are those of the store", is_complete)
    text = cluster.nodes[1].command("status").stdout
    assert "requests of all 3 nodes, by cause:" in text and re.search(r"\n  ownership +[\d.]+ writes", text)


def test_cluster_of_the_last_release_continues_in_bundles(servers, kafka, s3, released):
    cluster = DerivedCluster(
        servers, kafka, s3, 6, "--snapshot-interval", "1h", "--history-every", "1h", program=released
    )
    nodes = cluster.nodes
    for node in nodes:
        cluster.pay()
        nodes.restart(node, PROGRAM)
    cluster.pay()
    cluster.await_paid()
    assert not list(s3.files.glob(f"{cluster.folder}/derived/*/bundles"))

    upgrade = servers.spawn(PROGRAM, "upgrade", "--address", nodes[0].address, *WAIT)
    until("the upgrade has ended", lambda: cluster.pay() or upgrade.poll() is not None)
    assert upgrade.returncode == 0
    cluster.pay()
    nodes[2].kill()
    cluster.pay()
    nodes[2].start()
    nodes.complete()
    cluster.await_paid()

    assert list(s3.files.glob(f"{cluster.folder}/derived/*/bundles/*/*"))
    write_history(nodes)
    featuregrid("snapshot", "verify", "--store", cluster.store)
    featuregrid("store", "copy", cluster.store, cluster.store + "-copy")
    nodes[0].command("apply", nodes.flags[1], "--rebuild", "totals", "--yes", *WAIT)
    cluster.await_paid()


def test_replaced_nodes_leave_no_lanes_behind(servers, kafka, s3):
    cluster = DerivedCluster(servers, kafka, s3, 2, size=1)
    nodes = cluster.nodes
    for _ in range(4):
        cluster.pay()
        cluster.await_paid()
        successor = nodes.add()
        nodes.seeds.append(successor.flags[successor.flags.index("--gossip") + 1])
        nodes.complete()
        assert nodes[-2].stop() == 0
    cluster.pay()
    cluster.await_paid()
    lanes = list(s3.files.glob(f"{cluster.folder}/derived/*/bundles/*"))
    assert 0 < len(lanes) <= 1 + cluster.topic.partitions
