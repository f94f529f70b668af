"""Changes in a cluster with many ranges or many past starts, and the deletion of what those starts leave."""

import subprocess

import pytest

from aged_store import AgedStore, number_in
from clusters import Cluster, balanced
from forms import sizes
from kafka_topics import Topic
from past_payments import LONG, RECENT, definitions, view
from servers import PATIENCE_SECONDS, PROGRAM, WAIT, until


@pytest.fixture
def store(servers):
    return AgedStore(servers.slow_s3(in_memory=True))


def file_with(servers, features):
    return servers.write("definitions.yaml", definitions({"spending": view(features)}))


def reads_in_last_hold(store, folder):
    """The objects of a folder that were read between the last control entry and its decision."""
    entry, decision, *_ = store.s3.requests("PUT", f"/control/{store.last_control_index():020}")
    reads = store.s3.requests("GET", f"/{folder}/")
    return {read.key for read in reads if entry.ended <= read.began <= decision.began}


@sizes("ranges", 2048, soak=16_384)
def test_ingest_is_not_paused_while_manifests_are_read(servers, store, ranges, report):
    flags = ["--store", store.url, "--snapshot-interval", "1h"]
    node = servers.node("--definitions", file_with(servers, LONG), *flags).ready()
    node.command("ranges", "split", "--to", ranges, *WAIT)

    applied = node.json("apply", file_with(servers, RECENT), "--yes")[-1]
    assert not reads_in_last_hold(store, "manifest")
    node.command("erase", "user=u1", "--yes", "--timeout", f"{PATIENCE_SECONDS}s")
    report(paused_ms=applied["paused_ms"])


def test_ingest_is_not_paused_while_ended_leases_are_read(servers, store):
    node = servers.node("--definitions", file_with(servers, LONG), "--store", store.url, "--ranges", 4).ready()
    node.stop()
    store.add_leases(1000, age_seconds=0)

    node.start().ready().command("apply", file_with(servers, RECENT), "--yes")
    leases = store.keys("lease/")
    assert len(leases) == 1002 and reads_in_last_hold(store, "lease") == {leases[-1]}


def test_leases_of_crashed_starts_are_deleted_and_a_gone_node_can_be_forgotten(servers, store, kafka):
    Topic(kafka, name="payments")
    flags = ["--brokers", kafka.address, "--store", store.url, "--ranges", 4, "--garbage-age", "5s"]
    staying, gone = cluster = Cluster(servers, "--definitions", file_with(servers, LONG), *flags, size=2)
    balanced(cluster)
    for node in cluster:
        node.kill()
    store.add_leases(600)

    staying.start().ready()
    until("each node has one lease", lambda: len(store.keys("lease/")) == 2)
    assert sorted(map(number_in, store.keys("lease/"))) == [301, 302]
    staying.command("erase", "user=u1", "--yes")

    def absent_nodes():
        return staying.json("erase", "status", check=False)[-1]["erasures"][-1]["absent_nodes"]

    assert absent_nodes() == [gone.name]
    for name, refusal in [(staying.name, "may still be running"), ("node-9", "never had")]:
        assert refusal in staying.command("members", "forget", name, check=False).stderr
    assert "may list it as down" in staying.command("members", "forget", gone.name).stdout
    assert absent_nodes() == [] and len(store.keys("node/")) == 1

    gone.start()
    cluster.complete()
    assert [member["boot"] for member in staying.json("members")] == [302, 302]


def test_wait_covers_the_start_of_a_backfill(servers, store):
    node = servers.node("--definitions", file_with(servers, RECENT), "--store", store.url, "--ranges", 4).ready()
    # The node waits for a report from the holder of a damaged lease. Twelve attempts exceed the default of 30 s.
    (lease,) = store.keys("lease/")
    node.stop()
    released = store.s3.read(lease)
    node.start().ready()
    other = f"{store.folder}/lease/{7:010}/{1:020}"
    store.s3.write({other: b"damaged"})

    command = [PROGRAM, "apply", file_with(servers, LONG), "--yes", "--address", node.address, *WAIT]
    applying = servers.spawn(*command, stdout=subprocess.DEVNULL)
    until("many attempts are aborted", lambda: applying.poll() is not None or store.last_control_index() > 12)
    store.s3.write({other: released})
    assert applying.wait() == 0
