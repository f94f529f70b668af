"""What the API server makes of upgrades and rollbacks. No pod is scheduled."""

import json

import pytest

from kubernetes_release import kubectl
from servers import LAST_RELEASE, RELEASE_0_2, ROOT, run

NODES = "statefulset/scaled-featuregrid"
VALUES = "definitions=x,config.kafka.brokers=127.0.0.1:1,config.store.url=s3://b/p,nodeSelector.absent=machine"


class Revisions:
    def __init__(self, servers, server_side=True):
        servers.callback(run, "helm", "uninstall", "scaled", "--no-hooks", "--wait", check=False)
        self.server_side = server_side

    def helm(self, *arguments):
        return run("helm", *arguments, "--no-hooks", f"--server-side={json.dumps(self.server_side)}").stdout

    def apply(self, tag, chart=ROOT / "chart", autoscaling=True):
        """Returns the notes."""
        values = f"{VALUES},image.tag={tag},autoscaling.enabled={json.dumps(autoscaling)}"
        return self.helm("upgrade", "--install", "scaled", chart, "--set", values)


def scale(nodes):
    """Through the subresource, as the autoscaler does."""
    kubectl("scale", NODES, "--replicas", nodes)


def state():
    return kubectl("get", NODES, "-o", "jsonpath={.spec.replicas} {.spec.template.spec.containers[0].image}")


@pytest.mark.parametrize("server_side, from_the_start", [(True, True), (False, True), (True, False)])
def test_rollback_keeps_the_nodes_of_the_autoscaler(servers, server_side, from_the_start):
    revisions = Revisions(servers, server_side)
    revisions.apply("first", autoscaling=from_the_start)
    if not from_the_start:
        for _ in range(2):
            assert "records the present number" in revisions.apply("second") and state() == "3 featuregrid:second"
        scale(4)
    for nodes, tag in [(3, "good"), (5, "bad")]:
        scale(nodes)
        assert "records the present number" not in revisions.apply(tag) and state() == f"{nodes} featuregrid:{tag}"
    revisions.helm("rollback", "scaled")
    assert state() == "5 featuregrid:good"


@pytest.mark.parametrize("before, after", [(True, True), (True, False), (False, False)])
@pytest.mark.parametrize("earlier_revisions", [1, 2])
@pytest.mark.parametrize("release", [RELEASE_0_2, LAST_RELEASE])
def test_upgrade_from_an_earlier_chart_keeps_the_nodes(servers, release, before, after, earlier_revisions):
    run("bash", "-c", 'git -C "$0" archive "$1" chart | tar -x -C "$2"', ROOT, release, servers.folder)
    revisions = Revisions(servers, server_side=before)
    for nodes in (4, 5)[-earlier_revisions:]:
        revisions.apply("old", servers.folder / "chart")
        scale(nodes)
    revisions.server_side = after
    for tag in ("new", "newer", "newest"):
        revisions.apply(tag)
        assert state() == f"5 featuregrid:{tag}"


@pytest.mark.parametrize("version", ["0.3.0+abc", "0.3.0+" + "a" * 44 + ".b"])
def test_version_with_a_digest_installs(servers, version):
    run("helm", "package", ROOT / "chart", "--version", version, "--app-version", version, "-d", servers.folder)
    Revisions(servers).apply("", next(servers.folder.glob("*.tgz")), autoscaling=False)
    assert state() == "3 featuregrid:" + version.replace("+", "_")
