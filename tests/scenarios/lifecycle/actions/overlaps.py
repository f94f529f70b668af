"""Actions during which another one happens."""

import functools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from raw_reads import ReadStorm, entities

from ..deployment import until
from ..model import USERS
from ..world import require
from .action import Action, action_among, choice
from .changes import Apply, Cancel, Import, Rebuild
from .checkouts import CheckOut, CheckoutBurst, RefillCheckouts, SetCheckoutLookup
from .events import Late, OnTime, PushMany, Replay
from .lookups import LookupAction, Refill, RemoveLookup, SetLookup
from .operations import CopyStore, Split
from .order_changes import AddOrders, ChangeOrderViews, RemoveOrders
from .order_rows import CompareOrders, DeleteOrders, RepeatOrders, SpoilOrders, WriteOrders
from .sources import AddClicks, RemoveClicks, ReplaceClicks
from .table_changes import AddTable, ChangeTable, RemoveTable, RenameTable
from .table_sources import PushRows, ReplaceDay, SyncTable, WriteFile

CRASH_AT = "FEATUREGRID_CRASH_AT"
ORDER_ROWS = (WriteOrders, WriteOrders, SpoilOrders, DeleteOrders, RepeatOrders, CompareOrders)


class Crash(Action):
    """`kill -9` of a node, some milliseconds after an action has begun. The node is started again at once."""

    weight = 2
    during: Action = action_among(OnTime, Apply, Import, Rebuild, Split)
    millis: int = choice(0, 10, 30, 60, 120, 250, 500)

    def run(self, world):
        deployment, awaited = world.deployment, threading.Event()

        def crash():
            self.await_moment(deployment.nodes[-1], awaited)
            deployment.stop(kill=True)
            deployment.launch()
            deployment.nodes[-1].ready()

        @functools.cache
        def await_recovery():
            awaited.set()
            crashed.result()
            deployment.start()

        world.counts[f"crash during {type(self.during).__name__}"] += 1
        versions = len(world.versions)
        with ThreadPoolExecutor(1) as pool:
            crashed = pool.submit(crash)
            world.await_recovery = await_recovery
            self.during.run(world)
            await_recovery()
        world.await_recovery = None
        world.has_started_during_a_change(versions)

    def await_moment(self, node, awaited):
        """The event `awaited` is set when the action waits for the crash."""
        time.sleep(self.millis / 1000)


class CrashWithClicks(Crash):
    during: Action = action_among(ReplaceClicks, ReplaceClicks, AddClicks, RemoveClicks)


class Panic(Action):
    """A task that is restarted panics, some milliseconds after an action has begun. The action must not notice."""

    task: str = choice("backfills", "snapshots", "history", "reader", "topics", "memory")
    during: Action = action_among(OnTime, Apply, Import, Rebuild, Split)
    millis: int = choice(0, 10, 30, 60, 120, 250, 500)

    def run(self, world):
        request = world.deployment.panics / self.task
        world.deployment.note("#", "the task", self.task, "panics")
        timer = threading.Timer(self.millis / 1000, request.touch)
        timer.start()
        try:
            self.during.run(world)
        finally:
            timer.join()
        # Otherwise it panics during the checks, or in a later step. A build without `plants` never does.
        world.counts[f"panic during {type(self.during).__name__}"] += not request.exists()


class Detach(Action):
    """A change with --detach, and an action while its backfill runs, unless that ends first."""

    weight = 3
    change: Action = action_among(Import, Import, Apply, Rebuild)
    then: Action = action_among(
        OnTime, Late, PushMany, Replay, Cancel, Cancel, Apply, Apply, Import, Split, CopyStore, Crash
    )

    def run(self, world):
        self.change.run(world, "--detach")
        if world.backfill:
            world.counts[f"{type(self.then).__name__} during a backfill"] += 1
        self.then.run(world)
        end = world.settle()
        require(end != "cancelled", "backfill is cancelled", f"by {self.then}")


class Overload(Action):
    """An action while large reads, which each take many turns, wait in line on every node."""

    during: Action = action_among(OnTime, PushMany, Import, Rebuild, Split, WriteFile)

    def run(self, world):
        def check(reply):
            # All rows have one key, so they are of one state unless two nodes have read them.
            for column in reply.features if len(reply.tokens) == 1 else ():
                is_uniform = len({*column.ints.values, *column.decimals.unscaled}) <= 1 == len(column.statuses)
                require(is_uniform, "overload: rows of one key differ", column.feature)

        world.deployment.note("#", "a storm of reads")
        fields = {"views": list(world.model.definitions.views), "entities": entities(USERS[:1] * 2000)}
        with ReadStorm([it.address for it in world.deployment.nodes], 6, check, **fields) as storm:
            until("reads are answered", lambda: storm.has(answered=1))
            self.during.run(world)


class CrashWithTable(Crash):
    """The node is killed during a load, or during a change of a table."""

    weight = 1
    during: Action = action_among(WriteFile, ReplaceDay, SyncTable, PushRows, ChangeTable, RenameTable, RemoveTable)
    millis: int = choice(0, 5, 10, 20, 60, 120, 250, 500)


class PanicWithTable(Panic):
    """A task panics during a load, or during a change of a table."""

    task: str = choice("table_loader", "tables", "table_log", "backfills", "reader")
    during: Action = action_among(WriteFile, ReplaceDay, SyncTable, PushRows, ChangeTable, RenameTable, RemoveTable)


class DetachTable(Detach):
    """An action while the backfill of a table runs."""

    weight = 1
    change: Action = action_among(ChangeTable, ChangeTable, AddTable, RenameTable)
    then: Action = action_among(OnTime, Cancel, Cancel, Split, CopyStore)


class LoadDuringBackfill(Detach):
    """A table is loaded while the backfill of a view runs. Only one file changes, because a loader may start then."""

    weight = 1
    then: Action = action_among(WriteFile, SyncTable, PushRows)


class CrashWithLookups(Crash):
    """The node is killed during a fill."""

    weight = 1
    during: Action = action_among(SetLookup, Refill, RemoveLookup)


class PanicWithLookups(Panic):
    """A task of the derived source panics."""

    task: str = choice("derived_loader", "derived_sources", "repairs", "backfills", "history")
    during: Action = action_among(OnTime, Import, SetLookup, Refill)


class DetachLookups(Detach):
    """An action while a fill or its backfill runs."""

    weight = 1
    change: Action = action_among(SetLookup, SetLookup, Refill)
    then: Action = action_among(OnTime, OnTime, Late, PushMany, Replay, Cancel, Split, CopyStore)


class Repair(LookupAction):
    """The nodes repair lookups while an action runs. Otherwise repairs are off, so that the checks meet the flags."""

    during: Action = action_among(OnTime, Replay, Import, Apply, Split, SetLookup, Crash)

    def run(self, world):
        world.counts["repair that is due"] += any(it.needs_repair for it in world.derived_summaries())
        with world.repairing():
            world.restart()
            self.during.run(world)
        world.restart()


class CrashWithOrders(Crash):
    """The node is killed while orders are loaded, or during a change of their source or their views."""

    weight = 1
    during: Action = action_among(WriteOrders, CompareOrders, ChangeOrderViews, ChangeOrderViews, RemoveOrders)


class CrashAtPoint(Crash):
    """The node crashes at the `point` of a subclass."""

    millis: int = choice(0)

    def run(self, world):
        self.arm(world)
        node = world.deployment.nodes[-1]
        logged = len(node.log())
        super().run(world)
        world.counts[f"crash at {self.point}"] += self.point in node.log()[logged:]

    def arm(self, world):
        node = world.deployment.nodes[-1]
        world.deployment.note("export", f"{CRASH_AT}={self.point}:1")
        node.env[CRASH_AT] = f"{self.point}:1"
        world.restart(kill=True)
        del node.env[CRASH_AT]

    def await_moment(self, node, awaited):
        until("the node has crashed, or the action has ended", lambda: not node.is_alive() or awaited.is_set())


class CrashAtSegment(CrashAtPoint):
    """The node crashes before or after it writes a segment of orders. If it writes none, it is killed afterwards."""

    weight = 1
    during: Action = action_among(WriteOrders, DeleteOrders, RepeatOrders)
    point: str = choice("before_segment", "after_segment")

    def arm(self, world):
        definitions = world.model.definitions
        # Another loader could reach that point during the start, and so could a file that the start applies.
        if not (definitions.tables or definitions.lookups or world.file in world.doubtful_files):
            super().arm(world)


class PanicWithOrders(PanicWithTable):
    """A task panics while orders are loaded, or during a change of their views."""

    during: Action = action_among(WriteOrders, DeleteOrders, CompareOrders, ChangeOrderViews)


class DetachOrders(Detach):
    """Orders change during a backfill: of their views, of their new source, or of other views."""

    weight = 2
    change: Action = action_among(*[ChangeOrderViews] * 4, AddOrders, RemoveOrders, Import, Rebuild)
    then: Action = action_among(*ORDER_ROWS, Cancel)


class CrashWithCheckouts(Crash):
    """The node is killed between checkouts and the changes of their orders, or during a fill."""

    during: Action = action_among(CheckOut, CheckOut, CheckoutBurst, SetCheckoutLookup, RefillCheckouts)


class PanicWithCheckouts(Panic):
    """A task panics that loads checkouts, or what they look up."""

    task: str = choice("derived_loader", "derived_sources", "table_loader", "table_log", "backfills")
    during: Action = action_among(CheckOut, CheckOut, RefillCheckouts)


class DetachCheckouts(Detach):
    """Checkouts arrive and orders change during a fill, or during a backfill of other views of orders."""

    weight = 2
    change: Action = action_among(SetCheckoutLookup, RefillCheckouts, RefillCheckouts, ChangeOrderViews)
    then: Action = action_among(CheckOut, CheckOut, CheckOut, WriteOrders, Cancel)


class RepairCheckouts(Repair):
    during: Action = action_among(CheckOut, WriteOrders, Split)
