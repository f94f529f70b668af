"""An import and an event history of 51a6da3b, before and after the upgrade to format level 4."""

import json
import time

from one_view import definitions, start_node
from past_payments import DAY, iso, write_history
from servers import PROGRAM, WAIT, featuregrid, json_lines

SPEND = {"spend": {"sum": "amount", "window": "90d"}, "total": {"sum": "amount", "window": "lifetime"}}
LARGEST = {"largest": {"max": "amount", "window": "90d"}}


class Shop:
    """A node with one user. Each amount is another power of two, so a sum shows which events count."""

    def __init__(self, servers, program):
        self.servers = servers
        self.now = int(time.time())
        self.store = f"file://{servers.path('store')}"
        self.node = start_node(servers, self.text(SPEND), "--store", self.store, "--console", "off", program=program)
        self.node.ready()

    def text(self, features):
        return definitions(features, event_timestamp="at")

    def ago(self, days):
        return iso(self.now - int(days * DAY))

    def event(self, amount, days):
        return {"user": "u1", "amount": amount, "at": self.ago(days)}

    def command(self, *arguments, **options):
        """With the program that the node runs."""
        return self.node.command(*arguments, program=self.node.program, **options)

    def push(self, amount, days):
        self.command("push", "s", json.dumps(self.event(amount, days)))
        write_history([self.node])

    def import_rows(self, days_by_amount, *flags, **options):
        file = self.servers.write_lines("export.jsonl", [self.event(*it) for it in days_by_amount.items()])
        return self.command("import", "s", file, *flags, *WAIT, **options)

    def restart(self, program):
        assert self.node.stop() == 0
        self.node.program = program
        self.node.start().ready()

    def intervals(self):
        return [(it["from"], it["until"], it["rows"]) for it in self.node.status()["imports"]]

    def assert_sum(self, expected):
        """Served and trained, without a flag."""
        self.node.digest()
        [served] = self.node.json("get", "v", "user=u1")
        spine = self.servers.write_lines("spine.jsonl", [{"user": "u1", "as_of": self.ago(0)}])
        file, output = self.servers.write("definitions.yaml", self.text(SPEND)), self.servers.path("training.jsonl")
        files = ["--events", self.store, "--spine", spine, "-o", output]
        featuregrid("training-set", file, *files, "--known", "as-happened", program=self.node.program)
        for row in (served, *json_lines(output.read_text())):
            assert (row["features"]["spend"], row["features"]["total"]) == (expected, expected)
            assert not any(row.get("flags", {}).values())


def test_import_of_the_release_is_one_complete_interval_to_which_level_four_appends(servers, release_0_2):
    shop = Shop(servers, release_0_2)
    # The topic has an event before the oldest row, which would flag a new import without --complete.
    shop.push(1, days=40)
    shop.push(2, days=2)
    shop.import_rows({4: 30, 8: 20, 16: 12}, "--until", shop.ago(10))
    shop.assert_sum(2 + 4 + 8 + 16)
    digest = shop.node.digest()

    shop.restart(PROGRAM)
    assert shop.node.digest() == digest and shop.intervals() == [(None, shop.ago(10), 3)]
    shop.assert_sum(30)
    for flags in (["--append"], ["--from", shop.ago(25)]):
        refused = shop.import_rows({32: 9}, *flags, "--until", shop.ago(8), check=False)
        assert refused.returncode == 1 and "featuregrid upgrade" in refused.stderr
    shop.push(64, days=1)
    shop.assert_sum(30 + 64)

    # The backfill and the training set read the file of the history that the new program has written.
    shop.restart(release_0_2)
    shop.command("apply", servers.write("more.yaml", shop.text(SPEND | LARGEST)), "--rebuild", "v", *WAIT)
    shop.assert_sum(94)
    assert shop.node.json("get", "v", "user=u1")[0]["features"]["largest"] == 64

    shop.restart(PROGRAM)
    shop.command("upgrade", *WAIT)
    shop.assert_sum(94)
    shop.import_rows({32: 9}, "--append", "--until", shop.ago(8))
    shop.assert_sum(94 + 32)
    shop.import_rows({128: 21, 256: 19}, "--from", shop.ago(25), "--until", shop.ago(15))
    for _ in ("as it runs", "after a restart"):
        shop.assert_sum(126 - 8 + 128 + 256)
        assert shop.intervals() == [
            (None, shop.ago(25), 1),
            (shop.ago(25), shop.ago(15), 2),
            (shop.ago(15), shop.ago(10), 1),
            (shop.ago(10), shop.ago(8), 1),
        ]
        shop.restart(PROGRAM)
    shop.command("apply", servers.write("same.yaml", shop.text(SPEND)), "--rebuild", "v", *WAIT)
    shop.assert_sum(502)
