"""`sinks resend` is accepted, and its owners fail or leave before anything is delivered."""

import collections
import re

import pytest

from mock_http import serve
from servers import WAIT, until

USERS = {f"u{number}" for number in range(1000)}
ROW = "trigger: event, features: [user_spend]"


def pay(grid, sink):
    grid.delivered(sink)
    for user in USERS:
        grid.pay(user)
    grid.delivered(sink)


def request(node, sink):
    accepted = node.command("sinks", "resend", sink, "--wait", "1ms", check=False)
    assert "has not finished, and is still running" in accepted.stderr


@pytest.mark.parametrize("fault", ["kill", "drain"])
def test_endpoint_gets_every_entity(servers, grid, fault):
    received = collections.Counter()
    status = 200

    def answer(_, body):
        received.update(re.findall(r'"(u\d+)"', body.decode()) if status == 200 else [])
        return status, {}, b"{}"

    settings = {"connections": {"web": {"url": serve(servers, answer)}}}
    grid.start({"out": ROW + ", http: { connection: web, batch: 100 }"}, settings=settings)
    pay(grid, "out")
    status = 503
    # This waits in front of the resend.
    for user in USERS:
        grid.pay(user)
    grid.producer.flush()
    until("the sink has stopped", lambda: grid.sink("out")["state"] == "stopped")
    received.clear()
    victim, other = grid.nodes[0], grid.nodes[1]
    request(victim, "out")
    victim.kill() if fault == "kill" else victim.command("drain", *WAIT)
    grid.nodes.taken_over()
    assert re.search(r"ranges left in the resend of out: 64", other.command("sinks", check=False).stdout)
    status = 200
    until("no range is left", lambda: grid.sink("out").get("resending_ranges") == 0)
    grid.delivered("out")
    assert {user for user, records in received.items() if records >= 2} == USERS


def test_transactional_topic_gets_every_entity(grid):
    grid.create("out")
    grid.start({"out": ROW + ", kafka: { topic: out, delivery: exactly_once }"})
    pay(grid, "out")
    victim = grid.nodes[0]
    victim.freeze()
    request(grid.nodes[1], "out")
    victim.kill()
    until("no range is left", lambda: grid.sink("out").get("resending_ranges") == 0)
    received = collections.Counter(record["user_id"] for record, _ in grid.records("out"))
    assert {user for user, records in received.items() if records >= 2} == USERS


def test_below_level_three_it_works_and_warns(servers, grid):
    grid.create("out")
    definitions = grid.definitions({"out": ROW + ", kafka: { topic: out }"})
    flags = ["--definitions", definitions, "--brokers", grid.brokers, "--ranges", 4]
    node = servers.node(*flags, level=2).ready()
    grid.nodes = [node]
    grid.pay("u1")
    grid.delivered("out")
    assert node.stop() == 0
    node.start().ready()
    grid.delivered("out")
    assert "featuregrid upgrade" in node.command("sinks", "resend", "out").stderr
    assert not (node.data / "objects/sink-resend").exists()
    node.command("upgrade")
    assert node.command("sinks", "resend", "out").stderr == ""
    assert [record["user_id"] for record, _ in grid.records("out")] == ["u1"] * 3
