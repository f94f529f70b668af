"""Neither a slow renewal of credentials nor a lost request holds up a node."""

import json
import time

import pytest
from slow_proxy.listing import object_entry

from mock_http import serve
from one_view import NOON, definitions, evaluate_files, pay, start_node
from past_payments import iso
from role_service import RoleService
from servers import WAIT, featuregrid, until
from slow_s3 import UNANSWERED

ORDERS = definitions(
    row_key=["id"],
    fields={"id": {"from": "key"}, "user": "user", "amount": {"path": "amount", "type": "int"}},
    event_timestamp="at",
)


def test_slow_credentials_are_renewed_with_one_call(servers):
    s3 = servers.slow_s3(in_memory=True)
    roles = RoleService(servers, lifetime=30)
    start_node(servers, definitions(), "--store", s3.url).ready()
    roles.lifetime, calls = 3600, roles.calls

    until("the renewal begins", lambda: roles.calls > calls)
    since = s3.mark()
    until("requests continue", lambda: len(s3.requests(since=since)) > 150 or roles.calls > calls + 1)
    assert roles.calls <= calls + 1


def test_failing_renewal_is_named_and_the_node_recovers(servers):
    s3 = servers.slow_s3(in_memory=True)
    roles = RoleService(servers, lifetime=6)
    node = start_node(servers, definitions(), "--store", s3.url).ready()
    roles.is_denying = True
    until("the log names the cause", lambda: "credentials have expired, and cannot be renewed" in node.log())
    assert "cannot renew the AWS credentials" in node.log()

    roles.is_denying = False
    pay(node)
    node.command("snapshot", "wait", *WAIT)


def test_store_that_is_merely_slow_fails_no_start_and_no_command(servers):
    s3 = servers.slow_s3(in_memory=True)
    node = start_node(servers, definitions(), "--store", s3.url, ranges=1).ready()
    pay(node)
    node.stop()

    # More than half of the deadline for a lease request, and then more than all of it.
    s3.set_latency(read_ms=500)
    node.start().ready().stop()
    s3.set_latency(read_ms=1000)
    featuregrid("snapshot", "verify", "--store", s3.url)


def spend(node):
    """Empty until the first load has ended."""
    return [row["features"]["spend"] for row in node.json("get", "v", "user=u1", check=False)]


def order(node, number):
    node.command("push", "s", json.dumps({"user": "u1", "amount": 1, "at": iso(time.time() - 60)}), "--key", number)
    until("the order is served", lambda: spend(node) == [number])


@pytest.mark.parametrize(
    "kind, is_applied, status",
    [("PUT", False, 200), pytest.param("PUT", True, 412, marks=pytest.mark.quick), ("GET", False, 404)],
    ids=["lost write", "lost reply to a write", "lost read"],
)
def test_unanswered_request_for_a_segment_is_soon_settled(servers, report, kind, is_applied, status):
    s3 = servers.slow_s3(in_memory=True)
    node = start_node(servers, ORDERS, "--store", s3.url).ready()
    order(node, 1)
    s3.leave_unanswered(kind, "^table/", is_applied)
    if kind == "PUT":
        order(node, 2)

    [lost] = until("a request is lost", lambda: [sent for sent in s3.requests() if sent.status == UNANSWERED])
    again, *_ = until(
        "it is repeated", lambda: [sent for sent in s3.requests(kind, lost.key) if sent.began > lost.began]
    )
    # The node's polls of the control log, at most five a second, serve as its clock.
    polls = sum(lost.began < poll.began < again.began for poll in s3.requests("GET", "^control/"))
    report(polls=polls)
    assert polls <= 50 and again.status == status

    order(node, 3 if kind == "PUT" else 2)
    assert node.total("records") == (3 if kind == "PUT" else 2)


def test_download_is_repeated_when_it_stalls_but_not_while_it_progresses(servers):
    line = json.dumps({"user": "u1", "amount": 1, "at": NOON}).encode() + b"\n"
    lines, downloads = 70, []

    def answer(request, _):
        if "list-type" in request.path:
            entry = object_entry("events/a.jsonl", NOON, '"a"', lines * len(line))
            return 200, {}, f"<ListBucketResult>{entry}</ListBucketResult>".encode()
        downloads.append(request.path)
        request.wfile.write(f"HTTP/1.0 200 OK\r\nContent-Length: {lines * len(line)}\r\n\r\n".encode())
        for _ in range(1 if len(downloads) == 1 else lines):
            request.wfile.write(line)
            time.sleep(0.5)
        request.rfile.read()
        raise ConnectionError("the client has left")

    env = {"AWS_ENDPOINT_URL": serve(servers, answer), "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}
    spine = servers.write_lines("spine.jsonl", [{"user": "u1", "as_of": "2026-01-15T12:30:00Z"}])
    file = servers.write("definitions.yaml", definitions(event_timestamp="at"))
    evaluation = evaluate_files(file, "--events", "s3://exports/events/", "--spine", spine, env=env)
    assert (evaluation.column("spend"), len(downloads)) == ([lines], 2)
