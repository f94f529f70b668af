"""Changes of the definitions of tables."""

import contextlib
import dataclasses
from dataclasses import replace

from ..definitions import original, renamed
from ..deployment import until
from ..lookups.definitions import TableLookup
from ..tables.definitions import KEYS, KINDS, Table
from ..tables.reads import check_refusal, check_rows, lacks_marker, summary_of, sync
from ..tables.refusals import in_order
from ..tables.sources import SUCCESS
from ..world import require, said
from .action import LISTS, Action, choice
from .changes import apply

EDITS = ("field", "field", "list", "column", "typo", "path", "created", "delay")


class TableAction(Action):
    """It takes the table of the kind `table`, or else another one that fits. If there is none, it adds that table.

    So the steps of a sequence meet in few tables.
    """

    concerns_views = False

    def run(self, world, *flags):
        kinds = next(it.metadata["values"] for it in dataclasses.fields(self) if it.name == "table")
        fitting = [name for name, table in world.model.definitions.tables.items() if table.kind in kinds]
        # Another `apply` would cancel the backfill.
        if not fitting and (world.backfill or not apply_table(world, self.table, Table(self.table))):
            return
        name = next((it for it in fitting if original(it) == self.table), fitting[-1] if fitting else self.table)
        self.run_on(world, name, world.model.definitions.tables[name], *flags)

    def run_on(self, world, name, table):
        raise NotImplementedError


def edited(world, table, what):
    """Without Kafka, a table keeps its records if only the name of its topic changes. That is a known limit."""
    has_own_log = table.kind == "topic" and world.deployment.size == 1
    return table.edited("field" if what == "path" and has_own_log else what)


def with_table(world, name, table, without=None):
    """The definitions with this table. None removes it."""
    tables = {it: world.model.definitions.tables[it] for it in world.model.definitions.tables if it != without}
    tables = {it: kept for it, kept in (tables | {name: table}).items() if kept}
    if table:
        world.tables.provide(table)
    world.deployment.note("#", "tables", *(f"{it}={kept}" for it, kept in tables.items()))
    return replace(world.model.definitions, tables=tables)


def apply_table(world, name, table, *flags, without=None):
    """Returns whether it has succeeded. Then the first read has the new rows, and otherwise the old ones."""
    definitions = with_table(world, name, table, without)
    loaded = world.tables.after(definitions.tables, rebuilt="--rebuild" in flags and name).get(name)
    if is_refused := bool(loaded and loaded.refused):
        world.counts["apply that a table refuses"] += 1
        file = world.deployment.write("definitions.yaml", world.text(definitions))
        done = world.command("apply", file, *(flag for flag in flags if flag != "--detach"))
        check_refusal(world, "apply of a table", said(done) if done.returncode else None, loaded)
    else:
        world.lookups.may_fill(TableLookup)
        apply(world, definitions, *flags)
    if name in world.tables.loaded and not world.backfill:
        if world.await_recovery:
            world.await_recovery()
        check_rows(world, name, "table read: after an apply")
    return not is_refused


class AddTable(Action):
    concerns_views = False
    table: str = choice(*KINDS)
    has_extra: bool = choice(False, False, True)
    has_created: bool = choice(False, False, True)
    has_list: bool = choice(False, True)

    def needs(self):
        return [("tables sync", "--prune")] * self.has_created + [LISTS] * self.has_list

    def run(self, world, *flags):
        if self.table not in map(original, world.model.definitions.tables):
            table = Table(self.table, has_extra=self.has_extra, has_list=self.has_list)
            apply_table(world, self.table, replace(table, has_created=self.has_created and table.is_dated), *flags)


class ChangeTable(TableAction):
    """A field comes or goes, a column is renamed or mistyped, or the table gets another path, order of ties or delay."""

    weight = 2
    table: str = choice(*KINDS)
    what: str = choice(*EDITS, "rebuild")

    def needs(self):
        # The setting came with that flag.
        return [("tables sync", "--prune")] * (self.what == "created") + [LISTS] * (self.what == "list")

    def run_on(self, world, name, table, *flags):
        world.counts[f"table edit: {self.what}"] += 1
        if self.what == "rebuild":
            apply_table(world, name, table, "--rebuild", name, *flags)
        else:
            apply_table(world, name, edited(world, table, self.what), *flags)


class RenameTable(TableAction):
    table: str = choice(*KINDS)

    def run_on(self, world, name, table, *flags):
        apply_table(world, renamed(name), table, *flags, without=name)


class RemoveTable(TableAction):
    """`then` it is added again: at once, after a file has lost most of its rows, or not in this step."""

    table: str = choice(*KINDS)
    then: str = choice("add", "shorten", "nothing")

    def run_on(self, world, name, table):
        tables = world.tables
        apply_table(world, name, None)
        if self.then == "shorten" and table.kind != "topic":
            *_, file = in_order(tables.of(table))
            tables.write(table, {file: tables.new_file(table, tables.time_of(table, file), KEYS[:1])})
        if self.then != "nothing":
            apply_table(world, name, table)


class CancelTableChange(TableAction):
    """A changed table is loaded, but the change is cancelled before its switch."""

    table: str = choice(*KINDS)
    what: str = choice("path", "path", "field", "column", "delay")
    restarts: bool = choice(False, False, True)

    def run_on(self, world, name, table):
        tables, deployment = world.tables, world.deployment
        changed = with_table(world, name, edited(world, table, self.what))
        if (staged := tables.after(changed.tables)[name]).refused:
            return
        end = summary_of(deployment, name).log_end
        with cancelled_change(world, changed) as restart:
            # Nothing shows the end of a load that finds the same records.
            if staged.table.path != table.path and staged.rows:
                until("the rows of the other source are loaded", lambda: summary_of(deployment, name).log_end > end)
            if self.restarts:
                restart()
            tables.replies += check_rows(world, name, "table read: before the switch")
        sync(world, name)


@contextlib.contextmanager
def cancelled_change(world, definitions):
    """The change cannot switch in the block, because a further table waits for its export. Then it is cancelled.

    It yields a function that kills and starts all nodes.
    """
    tables, deployment = world.tables, world.deployment

    def restart():
        deployment.stop(kill=True, everywhere=True)
        deployment.start()
        world.has_started_during_a_change(len(world.versions))

    unfinished = Table("folder", "-unfinished")
    tables.write(unfinished, {"part-1": tables.new_file(unfinished, 0)}, is_complete=False)
    definitions = replace(definitions, tables=definitions.tables | {"unfinished": unfinished})
    done = world.command("apply", deployment.write("definitions.yaml", world.text(definitions)), "--detach")
    require(done.returncode == 0, "apply: refusal is not due", said(done))
    until(f"the other table waits for {SUCCESS}", lambda: lacks_marker(deployment, "unfinished"))
    yield restart
    done = world.command("apply", "--cancel")
    require(done.returncode == 0, "cancel", said(done))
