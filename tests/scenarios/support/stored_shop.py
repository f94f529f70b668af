"""One node with a folder as its store, whose users have an imported payment, pushed ones and a row in a table."""

import csv
import json
import re
import shutil
import time

from past_payments import DAY, iso
from servers import WAIT, featuregrid, until

USERS = ["u1", "u2", "u3", "u4"]
SPEND = {"entity": "user", "source": "payments", "features": {"total": {"sum": "amount", "window": "30d"}}}
AGAIN = {"entity": "user", "source": "payments", "features": {"again": {"sum": "amount", "window": "29d"}}}
IMPORTED = 500


def definitions(**views):
    fields = {"user": "user", "amount": {"path": "amount", "type": "int"}}
    payments = {"kafka": {"topic": "payments"}, "format": "json", "fields": fields, "event_timestamp": "at"}
    profile = {
        "entity": "user",
        "files": {"connection": "exports", "path": "profile.csv"},
        "fields": {"user": "user", "score": {"path": "score", "type": "int"}},
    }
    document = {
        "project": "shop",
        "entities": {"user": {"join_keys": ["user"]}},
        "sources": {"payments": payments | {"reading": 2}},
        "feature_views": {"spend": SPEND} | views,
        "tables": {"profile": profile},
    }
    return json.dumps(document, indent=1)


def url(folder):
    return f"file://{folder}"


def objects(folder, pattern="**/*"):
    """The paths in the store, in order."""
    return sorted(str(it.relative_to(folder)) for it in folder.glob(pattern) if it.is_file() and it.name != "LOCK")


def verify(folder):
    return featuregrid("snapshot", "verify", "--store", url(folder), check=False)


def values(node, feature):
    return node.online_features([feature], {"user": USERS})[0]


def complaint(node, name):
    """Waits for the end of a start. Returns None if the node serves, and otherwise what it says."""

    def outcome():
        status, text = node.http("/readyz")
        if not node.is_alive():
            assert node.process.returncode == 1 and "panicked" not in node.log(), node.log()
            return ["\n".join(line for line in node.log().splitlines() if not re.search("INFO|WARN", line))]
        return [None] if status == 200 else [text] if name in text else None

    return until(f"the node serves, ends or waits for {name}", outcome)[0]


class StoredShop:
    def __init__(self, servers, *flags):
        self.servers = servers
        self.store = servers.path("store")
        self.exports = servers.path("exports")
        self.exports.mkdir()
        self.export(1)
        self.file = servers.write("shop.yaml", definitions())
        self.wider = servers.write("wider.yaml", definitions(more=AGAIN))
        self.flags = ["--definitions", self.file, "--ranges", 2, *flags]
        self.env = {"FEATUREGRID_CONNECTIONS__EXPORTS__URL": url(self.exports)}
        self.node = servers.node(*self.flags, "--store", url(self.store), env=self.env).ready()
        self.sync()

    def export(self, score):
        staged = self.servers.write("profile.csv", "user,score\n" + "".join(f"{user},{score}\n" for user in USERS))
        staged.rename(self.exports / "profile.csv")

    def sync(self):
        self.node.command("tables", "sync", "profile", *WAIT)

    def score(self, score):
        self.export(score)
        self.sync()

    def pay(self, amount):
        for user in USERS:
            self.node.command("push", "payments", json.dumps({"user": user, "amount": amount, "at": iso(time.time())}))

    def import_past(self):
        rows = "".join(f"{user},{IMPORTED},{iso(int(time.time()) - 5 * DAY)}\n" for user in USERS)
        past = self.servers.write("past.csv", "user,amount,at\n" + rows)
        self.node.command("import", "payments", past, "--until", iso(int(time.time()) - DAY), *WAIT)

    def snapshot(self):
        self.node.command("snapshot", "wait", *WAIT)

    def spine(self):
        return self.servers.write("spine.csv", "user,as_of\n" + "".join(f"{it},{iso(time.time())}\n" for it in USERS))

    def train(self, store, spine, *flags):
        """The command, and total and score of each user if it has succeeded."""
        output = self.servers.path("set.csv")
        arguments = [
            "--events",
            url(store),
            "--spine",
            spine,
            "--known",
            "as-happened",
            "--no-status",
            "-o",
            output,
            *flags,
        ]
        done = featuregrid("training-set", self.file, *arguments, check=False)
        if done.returncode:
            return done, None
        return done, [(row["total"], row["score"]) for row in csv.DictReader(output.read_text().splitlines())]

    def clone(self):
        """A copy of the files of the store. The node must have stopped."""
        return shutil.copytree(self.store, self.servers.path("clone"))

    def start_on(self, store):
        """Another node, with a copy of the log. The first one must have stopped."""
        flags = [*self.flags, "--store", store if isinstance(store, str) else url(store)]
        return self.servers.node(*flags, env=self.env, prepare=lambda data: shutil.copytree(self.node.data, data))
