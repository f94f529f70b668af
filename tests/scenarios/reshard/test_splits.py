"""`ranges split` on three nodes: at rest, under load, through kills, and with bad input."""

import re
import shutil
import subprocess
import sys
import time

import pytest
from proxy import S3Proxy

from clusters import Cluster, Load, balanced
from kafka_topics import Topic, payment
from mock_http import serve
from past_payments import refused
from python_package import released_package
from servers import FRAUD, PROGRAM, WAIT, featuregrid, json_lines, result_of, until
from shop_tables import profile, read, sync
from sink_grid import SCORES

PROFILES = """tables:
  profiles:
    entity: user
    kafka: { topic: profiles }
    format: json
    fields: { user_id: { from: key }, country: { path: country, type: text } }
"""
# It reads for each line of its input, through one client.
READER = """import sys, featuregrid
client = featuregrid.Client(sys.argv[1], timeout=60)
users = [{"user_id": f"old{number}"} for number in range(100)]
for _ in sys.stdin:
    print(sum(row["events_24h"] for row in client.get("user_spend", users)), flush=True)
"""


def filled_cluster(servers, kafka, *flags, **options):
    """Three nodes with four ranges, whose snapshots have all 3,000 users."""
    topic = Topic(kafka, 2)
    topic.produce(payment(f"u{number % 3000}", number) for number in range(6000))
    definitions_and_brokers = topic.flags(servers)[:4]
    cluster = Cluster(servers, *definitions_and_brokers, "--ranges", 4, "--snapshot-interval", "2s", *flags, **options)
    balanced(cluster)
    for node in cluster:
        node.command("snapshot", "wait", *WAIT)
    cluster.topic = topic
    return cluster


def split(node, ranges):
    [reply] = node.json("ranges", "split", "--to", ranges, *WAIT)
    assert (reply["ranges"], reply["unowned_ranges"]) == (ranges, 0)
    return reply


def assert_intact(store):
    assert "damaged=0" in featuregrid("snapshot", "verify", "--store", store).stdout
    return json_lines(featuregrid("snapshot", "ls", "--store", store, "-o", "json").stdout)


@pytest.mark.quick
def test_split_keeps_the_state_also_after_all_nodes_lose_their_folders(servers, kafka, s3, report):
    cluster = filled_cluster(servers, kafka, "--store", s3.url)
    digest = cluster[0].digest()
    assert all(it["snapshot_bytes"] > 1000 for it in cluster[0].json("ranges"))

    reply = split(cluster[1], 16)
    assert reply["previous_ranges"] == 4
    report(paused_ms=reply["paused_ms"])
    for node in cluster:
        until("all have owners", lambda node=node: all(it["owner"] for it in node.json("ranges")))
        assert [it["range"] for it in node.json("ranges")] == [f"{number:x}/4" for number in range(16)]
    assert [node.digest() for node in cluster] == [digest] * 3
    assert len(assert_intact(s3.url)) == 16

    for node in cluster:
        node.kill()
        shutil.rmtree(node.data)
    cluster.topic.delete_records(1)
    for node in cluster:
        node.start()
    cluster.complete()
    cluster.taken_over()
    assert len(cluster[0].json("ranges")) == 16 and [node.digest() for node in cluster] == [digest] * 3


def test_reads_sinks_tables_and_old_clients_continue_through_a_split(servers, grid, report):
    grid.create("predictions")
    profiles = Topic(grid.kafka, 2, {"cleanup.policy": "compact"}, "profiles")
    profiles.produce(profile(f"p{number}") for number in range(100))
    sink = f"{SCORES}, kafka: {{ topic: predictions, delivery: exactly_once }}"
    grid.start({"scores": sink}, FRAUD.read_text() + PROFILES, ranges=16)
    node = grid.nodes[0]
    sync(node)
    for number in range(100):
        grid.pay(f"old{number}")
    grid.delivered("scores")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    old_client = servers.spawn(sys.executable, "-c", READER, node.address, env=released_package(servers), **pipes)

    def events_by_old_client():
        print(file=old_client.stdin, flush=True)
        return old_client.stdout.readline()

    assert until("all replicas have the events", lambda: events_by_old_client() == "100\n")
    with Load(grid.nodes, grid.kafka, events=500, reads=100) as load:
        load.await_reads(10)
        paused_ms = split(grid.nodes[1], 32)["paused_ms"]
        assert events_by_old_client() == "100\n"
        profiles.produce(profile(f"p{number}", "FR") for number in range(0, 100, 2))
        load.await_reads(20)
    assert load.report["failed"] == 0
    report(paused_ms=paused_ms, **{f"read_{name}": value for name, value in load.report["latency_ms"].items()})

    grid.events = sum(grid.topics["payments"].ends())
    result = grid.verify("scores")
    assert result["expected"] > 0 and result["missing"] == result["differing"] == result["repeated"] == 0
    sync(node)
    assert [read(node, "profiles", user_id=f"p{number}")["country"] for number in range(20)] == ["FR", "DE"] * 10
    assert len(node.json("ranges")) == 32 and events_by_old_client() == "100\n"


def test_owner_may_die_at_each_step_of_a_split(servers, kafka, s3):
    proxy = S3Proxy(s3.address)
    store = f"{s3.url}/grid"
    cluster = filled_cluster(servers, kafka, "--store", store, "--store-endpoint", serve(servers, proxy.forward))
    digest = cluster[0].digest()
    # The writes that wait until the owner is dead: the decision, all manifests of children, and every second one.
    for ranges, blocked in [(8, r"\.decision$"), (16, r"manifest/\w+/4$"), (32, r"manifest/\w[13579bdf]/5$")]:
        balanced(cluster)
        first = cluster[0].json("ranges")[0]
        [victim] = [node for node in cluster if node.name == first["owner"]]
        survivor = next(node for node in cluster if node is not victim)
        proxy.blocked = blocked
        command = servers.spawn(PROGRAM, "ranges", "split", "--to", ranges, "--address", survivor.address, *WAIT)
        until("a write waits", lambda: any(re.search(proxy.blocked, key) for key in list(proxy.refused)))
        if ranges == 32:
            until("the first child has a manifest", lambda: any(it.endswith("/00/5") for it in list(proxy.written)))
        victim.kill()
        assert_intact(store)
        shutil.copytree(s3.files / "grid", copy := servers.path("copy"), ignore=shutil.ignore_patterns(".*"))
        # The survivors go on writing, so a copied manifest may name a part that is newer than the first copy.
        shutil.copytree(s3.files / "grid/part", copy / "part", ignore=shutil.ignore_patterns(".*"), dirs_exist_ok=True)
        proxy.blocked = None

        victim.start()
        cluster.complete()
        if command.wait() != 0:
            split(survivor, ranges)
        cluster.taken_over()
        assert len(survivor.json("ranges")) == ranges and [node.digest() for node in cluster] == [digest] * 3
        assert len(assert_intact(store)) == ranges
        assert_intact(f"file://{copy}")


def test_bad_numbers_a_backfill_and_a_missing_owner_change_nothing(servers, kafka, s3):
    proxy = S3Proxy(s3.address)
    store = ["--store", s3.url, "--store-endpoint", serve(servers, proxy.forward)]
    cluster = node, other, _ = filled_cluster(servers, kafka, *store, "--backfill-rate", 1)
    for ranges in (0, 2, 12, 32_768):
        assert "choose a power of two from 4 to 16384" in refused(node, "ranges", "split", "--to", ranges)
    assert "already has 4 ranges" in node.command("ranges", "split", "--to", 4).stdout

    more = node.flags[1].read_text() + "      largest: { max: amount, window: lifetime }\n"
    node.command("apply", servers.write("more.yaml", more), "--detach")
    assert "apply --cancel" in refused(node, "ranges", "split", "--to", 8)
    node.command("apply", "--cancel")

    owner = next(it for it in cluster if cluster.ranges_of(it))
    asked = other if owner is node else node
    # Its ranges stay without a running owner, because no node can fence its lease.
    proxy.blocked = "/lease/"
    owner.kill()
    done = asked.command("ranges", "split", "--to", 8, "--wait", "3s", check=False)
    assert done.returncode == 1 and "featuregrid members" in done.stderr
    proxy.blocked = None
    cluster.taken_over()
    assert len(asked.json("ranges")) == 4


def test_level_2_needs_an_upgrade_and_its_snapshots_and_tokens_survive_the_split(servers, kafka, s3, package):
    cluster = [node] = filled_cluster(servers, kafka, "--store", s3.url, size=1, level=2)
    client = servers.enter_context(package.Client(node.address, timeout=120))
    before = client.get("spend", {"user_id": "u7"})
    cluster.restart(node)
    assert "featuregrid upgrade" in refused(node, "ranges", "split", "--to", 8)
    assert len(node.json("ranges")) == 4
    node.command("upgrade", *WAIT)
    digest = node.digest()
    split(node, 8)
    cluster.restart(node)
    assert len(node.json("ranges")) == 8 and node.digest() == digest
    assert client.get("spend", {"user_id": "u7"}, at_least=before.token)["spend_lifetime"] == 7 + 3007


def test_one_node_gets_thousands_of_ranges_and_restarts_with_them(servers, kafka, report):
    cluster = [node] = filled_cluster(servers, kafka, "--store", f"file://{servers.path('store')}", size=1)
    digest = node.digest()
    began = time.monotonic()
    split(node, 4096)
    report(split_seconds=round(time.monotonic() - began, 1))
    assert node.digest() == digest
    cluster.restart(node)
    assert len(node.json("ranges")) == 4096 and node.digest() == digest


def test_simulated_splits_violate_no_invariant():
    result = result_of("sim", "run", "split", "--seeds", "0..300")
    assert result["violations"] == result["rows_lost"] == result["differing"] == 0 and result["marks"]["splits"] > 300


def test_no_sequence_of_a_split_and_a_takeover_has_two_owners():
    result = result_of("sim", "model", "--troubles", 1, "--moves", 0, "--splits", 1)
    assert result["is_complete"] and result["violations"] == 0
