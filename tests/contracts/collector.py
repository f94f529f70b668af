"""A node whose trace collector cannot be reached serves, and names the collector in `status`."""

from concurrent.futures import ThreadPoolExecutor

import grpc

from servers import ROOT, Servers, free_address, until


def start_with_tls(servers):
    """A collector's endpoint, its certificate file, and the list of the requests that it receives."""
    key, certificate = servers.certificate()
    exports = []
    methods = {"Export": grpc.unary_unary_rpc_method_handler(lambda request, _: exports.append(request) or b"")}
    service = grpc.method_handlers_generic_handler("opentelemetry.proto.collector.trace.v1.TraceService", methods)
    server = grpc.server(ThreadPoolExecutor(1), [service])
    address = free_address()
    server.add_secure_port(address, grpc.ssl_server_credentials([(key.read_bytes(), certificate.read_bytes())]))
    server.start()
    servers.callback(server.stop, None)
    return f"https://{address}", str(certificate), exports


def main(endpoint="https://127.0.0.1:1"):
    with Servers() as servers:
        node = servers.node("--definitions", ROOT / "tests/accept/push.yaml", env={"OTEL_EXPORTER_OTLP_ENDPOINT": endpoint}).ready()
        until("the metric", lambda: 'featuregrid_obstacle{cause="trace_collector"} 1' in node.http("/metrics")[1])
        code, probe = node.http("/readyz")
        return {
            "serving": code == 200 and node.command("get", "spend", "user_id=u1", check=False).returncode == 0,
            "collector_named": all(f"waiting for the trace collector {endpoint}" in text for text in (probe, node.command("status").stdout)),
        }
