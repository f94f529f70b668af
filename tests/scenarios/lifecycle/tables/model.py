"""The rows that a table has after each load. It follows docs/reference/tables.md, and shares no code with the program.

A *slot* is a key and a timestamp, and has at most one row. All rows of an undated table have the timestamp 0.
"""

from collections import Counter
from dataclasses import dataclass, field, replace

from ..definitions import DAY
from .definitions import KEY, Table
from .files import File
from .refusals import DELTA_LOG, in_order, is_above_half, refused_files, usable


@dataclass(frozen=True)
class Row:
    file: str
    cells: dict


@dataclass(frozen=True)
class Seen:
    """The last good version of a file, and the number of the load at which it came or went."""

    file: File
    since: int
    is_gone: bool = False


@dataclass(frozen=True)
class Loaded:
    """A table after a load. If that was refused, its message must have one of the paths in `refused`."""

    table: Table
    rows: dict = field(default_factory=dict)
    stale: frozenset = frozenset()
    seen: dict = field(default_factory=dict)
    loads: int = 0
    refused: tuple = ()
    has_rejected_rows: bool = False
    has_ties: bool = False
    # Band: the manual does not say what other fields make of a stale row, or which row stays if they reject one.
    doubtful_keys: frozenset = frozenset()

    def at(self, key, time):
        """The results of a key, or None if it has no row."""
        slots = [slot for slot in self.rows if slot[0] == key and slot[1] + self.table.delay <= time]
        return self.table.values(self.rows[max(slots)].cells) if slots else None

    def slot(self, cells):
        return cells[KEY], cells["ts"] if self.table.is_dated else 0

    def load(self, source, mode=None):
        """`source` has the files by name, or the records of the topic. `mode` is a flag of `tables sync`, or `fields`."""
        return self.load_topic(source) if self.table.kind == "topic" else self.load_files(source, mode)

    def changed(self, table, source):
        """The table under other definitions. If that is refused, so is the `apply`."""
        if table.path != self.table.path:
            loaded = Loaded(table).load(source)
        elif table.columns() == self.table.columns():
            loaded = replace(self, table=table).load(source)
        else:
            rows = {slot: row for slot, row in self.rows.items() if table.values(row.cells)}
            loaded = replace(self, table=table, rows=rows).load(source, "fields")
        if table.kind == "topic":
            last = dict(source).values()
            is_refused = is_above_half(sum(bool(cells) and not table.values(cells) for cells in last), len(last))
            return replace(loaded, refused=(table.path,) * is_refused)
        return loaded

    def without(self, key):
        rows = {slot: row for slot, row in self.rows.items() if slot[0] != key}
        return replace(self, rows=rows, stale=self.stale.intersection(rows))

    def load_topic(self, records):
        rows = {}
        for key, cells in records:
            if cells is None:
                rows.pop((key, 0), None)
            elif self.table.values(cells):
                rows[key, 0] = Row("", cells)
        return Loaded(self.table, rows)

    def load_files(self, source, mode):
        table, files = self.table, in_order(source)
        if DELTA_LOG in source:
            return self.refuse([""])
        previous = {name: it.file for name, it in self.seen.items()}
        doubted = {name for name in files if mode == "fields" or previous.get(name) != files[name]}
        refused = refused_files(table, files, set() if mode == "accept" else doubted, previous)
        if refused and (not table.is_dated or mode == "prune" or refused == files.keys()):
            return self.refuse(refused)

        good = {name: file for name, file in files.items() if name not in refused}
        seen = self.seen_after(files, good)
        rows, has_ties = self.best_rows(files, good)
        rejected = {(name, self.slot(it)) for name, file in good.items() for it in file.rows if not table.values(it)}
        orphans = {slot: row for slot, row in self.rows.items() if slot not in rows}
        stale = {slot for slot, row in orphans.items() if self.stays(slot, row, files, seen, rejected)}
        missing = Counter(key for key, _ in orphans.keys() - stale) - Counter(key for key, _ in rows.keys() - self.rows)
        if mode != "accept" and is_above_half(missing.total(), len(self.rows)):
            return self.refuse([""])

        stale = frozenset(() if mode == "prune" else stale)
        rows |= {slot: orphans[slot] for slot in stale}
        having_rows = {row.file for row in rows.values()} if table.is_dated else set()
        seen = {name: it for name, it in seen.items() if not it.is_gone or name in having_rows}
        doubtful = (
            {key for key, _ in stale | {slot for _, slot in rejected}} if mode == "fields" else self.doubtful_keys
        )
        doubtful = frozenset(() if mode == "prune" else doubtful)
        return Loaded(table, rows, stale, seen, self.loads + 1, (), bool(rejected), has_ties, doubtful).refuse(refused)

    def refuse(self, names):
        return replace(self, refused=tuple(f"{self.table.path}/{name}".rstrip("/") for name in sorted(names)))

    def seen_after(self, files, good):
        seen = dict(self.seen)
        for name, before in self.seen.items():
            if name not in files and not before.is_gone:
                seen[name] = Seen(before.file, self.loads, is_gone=True)
        for name, file in good.items():
            if name not in seen or seen[name].is_gone or seen[name].file != file:
                seen[name] = Seen(file, self.loads)
        return seen

    def best_rows(self, files, good):
        """The row of each slot, and whether only their order has decided between two. A refused file keeps its rows."""

        def created(row):
            return row.cells["made"] if self.table.has_created else 0

        slots = {}
        for name in files:
            kept = [row for row in self.rows.values() if row.file == name]
            for row in [Row(name, it) for it in usable(self.table, good[name])] if name in good else kept:
                if row.cells[KEY] not in files[name].erased:
                    slots.setdefault(self.slot(row.cells), []).append(row)
        ranked = {slot: sorted(rows, key=created) for slot, rows in slots.items()}
        pairs = [rows[-2:] for rows in ranked.values() if len(rows) > 1]
        has_ties = any(
            created(loser) == created(winner) and self.table.values(loser.cells) != self.table.values(winner.cells)
            for loser, winner in pairs
        )
        return {slot: rows[-1] for slot, rows in ranked.items()}, has_ties

    def stays(self, slot, row, files, seen, rejected):
        """Whether a row that no file has is stale, and not withdrawn."""
        if not self.table.is_dated:
            return any(slot == it for _, it in rejected)
        if row.file in files:
            return (row.file, slot) in rejected
        return not self.is_replaced(row.file, files, seen)

    def is_replaced(self, gone, files, seen):
        """Whether the folder of a file that is gone was exported again."""

        def dates(names):
            return {row["ts"] // DAY for name in names for row in usable(self.table, seen[name].file)}

        folder = gone.rpartition("/")[0]
        others = [name for name in files if name.rpartition("/")[0] == folder]
        are_new = all(it in seen and seen[it].file == files[it] and seen[it].since >= seen[gone].since for it in others)
        if not (folder and others and are_new):
            return False
        return bool(dates(others) & dates([gone])) if dates(others) else folder.startswith("day=")
