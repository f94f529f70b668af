"""Findings about the conventions of gRPC, Prometheus, OpenTelemetry and Kubernetes."""

import json
import time

import grpc

import collector
from servers import ROOT, featuregrid, json_lines, run, until

DEFINITIONS = ROOT / "tests/accept/push.yaml"


def other_3(_):
    """Turning autoscaling on keeps the number of nodes."""
    assert json_lines(run(ROOT / "tests/peers/run", "chart").stdout)[-1]["wrong"] == 0
    return "only rendered here; step 7 of tests/accept/deploy.sh checks it on a cluster"


def other_4(_):
    """The network policy admits the jobs of the release."""
    assert json_lines(run(ROOT / "tests/peers/run", "chart").stdout)[-1]["jobs_admitted"] == 2


def other_5(servers):
    """No trace collector stops a node, and https works."""
    for endpoint in ["https://127.0.0.1:1", "127.0.0.1:1", "https://127.0.0.1:1/not a url"]:
        assert all(collector.main(endpoint).values()), endpoint
    endpoint, authority, exports = collector.start_with_tls(servers)
    env = {"OTEL_EXPORTER_OTLP_ENDPOINT": endpoint, "OTEL_EXPORTER_OTLP_CERTIFICATE": authority}
    node = servers.node("--definitions", DEFINITIONS, env=env | {"OTEL_SERVICE_NAME": "", "OTEL_RESOURCE_ATTRIBUTES": "service.name=scoring"}).ready()
    trace = "0af7651916cd43dd8448eb211c80319c"
    node.command("get", "spend", "user_id=u1", "--traceparent", f"00-{trace}-b7ad6b7169203331-01")
    until("the span arrives", lambda: any(bytes.fromhex(trace) in export and b"scoring" in export for export in exports))
    assert node.json("status")[0]["obstacles"] == []
    return "spans are sent by gRPC only; the obstacle names another protocol as the cause"


def other_8(servers):
    """A push takes a record of 10 MiB."""
    node = servers.node("--definitions", DEFINITIONS).ready()
    event = {"id": 1, "user_id": "u1", "amount": 12.5, "ts": int(time.time() - 1) * 1000, "note": ""}
    event["note"] = "x" * ((10 << 20) - len(json.dumps(event)))
    node.command("push", "payments", "--file", servers.write("event.json", json.dumps(event)))
    assert "12.5" in node.command("get", "spend", "user_id=u1").stdout


def other_9(servers):
    """/metrics follows Accept."""
    node = servers.node("--definitions", DEFINITIONS).ready()
    assert "# TYPE featuregrid_build info" in node.http("/metrics", {"Accept": "application/openmetrics-text"})[1]
    text = node.http("/metrics", {"Accept": "text/plain;version=0.0.4"})[1]
    assert "# TYPE featuregrid_build_info gauge" in text
    run("promtool", "check", "metrics", input=text)


def other_11(servers):
    """Health is NOT_SERVING and 503 from the start of leaving."""
    kafka = servers.kafka()
    featuregrid("produce", "payments", "--brokers", kafka.address, "--create", 1, "--count", 10)
    flags = ["--definitions", ROOT / "tests/accept/fraud.yaml", "--brokers", kafka.address, "--store", f"file://{servers.path('store')}"]
    _, drained, terminated = servers.cluster(*flags, "--ranges", 16)
    serving, not_serving = b"\x08\x01", b"\x08\x02"
    for node, leave in [(drained, lambda: drained.command("drain")), (terminated, terminated.process.terminate)]:
        with grpc.insecure_channel(node.address) as channel:
            health = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"", timeout=120)
            assert next(health) == serving
            leave()
            assert next(health) == not_serving
    assert drained.http("/health", address=drained.feast)[0] == 503
    drained.command("drain", "--undo")
    until("health after --undo", lambda: drained.http("/health", address=drained.feast)[0] == 200)
