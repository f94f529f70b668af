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

    def served(self, feature="spend"):
        return self.node.json("get", "v", "user=u1")[0]["features"][feature]

    def train(self, rows, *flags, wait=WAIT, program=PROGRAM):
        spine, output = self.servers.write_lines("spine.jsonl", rows), self.servers.path("set.jsonl")
        files = [self.definitions, "--events", f"file://{self.store}", "--spine", spine, "-o", output]
        done = featuregrid("training-set", *files, *wait, *flags, check=False, program=program)
        assert "panicked" not in done.stderr, done.stderr
        return Trained(done.returncode, json_lines(output.read_text()) if output.exists() else [], done.stderr)
