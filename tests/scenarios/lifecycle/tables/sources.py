"""The files and topics of the tables, on disk and in the model, and the rows that the cluster has loaded from them."""

import itertools
import os
from collections import defaultdict
from dataclasses import replace
from datetime import datetime

from ..definitions import DAY, HOUR
from ..deployment import iso
from .definitions import KEY, KEYS
from .files import File
from .model import Loaded

SUCCESS = "_SUCCESS"
PARTS = ("part-10", "part-2")
SUBFOLDERS = ("country=DE/", "", "country=FR/")
# Until an erasure, files are dated back, because a load waits for one that has changed within the last seconds.
FIRST_MODIFIED = 10**9
# More than the past versions that a key keeps.
ROWS_AHEAD = 70


class TableSources:
    def __init__(self, deployment):
        self.deployment = deployment
        # By path: the files by name, or the keys and cells of the records.
        self.files = defaultdict(dict)
        self.records = defaultdict(list)
        # By the name of the table.
        self.loaded = {}
        # The tables whose source or definition has changed since a new cluster was compared with them.
        self.changed = set()
        self.replies = []
        # That of the last read.
        self.time = None
        self.has_erasures = False
        # The keys of all rows that were written, unless they were erased afterwards.
        self.written_keys = set()
        self.numbers = itertools.count(100)

    def of(self, table):
        return self.records[table.path] if table.kind == "topic" else self.files[table.path]

    def after(self, tables, rebuilt=None):
        """What the cluster has after an `apply` of these tables, for those that it loads."""
        return {
            name: self.loaded[name].changed(table, self.of(table))
            if name in self.loaded
            else Loaded(table).load(self.of(table))
            for name, table in tables.items()
            if name == rebuilt or name not in self.loaded or self.loaded[name].table != table
        }

    def apply(self, tables):
        loaded = self.after(tables)
        self.loaded = {name: loaded.get(name) or self.loaded[name] for name in tables}
        self.changed = self.changed & tables.keys() | loaded.keys()

    def erase(self, key):
        self.has_erasures = True
        self.written_keys.discard(key)
        for files in self.files.values():
            files.update({name: replace(file, erased=file.erased | {key}) for name, file in files.items()})
        for records in self.records.values():
            records[:] = [record for record in records if record[0] != key]
        self.loaded = {name: loaded.without(key) for name, loaded in self.loaded.items()}
        self.replies = [replace(it, values=None) if it.key == key else it for it in self.replies]

    # --- contents

    def cells(self, key, time=0):
        """Every value is new, and has the same length. The order of `made` is not that of the writes."""
        self.written_keys.add(key)
        number = next(self.numbers) % 9000 + 1000
        values = {column: (number * 10 + at) * 1000 for at, column in enumerate("xwv")} | {"l": [number, None]}
        return {KEY: key, "ts": time, "made": FIRST_MODIFIED + number * number % 7 * HOUR} | values

    def place(self, table, day=0, part=0, folder=0):
        """The name of a file, and the time of its rows. `day` counts from the present one."""
        time = self.deployment.today + day * DAY
        folders = {"daily": f"day={iso(time)[:10]}/", "stamped": SUBFOLDERS[folder]}
        return "" if table.kind == "single" else folders.get(table.kind, "") + PARTS[part], time

    def time_of(self, table, name):
        """That of the rows of a file."""
        if name.startswith("day="):
            return int(datetime.fromisoformat(f"{name[4:14]}T00:00Z").timestamp())
        return next((row["ts"] for row in self.of(table)[name].rows), self.deployment.today)

    def new_file(self, table, time, keys=KEYS, flaw=None, format="csv"):
        rows = [self.cells(key, time) for key in keys]
        times = {"daily": ["made"], "stamped": ["ts", "made"]}.get(table.kind, [])
        values = [column for column in "lxwv" if flaw != f"no {column}"]
        for row in rows:
            row.pop(flaw.removeprefix("no ") if flaw else None, None)
        if not rows:
            return File((KEY, *times, *values), ())
        match flaw:
            case "key twice":
                rows.append(self.cells(keys[0], time))
            case "ahead" if table.kind == "stamped":
                rows += [self.cells(keys[0], time + DAY + at * HOUR // 2) for at in range(ROWS_AHEAD)]
            case "cut value":
                rows[-1]["v"] //= 1000
            case "one rejected" | "most rejected":
                for row in rows[: 1 if flaw == "one rejected" else 3]:
                    row |= {"v": "NA", "w": "NA"}
            case "bad x":
                for row in rows[:3]:
                    row["x"] = "NA"
        damage = flaw if flaw in ("cut row", "NUL") else None
        has_texts = any("NA" in row.values() for row in rows)
        if flaw == "cut value" or format == "parquet" and (damage or has_texts):
            format = "csv"
        return File((KEY, *times, *values), tuple(rows), format, damage, has_line_end=flaw != "cut value")

    def provide(self, table):
        """Creates the source of a table unless it exists. Its older day lacks the column `x`."""
        if table.kind == "topic":
            self.deployment.create_topic(table.path)
        elif not self.of(table):
            name, time = self.place(table)
            files = {name: self.new_file(table, time)}
            if table.is_dated:
                name, time = self.place(table, day=-1, folder=1)
                files[name] = self.new_file(table, time, KEYS[:3], "no x")
            self.write(table, files)

    # --- the disk

    def path(self, table, name=""):
        return self.deployment.exports / table.path / name

    def write(self, table, files, is_complete=True):
        """None deletes a file. Each is later than all before it, and a folder gets its marker last."""
        for name, file in files.items():
            self.deployment.note("#", "write" if file else "delete", self.path(table, name), file or "")
            if file:
                self.of(table)[name] = file
                self.put(self.path(table, name), file.content())
            else:
                del self.of(table)[name]
                self.path(table, name).unlink()
                if not any((folder := self.path(table, name).parent).iterdir()) and folder != self.path(table):
                    folder.rmdir()
        if table.kind == "folder" and is_complete:
            self.put(self.path(table, SUCCESS), b"")

    def put(self, path, content):
        part = self.deployment.path("part")
        part.write_bytes(content)
        modified = self.deployment.now() if self.has_erasures else FIRST_MODIFIED + next(self.numbers)
        os.utime(part, (modified, modified))
        path.parent.mkdir(parents=True, exist_ok=True)
        part.replace(path)

    def overwrite(self, table, name, file):
        """Like `cp -p`, it keeps the inode and the time of the file."""
        path = self.path(table, name)
        self.deployment.note("#", "write with the same time", path, file)
        before = path.stat()
        self.of(table)[name] = file
        path.write_bytes(file.content())
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
