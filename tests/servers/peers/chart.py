"""Tests the Helm chart without a cluster.

    chart.py           checks what follows
    chart.py render    prints `objects` and `notes` for the values that stdin has as JSON

- Each file of chart/examples is linted and rendered, as an installation and as an upgrade. Each object is validated against the schemas
  of the oldest and the newest supported Kubernetes.
- Values that cannot work must be refused with the right message.
- The network policy must admit the jobs of the release, and no other pod.
- Each alert must fire in a test of `promtool test rules`, and have a section in the runbook.

Prints the failures, then one JSON object with counts.
"""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any, Iterator

import helm_python as helm
import kubernetes_validate
import yaml

CHART = Path(__file__).parents[3] / "chart"
ALERTS = Path(__file__).parents[2] / "data" / "chart" / "alerts.yaml"
KUBERNETES = ("1.30", "1.37")
DEFINITIONS = (Path(__file__).parents[3] / "simulations/src/workload/w1.yaml").read_text()
GRID = {"kafka": {"brokers": "kafka:9092"}, "store": {"url": "s3://features/grid"}}
# Kinds of the Prometheus operator and cert-manager, with the keys of their spec: Kubernetes has no schema for them.
OPERATOR = {
    "PodMonitor": {"selector", "podMetricsEndpoints"},
    "ServiceMonitor": {"selector", "endpoints"},
    "PrometheusRule": {"groups"},
    "Certificate": {"secretName", "dnsNames", "usages", "issuerRef"},
}
GUARDED = {"config": GRID, "access": {"grants": []}, "secrets": {"tls": "certificate"}}

# Values that cannot work, each with a part of the expected message.
REFUSED: list[tuple[dict[str, Any], str]] = [
    ({"config": GRID, "definitions": ""}, "definitions are missing"),
    ({"config": GRID, "definitions": "", "definitionFiles": {"ads": ""}}, "definitions are missing"),
    ({"config": GRID, "definitionFiles": {"ads.test": "x"}}, "without .yaml"),
    ({"config": GRID, "definitionFiles": {"definitions": "x"}}, "would be the same file"),
    ({"config": GRID, "variables": {"RATE": 1.10}}, "/variables/RATE"),
    ({"config": {**GRID, "node": {"only": True}}}, "set the chart's value `only`"),
    ({**GUARDED, "access": {"grants": [{"to": "token:a", "may": ["read"], "only": {"view": "a"}}]}}, "/grants/0/only"),
    ({}, "config.kafka.brokers is missing"),
    ({"config": {"kafka": GRID["kafka"]}}, "config.store.url must be s3://"),
    ({"config": GRID, "replicas": 1}, "config.gossip.copies is 2, but there may be only 1 nodes"),
    ({"config": {**GRID, "gossip": {"copies": 4}}}, "there may be only 3 nodes"),
    ({"config": GRID, "autoscaling": {"enabled": True, "min": 4, "max": 3}}, "autoscaling.min is 4 and max 3"),
    ({"mode": "standalone", "autoscaling": {"enabled": True}}, "always has one node"),
    ({"config": {**GRID, "serve": {"listen": "0.0.0.0:1"}}}, "config.serve.listen is set by the chart"),
    ({"config": {**GRID, "tls": {"ca": "x"}}}, "config.tls.ca is set by the chart"),
    ({"config": {**GRID, "console": {"listen": "0.0.0.0:7480"}}}, "must be on the pod's loopback"),
    ({"config": {**GRID, "gossip": {"keys": "x"}}}, "put the keys into a Secret"),
    ({"config": {**GRID, "connections": {"cache": {"url": "redis://:x@cache"}}}}, "its name into secrets.connections"),
    ({"config": {**GRID, "kafka": {"brokers": "k:1", "settings": {"sasl.password": "x"}}}}, "would be readable in a ConfigMap"),
    (
        {"config": GRID, "secrets": {"store": "x"}, "serviceAccount": {"annotations": {"eks.amazonaws.com/role-arn": "x"}}},
        "two credentials for the bucket",
    ),
    ({"config": GRID, "access": {"open": ["metrics"]}}, "access needs secrets.tls"),
    ({"config": GRID, "access": {"open": ["grpc", "metrics"]}}, "the port feast unencrypted"),
    ({**GUARDED, "monitoring": {"scrape": "podMonitor"}}, "its name into secrets.metrics"),
    ({**GUARDED, "access": {}, "config": {**GRID, "tls": {"clients": "optional"}}}, "would admit everybody"),
    ({**GUARDED, "config": {**GRID, "access": {"file": "x"}}}, "config.access.file is set by the chart"),
    ({**GUARDED, "config": {**GRID, "access": {"token": "x"}}}, "config.access.token would be readable"),
    ({**GUARDED, "access": {"grant": []}}, "grant"),
    ({**GUARDED, "access": {"open": ["metric"]}}, "/access/open"),
    ({"config": {**GRID, "kafka": {"brokers": "k:1", "settings": {"ssl.key.password": "file:/x"}}}}, "would be readable"),
    ({"config": {**GRID, "connections": {"a": {"password": "file:/x", "token": "x"}}}}, "would be readable"),
    ({"config": {**GRID, "connections": {"a": {"headers": "A=file:/x\nB=x"}}}}, "would be readable"),
    ({"config": GRID, "replica": 3}, "replica"),
    ({"config": {**GRID, "node": {"rangs": 3}}}, "rangs"),
    ({"config": {**GRID, "history": {"every": False}}}, "every"),
    ({"config": GRID, "persistence": {"size": "20GB"}}, "size"),
]


def objects(chart: helm.Chart, values: dict[str, Any], upgrade: bool) -> Iterator[dict[str, Any]]:
    rendered = chart.render(values, name="grid", namespace="features", is_upgrade=upgrade, is_install=not upgrade)
    for path, text in rendered.items():
        if not path.endswith(".txt"):
            yield from (thing for thing in yaml.safe_load_all(text) if thing)


def faults(thing: dict[str, Any]) -> Iterator[str]:
    """Violations of the Kubernetes schemas."""
    kind = thing["kind"]
    if kind in OPERATOR:
        if set(thing["spec"]) != OPERATOR[kind]:
            yield f"{kind} has {sorted(thing['spec'])}"
        return
    for version in KUBERNETES:
        try:
            kubernetes_validate.validate(thing, version, strict=True)
        except kubernetes_validate.ValidationError as error:
            yield f"Kubernetes {version}: {kind}: {error.message}"


def admits(policy: dict[str, Any], labels: dict[str, str]) -> bool:
    """Whether a pod of the policy's namespace, which has no labels itself, reaches the port grpc."""

    def selects(peer: dict[str, Any]) -> bool:
        selector = peer.get("podSelector", {})
        listed = all(it["operator"] == "In" and labels.get(it["key"]) in it["values"] for it in selector.get("matchExpressions", []))
        return set(peer) == {"podSelector"} and listed and selector.get("matchLabels", {}).items() <= labels.items()

    rules = [rule for rule in policy["spec"]["ingress"] if "ports" not in rule or {"port": "grpc"} in rule["ports"]]
    return any("from" not in rule or any(map(selects, rule["from"])) for rule in rules)


def admitted_jobs(chart: helm.Chart) -> int:
    """Renders as Argo CD does, never as an upgrade. The same job of another release must not be admitted."""
    values = {"definitions": DEFINITIONS, **yaml.safe_load((CHART / "examples" / "locked-down.yaml").read_text())}
    things = list(objects(chart, values, upgrade=False))
    kinds = {thing["kind"]: thing for thing in things}
    pods = [it["spec"].get("template", it)["metadata"]["labels"] for it in things if it["kind"] in ("Job", "Pod")]
    policy = kinds["NetworkPolicy"]
    return sum(admits(policy, pod) and not admits(policy, pod | {"app.kubernetes.io/instance": "other"}) for pod in pods)


def alerts() -> tuple[set[str], set[str], list[str]]:
    """Names of all alerts, names of those that fire in a test, and failures of promtool."""
    rules = yaml.safe_load((CHART / "files" / "alerts.yaml").read_text())
    there = {rule["alert"] for group in rules["groups"] for rule in group["rules"]}
    tests = [test for case in yaml.safe_load(ALERTS.read_text())["tests"] for test in case["alert_rule_test"]]
    fired = {test["alertname"] for test in tests if test.get("exp_alerts")}
    done = subprocess.run(["promtool", "test", "rules", ALERTS], capture_output=True, text=True, check=False)
    return there, fired, [done.stdout + done.stderr] if done.returncode else []


def render() -> int:
    values = {"definitions": DEFINITIONS, **json.load(sys.stdin)}
    with helm.Chart.load(CHART) as chart:
        things = list(objects(chart, values, upgrade=False))
        notes = chart.render(values, name="grid", namespace="features")["featuregrid/templates/NOTES.txt"]
    print(json.dumps({"objects": things, "notes": notes}))
    return 0


def main() -> int:
    there, fired, wrong = alerts()
    wrong += [f"alert {name} fires in no test" for name in there - fired]
    runbook = (CHART / "RUNBOOK.md").read_text()
    wrong += [f"alert {name} has no section in RUNBOOK.md" for name in there if f"\n## {name}\n" not in runbook]
    rendered, checked = 0, 0
    with helm.Chart.load(CHART) as chart:
        for path in sorted((CHART / "examples").glob("*.yaml")):
            values = {"definitions": DEFINITIONS, **yaml.safe_load(path.read_text())}
            try:
                wrong += [f"{path.name}: {it}" for it in helm.lint(CHART, values, strict=True)["errors"]]
                for upgrade in (False, True):
                    things = list(objects(chart, values, upgrade))
                    wrong += [f"{path.name}: {fault}" for thing in things for fault in faults(thing)]
                    checked += len(things)
            except helm.HelmError as error:
                wrong.append(f"{path.name}: {error}")
            rendered += 1
        if (jobs := admitted_jobs(chart)) != 3:
            wrong.append(f"the network policy admits {jobs} of 3 jobs")
        for values, said in REFUSED:
            try:
                list(objects(chart, {"definitions": DEFINITIONS, **values}, False))
                wrong.append(f"{values} was taken; it should be refused with `{said}`")
            except helm.HelmError as error:
                if not re.search(re.escape(said), str(error)):
                    wrong.append(f"{values}: `{said}` is not in: {error}")
    for it in wrong:
        print(it)
    counts = {"rendered": rendered, "objects": checked, "refused": len(REFUSED), "alerts": len(there), "fired_in_test": len(there & fired)}
    print(json.dumps({**counts, "jobs_admitted": jobs, "wrong": len(wrong)}))
    return 1 if wrong or not rendered else 0


if __name__ == "__main__":
    sys.exit(render() if sys.argv[1:] == ["render"] else main())
