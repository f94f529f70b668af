"""Mistakes with Helm, on a cluster whose lifetime sum of 108 is no longer in its topic."""

import json
import re

import pytest

from kafka_topics import Topic, payment
from kubernetes_release import IMAGE, TIMEOUT, Release, build_image, first_node, kubectl, pods
from servers import ROOT, WAIT, Servers, featuregrid, http_get, json_lines, release, run, until


def prepare(grid):
    grid.topic = Topic(grid.kafka)
    grid.topic.produce([payment("u1", 100), payment("u1", 7), payment("u1", 1)])
    grid.definitions = grid.topic.flags(grid.servers)[1]
    grid.values += ["config.history.every=1s", "config.node.ranges=16"]


def served(address=None):
    """The sum and its flags, or None."""
    read = featuregrid("get", "spend", "user_id=u1", "--address", address or first_node(), "-o", "json", check=False)
    return next(
        ((it["features"]["spend_lifetime"], it["flags"]["spend_lifetime"]) for it in json_lines(read.stdout)), None
    )


def edited(grid, old, new):
    assert old in grid.definitions.read_text()
    return grid.servers.write("edited.yaml", grid.definitions.read_text().replace(old, new))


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


class TestInstalledRelease:
    @pytest.fixture(scope="class")
    def grid(self, image):
        with Servers() as servers:
            grid = Release(servers, prepare)
            featuregrid("snapshot", "wait", "--address", first_node(), *WAIT)
            until("the history is written", lambda: list(grid.s3.files.glob("deployed/history/*/*/*.parquet")))
            grid.topic.delete_records(0.7)
            assert served() == (108, [])
            yield grid

    def test_mistakes_fail_the_upgrade_and_change_nothing(self, grid):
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

    def test_pod_with_an_invalid_file_starts_and_helm_test_names_the_difference(self, grid):
        grid.helm("upgrade", definitions=edited(grid, "sum: amount", "sum: amuont"), flags=["--no-hooks"])
        assert re.search("uses those of the cluster.*amuont", replace_pod(0))
        assert served() == (108, [])
        tested = run("helm", "test", "grid", check=False)
        assert tested.returncode and "the definitions in force differ" in tested.stdout + tested.stderr
        grid.helm("upgrade")
        grid.assert_answers()
        assert not kubectl(
            "get", "jobs,pods", "--selector=app.kubernetes.io/name in (featuregrid-selftest)", "-o", "name"
        )

    def test_mistyped_prefix_stops_the_rollout_at_one_pod(self, grid):
        grid.helm("upgrade", f"config.store.url={grid.s3.url}/deplyed", "allowStoreChange=true", flags=[])
        status, reason = until(
            "a pod waits", lambda: next((it for it in map(readiness, pods()) if "is empty" in it[1]), None)
        )
        assert status == 503 and "/deplyed" in reason and "/deployed" in reason
        assert [readiness(pod)[0] for pod in pods()] == [200, 200, 503] and served() == (108, [])
        assert not [path for path in (grid.s3.files / "deplyed").rglob("*") if path.is_file()]
        grid.helm("upgrade", "allowStoreChange=true")
        assert [served(f"{pod['status']['podIP']}:7450") for pod in pods()] == [(108, [])] * 3

    def test_rollback_brings_back_definitions_and_values(self, grid):
        grid.helm("upgrade", definitions=edited(grid, "source: payments", "source: payments\n    where: amount < 10"))
        until("the wrong definitions answer", lambda: served() == (8, []))
        run("helm", "rollback", "grid", "--wait", TIMEOUT)
        until("the sum is back", lambda: served() == (108, []))
        grid.assert_answers()

    def test_refused_apply_job_is_not_repeated(self, grid):
        wrong = edited(grid, f"topic: {grid.topic.name}", "topic: other")
        failed = grid.helm(
            "upgrade",
            "preflight.enabled=false",
            definitions=wrong,
            flags=["--wait", "--rollback-on-failure"],
            check=False,
        )
        assert failed.returncode and "topic" in failed.stdout + failed.stderr
        events = kubectl("get", "events", "--field-selector=involvedObject.name=grid-featuregrid-apply")
        assert "PodFailurePolicy" in events
        grid.assert_answers()

    def test_second_release_on_the_same_prefix_says_why_it_waits(self, grid):
        grid.install("second", "replicas=2", flags=[])
        names = "cannot reach: grid-featuregrid-0, grid-featuregrid-1, grid-featuregrid-2"
        until("the reason", lambda: any(names in readiness(pod)[1] for pod in pods("second")))
        assert names in kubectl("logs", "--selector=app.kubernetes.io/instance=second", "--tail=-1")
        run("helm", "uninstall", "second")
        assert served() == (108, [])

    def test_upgrade_repairs_a_cluster_without_a_ready_pod(self, grid):
        grid.helm("upgrade", "config.store.snapshot_interval=30x", flags=["--no-hooks"])
        kubectl("delete", "pods", "--selector=app.kubernetes.io/name=featuregrid", "--wait=false", "--grace-period=1")

        def messages():
            states = [it["lastState"] for pod in pods() for it in pod["status"].get("containerStatuses", [])]
            return [it["terminated"].get("message", "") for it in states if it]

        until("all pods fail", lambda: sum("`30x`" in it for it in messages()) == 3)
        assert "store.snapshot_interval" in kubectl("describe", "pod/grid-featuregrid-0")
        grid.helm("upgrade")
        assert served() == (108, [])


@pytest.mark.soak
def test_last_release_upgrades_to_this_chart_and_then_to_this_image(servers, image):
    earlier = IMAGE.rsplit(":", 1)[0] + ":e8495e68"
    build_image(earlier, release("e8495e68"))
    run("bash", "-c", 'git -C "$0" archive e8495e68 chart | tar -x -C "$1"', ROOT, servers.folder)

    def prepare_earlier(grid):
        prepare(grid)
        grid.values.append("image.tag=e8495e68")
        grid.chart = servers.folder / "chart"

    grid = Release(servers, prepare_earlier)
    grid.chart = ROOT / "chart"
    grid.helm("upgrade", flags=["--wait", "--reuse-values"])
    grid.assert_answers()
    failed = grid.helm("upgrade", definitions=edited(grid, "sum: amount", "sum: amuont"), check=False)
    assert failed.returncode and "amuont" in failed.stdout + failed.stderr
    grid.values.pop()
    grid.helm("upgrade")
    grid.assert_answers()
    assert served() == (108, [])
