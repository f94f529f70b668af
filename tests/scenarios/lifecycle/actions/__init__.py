"""What a user does. To add an action, write a subclass of `Action` in one of these modules, and list it here."""

from .changes import Apply, ApplyOwnFile, Cancel, Import, Rebuild
from .damage import Damage
from .events import Invalid, Late, Midnight, OnTime, PushMany, Repeat, Replay, Rest
from .lookups import Refill, RemoveLookup, SetLookup
from .operations import CopyStore, Evict, KeepHistory, LaggingPartition, Restart, Restore, Split
from .order_changes import AddOrders, CancelOrderChange, ChangeOrderViews, RefusedForOrders, RemoveOrders
from .order_rows import CompareOrders, DeleteOrders, RepeatOrders, SpoilOrders, WriteOrders
from .overlaps import (
    Crash,
    CrashAtSegment,
    CrashWithLookups,
    CrashWithOrders,
    CrashWithTable,
    Detach,
    DetachLookups,
    DetachOrders,
    DetachTable,
    LoadDuringBackfill,
    Overload,
    Panic,
    PanicWithLookups,
    PanicWithOrders,
    PanicWithTable,
    Repair,
)
from .table_changes import AddTable, CancelTableChange, ChangeTable, RemoveTable, RenameTable
from .table_sources import (
    DeleteFile,
    DeltaLog,
    PushRows,
    ReplaceDay,
    SyncTable,
    UnfinishedExport,
    WriteAgain,
    WriteFile,
)
from .teams import Amend, ApplyFolder, ApplyOnly, RemoveProtected, UsageAfterRestart

TABLE_ACTIONS = (
    *(WriteFile, WriteAgain, DeleteFile, ReplaceDay, UnfinishedExport, DeltaLog, SyncTable, PushRows),
    *(AddTable, ChangeTable, RenameTable, RemoveTable, CancelTableChange),
    *(CrashWithTable, PanicWithTable, DetachTable, LoadDuringBackfill),
)
LOOKUP_ACTIONS = (SetLookup, RemoveLookup, Refill, Repair, CrashWithLookups, PanicWithLookups, DetachLookups)
ORDER_ACTIONS = (
    *(WriteOrders, SpoilOrders, DeleteOrders, RepeatOrders, CompareOrders),
    *(AddOrders, RemoveOrders, ChangeOrderViews, CancelOrderChange, RefusedForOrders),
    *(CrashWithOrders, CrashAtSegment, PanicWithOrders, DetachOrders),
)
# The other actions that can harm the state or the history of orders. A repeated one is more likely.
BESIDE_ORDERS = (*[Midnight, Restore] * 2, Rebuild, Import, Restart, Split, Evict, KeepHistory, CopyStore, Crash)
ACTIONS = (
    *(OnTime, Late, Repeat, Invalid, PushMany, Replay, Midnight, Rest),
    *(Apply, ApplyOwnFile, Rebuild, Cancel, Import),
    *(Restart, Restore, LaggingPartition, Split, Evict, KeepHistory, CopyStore, Damage),
    *(Detach, Crash, Panic, Overload),
    *(Amend, ApplyFolder, ApplyOnly, RemoveProtected, UsageAfterRestart),
    *TABLE_ACTIONS,
    *LOOKUP_ACTIONS,
    *ORDER_ACTIONS,
)
