"""The definitions of one node after `kill -9`."""

import json
import time

import pytest

from kafka_topics import Topic
from servers import PUSH, WAIT

FIRST = PUSH.read_text()
APPLIED = FIRST + "      large: { sum: amount, where: amount > 50, window: 1h }\n"
EDITED = FIRST + "      small: { sum: amount, where: amount < 50, window: 1h }\n"
USERS = range(4)


def push(node, amount):
    for user in USERS:
        event = {
            "id": f"{user}-{amount}",
            "user_id": f"buyer-{user}",
            "amount": amount + user,
            "ts": int(time.time() * 1000),
        }
        node.command("push", "payments", json.dumps(event))


def features(node, user=0):
    return node.json("get", "spend", f"user_id=buyer-{user}")[-1]["features"]


@pytest.mark.quick
def test_applied_definitions_survive_a_restart_and_an_edited_file_replaces_them(servers, kafka, s3):
    Topic(kafka, 4, name="payments")
    file = servers.write("definitions.yaml", FIRST)
    node = servers.node("--definitions", file, "--brokers", kafka.address, "--store", s3.url, "--ranges", 8).ready()

    def restart(text):
        """Returns the definitions that are active afterwards."""
        node.kill()
        file.write_text(text)
        return node.start().ready().json("definitions")[-1]["definitions"]

    push(node, 60)
    node.command("apply", servers.write("applied.yaml", APPLIED), *WAIT)
    push(node, 70)
    push(node, 10)
    restart(FIRST)
    for user in USERS:
        expected = {"large": 130 + 2 * user, "total_1h": 140 + 3 * user, "count_1h": 3}
        assert features(node, user).items() >= expected.items()
    assert restart(EDITED) == EDITED and "small" in features(node)
    assert restart(FIRST) == FIRST and "small" not in features(node)
    assert len([line for line in node.log().splitlines() if "WARN" in line and "definitions" in line]) == 1
