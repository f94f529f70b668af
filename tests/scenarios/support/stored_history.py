"""One node that writes its event history to a folder, and training sets from that folder."""

import json
import time
from dataclasses import dataclass

from one_view import definitions, start_node
from past_payments import iso
from servers import PROGRAM, WAIT, featuregrid, json_lines, until

DAY = 86_400
FEATURES = {"spend": {"sum": "amount", "window": "30d"}, "recent": {"sum": "amount", "window": "1h"}}
MORE = FEATURES | {"largest": {"max": "amount", "window": "30d"}}


def text(features=FEATURES, **source):
    return definitions(features, event_timestamp="at", **source)


def event(amount, age=1, **more):
    return {"user": "u1", "amount": amount, "at": iso(time.time() - age)} | more


def row(age=0, **more):
    return {"user": "u1", "as_of": iso(time.time() - age)} | more


@dataclass
class Trained:
    code: int
    rows: list
    messages: str

    def values(self, feature="spend"):
        assert self.code == 0, self.messages
        return [it["features"][feature] for it in self.rows]

    def partial(self):
        """The features with partial coverage, for each row."""
        return [
            {name for name, flags in it.get("flags", {}).items() if "partial_coverage" in flags} for it in self.rows
        ]


class StoredHistory:
    def __init__(self, servers, *flags, every="1s", definitions=None, **options):
        self.servers = servers
        self.store = servers.path("store")
        self.definitions = servers.write("first.yaml", definitions or text())
        flags = ["--store", f"file://{self.store}", "--history-every", every, *flags]
        self.node = start_node(servers, self.definitions.read_text(), *flags, ranges=2, **options).ready()

    def files(self, source="s"):
        return sorted(self.store.glob(f"history/source={source}/*/*.parquet"))

    def push(self, *amounts, age=1):
        """Each event gets a file of its own."""
        for amount in amounts:
            before = len(self.files())
            self.node.command("push", "s", json.dumps(event(amount, age)))
            until("the file is written", lambda: len(self.files()) > before)  # noqa: B023

    def import_events(self, events, until_age, *flags):
        file = self.servers.write_lines("past.jsonl", events)
        self.node.command("import", "s", file, "--until", iso(int(time.time()) - until_age), *flags)

    def served(self, feature="spend"):
        return self.node.json("get", "v", "user=u1")[0]["features"][feature]

    def train(self, rows, *flags, wait=WAIT, program=PROGRAM):
        spine, output = self.servers.write_lines("spine.jsonl", rows), self.servers.path("set.jsonl")
        files = [self.definitions, "--events", f"file://{self.store}", "--spine", spine, "-o", output]
        done = featuregrid("training-set", *files, *wait, *flags, check=False, program=program)
        assert "panicked" not in done.stderr, done.stderr
        return Trained(done.returncode, json_lines(output.read_text()) if output.exists() else [], done.stderr)


def replies_between_imports(servers):
    """Replies from before and after a first import, two appends, a corrected day and a further append."""
    history = StoredHistory(servers)
    replies = []
    history.push(1, age=7 * DAY)
    history.push(20)
    for events, until_age, *flags in (
        ([], None),
        ([event(300, 6.5 * DAY)], 6 * DAY, "--complete"),
        ([event(4000, 5.5 * DAY)], 5 * DAY, "--append"),
        ([event(50_000, 4.5 * DAY)], 4 * DAY, "--append"),
        ([event(7000, 5.5 * DAY)], 5.25 * DAY, "--from", iso(time.time() - 5.75 * DAY)),
        ([event(600_000, 3.5 * DAY)], 3 * DAY, "--append"),
    ):
        if events:
            history.import_events(events, until_age, *flags)
        replies += history.node.json("get", "v", "user=u1")
    assert [it["features"]["spend"] for it in replies] == [21, 320, 4320, 54_320, 57_320, 657_320]
    return history, replies
