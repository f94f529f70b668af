"""Trace collectors."""

from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from servers import PUSH, free_address, until


@pytest.mark.parametrize("endpoint", ["https://127.0.0.1:1", "127.0.0.1:1", "https://127.0.0.1:1/not a url"])
def test_node_serves_without_its_trace_collector_and_names_it(servers, endpoint):
    node = servers.node("--definitions", PUSH, env={"OTEL_EXPORTER_OTLP_ENDPOINT": endpoint}).ready()
    until("the metric", lambda: 'featuregrid_obstacle{cause="trace_collector"} 1' in node.http("/metrics")[1])
    node.command("get", "spend", "user_id=u1")
    code, probe = node.http("/readyz")
    assert code == 200
    for text in (probe, node.command("status").stdout):
        assert f"waiting for the trace collector {endpoint}" in text


def test_spans_reach_a_collector_over_https(servers):
    key, certificate = servers.certificate()
    exports = []
    methods = {"Export": grpc.unary_unary_rpc_method_handler(lambda request, _: exports.append(request) or b"")}
    service = grpc.method_handlers_generic_handler("opentelemetry.proto.collector.trace.v1.TraceService", methods)
    server = grpc.server(ThreadPoolExecutor(1), [service])
    address = free_address()
    server.add_secure_port(address, grpc.ssl_server_credentials([(key.read_bytes(), certificate.read_bytes())]))
    server.start()
    servers.callback(server.stop, None)

    env = {"OTEL_EXPORTER_OTLP_ENDPOINT": f"https://{address}", "OTEL_EXPORTER_OTLP_CERTIFICATE": str(certificate)}
    env |= {"OTEL_SERVICE_NAME": "", "OTEL_RESOURCE_ATTRIBUTES": "service.name=scoring"}
    node = servers.node("--definitions", PUSH, env=env).ready()
    trace = "0af7651916cd43dd8448eb211c80319c"
    node.command("get", "spend", "user_id=u1", "--traceparent", f"00-{trace}-b7ad6b7169203331-01")
    until("the span arrives", lambda: any(bytes.fromhex(trace) in it and b"scoring" in it for it in exports))
    assert node.status()["obstacles"] == []
