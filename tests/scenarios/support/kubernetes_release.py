"""The Helm release `grid`, with Kafka and an S3 server on this machine."""

import json
import os
import shlex
import shutil
from pathlib import Path

from servers import FRAUD, PATIENCE_SECONDS, PROGRAM, ROOT, featuregrid, run

IMAGE = os.environ.get("IMAGE", "images.local/featuregrid:test")
NODES = "statefulset/grid-featuregrid"
TIMEOUT = f"--timeout={PATIENCE_SECONDS}s"


def build_image(name=IMAGE, program=PROGRAM):
    """Returns the path of its archive. IMPORT is a command that loads it into the cluster."""
    missing = [it for it in ("helm", "kubectl", "buildah", "podman", "promtool", "prometheus") if not shutil.which(it)]
    missing += [it for it in ("KUBECONFIG", "HOST") if it not in os.environ]
    assert not missing, f"{', '.join(missing)} missing: see docs/internals/tests.md"
    archive = Path(run(ROOT / "chart/image/build", name, program).stdout.split()[-1])
    if "IMPORT" in os.environ:
        run(*shlex.split(os.environ["IMPORT"]), archive)
    return archive


def kubectl(*arguments, **options):
    return run("kubectl", *arguments, **options).stdout


def pods(release="grid"):
    selector = f"--selector=app.kubernetes.io/name=featuregrid,app.kubernetes.io/instance={release}"
    return json.loads(kubectl("get", "pods", selector, "-o", "json"))["items"]


def first_node():
    return f"{pods()[0]['status']['podIP']}:7450"


def await_rollout() -> None:
    kubectl("rollout", "status", NODES, TIMEOUT)


class Release:
    def __init__(self, servers, prepare=None, install=True):
        """`prepare` gets the release before it is installed, to set its `definitions` and `values`."""
        self.servers = servers
        self.kafka = servers.kafka(LISTEN_ON=os.environ["HOST"])
        self.s3 = s3 = servers.s3(LISTEN_ON=os.environ["HOST"])
        self.definitions = FRAUD
        self.chart = ROOT / "chart"
        self.secret(
            "bucket",
            *(f"--from-literal={it}={os.environ[it]}" for it in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")),
        )
        repository, tag = IMAGE.rsplit(":", 1)
        self.values = [
            *(f"image.repository={repository}", f"image.tag={tag}", "secrets.store=bucket"),
            *(f"config.kafka.brokers={self.kafka.address}", "config.node.ranges=64"),
            *(f"config.store.url={s3.url}/deployed", f"config.store.endpoint={s3.address}"),
            *("resources.requests.cpu=100m", "resources.requests.memory=256Mi"),
        ]
        if prepare:
            prepare(self)
        else:
            featuregrid("produce", "payments", "--brokers", self.kafka.address, "--create", 4, "--count", 5000)
        if install:
            self.install("grid")

    def install(self, name, *values, **options):
        self.uninstall_at_end(name)
        self.helm("install", *values, name=name, **options)

    def uninstall_at_end(self, name: str) -> None:
        def uninstall():
            run("helm", "uninstall", name, "--wait", check=False)
            selector = f"--selector=app.kubernetes.io/instance={name}"
            kubectl("delete", "jobs,pods,configmaps", selector, "--grace-period=1", TIMEOUT)

        self.servers.callback(uninstall)

    def secret(self, name, *contents):
        self.servers.callback(kubectl, "delete", "secret", name, "--ignore-not-found")
        kubectl("create", "secret", "generic", name, *contents)

    def certificates(self):
        """Creates the Secret `certificates` as cert-manager would, and returns the files of authority, certificate and key."""
        ca, ca_key, certificate, key = (self.servers.folder / it for it in ("ca.crt", "ca.key", "tls.crt", "tls.key"))
        request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        run(*request, "-subj", "/CN=authority", "-keyout", ca_key, "-out", ca)
        request += ["-addext", "basicConstraints=critical,CA:FALSE"]
        request += ["-addext", "subjectAltName=DNS:grid-featuregrid,DNS:featuregrid"]
        run(*request, "-subj", "/CN=grid", "-CA", ca, "-CAkey", ca_key, "-keyout", key, "-out", certificate)
        self.secret("certificates", *(f"--from-file={file}" for file in (ca, certificate, key)))
        return ca, certificate, key

    def helm(self, verb, *values, name="grid", definitions=None, flags=("--wait",), check=True):
        settings = [f"--set={it}" for it in (*self.values, *values)]
        file = f"--set-file=definitions={definitions or self.definitions}"
        return run("helm", verb, name, self.chart, file, *settings, *flags, TIMEOUT, check=check)

    def assert_answers(self):
        """`helm test` checks that all nodes respond and agree."""
        assert "selftest: the cluster answers" in run("helm", "test", "grid", "--logs").stdout
