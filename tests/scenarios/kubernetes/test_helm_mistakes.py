"""Mistakes with Helm, on a cluster whose lifetime sum of 108 is no longer in its topic."""

import json
import os
import re

import pytest

from kubernetes_release import TIMEOUT, Release, await_rollout, first_node, kubectl, pods
from lifetime_sum import edited, prepare, served
from servers import WAIT, Servers, featuregrid, free_address, http_get, run, until


def pod_ids():
    return [pod["metadata"]["uid"] for pod in pods()]


def readiness(pod):
    return http_get(f"http://{pod['status']['podIP']}:9464/readyz") if pod["status"].get("podIP") else (0, "")


def replace_pod(number):
    """Deletes a pod, and returns the log of its successor once that is ready."""
    earlier = pod_ids()[number]
    kubectl("delete", "pod", f"grid-featuregrid-{number}", "--wait=false")
    until("the pod is replaced", lambda: len(ids := pod_ids()) == 3 and earlier not in ids)
    until("the pod is ready", lambda: readiness(pods()[number])[0] == 200)
    kubectl("wait", "--for=condition=Ready", f"pod/grid-featuregrid-{number}", TIMEOUT)
    return kubectl("logs", f"grid-featuregrid-{number}")


@pytest.fixture(scope="module")
def grid(image):
    with Servers() as servers:
        grid = Release(servers, prepare)
        featuregrid("snapshot", "wait", "--address", first_node(), *WAIT)
        until("the history is written", lambda: list(grid.s3.files.glob("deployed/history/*/*/*.parquet")))
        grid.topic.delete_records(0.7)
        assert served() == (108, [])
        yield grid


def test_mistakes_fail_the_upgrade_and_change_nothing(grid):
    def installed():
        return json.loads(kubectl("get", "configmap/grid-featuregrid", "-o", "json"))["data"], pod_ids()

    before = installed()
    grid.secret("short", "--from-literal=keys=c2hvcnQ=")
    for cause, values, definitions in [
        ("amuont", [], edited(grid, "sum: amount", "sum: amuont")),
        ("store.snapshot_interval", ["config.store.snapshot_interval=30x"], None),
        ("refuses the definitions.*topic", [], edited(grid, f"topic: {grid.topic.name}", "topic: other")),
        ("allowStoreChange", [f"config.store.url={grid.s3.url}/deplyed"], None),
        ('"buckt", which does not exist', ["secrets.store=buckt"], None),
        ('has no key "settings"', ["secrets.kafka=bucket"], None),
        ("not 32 bytes", ["secrets.gossip=short"], None),
    ]:
        failed = grid.helm("upgrade", *values, definitions=definitions, check=False)
        assert failed.returncode and re.search(cause, failed.stdout + failed.stderr, re.DOTALL), failed
        assert installed() == before
    replace_pod(0)
    assert served() == (108, [])


def test_pod_with_an_invalid_file_starts_and_helm_test_names_the_difference(grid):
    grid.helm("upgrade", definitions=edited(grid, "sum: amount", "sum: amuont"), flags=["--no-hooks"])
    assert re.search("uses those of the cluster.*amuont", replace_pod(0))
    assert served() == (108, [])
    tested = run("helm", "test", "grid", check=False)
    assert tested.returncode and "the definitions in force differ" in tested.stdout + tested.stderr
    grid.helm("upgrade")
    grid.assert_answers()
    assert not kubectl("get", "jobs,pods", "--selector=app.kubernetes.io/name in (featuregrid-selftest)", "-o", "name")


def test_mistyped_prefix_stops_the_rollout_at_one_pod(grid):
    grid.helm("upgrade", f"config.store.url={grid.s3.url}/deplyed", "allowStoreChange=true", flags=[])
    status, reason = until(
        "a pod waits", lambda: next((it for it in map(readiness, pods()) if "is empty" in it[1]), None)
    )
    assert status == 503 and "/deplyed" in reason and "/deployed" in reason
    assert [readiness(pod)[0] for pod in pods()] == [200, 200, 503] and served() == (108, [])
    assert not [path for path in (grid.s3.files / "deplyed").rglob("*") if path.is_file()]
    grid.helm("upgrade", "allowStoreChange=true")
    assert [served(f"{pod['status']['podIP']}:7450") for pod in pods()] == [(108, [])] * 3


def test_rollback_brings_back_definitions_and_values(grid):
    grid.helm("upgrade", definitions=edited(grid, "source: payments", "source: payments\n    where: amount < 10"))
    until("the wrong definitions answer", lambda: served() == (8, []))
    run("helm", "rollback", "grid", "--wait", TIMEOUT)
    until("the sum is back", lambda: served() == (108, []))
    grid.assert_answers()


def test_refused_apply_job_is_not_repeated(grid):
    wrong = edited(grid, f"topic: {grid.topic.name}", "topic: other")
    failed = grid.helm(
        "upgrade", "preflight.enabled=false", definitions=wrong, flags=["--wait", "--rollback-on-failure"], check=False
    )
    assert failed.returncode and "topic" in failed.stdout + failed.stderr
    events = kubectl("get", "events", "--field-selector=involvedObject.name=grid-featuregrid-apply")
    assert "PodFailurePolicy" in events
    grid.assert_answers()


def test_second_release_on_the_same_prefix_says_why_it_waits(grid):
    grid.install("second", "replicas=2", flags=[])
    names = "cannot reach: grid-featuregrid-0, grid-featuregrid-1, grid-featuregrid-2"
    until("the reason", lambda: any(names in readiness(pod)[1] for pod in pods("second")))
    assert names in kubectl("logs", "--selector=app.kubernetes.io/instance=second", "--tail=-1")
    run("helm", "uninstall", "second")
    assert served() == (108, [])


def break_all_pods(grid, value):
    grid.helm("upgrade", value, flags=["--no-hooks"])
    earlier = pod_ids()
    kubectl("delete", "pods", "--selector=app.kubernetes.io/name=featuregrid", "--wait=false", "--grace-period=1")
    until("all pods are replaced", lambda: len(set(pod_ids()) - set(earlier)) == 3)


def test_upgrade_repairs_a_cluster_without_a_ready_pod(grid):
    break_all_pods(grid, f"config.kafka.brokers={free_address(os.environ['HOST'])}")
    until("all pods wait", lambda: all("waiting for" in readiness(pod)[1] for pod in pods()))
    grid.helm("upgrade")
    assert served() == (108, [])


def test_pods_describe_their_failed_start_and_an_upgrade_repairs_them(grid):
    break_all_pods(grid, "config.store.snapshot_interval=30x")

    def describes_cause(pod):
        return "store.snapshot_interval: `30x`" in kubectl("describe", "pod", pod["metadata"]["name"], check=False)

    until("all pods name the cause", lambda: all(map(describes_cause, pods())))
    # The --wait of Helm 4 fails as soon as it sees a pod in a crash loop.
    grid.helm("upgrade", flags=[])
    await_rollout()
    assert served() == (108, [])
