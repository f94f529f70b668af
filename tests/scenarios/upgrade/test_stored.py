"""What the releases store and compute stays the same."""

import re
import shutil

import pytest

from forms import sizes
from input_cases import each_case, evaluate
from servers import FRAUD, LAST_RELEASE, PROGRAM, ROOT, WAIT, featuregrid, json_lines, result_of, run

ADDED = "      above_50: { count: true, where: amount > 50, windows: [1h, 7d] }\n"
REASON = re.compile(
    r"events\.jsonl:\d+: .+ \((?:late|future|too_large|undecodable|no_timestamp|rejected): (\d+) of \d+ records\)"
)


def state(node):
    result = node.json("state", "digest", *WAIT)[-1]
    assert result["pages"] > 0
    return result["sha256"], result["v"]


@pytest.mark.parametrize("place", ["folder", "bucket"])
def test_stored_state_opens_with_the_same_digest(servers, kafka, released, place):
    """The old node leaves snapshots, a change of definitions, and events after the last snapshot."""
    store = ["--store", servers.s3().url] if place == "bucket" else []
    produce = ["produce", "payments", "--brokers", kafka.address, "--count", 20_000]
    featuregrid(*produce, "--create", 4)
    flags = ["--definitions", FRAUD, "--brokers", kafka.address, "--ranges", 8, "--snapshot-interval", "1h", *store]
    node = servers.node(*flags, program=released).ready()
    node.command("apply", servers.write("second.yaml", FRAUD.read_text() + ADDED), *WAIT)
    featuregrid(*produce, "--seed", 1)
    node.command("snapshot", "wait", *WAIT)
    featuregrid(*produce, "--seed", 2)
    before = state(node)
    node.kill()
    if store:
        shutil.rmtree(node.data)
    node.program = PROGRAM
    assert state(node.start().ready()) == before
    # A node that ignored the snapshots would compute the same digest from the log.
    assert node.status()["recovery"]["from"] == "manifest"


@sizes("events", 20_000, soak=2_000_000)
def test_digest_of_a_topic_is_the_same_with_any_number_of_shards(kafka, released, events):
    featuregrid("produce", "payments", "--brokers", kafka.address, "--create", 4, "--count", events)
    digest = ["state", "digest", "--definitions", FRAUD, "--brokers", kafka.address]
    expected = result_of(*digest, program=released)["sha256"]
    for shards in (1, 7, 256):
        assert result_of(*digest, "--shards", shards)["sha256"] == expected


def test_definitions_keep_their_column_ids(servers):
    recordings = json_lines((ROOT / "tests/data/golden/column_ids.1.jsonl").read_text())
    assert recordings
    for recorded in recordings:
        done = featuregrid("validate", servers.write("recorded.yaml", recorded["definitions"]), "-o", "json")
        today = {view["name"]: view["column_ids"] for view in json_lines(done.stdout)[-1]["views"]}
        assert today.items() >= recorded["column_ids"].items()


def test_no_golden_file_has_changed():
    """`write` is the script that records them."""
    folder = f"{LAST_RELEASE}:tests/data/golden"
    listed = run("git", "ls-tree", "-r", "--format=%(path) %(objectname)", folder, cwd=ROOT).stdout
    released = {name: blob for name, blob in map(str.split, listed.splitlines()) if name != "write"}
    today = run("git", "hash-object", *released, cwd=ROOT / "tests/data/golden").stdout.split()
    assert released and dict(zip(released, today, strict=True)) == released


@each_case
def test_old_definitions_give_the_old_values_and_each_refused_record_a_reason(released, case):
    old, old_rows = evaluate(case, "definitions.yaml", released)
    new, new_rows = evaluate(case, "definitions.yaml")
    if case.name == "03-keys-with-dots":
        # The release refused this file. It is now read as the release read it with corrected paths.
        assert old.returncode == 1 and "is read as a nested path" in new.stderr
        old, old_rows = evaluate(case, "fixed.yaml", released)
    assert (new.returncode, new_rows) == (old.returncode, old_rows)
    assert new.returncode == 0 or "events.jsonl:" in new.stderr
    assert REASON.findall(new.stderr) == REASON.findall(old.stderr)
    not_taken = sum(map(int, re.findall(r"\b(?:late|dead_lettered) (\d+)", old.stderr)))
    assert sum(map(int, REASON.findall(new.stderr))) >= not_taken


@pytest.mark.soak
def test_simulator_still_reaches_every_situation(released):
    """Rare situations need this many seeds. The topic `simulation` names the frequent ones."""
    old, new = (result_of("sim", "run", "all", "--seeds", "0..2000", program=it) for it in (released, PROGRAM))
    assert new["violations"] == 0 and new["marks"].keys() >= old["marks"].keys()
