"""Changes of the files and topics of tables, and the flags of `tables sync`."""

import contextlib
import json
from dataclasses import replace

import grpc

from python_package import import_package

from ..definitions import DAY
from ..deployment import until
from ..tables.definitions import DATED, FOLDERS, KEYS, KINDS, OF_FILES
from ..tables.files import File
from ..tables.reads import check_rows, lacks_marker, sync
from ..tables.refusals import DELTA_LOG, in_order
from ..tables.sources import SUCCESS
from ..world import require
from .action import choice
from .table_changes import TableAction

KEY_SETS = ("1234", "1234", "123", "12", "34", "1", "")
FLAWS = ("cut value", "cut row", "NUL", "one rejected", "most rejected", "bad x", "no x", "no v", "key twice", "ahead")
FORMATS = ("csv", "csv", "json", "parquet")
NUDGE_SECONDS = 0.2


def keys_of(digits):
    return [KEYS[int(digit) - 1] for digit in digits]


def load(world, name, mode=None):
    world.deployment.note("featuregrid", "tables", "sync", name, *([f"--{mode}"] if mode else []))
    before = world.tables.loaded[name]
    summary = sync(world, name, mode)
    loaded = world.tables.loaded[name]
    world.tables.changed.add(name)
    world.counts[f"load of {loaded.table.kind}"] += 1
    world.counts["load that is refused"] += bool(loaded.refused)
    world.counts["load that deletes or withdraws rows"] += bool(before.rows.keys() - loaded.rows.keys())
    world.counts["load with stale rows"] += bool(loaded.stale)
    world.counts["load with ties"] += loaded.has_ties
    return summary


def pick_file(world, table, which):
    """A refused file if there is one, as a user would."""
    names = list(in_order(world.tables.of(table)))
    paths = [path for it in world.tables.loaded.values() if it.table == table for path in it.refused]
    names = [name for name in names if f"{table.path}/{name}" in paths] or names
    return names[which % len(names)]


class WriteFile(TableAction):
    """A new file, or another one in the place of a file. `keys` has the numbers of its keys."""

    weight = 3
    table: str = choice(*OF_FILES)
    day: int = choice(0, 0, -1, -2, 1)
    part: int = choice(0, 1)
    folder: int = choice(0, 0, 1, 2)
    keys: str = choice(*KEY_SETS)
    flaw: str = choice(*[None] * 6, *FLAWS)
    format: str = choice(*FORMATS)

    def run_on(self, world, name, table):
        file, time = world.tables.place(table, self.day, self.part, self.folder)
        world.tables.write(
            table, {file: world.tables.new_file(table, time, keys_of(self.keys), self.flaw, self.format)}
        )
        world.counts[f"file with the flaw {self.flaw}"] += bool(self.flaw and self.keys)
        load(world, name)


class WriteAgain(TableAction):
    """A file gets the same bytes and a new time, other values with the same size and time, or all rows without a flaw."""

    weight = 2
    table: str = choice(*OF_FILES)
    which: int = choice(0, 1, 2, 3)
    how: str = choice("same bytes", "same size", "mended", "mended")

    def run_on(self, world, name, table):
        tables, file_name = world.tables, pick_file(world, table, self.which)
        file = tables.of(table)[file_name]
        world.counts[f"file that is written again: {self.how}"] += 1
        if self.how == "same bytes":
            before = sync(world, name)
            tables.write(table, {file_name: file})
            after = load(world, name)
            # A segment without rows takes one offset. It may forget the files that a staged load had to remember.
            is_same = not (before and after) or (
                before.last_load == after.last_load and after.log_end <= before.log_end + 1
            )
            world.expect(is_same, "same bytes: loaded again", f"before: {before}after: {after}")
            return
        if self.how == "same size":
            rows = [
                {it: cell + 1 if it in "vw" and cell != "NA" else cell for it, cell in row.items()} for row in file.rows
            ]
            tables.overwrite(table, file_name, replace(file, rows=tuple(rows)))
        else:
            tables.write(table, {file_name: tables.new_file(table, tables.time_of(table, file_name))})
        load(world, name)


class DeleteFile(TableAction):
    """A file, or with `has_folder` all those of its folder. The last files of a table stay."""

    weight = 2
    table: str = choice(*FOLDERS)
    which: int = choice(0, 1, 2, 3)
    has_folder: bool = choice(False, False, True)

    def run_on(self, world, name, table):
        file = pick_file(world, table, self.which)
        gone = neighbours(world, table, file) if self.has_folder else [file]
        if len(gone) < len(in_order(world.tables.of(table))):
            world.tables.write(table, dict.fromkeys(gone))
            load(world, name)


class ReplaceDay(TableAction):
    """All files of a folder give way to one with another name. `shift` moves the date of its rows, if they have one."""

    table: str = choice(*DATED)
    which: int = choice(0, 1, 2, 3)
    keys: str = choice(*KEY_SETS, "")
    shift: int = choice(0, 0, 1)
    flaw: str = choice(None, None, None, "cut row", "one rejected")
    format: str = choice(*FORMATS)

    def run_on(self, world, name, table):
        tables, file = world.tables, pick_file(world, table, self.which)
        time = tables.time_of(table, file) + self.shift * DAY * (table.kind == "stamped")
        new = tables.new_file(table, time, keys_of(self.keys), self.flaw, self.format)
        new_name = f"{file[: file.rfind('/') + 1]}part-{next(tables.numbers)}"
        tables.write(table, dict.fromkeys(neighbours(world, table, file)) | {new_name: new})
        load(world, name)


def neighbours(world, table, file):
    return [it for it in in_order(world.tables.of(table)) if it.rpartition("/")[0] == file.rpartition("/")[0]]


class UnfinishedExport(TableAction):
    """A file is newer than the marker of its folder. The table waits with its rows until the marker follows."""

    table: str = choice("folder")
    part: int = choice(0, 1)
    keys: str = choice(*KEY_SETS)

    def run_on(self, world, name, table):
        tables, deployment = world.tables, world.deployment
        if DELTA_LOG in tables.of(table):
            return
        file, time = tables.place(table, part=self.part)
        tables.write(table, {file: tables.new_file(table, time, keys_of(self.keys))}, is_complete=False)

        def is_waiting():
            # The request makes the loader look, and is never answered.
            with contextlib.suppress(grpc.RpcError):
                deployment.call("SyncTable", table=name, timeout=NUDGE_SECONDS)
            return lacks_marker(deployment, name)

        until(f"the table waits for {SUCCESS}", is_waiting)
        check_rows(world, name, "table read: unfinished export")
        tables.write(table, {})
        load(world, name)


class DeltaLog(TableAction):
    """The log of a Delta table appears beside the files. Unless it `stays`, it is deleted after the refusal."""

    table: str = choice(*FOLDERS)
    stays: bool = choice(False, False, True)

    def run_on(self, world, name, table):
        tables = world.tables
        if DELTA_LOG not in tables.of(table):
            file, time = tables.place(table, part=1)
            log = File(("commitInfo",), ({"commitInfo": {}},), "json")
            tables.write(table, {DELTA_LOG: log, file: tables.new_file(table, time)})
            load(world, name)
            if self.stays:
                return
            check_rows(world, name, "table read: Delta table")
        tables.write(table, {DELTA_LOG: None})
        load(world, name)


class SyncTable(TableAction):
    """`--accept` goes to a refused table if there is one, and `--prune` to one with stale rows."""

    weight = 2
    table: str = choice(*KINDS)
    flag: str = choice("compare", "accept", "accept", "prune", "prune")

    def needs(self):
        return [("tables sync", f"--{self.flag}")]

    def run_on(self, world, name, table):
        tables = world.tables.loaded
        due = {
            "accept": [it for it in tables if tables[it].refused],
            "prune": [it for it in tables if tables[it].stale],
        }
        name = next(iter(due.get(self.flag, [])), name)
        before = tables[name]
        summary = load(world, name, self.flag)
        gone = before.rows.keys() - world.tables.loaded[name].rows.keys()
        world.counts[f"--{self.flag} that changes rows"] += before.rows != world.tables.loaded[name].rows
        # A repeated request finds nothing to do.
        if summary and gone and not world.await_recovery:
            is_counted = summary.last_load.deleted == len(gone)
            world.expect(is_counted, "tables sync: deleted rows", f"the model deletes {sorted(gone)}; {summary}")


class PushRows(TableAction):
    """Rows or tombstones for a topic. `bad x` is rejected once the table declares that column."""

    weight = 2
    table: str = choice("topic")
    keys: str = choice("123", "1234", "12", "1", "4")
    what: str = choice("row", "row", "tombstone", "no x", "bad x")

    def run_on(self, world, name, table):
        for key in keys_of(self.keys):
            cells = {column: world.tables.cells(key)[column] for column in ("vw" if self.what == "no x" else "vwx")}
            cells = {"tombstone": None, "bad x": cells | {"x": "NA"}}.get(self.what, cells)
            try:
                world.push_row(name, key, cells and json.dumps(cells))
            except import_package().InvalidRequest as error:
                require(cells and not table.values(cells), "push of a row: refusal is not due", error)
            else:
                world.tables.of(table).append((key, cells))
        load(world, name)
