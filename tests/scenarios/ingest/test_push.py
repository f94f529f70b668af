"""`featuregrid push`."""

import json
import time

import pytest

from servers import PUSH


@pytest.mark.quick
def test_push_returns_features_before_and_after_and_an_id_counts_once(servers):
    node = servers.node("--definitions", PUSH).ready()

    def push(identity, at):
        event = {"user_id": "u1", "id": identity, "amount": 5, "ts": f"2026-01-01T{at}Z"}
        (reply,) = node.json("push", "payments", json.dumps(event), "--features", "spend")
        return reply["before"]["count_1h"], reply["after"]["count_1h"]

    # For an unknown user, "before" is NOT_FOUND, not 0.
    push("morning", "10:00:00")
    assert push("a", "12:00:00.20") == (0, 1)
    assert push("b", "12:00:00.40") == (1, 2)
    assert push("c", "12:00:00.70") == (2, 3)
    assert push("d", "12:00:00.50") == (2, 3)
    assert push("d", "12:00:00.50") == (2, 3)
    assert node.json("status")[0]["views"][0]["duplicate"] == 1
    assert node.stop() == 0


def test_push_takes_a_record_of_10_mib(servers):
    node = servers.node("--definitions", PUSH).ready()
    event = {"id": 1, "user_id": "u1", "amount": 12.5, "ts": int(time.time() - 1) * 1000, "note": ""}
    event["note"] = "x" * ((10 << 20) - len(json.dumps(event)))
    node.command("push", "payments", "--file", servers.write("event.json", json.dumps(event)))
    assert "12.5" in node.command("get", "spend", "user_id=u1").stdout
