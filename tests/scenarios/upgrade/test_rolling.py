"""Nodes of the last release and of this tree in one cluster, under load."""

import subprocess

from clusters import Load, balanced, payments_cluster
from forms import sizes
from servers import PROGRAM, WAIT, until
from sink_grid import SCORES


def format_level(node):
    return node.status()["format_level"]


@sizes("events, reads", (100, 20), soak=(500, 100))
def test_nodes_go_forward_back_and_forward_and_the_level_rises_despite_a_kill(
    servers, kafka, s3, released, events, reads
):
    often = ["--snapshot-interval", "10s", "--history-every", "10s"]
    cluster = first, second, third = payments_cluster(servers, kafka, s3.url, *often, program=released)

    def replace(program, *nodes):
        for node in nodes:
            cluster.restart(node, program)
            load.await_reads()

    def add_feature(node, amount):
        feature = f"      above_{amount}: {{ count: true, where: amount > {amount}, windows: [5s, 1h] }}\n"
        node.command("apply", servers.write("more.yaml", node.command("definitions").stdout + feature), *WAIT)

    with Load(cluster, kafka, "--entities", 4, events=events, reads=reads) as load:
        replace(PROGRAM, first)
        refused = first.command("upgrade", check=False)
        assert refused.returncode == 1 and "node-1, node-2" in refused.stderr
        add_feature(first, 10)
        replace(PROGRAM, second)
        add_feature(third, 20)
        replace(PROGRAM, third)
        assert format_level(first) == 4
        replace(released, *cluster)
        replace(PROGRAM, *cluster)

        barriers = first.barriers()
        upgrade = servers.spawn(PROGRAM, "upgrade", "--address", first.address, *WAIT, stdout=subprocess.DEVNULL)
        first.await_barrier(upgrade, barriers)
        third.kill()
        assert upgrade.wait() == 0
        until("both nodes are at level 5", lambda: format_level(first) == format_level(second) == 5)

        third.program = released
        logged = len(third.log())
        assert third.start().process.wait() == 1 and "format level 5, which this release cannot" in third.log()[logged:]
        # The refused process has left an active lease, which must not block changes.
        add_feature(second, 30)
        third.program = PROGRAM
        third.start()
        cluster.complete()
    assert load.report["failed"] == 0 and format_level(third) == 5


def test_old_node_joins_an_upgraded_cluster_owns_ranges_and_leaves(servers, kafka, s3, released):
    cluster = payments_cluster(servers, kafka, s3.url, program=released)
    for node in cluster:
        cluster.restart(node, PROGRAM)
    with Load(cluster, kafka) as load:
        old = cluster.add()
        until("the old node owns ranges", lambda: len(cluster.ranges_of(old)) >= 8)
        load.await_reads(3)
        cluster[0].command("drain", old.name, *WAIT)
        old.stop()
    assert load.report["failed"] == 0


def test_sinks_are_refused_until_the_upgrade(grid, released):
    grid.create("predictions")
    with grid.load(100):
        grid.start({}, level=1)
        first, _, old = grid.nodes
        grid.nodes.restart(old, released)
        until("the old node owns ranges", lambda: grid.nodes.ranges_of(old))
        balanced(grid.nodes)
        definitions = grid.definitions({"scores": SCORES + ", kafka: { topic: predictions }"})
        refused = first.command("apply", definitions, check=False)
        assert refused.returncode == 1 and "featuregrid upgrade" in refused.stdout + refused.stderr
        assert old.stop() == 0
        first.command("upgrade", *WAIT)
        first.command("apply", definitions, *WAIT)
        grid.await_payments(100)
    result = grid.verify("scores")
    assert result["compared"] > 0 and result["missing"] == result["differing"] == 0
