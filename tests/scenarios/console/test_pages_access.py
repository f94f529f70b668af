"""Who may see which page, and what the console does with bad input. These need no browser."""

import contextlib
import re
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest

from access_rules import Access, logged, tls_variables
from console_shop import (
    ANY_PORT,
    BAD_AMOUNT,
    DEFINITIONS,
    OPERATE_PAGES,
    READ_PAGES,
    USER,
    address,
    console_of,
    error_of,
    fetch,
    payment,
)
from servers import PROGRAM, free_address, until

# Without the sinks, which need servers. With `reading: 2`, a record with a bad amount can be pushed.
LOCAL = DEFINITIONS[: DEFINITIONS.index("sinks:")].replace("format: json", "format: json\n    reading: 2", 1)
DEFAULT_PORT = {"FEATUREGRID_CONSOLE__LISTEN": None}
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)
HEADERS = {
    "Cache-Control": "no-store",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Content-Security-Policy": POLICY,
}


@pytest.fixture
def definitions(servers):
    return servers.write("shop.yaml", LOCAL)


@pytest.fixture
def start(servers, definitions):
    return lambda *flags, file=definitions: servers.node("--definitions", file, "--ranges", 4, *flags, env=DEFAULT_PORT)


def with_records(node):
    node.command("push", "payments", payment(USER, 5, 2))
    node.command("push", "payments", payment(USER, BAD_AMOUNT, 2))
    until("the record is quoted", lambda: BAD_AMOUNT in str(node.status()["input_problems"]))
    return node


def assert_only_reads(console, **headers):
    for path in [*READ_PAGES.values(), "cluster?hot=yes"]:
        reply = fetch(console + path, **headers)
        assert reply.status_code == 200 and USER not in reply.text and BAD_AMOUNT not in reply.text, path
    assert "the role <code>operate</code>" in fetch(console + "cluster?hot=yes", **headers).text
    for path in OPERATE_PAGES.values():
        status, sentence = error_of(reply := fetch(console + path, **headers))
        assert status == 403 and "`operate`" in sentence and USER not in reply.text


def listening_ports(node):
    sockets = set()
    for file in Path(f"/proc/{node.process.pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            sockets.add(str(file.readlink()))
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return {int(row[1].split(":")[1], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in sockets}


@pytest.mark.quick
def test_bad_requests_get_their_status_and_the_sentence_of_the_command(start):
    node = with_records(start(*ANY_PORT, "--console-hosts", "console.example").ready())
    console = console_of(node)
    for host in ("localhost:1", "[::1]", "console.example:443"):
        assert fetch(console, Host=host).status_code == 200
    for path in ("", "console.js"):
        status, sentence = error_of(reply := fetch(console + path, Host="other.example"))
        assert status == 403 and "console.hosts" in sentence and "shop" not in reply.text
    for method in ("POST", "PUT", "DELETE", "OPTIONS"):
        reply = fetch(console, method)
        assert (reply.status_code, reply.headers["Allow"]) == (405, "GET, HEAD")
    assert (reply := fetch(console, "HEAD")).status_code == 200 and reply.content == b""
    for path in ("", "console.css", "nothing"):
        assert {name: fetch(console + path).headers[name] for name in HEADERS} == HEADERS

    for path, status, words in [
        ("catalg", 404, "did you mean `catalog`?"),
        ("catalog?view=spnd", 404, "did you mean `spend`?"),
        ("feature?view=spend&feature=total_24", 404, "did you mean `total_2"),
        ("events?source=paymnts", 404, "did you mean `payments`?"),
        ("events?source=payments&limit=101", 400, "at most 100"),
        ("feature", 400, "`view`"),
        ("definitions?version=7", 404, "no version `7`"),
        ("definitions?version=new", 400, "whole number"),
        (address("entity", "spnd"), 404, "did you mean `spend`?"),
        (address("entity", "spend", as_of="noon"), 400, "`as_of`"),
        (address("explain", "spend", "payments", scan="-1"), 400, "`scan`"),
    ]:
        found, sentence = error_of(fetch(console + path))
        assert found == status and words in sentence, path
    for view, feature, status in [("spnd", "payments", 404), ("spend", "paymnts", 404), ("sales", "revenue", 400)]:
        found, sentence = error_of(fetch(console + address("explain", view, feature)))
        done = node.command("explain", f"{view}:{feature}", f"user_id={USER}", check=False)
        assert found == status and sentence in done.stderr
    unknown = fetch(console + address("entity", "spend", user="nobody"))
    assert unknown.status_code == 200 and "NOT_FOUND" in unknown.text


@pytest.mark.quick
def test_console_with_the_role_read_shows_no_key_and_no_record(start):
    assert_only_reads(console_of(with_records(start(*ANY_PORT, "--console-roles", "read").ready())))


def test_error_of_a_model_is_hidden_from_the_role_read(servers, start, monkeypatch):
    infer = grpc.unary_unary_rpc_method_handler(lambda _, call: call.abort(grpc.StatusCode.INTERNAL, f"bad {USER}"))
    service = grpc.method_handlers_generic_handler("inference.GRPCInferenceService", {"ModelInfer": infer})
    model = grpc.server(ThreadPoolExecutor(1), [service])
    monkeypatch.setenv("FEATUREGRID_CONNECTIONS__M__URL", f"http://127.0.0.1:{model.add_insecure_port('127.0.0.1:0')}")
    model.start()
    servers.callback(model.stop, 0)
    sinks = """sinks:
  scores:
    trigger: event
    features: ["spend:payments"]
    model: { connection: m, protocol: oip_grpc, name: m, retry_for: 1h }
    parquet: { every: 1m }
"""
    node = start(*ANY_PORT, "--console-roles", "read", file=servers.write("scores.yaml", LOCAL + sinks)).ready()
    node.command("push", "payments", payment(USER, 5, 2))
    until("the node quotes the error", lambda: USER in str(node.status()["obstacles"]))
    page = fetch(console_of(node)).text
    assert "for sink <code>scores</code>" in page and USER not in page + node.log() + node.http("/readyz")[1]


def test_pages_that_may_scan_do_not_refresh_and_change_nothing(start):
    node = with_records(start(*ANY_PORT).ready())
    console, digest = console_of(node), node.digest()
    past = address("entity", "spend", as_of="2026-01-01T00:00:00Z")
    scanning = [OPERATE_PAGES[name] for name in ("explain", "dead-letters", "keys", "events", "sample")]
    for path in (*scanning, past, live := OPERATE_PAGES["entity"]):
        reply = fetch(console + path)
        assert reply.status_code == 200 and ("data-refresh" in reply.text) == (path == live), path
    assert node.digest() == digest and node.metric("featuregrid_read_seconds_count") == 0


def test_more_than_60_boxes_are_listed_until_one_is_selected(servers, start):
    services = "".join(f"  service_{number}: [sales]\n" for number in range(60))
    console = console_of(start(*ANY_PORT, file=servers.write("many.yaml", LOCAL + services)).ready())
    assert 'id="lineage"' not in (page := fetch(console + "catalog").text) and "service_59" in page
    page = fetch(console + "catalog?select=feature_services.service_59").text
    assert re.findall('data-to="(.*?)"', page) == ["sales", "service_59"]


def test_operate_alone_opens_every_page(servers, definitions):
    access = Access(servers)
    token = access.token("ops", "operate")
    console = console_of(with_records(access.node(*ANY_PORT, "--console-roles", "operate", definitions=definitions)))
    for path in [*READ_PAGES.values(), *OPERATE_PAGES.values()]:
        reply = fetch(console + path, Authorization=f"Bearer {token}")
        # These definitions have no sink.
        assert reply.status_code == (404 if "sink=" in path else 200) and "needs the role" not in reply.text, path


def test_token_of_the_request_decides(servers, definitions):
    access = Access(servers)
    token = access.token("viewer", "read")
    console = console_of(with_records(access.node(*ANY_PORT, definitions=definitions)))
    assert BAD_AMOUNT in fetch(console, Authorization=f"Bearer {access.admin}").text
    assert_only_reads(console, Authorization=f"Bearer {token}")
    for headers in ({}, {"Authorization": f"Bearer {token}0"}):
        status, sentence = error_of(reply := fetch(console, **headers))
        assert status == 401 and "featuregrid console" in sentence and "shop" not in reply.text
    assert access.leaks() == []


def test_with_tls_the_port_is_closed_and_the_command_uses_a_certificate(servers, definitions, monkeypatch):
    access = Access(servers)
    access.grant("certificate:viewer.example", "read")
    node = with_records(access.node(tls="optional", definitions=definitions, env=DEFAULT_PORT))
    assert listening_ports(node) == {int(it.split(":")[1]) for it in (node.address, node.feast, node.monitoring)}
    assert not logged(node, "listening for the console")

    key, certificate = access.authority.issue("viewer.example")
    for name, file in tls_variables(access.ca, certificate, key).items():
        monkeypatch.setenv(name, file)
    flags = ["--address", node.address, "--listen", "127.0.0.1:0", "--no-open"]
    command = servers.spawn(PROGRAM, "console", *flags, stdout=subprocess.PIPE)
    assert_only_reads(console := command.stdout.readline().strip() + "/")
    node.kill()
    assert fetch(console).status_code == 503
    command.terminate()
    assert command.wait() == 0


def test_port_in_use_refuses_the_start_only_if_it_was_set(servers, start):
    def occupy(address):
        host, port = address.split(":")
        servers.enter_context(socket.create_server((host, int(port))))

    occupy(taken := free_address())
    refused = start("--console", taken)
    assert refused.process.wait() == 1 and taken in refused.log()
    # A node of another run may have it already.
    with contextlib.suppress(OSError):
        occupy("127.0.0.1:7480")
    assert re.search("WARN.*7480", start().ready().log())
