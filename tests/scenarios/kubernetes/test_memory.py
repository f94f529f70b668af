"""The memory of pods under a backlog."""

import time

from forms import sizes
from kubernetes_release import Release, await_rollout, first_node, kubectl, pods
from servers import PATIENCE_SECONDS, featuregrid, json_lines, until
from user_backlog import UserBacklog

LONG_SECONDS = 6 * PATIENCE_SECONDS


def await_backlog(events):
    def has_read():
        assert_no_restart()
        if not all(pod["status"].get("podIP") and "deletionTimestamp" not in pod["metadata"] for pod in pods()):
            return False
        addresses = (f"{pod['status']['podIP']}:7450" for pod in pods())
        states = [
            json_lines(featuregrid("status", "--address", it, "-o", "json", check=False).stdout) for it in addresses
        ]
        time.sleep(1)
        return states and all(
            it and sum(partition["records"] for partition in it[0]["partitions"]) == events for it in states
        )

    until("the backlog is read", has_read, LONG_SECONDS)
    await_rollout()


def assert_no_restart():
    assert not [it for pod in pods() for it in pod["status"].get("containerStatuses", []) if it["restartCount"]]


@sizes("nodes, limit, events, users", (1, "256Mi", 700_000, 600_000), soak=(3, "512Mi", 4_000_000, 3_000_000))
def test_pods_read_a_backlog_backfill_and_restart_within_their_limit(
    servers, image, report, nodes, limit, events, users
):
    def prepare(release):
        release.backlog = UserBacklog(release.kafka, events, users)
        release.definitions = servers.write("definitions.yaml", release.backlog.definitions)
        release.values += [
            f"replicas={nodes}",
            f"config.gossip.copies={min(nodes, 2)}",
            f"resources.limits.memory={limit}",
        ]

    release = Release(servers, prepare)
    backlog = release.backlog
    await_backlog(events)

    def feast():
        return first_node().replace("7450", "6566")

    backlog.assert_values(feast())
    extended = servers.write("extended.yaml", backlog.extended)
    release.helm("upgrade", definitions=extended)

    def has_switched():
        assert_no_restart()
        time.sleep(1)
        return "largest" in featuregrid("definitions", "--address", first_node()).stdout

    until("the backfill is complete", has_switched, LONG_SECONDS)
    backlog.assert_values(feast(), "largest", max)
    assert_no_restart()

    earlier = {pod["metadata"]["uid"] for pod in pods()}
    kubectl("delete", "pods", "--selector=app.kubernetes.io/name=featuregrid", "--wait=false")
    until("all pods are replaced", lambda: len({pod["metadata"]["uid"] for pod in pods()} - earlier) == nodes)
    await_backlog(events)
    backlog.assert_values(feast())
    backlog.assert_values(feast(), "largest", max)
    assert_no_restart()
    [status] = json_lines(featuregrid("status", "--address", first_node(), "-o", "json").stdout)
    assert status["passivated_keys"] > 0
    report(
        index_bytes_per_entity=status["memory"]["bytes"]["index"] // status["keys"],
        disk_bytes_per_evicted_entity=status["passivated_bytes"] // status["passivated_keys"],
    )
