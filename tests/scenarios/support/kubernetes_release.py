"""The Helm release `grid`, with Kafka and an S3 server on this machine."""

import json
import os

from servers import FRAUD, PATIENCE_SECONDS, ROOT, featuregrid, run

IMAGE = os.environ.get("IMAGE", "images.local/featuregrid:test")
TIMEOUT = f"--timeout={PATIENCE_SECONDS}s"


def kubectl(*arguments, **options):
    return run("kubectl", *arguments, **options).stdout


def pods():
    return json.loads(kubectl("get", "pods", "--selector=app.kubernetes.io/name=featuregrid", "-o", "json"))["items"]


def first_node():
    return f"{pods()[0]['status']['podIP']}:7450"


class Release:
    def __init__(self, servers):
        self.servers = servers
        self.kafka = servers.kafka(LISTEN_ON=os.environ["HOST"])
        s3 = servers.s3(LISTEN_ON=os.environ["HOST"])
        featuregrid("produce", "payments", "--brokers", self.kafka.address, "--create", 4, "--count", 5000)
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
        servers.callback(run, "helm", "uninstall", "grid", "--wait", check=False)
        self.helm("install")

    def secret(self, name, *contents):
        self.servers.callback(kubectl, "delete", "secret", name, "--ignore-not-found")
        kubectl("create", "secret", "generic", name, *contents)

    def helm(self, verb, *values):
        settings = [f"--set={it}" for it in (*self.values, *values)]
        run("helm", verb, "grid", ROOT / "chart", f"--set-file=definitions={FRAUD}", *settings, "--wait", TIMEOUT)

    def assert_answers(self):
        """`helm test` checks that all nodes respond and agree."""
        assert "selftest: the cluster answers" in run("helm", "test", "grid", "--logs").stdout
