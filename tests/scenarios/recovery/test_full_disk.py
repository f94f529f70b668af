"""All writes of a node fail for a while, those to its stderr too."""

import contextlib
import itertools
import json
import resource
import time

from kafka_topics import Topic
from servers import PUSH, WAIT, until


def start(servers, *flags):
    node = servers.node("--definitions", PUSH, "--ranges", 4, *flags).ready()
    assert node.stop() == 0
    # Beyond the limit, a write then fails, and does not end the process.
    node.prefix = ["env", "--ignore-signal=XFSZ"]
    node.start().ready().command("members", "--wait-for", 1, *WAIT)
    return node


@contextlib.contextmanager
def full_disk(node):
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY))
    yield
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)


def payment(number):
    return json.dumps({"id": number, "user_id": "u1", "amount": 1, "ts": int(time.time() * 1000)})


def causes(node):
    return {it["cause"] for it in node.status()["obstacles"]}


def count(node):
    return node.json("get", "spend", "user_id=u1")[0]["features"]["count_24h"]


def test_dead_letters_wait_for_space_and_reads_continue(servers, kafka, s3):
    topic = Topic(kafka, 1, name="payments")
    topic.produce([payment("first").encode()])
    node = start(servers, "--brokers", kafka.address, "--store", s3.url)
    with full_disk(node):
        topic.produce([record for number in range(100) for record in (payment(number).encode(), b"garbage")])
        until("the disk is an obstacle", lambda: "disk" in causes(node))
        assert count(node) >= 1 and node.http("/readyz")[0] == 200
    until("all payments count", lambda: count(node) == 101)
    until("all dead letters are stored", lambda: len(node.json("dlq", "ls")) == 100)
    until("no obstacle is left", lambda: not causes(node))


def test_push_fails_and_then_works_and_counts_each_acknowledged_event(servers):
    node = start(servers)
    numbers = itertools.count()
    outcomes = []

    def push():
        done = node.command("push", "payments", payment(next(numbers)), check=False)
        outcomes.append("acknowledged" if done.returncode == 0 else done.stderr)
        return done.returncode == 0

    for _ in range(2):
        assert push()
        with full_disk(node):
            assert not any(push() for _ in range(3))
            assert "disk" in causes(node) and count(node) >= 1
            until("the lease has lapsed", lambda: node.metric("featuregrid_lease_valid") == 0)
        until("a push works", push)
        until("no obstacle is left", lambda: not causes(node))
    acknowledged = outcomes.count("acknowledged")
    in_doubt = sum("may be in the log" in it for it in outcomes)
    assert acknowledged + in_doubt + sum("was not appended" in it for it in outcomes) == len(outcomes), outcomes
    assert acknowledged <= (served := count(node)) <= acknowledged + in_doubt
    node.command("snapshot", "wait", *WAIT)
    node.kill()
    assert count(node.start().ready()) == served
