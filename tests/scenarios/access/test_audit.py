"""The audit log."""

import time
from datetime import datetime

import pytest

from access_rules import logged, payment
from kafka_topics import Topic
from servers import PUSH, until

FIELDS = {"time", "identity", "address", "call", "object", "outcome"}
LARGER = PUSH.read_text() + "      largest: { max: amount, windows: [1h] }\n"


def await_lines(read, count):
    """The line after a call may follow its reply."""
    return until(f"{count} lines are written", lambda: len(lines := read()) >= count and lines)


def summary(lines):
    return [(it["identity"], it["call"], it["outcome"]) for it in lines]


@pytest.mark.quick
@pytest.mark.parametrize("place", ["file", "log"])
def test_changes_have_two_lines_refusals_one_and_reads_none(access, place):
    token = access.token("scorer", "read", "push", calls="5/h")
    node = access.node(*(["--access-audit", access.audit] if place == "file" else []))
    read = access.audited if place == "file" else lambda: logged(node, "audit")
    scorer = node.caller(token)
    assert scorer.read() == scorer.outcome("GetStatus") == node.admin.outcome("GetRanges") == "allowed"
    scorer.call("Push", source="payments", payload=payment().encode())

    node.admin.call("GetRanges", busy=True)
    await_lines(read, 2)
    assert node.admin.status("Apply", definitions="project: [")[0] == "INVALID_ARGUMENT"
    await_lines(read, 4)
    code, _ = node.admin.status("ResendSink", sink="pages")
    await_lines(read, 6)
    assert (scorer.outcome("Drain"), node.caller().outcome("/get-online-features")) == ("denied", "unauthenticated")
    until("the limit is reached", lambda: scorer.read() == "limited")

    lines = await_lines(read, 9)
    ends = {"GetRanges": "ok", "Apply": "invalid_argument", "ResendSink": code.lower()}
    assert summary(lines[:6]) == [("token:admin", call, it) for call, end in ends.items() for it in ("started", end)]
    denied, unauthenticated, limited = summary(lines[6:])
    assert (denied, limited) == (("token:scorer", "Drain", "denied"), ("token:scorer", "GetFeatures", "limited"))
    assert unauthenticated[1:] == ("/get-online-features", "unauthenticated")
    ids = [it["id"] for it in lines[:6]]
    assert ids[::2] == ids[1::2] and len(set(ids)) == 3
    assert "pages" in lines[4]["object"] and "pages" in lines[5]["object"]
    assert all(it["address"].startswith("127.0.0.1") for it in lines)
    if place == "file":
        assert [it for it in lines if FIELDS - it.keys() or not datetime.fromisoformat(it["time"]).tzinfo] == []
        assert logged(node, "audit") == []


def test_kill_within_apply_leaves_its_first_line_and_whole_lines(servers, access, kafka, s3):
    Topic(kafka, name="payments")
    node = access.node("--access-audit", access.audit, "--brokers", kafka.address, "--store", s3.url)
    # Without the store, the change cannot be decided.
    s3("pause")
    applying = node.admin.start("Apply", definitions=LARGER)
    await_lines(access.audited, 1)
    node.kill()
    assert applying.code().name == "UNAVAILABLE"
    assert summary(access.audited()) == [("token:admin", "Apply", "started")]

    s3("resume")
    node.start().ready().caller(access.admin).call("GetDigest")
    lines = await_lines(access.audited, 3)
    assert [it["outcome"] for it in lines] == ["started", "started", "ok"] and lines[0]["id"] != lines[1]["id"]


def test_changes_are_refused_and_reads_go_on_while_the_audit_cannot_be_written(servers, access):
    node = access.node("--access-audit", "/dev/full")
    for command in (["drain"], ["apply", servers.write("larger.yaml", LARGER)]):
        done = node.command(*command, check=False)
        assert done.returncode == 1 and "audit" in done.stderr
    assert node.admin.status("Drain")[0] == "UNAVAILABLE" and node.caller().read() == "unauthenticated"
    node.command("push", "payments", payment())
    assert node.json("get", "spend", "user_id=u1")[0]["features"]["count_1h"] == 1
    assert node.status()["control_index"] == 0 and node.series("featuregrid_access_total", outcome="unaudited") >= 3


def test_renamed_audit_file_is_opened_again_and_no_line_is_lost(servers, access):
    node = access.node("--access-audit", access.audit)
    calls = [node.admin.call("GetDigest")]
    renamed = access.audit.rename(servers.path("audit.jsonl"))

    def is_written_again():
        calls.append(node.admin.call("GetDigest"))
        return access.audit.exists() and access.audited()

    until("the new file has a line", is_written_again)
    assert len(await_lines(lambda: access.audited(renamed) + access.audited(), 2 * len(calls))) == 2 * len(calls)


def test_flood_of_refusals_is_counted_instead_of_written(access):
    node = access.node("--access-audit", access.audit)
    stranger, began = node.caller(), time.monotonic()
    outcomes = [stranger.read() for _ in range(300)]

    def is_accounted_for():
        outcomes.append(stranger.read())
        return sum(1 + it.get("suppressed", 0) for it in access.audited()) == len(outcomes)

    until("each refusal is written or counted", is_accounted_for)
    most = 10 * (time.monotonic() - began + 2)
    assert len(access.audited()) <= most and len(logged(node, "a credential was refused")) <= most


def test_audit_can_be_turned_off(access):
    node = access.node("--access-audit", "off")
    node.admin.call("GetDigest")
    assert node.stop() == 0 and logged(node, "audit") == []
