"""An outage of the store or of Kafka ends a change as unavailable, and leaves nothing behind that must be mended."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from access_rules import Access
from kafka_topics import Topic, obstacles
from past_payments import LONG, RECENT, PastPayments, definitions, iso, view
from servers import PATIENCE_SECONDS, WAIT, json_lines, until

FAILED, WAIT_ENDED, REFUSED = 1, 3, 4
DETAILED = "--detailed-exit-code"
# The codes of gRPC that the kind unavailable has, as the audit log spells them.
UNAVAILABLE = {"unavailable", "deadline_exceeded"}
TIERS = {
    "entity": "user",
    "kafka": {"topic": "tiers"},
    "format": "json",
    "fields": {"user": {"from": "key"}, "tier": {"path": "tier", "type": "text"}},
}


def with_table(features):
    return json.dumps(json.loads(definitions({"users": view(features)})) | {"tables": {"tiers": TIERS}})


def features(node):
    return set(json.loads(node.command("definitions").stdout)["feature_views"]["users"]["features"])


def outcomes(access, call):
    lines = json_lines(access.audit.read_text())
    return {it["outcome"] for it in lines if it["call"] == call} - {"started"}


@pytest.mark.parametrize("paused", ["store", "kafka"])
def test_changes_end_as_unavailable_and_succeed_after_the_outage(servers, kafka, s3, paused):
    def set_paused(is_paused):
        if paused == "store":
            s3("pause" if is_paused else "resume")
        else:
            os.kill(int((kafka.folder / "kafka.pid").read_text()), signal.SIGSTOP if is_paused else signal.SIGCONT)

    def start(name, *flags):
        file = servers.write("definitions.yaml", with_table(RECENT))
        places = ["--brokers", kafka.address, "--store", f"{s3.url}/{name}", "--kafka-group", name]
        return servers.node("--definitions", file, "--ranges", 2, *places, *flags)

    payments = PastPayments(servers, 200, 20)
    payments.topic(kafka, payments.between(payments.ago(10)), batch_days=0)
    tiers = Topic(kafka, 1, {"cleanup.policy": "compact"}, "tiers")
    tiers.produce([{"key": "k1", "value": '{"tier": "gold"}'}])
    # Only the audit log shows the status that a command has got.
    access = Access(servers)
    node, edited = start("running", *access.cluster_flags(), "--access-audit", access.audit), start("edited")
    for started in (node, edited):
        started.ready().command("tables", "sync", "tiers", *WAIT)
        started.command("snapshot", "wait", *WAIT)
    edited.stop()
    edited.flags[1].write_text(with_table(LONG))
    changed = servers.write("changed.yaml", with_table(LONG))
    export = servers.write_lines("export.jsonl", payments.events)
    commands = {
        "Apply": ["apply", changed, DETAILED],
        "Import": ["import", "payments", export, "--until", iso(payments.ago(5))],
        "SyncTable": ["tables", "sync", "tiers", "--compare"],
    }

    set_paused(True)
    edited.start()
    with ThreadPoolExecutor() as pool:
        waits = {"SyncTable": ["--wait", "10s"]}
        ended = pool.map(lambda call: node.command(*commands[call], *waits.get(call, []), check=False), commands)
    assert [it.returncode for it in ended] == [FAILED, FAILED, WAIT_ENDED]
    for call in commands:
        assert until("the call is audited", lambda call=call: outcomes(access, call)) <= UNAVAILABLE, call
    if paused == "store":
        assert edited.process.wait() == FAILED and "does not answer" in edited.log().splitlines()[-1]
    else:
        until("the start waits", lambda: obstacles(edited, "log"))

    set_paused(False)
    if paused == "store":
        edited.start()
    tiers.produce([{"key": "k1", "value": '{"tier": "silver"}'}])
    # The outage lasts until the partitions have leaders again.
    for call, command in commands.items():
        until(call, lambda command=command: node.command(*command, *WAIT, check=False).returncode == 0)
        assert outcomes(access, call) <= UNAVAILABLE | {"ok"}, call
    assert "silver" in node.command("get", "tiers", "user=k1").stdout
    assert payments.differing([node], payments.file({"users": view(LONG)})) == 0
    until("the edited file answers", lambda: features(edited.ready()) == set(LONG))


@pytest.mark.quick
def test_refusals_and_damage_are_told_from_an_outage(servers, package):
    payments = PastPayments(servers, 200, 20)
    store = servers.path("store")
    file = payments.file({"users": view(RECENT)})
    node = servers.node("--definitions", file, "--ranges", 2, "--store", f"file://{store}").ready()
    export = [
        "import",
        "payments",
        servers.write_lines("export.jsonl", payments.events),
        "--until",
        iso(payments.as_of),
    ]

    def exit_codes(*command):
        return [node.command(*command, *flags, check=False).returncode for flags in ([], [DETAILED])]

    assert exit_codes("tables", "sync", "tiers") == [FAILED, REFUSED]
    assert exit_codes(*export, "--from", iso(payments.ago(5))) == [FAILED, REFUSED]
    for mistake in (
        [*export[:3], "--append"],
        ["import", "paymenst", *export[2:]],
        [*export[:4], iso(payments.ago(1000))],
        [*export[:2], servers.write("columns.csv", "user,other\nk1,1\n"), *export[3:]],
        [*export[:2], servers.write_lines("row.jsonl", [payments.events[0], {"user": "k1"}]), *export[3:]],
    ):
        assert exit_codes(*mistake) == [FAILED, REFUSED], mistake
    node.command(*export, *WAIT)
    for stored in store.glob("import*/**/*"):
        if stored.is_file():
            stored.unlink()
    changed = payments.file({"users": view(LONG)})
    assert exit_codes("apply", changed) == [FAILED, REFUSED]
    with package.Client(node.address, timeout=PATIENCE_SECONDS) as client, pytest.raises(package.Damaged):
        client.apply(changed)
    node.kill()
    assert exit_codes("apply", changed) == [FAILED, FAILED]
