"""Starts and commands on a long control log."""

import json
import re
from pathlib import Path

import pytest

from aged_store import AgedStore, number_in
from past_payments import LONG, RECENT, definitions, iso, view
from servers import WAIT
from slow_s3 import distinct, round_trips

PAYMENT = json.dumps({"id": "e1", "user": "u1", "merchant": "m1", "kind": "purchase", "amount": 5, "at": iso(1e9)})


def peak_mib(node):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) >> 10


@pytest.mark.quick
def test_start_reads_each_control_entry_once_and_in_parallel(servers, report):
    store = AgedStore(servers.slow_s3(in_memory=True, read_ms=0, write_ms=0))
    first = servers.write("first.yaml", definitions({"spending": view(LONG)}))
    second = servers.write("second.yaml", definitions({"spending": view(LONG), "sales": view(RECENT, "merchant")}))
    node = servers.node("--definitions", first, "--store", store.url, "--ranges", 4).ready()
    node.command("push", "payments", PAYMENT)
    for file in (second, first):
        node.command("apply", file, "--from-now", "--yes", *WAIT)
    node.stop()
    store.add_control_entries(1100, cycle=2)

    with store.s3.lockstep("GET", "/control/", longest_ms=5000, holds_repeats=False) as requests:
        node.start().ready()
    found = [request for request in requests if request.status == 200]
    reads = distinct(found)
    assert {read.key for read in reads} == set(store.keys("control/"))
    assert round_trips(reads) <= len(reads) / 10
    report(round_trips=round_trips(reads))

    # A busy machine repeats reads that have timed out, but only a second pass returns to the early entries.
    near_end = min(read.began for read in found if number_in(read.key) == 1000)
    assert not [read.key for read in found if 0 < number_in(read.key) < 500 and read.began > near_end]

    assert node.online_features(["spending:payments"], {"user": ["u1"]}) == [[1]]
    assert len(node.json("definitions")) == 1103
    assert node.json("apply", second, "--from-now", "--yes", *WAIT)[-1]["control_index"] > 1102


def test_equal_definitions_of_ten_thousand_erasures_are_held_once(servers, report):
    store = AgedStore(servers.slow_s3(in_memory=True, read_ms=0, write_ms=0))
    features = {f"above_{it}": {"count": True, "where": f"amount > {it}", "window": "1h"} for it in range(50)}
    file = servers.write("large.yaml", definitions({f"view_{number}": view(features) for number in range(10)}))
    node = servers.node("--definitions", file, "--store", store.url, "--ranges", 4, "--memory-limit", "1GiB").ready()
    node.command("erase", "user=u1", "--yes")
    young_mib = peak_mib(node)
    node.stop()
    store.add_control_entries(10_000)

    node.start().ready()
    node.command("plan", file)
    report(young_mib=young_mib, old_mib=peak_mib(node))
    # One copy of each text would take 400 MiB.
    assert peak_mib(node) < young_mib + 200


def test_commands_work_when_all_versions_exceed_one_reply(servers, package):
    store = AgedStore(servers.slow_s3(in_memory=True, read_ms=0, write_ms=0))
    described = {f"f{it}": {"count": True, "window": "1h", "description": "x" * 4000} for it in range(200)}
    texts = [definitions({"spending": view(features)}) for features in (described, described | RECENT)]
    first, second = (servers.write("large.yaml", text) for text in texts)
    node = servers.node("--definitions", first, "--store", store.url, "--ranges", 1).ready()
    for file in (second, first):
        node.command("apply", file, "--from-now", "--yes", *WAIT)
    node.stop()
    store.add_control_entries(48, cycle=2)

    node.start().ready()
    assert "recent" in node.command("plan", second).stdout
    node.command("apply", second, "--from-now", "--yes", *WAIT)
    assert node.command("definitions").stdout.strip() == texts[1]
    assert [texts.index(version["definitions"]) for version in node.json("definitions")] == [0, 1] * 26
    with package.Client(node.address, timeout=60) as client:
        assert client.definitions() == texts[1]
        assert [client._version(0), client._version(1000)] == [texts[0], ""]
        client.apply(first)
