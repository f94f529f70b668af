"""All nodes of a large cluster restart together."""

import time

import pytest

from clusters import Cluster
from servers import NODE_PROGRAM, PATIENCE_SECONDS, featuregrid
from user_backlog import UserBacklog, resident_mib


@pytest.mark.soak
def test_joint_restart_of_eight_million_entities(servers, kafka, s3, report):
    """For tests/bench. The budget is that of a container with 2Gi, and the nodes start two seconds apart, with empty disks."""
    backlog = UserBacklog(kafka, 8_000_000)
    flags = ["--definitions", servers.write("definitions.yaml", backlog.definitions), "--brokers", kafka.address]
    flags += ["--store", f"{s3.url}/grid", "--memory-budget", "1GiB", "--history-every", "off"]
    if "--memory-limit" in featuregrid("serve", "--help", program=NODE_PROGRAM).stdout:
        flags += ["--memory-limit", "2GiB"]
    cluster = Cluster(servers, *flags)
    cluster[0].command("snapshot", "wait", "--wait", f"{6 * PATIENCE_SECONDS}s")
    report(peak_mib_of_the_backlog=max(resident_mib(node, "VmHWM") for node in cluster))
    for node in cluster:
        node.kill()
        node.data = servers.path("node")
    began = time.monotonic()
    for node in cluster:
        node.start()
        time.sleep(2)
    cluster.complete()
    seconds = time.monotonic() - began
    backlog.assert_values(cluster[0].feast)
    report(restart_s=round(seconds, 1), peak_mib_of_the_restart=max(resident_mib(node, "VmHWM") for node in cluster))
