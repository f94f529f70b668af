"""Access rules on Kubernetes, for pods with the tokens of their service accounts."""

import json
import os

import yaml

from kubernetes_release import IMAGE, Release, kubectl, pods
from servers import DEADLINE, ROOT, featuregrid, run, until

READ = ["get", "user_spend", "user_id=u1", "--address=grid-featuregrid:7450", *DEADLINE]


def call_from_pod(*arguments, audience="featuregrid"):
    """Runs a command in a pod that trusts the nodes and has no certificate. Returns its success and its output."""
    name = f"caller-{os.urandom(4).hex()}"
    sources = [{"secret": {"name": "certificates", "items": [{"key": "ca.crt", "path": "ca.crt"}]}}]
    env = [{"name": "FEATUREGRID_TLS__CA", "value": "/grid/ca.crt"}]
    if audience:
        sources.append({"serviceAccountToken": {"audience": audience, "path": "token"}})
        env.append({"name": "FEATUREGRID_TOKEN", "value": "file:/grid/token"})
    container = {"name": "caller", "image": IMAGE, "imagePullPolicy": "IfNotPresent", "args": arguments, "env": env}
    spec = {
        "restartPolicy": "Never",
        "securityContext": {"fsGroup": 65532},
        "containers": [container | {"volumeMounts": [{"name": "grid", "mountPath": "/grid"}]}],
        "volumes": [{"name": "grid", "projected": {"sources": sources}}],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    kubectl("create", "--filename=-", input=json.dumps(pod))

    def end():
        phase = kubectl("get", "pod", name, "--output=jsonpath={.status.phase}")
        return phase in ("Succeeded", "Failed") and phase

    try:
        return until("the pod ends", end) == "Succeeded", kubectl("logs", name)
    finally:
        kubectl("delete", "pod", name, "--wait=false")


def processes():
    return [(pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]) for pod in pods()]


def test_upgrade_turns_access_on_and_a_changed_grant_needs_no_restart(servers, image):
    def prepare(release):
        release.certificates()
        release.values.append("secrets.tls=certificates")
        featuregrid("produce", "payments", "--brokers", release.kafka.address, "--create", 4, "--count", 5000)

    def upgrade(role, **options):
        """To production.yaml with a grant for the callers, and with the test's own Kafka and bucket."""
        values = yaml.safe_load((ROOT / "chart/examples/production.yaml").read_text())
        del values["serviceAccount"], values["config"]["store"]
        values["access"]["grants"].append({"to": identity, "may": [role]})
        (file := servers.folder / "values.yaml").write_text(json.dumps(values))
        return release.helm("upgrade", flags=["--wait", f"--values={file}"], **options)

    authority = kubectl("get", "configmap/kube-root-ca.crt", r"--output=jsonpath={.data.ca\.crt}")
    assert authority, "kube-root-ca.crt is empty: start kube-controller-manager with --root-ca-file"
    namespace = kubectl("get", "serviceaccount/default", "--output=jsonpath={.metadata.namespace}")
    identity = f"cluster:sub=system:serviceaccount:{namespace}:default"
    release = Release(servers, prepare)
    upgrade("read")
    release.assert_answers()

    for pod in pods():
        whoami = ["access", "whoami", f"--address={pod['status']['podIP']}:7450"]
        until("the node has the keys of the cluster", lambda whoami=whoami: identity in call_from_pod(*whoami)[1])
    assert call_from_pod(*READ)[0]
    for audience in (None, "another"):
        succeeded, output = call_from_pod(*READ, audience=audience)
        assert not succeeded and "needs a valid credential" in output
    service = kubectl("get", "service/grid-featuregrid", "--output=jsonpath={.spec.clusterIP}")
    for port, path in ((6566, "get-online-features"), (9464, "metrics")):
        curl = ["curl", "--noproxy", "*", "--cacert", servers.folder / "ca.crt", "--write-out", "%{http_code}"]
        curl += ["--resolve", f"grid-featuregrid:{port}:{service}", *(["--json", "{}"] if port == 6566 else [])]
        assert run(*curl, f"https://grid-featuregrid:{port}/{path}").stdout.endswith("401")

    before = processes()
    failed = upgrade("raed", check=False)
    assert failed.returncode and "raed" in failed.stdout + failed.stderr
    upgrade("push")
    for pod in pods():
        name = pod["metadata"]["name"]
        until(f"{name} has the change", lambda name=name: "the access file was reloaded" in kubectl("logs", name))
    succeeded, output = call_from_pod(*READ)
    assert not succeeded and f"{identity} may not call" in output
    assert processes() == before
