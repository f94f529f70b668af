"""Nodes that start with a wrong store, a wrong file, or together."""

import re
import time

import pytest

from clusters import Cluster
from kafka_topics import Topic, payment, spend, wait_for_records
from servers import PATIENCE_SECONDS, PUSH, featuregrid, free_address, until


def cluster_of(servers, kafka, **options):
    topic = Topic(kafka)
    topic.produce([payment("u1", 108)])
    cluster = Cluster(servers, *topic.flags(servers), "--store", f"file://{servers.folder}/first", **options)
    wait_for_records(cluster[0], 1)
    return cluster


def set_flag(node, name, value):
    node.flags[node.flags.index(name) + 1] = value


def waiting(node, text):
    """The reply of /readyz, once it has this text."""
    status, reply = until(text, lambda: (reply := node.http("/readyz")) and text in reply[1] and reply)
    assert status == 503
    return reply


@pytest.mark.quick
def test_wrong_store_or_file_of_one_node_changes_nothing(servers, kafka):
    first, second = cluster_of(servers, kafka, size=2)
    second.stop()
    set_flag(second, "--store", f"file://{servers.folder}/frist")
    reply = waiting(second.start(), "which is empty")
    assert "/frist" in reply and "/first" in reply
    assert not [path for path in (servers.folder / "frist").rglob("*") if path.parent.name in ("control", "lease")]

    second.stop()
    set_flag(second, "--store", f"file://{servers.folder}/first")
    set_flag(second, "--ranges", 32)
    text = first.flags[1].read_text()
    mistakes = {
        "amuont": text.replace("sum: amount", "sum: amuont"),
        "`gone`": re.sub(r"topic: \w+", "topic: gone", text),
    }
    for cause, wrong in mistakes.items():
        set_flag(second, "--definitions", servers.write("wrong.yaml", wrong))
        assert spend(second.start().ready(), "u1") == [108]
        assert re.search(f"uses those of the cluster.*{cause}", second.log())
        second.stop()
    assert "node.ranges is 32, but the cluster keeps its 16 ranges" in second.log()

    first.stop()
    set_flag(second, "--definitions", servers.write("wrong.yaml", mistakes["amuont"]))
    assert second.start().process.wait() == 1 and "amuont" in second.log()[-1000:]


def test_seed_of_the_last_release_also_prevents_a_second_cluster(servers, kafka, released):
    cluster = cluster_of(servers, kafka, size=1, program=released)
    flags = [
        *cluster.flags[:-1],
        f"file://{servers.folder}/frist",
        "--gossip",
        free_address(),
        "--seeds",
        cluster.seeds[0],
    ]
    waiting(servers.node(*flags, env=cluster.keys), f"serves one from file://{servers.folder}/first")


@pytest.mark.parametrize("name", ["other", "node-0"])
def test_second_installation_on_one_store_names_the_nodes_of_the_first(servers, kafka, name):
    cluster = cluster_of(servers, kafka, size=2)
    other = servers.node(*cluster.flags, "--name", name, "--gossip", free_address(), "--insecure")
    until("the warning", lambda: "cannot reach: node-0, node-1" in other.http("/readyz")[1])
    assert [spend(node, "u1") for node in cluster] == [[108]] * 2


def test_new_node_joins_at_the_address_of_one_that_has_restarted(servers, kafka):
    cluster = cluster_of(servers, kafka)
    cluster.restart(cluster[1])
    assert cluster[1].stop() == 0
    new = cluster.add(cluster.seeds[1])
    # Gossip forgets the old node only after five minutes.
    cluster[0].command("members", "--wait-for", 3, "--wait", "3m")
    assert spend(new.ready(), "u1") == [108]


def test_nodes_that_start_together_restore_only_their_ranges(servers, kafka):
    cluster = cluster_of(servers, kafka)
    for node in cluster:
        node.kill()
        node.log_file.write_text("")
    for node in cluster:
        node.start()
        until("the node has joined", lambda node=node: "definitions are active" in node.log())
    cluster.complete()
    restored = [int(it) for node in cluster for it in re.findall(r'replicas restored.*?ranges"?[=:](\d+)', node.log())]
    assert sum(restored) == 2 * 16

    for node in cluster:
        node.kill()
    assert spend(cluster[0].start().ready(), "u1") == [108]


def test_preflight_and_apply_tell_a_refusal_from_silence(servers, kafka):
    topic = Topic(kafka)
    node = topic.node(servers).ready()
    file = node.flags[1]

    def preflight(path, address=node.address, **env):
        return featuregrid("validate", path, "--preflight", address, env=env, check=False)

    assert "the cluster accepts them" in preflight(file).stdout
    assert "the cluster was not asked" in preflight(file, free_address()).stdout
    assert "store.snapshot_interval" in preflight(file, FEATUREGRID_STORE__SNAPSHOT_INTERVAL="30x").stderr
    assert "needs Kafka" in preflight(file, FEATUREGRID_KAFKA__DEAD_LETTERS="dead").stderr
    source = "sources:\n  more: { kafka: { topic: gone }, format: json, fields: { u: u }, event_timestamp: t }"
    for text in (
        file.read_text().replace(f"topic: {topic.name}", "topic: gone"),
        file.read_text().replace("sources:", source),
    ):
        wrong = servers.write("wrong.yaml", text)
        refused = preflight(wrong)
        assert refused.returncode == 1 and "topic" in refused.stderr
        codes = [
            node.command("apply", wrong, *flags, check=False).returncode for flags in ([], ["--detailed-exit-code"])
        ]
        assert codes == [1, 4]

    node.command("selftest", "grid", "--definitions", servers.write("same.yaml", "# a comment\n" + file.read_text()))
    other = servers.write("other.yaml", file.read_text().replace("[lifetime]", "[1h, lifetime]"))
    assert "differ from" in node.command("selftest", "grid", "--definitions", other, check=False).stderr


def test_stop_just_before_the_node_listens_is_not_lost(servers):
    node = servers.node("--definitions", PUSH, "--ranges", 2)
    # `until` pauses for longer than the rest of the start takes.
    while node.is_alive() and "replicas restored" not in node.log():
        time.sleep(0.001)
    node.process.terminate()
    assert node.process.wait(PATIENCE_SECONDS) == 0
