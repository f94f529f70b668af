"""Three nodes on Kubernetes."""

import json
import os
import signal
import subprocess
import time

import pytest

from access_rules import tls_variables
from kubernetes_release import IMAGE, TIMEOUT, await_rollout, first_node, kubectl, pods
from servers import DEADLINE, FRAUD, ROOT, featuregrid, json_lines, peer, run, until

RATES = ["--events=100/s", "--reads=10/s"]


def test_helm_accepts_every_example(image):
    for values in (ROOT / "chart/examples").glob("*.yaml"):
        run("helm", "lint", "--strict", ROOT / "chart", "--values", values, f"--set-file=definitions={FRAUD}")


@pytest.mark.soak
def test_image_of_a_release_build_is_below_85_megabytes():
    program = run(ROOT / "tests/released", "HEAD").stdout.split()[-1]
    archive = run(ROOT / "chart/image/build", "localhost/featuregrid:size", program).stdout.split()[-1]
    assert os.path.getsize(archive) < 85_000_000


def test_no_read_fails_while_pods_are_rolled_changed_scaled_deleted_and_drained(servers, release):
    release.assert_answers()
    watching = servers.spawn(ROOT / "tests/servers/peers/run", "pods", "grid", stdout=subprocess.PIPE)
    load = ["load", "--brokers", release.kafka.address, "--addresses", "grid-featuregrid:7450", *RATES]
    load += ["--for", "6h", *DEADLINE, "--verify", "-o", "json"]
    servers.callback(kubectl, "delete", "pod/load", "--ignore-not-found")
    kubectl("run", "load", f"--image={IMAGE}", "--image-pull-policy=IfNotPresent", "--restart=Never", "--", *load)
    kubectl("wait", "--for=condition=Ready", "pod/load", TIMEOUT)
    log = servers.spawn("kubectl", "logs", "--follow", "load", stdout=subprocess.PIPE)

    release.helm("upgrade", "podAnnotations.rolled=once")
    release.values.append("config.store.snapshot_interval=30s")
    release.helm("upgrade")
    release.helm("upgrade", "replicas=4")
    release.helm("upgrade")
    until("the fourth pod is gone", lambda: len(pods()) == 3)
    kubectl("delete", "pod", "grid-featuregrid-1")
    await_rollout()
    # On a cluster of one machine, evicted pods can only return to the same one.
    machine = pods()[0]["spec"]["nodeName"]
    servers.callback(kubectl, "uncordon", machine)
    selection = ["--pod-selector=app.kubernetes.io/instance=grid", "--ignore-daemonsets", "--delete-emptydir-data"]
    draining = servers.spawn("kubectl", "drain", machine, *selection, TIMEOUT, stdout=subprocess.PIPE)
    assert "cordoned" in draining.stdout.readline()
    kubectl("uncordon", machine)
    draining.communicate()
    assert draining.returncode == 0
    await_rollout()

    kubectl("delete", "pod/load", "--grace-period=300", "--wait=false")
    result = json_lines(log.communicate()[0])[-1]
    assert result["failed"] == result["differing"] == 0 and result["compared"] > 0
    watching.send_signal(signal.SIGINT)
    watched = json_lines(watching.communicate()[0])[-1]
    assert watched["restarted"] >= 3 and watched["overlapping"] == 0


def test_every_panel_of_the_dashboard_has_data(release):
    featuregrid("load", "--brokers", release.kafka.address, "--addresses", first_node(), *RATES, "--for=5s")
    result = peer("observed", *(f"{pod['status']['podIP']}:9464" for pod in pods()))[-1]
    assert result["panels"] == result["with_data"] > 0


def test_one_trace_leads_from_the_produced_record_to_the_read(servers, release):
    collector = servers.service("tests/servers/otlp/receiver", LISTEN_ON=os.environ["HOST"])
    release.helm("upgrade", f"monitoring.traces={collector.address}")
    trace = os.urandom(16).hex()
    traceparent = f"00-{trace}-b7ad6b7169203331-01"
    event = {"metadata": {"timestamp": time.strftime("%FT%TZ", time.gmtime())}, "payload": {"user_id": "u1"}}
    record = {
        "partition": 0,
        "timestamp": int(time.time() * 1000),
        "key": "u1",
        "headers": {"traceparent": traceparent},
    }
    peer("kafka", "produce", release.kafka.address, "payments", input=json.dumps(record | {"value": json.dumps(event)}))
    featuregrid("get", "user_spend", "user_id=u1", "--traceparent", traceparent, "--address", first_node())
    until("the spans arrive", lambda: {"ingest", "apply", "read"} <= set(collector("spans", trace).split()))


def test_image_runs_as_non_root_with_a_read_only_file_system(release):
    limits = ["--read-only", "--cap-drop=all", "--ulimit=nproc=1000:1000", "--ulimit=nofile=1024:1024"]
    selftest = ["selftest", "grid", "--address", first_node()]
    run("podman", "--runtime=runc", "run", "--rm", *limits, "--network=host", IMAGE, *selftest)
    user = run("buildah", "inspect", "--type=image", "--format={{.OCIv1.Config.User}}", IMAGE).stdout
    assert user.strip() == "65532:65532"


def test_certificates_as_cert_manager_writes_them_admit_only_clients_with_tls(release):
    files = release.certificates()
    run("helm", "uninstall", "grid", "--wait")
    until("the pods are gone", lambda: not pods())
    release.values.append("secrets.tls=certificates")
    release.helm("install")
    release.assert_answers()
    read = ["get", "user_spend", "user_id=u1", "--address", first_node()]
    plain = featuregrid(*read, check=False)
    assert plain.returncode != 0 and "it requires TLS" in plain.stderr
    featuregrid(*read, env=tls_variables(*files))


def test_nine_nodes_stay_nine_when_autoscaling_is_turned_on(release):
    release.helm("upgrade", "replicas=9")
    before = [pod["metadata"]["uid"] for pod in pods()]
    release.helm("upgrade", "replicas=9", "autoscaling.enabled=true")
    nodes = json.loads(kubectl("get", "statefulset", "grid-featuregrid", "-o", "json"))
    assert nodes["spec"]["replicas"] == nodes["status"]["readyReplicas"] == 9
    assert [pod["metadata"]["uid"] for pod in pods()] == before
