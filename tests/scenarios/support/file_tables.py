"""One table `t` of files, with the key `k` and the value `v`, and the ways to ask for its rows."""

import os
import time

from past_payments import iso
from servers import WAIT, featuregrid, json_lines
from shop_tables import column

HEAD = """project: shop
entities: { e: { join_keys: [k] } }
sources: { s: { kafka: { topic: s }, format: json, fields: { k: k }, event_timestamp: ts } }
feature_views: { seen: { entity: e, source: s, features: { n: { count: true, window: 1d } } } }
"""
VALUE = "v: { path: v, type: int }"
BY_DAY = 'timestamp: { path: day, pattern: "%Y-%m-%d", zone: UTC }'


def table(*settings, path="t", fields=VALUE):
    lines = ["entity: e", f"files: {{ connection: exports, path: {path} }}", f"fields: {{ k: k, {fields} }}", *settings]
    return HEAD + "tables:\n  t:\n" + "".join(f"    {line}\n" for line in lines)


def hours(ahead):
    return iso(time.time() + 3600 * ahead)


class FileTable:
    def __init__(self, servers, files, *settings, path="t", fields=VALUE, **options):
        self.servers = servers
        self.folder = servers.path("exports")
        self.path = path
        os.environ["FEATUREGRID_CONNECTIONS__EXPORTS__URL"] = f"file://{self.folder}"
        self.write(files)
        self.definitions = servers.write("definitions.yaml", table(*settings, path=path, fields=fields))
        self.store = servers.path("store")
        self.node = self.start("--store", f"file://{self.store}", "--history-every", "1s", **options)

    def start(self, *flags, **options):
        return self.servers.node("--definitions", self.definitions, "--ranges", 2, *flags, **options).ready()

    def write(self, files):
        """All files have the same time, long ago. None deletes one."""
        for name, content in files.items():
            file = self.folder / name
            if content is None:
                file.unlink()
                continue
            part = self.servers.path("part")
            part.write_bytes(content.encode() if isinstance(content, str) else content)
            os.utime(part, (1, 1))
            file.parent.mkdir(parents=True, exist_ok=True)
            part.replace(file)

    def sync(self, *flags, files=None):
        self.write(files or {})
        return self.node.json("tables", "sync", "t", *flags, *WAIT)[0]["tables"][0]

    def refusal(self, *flags, files=None):
        self.write(files or {})
        done = self.node.command("tables", "sync", "t", *flags, *WAIT, check=False)
        assert done.returncode == 1, done.stdout
        return done.stderr

    def apply(self, text, check=True):
        file = self.servers.write("definitions.yaml", text)
        done = self.node.command("apply", file, *WAIT, check=check)
        if done.returncode == 0:
            self.definitions = file
        return done

    def served(self, keys, node=None, feature="v"):
        found = column(node or self.node, f"t:{feature}", "k", keys)
        return [None if value in ("NOT_FOUND", "NULL_VALUE") else value for value in found]

    def train(self, keys, *, history=False, **options):
        return self.training_set([{"k": key, "as_of": hours(0)} for key in keys], history, "as-happened", **options)

    def train_reply(self, reply):
        return self.training_set([reply], True, "as-known").rows[0]

    def training_set(self, rows, history, known, **options):
        spine = self.servers.write_lines("spine.jsonl", rows)
        events = [f"file://{self.store}", *WAIT] if history else [f"t={self.folder / self.path}"]
        flags = ["--views", "t", "--spine", spine, "--known", known, "-o", out := self.servers.path("out.jsonl")]
        done = featuregrid("training-set", self.definitions, *flags, "--events", *events, **options)
        done.rows = [row["features"] for row in json_lines(out.read_text())] if done.returncode == 0 else None
        return done

    def assert_rows(self, wanted, feature="v"):
        """The running node, a new one and both kinds of training set agree."""
        keys = list(wanted)
        found = {"running": self.served(keys, feature=feature)}
        new = self.start()
        new.command("tables", "sync", "t", *WAIT)
        found["new"] = self.served(keys, new, feature)
        new.kill()
        for way in ("files", "history"):
            found[way] = [row[feature] for row in self.train(keys, history=way == "history").rows]
        assert found == dict.fromkeys(found, list(wanted.values()))
