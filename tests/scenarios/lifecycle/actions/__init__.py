"""What a user does. To add an action, write a subclass of `Action` in one of these modules, and list it here."""

from .changes import Apply, ApplyOwnFile, Cancel, Import, Rebuild
from .checkouts import CheckOut, CheckoutBurst, RefillCheckouts, RemoveCheckoutLookup, SetCheckoutLookup
from .clients import ClientPush, CrashWithClient
from .damage import Damage
from .erasures import CrashAtErasure, CrashWithErasure, Erase, EraseDuringBackfill, VerifyErasures
from .events import Invalid, Late, Midnight, OnTime, PushMany, Repeat, Replay, Rest
from .lookups import Refill, RemoveLookup, SetLookup
from .operations import CopyStore, Evict, KeepHistory, LaggingPartition, Restart, Restore, Split
from .order_changes import AddOrders, CancelOrderChange, ChangeOrderViews, RefusedForOrders, RemoveOrders
from .order_rows import CompareOrders, CompleteOrders, DeleteOrders, RepeatOrders, SpoilOrders, WriteOrders
from .overlaps import (
    Crash,
    CrashAtSegment,
    CrashWithCheckouts,
    CrashWithClicks,
    CrashWithLookups,
    CrashWithOrders,
    CrashWithTable,
    Detach,
    DetachCheckouts,
    DetachLookups,
    DetachOrders,
    DetachTable,
    LoadDuringBackfill,
    Overload,
    Panic,
    PanicWithCheckouts,
    PanicWithLookups,
    PanicWithOrders,
    PanicWithTable,
    Repair,
    RepairCheckouts,
)
from .redeliveries import Deliver, RetryPush
from .restores import Backup, Drill, EmptyFolder, RestoreBackup
from .sources import AddClicks, EraseVisitor, MoveClicks, RemoveClicks, ReplaceClicks, SendClicks, StopPayments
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
from .training import LogDecision, TrainFromEvents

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
# They are not among `ACTIONS`, because the model knows their effects only beside the actions that follow.
ERASURE_ACTIONS = (Erase, VerifyErasures, CrashWithErasure, CrashAtErasure, EraseDuringBackfill)
BESIDE_ERASURES = (OnTime, Midnight, Restart, Restore, Restore, Split, Evict, CopyStore)
BESIDE_ERASED_EVENTS = (*[Import] * 4, *[Apply, Rebuild, Late, Replay] * 2, OnTime, Repeat, PushMany, Detach, Crash)
BESIDE_ERASED_ROWS = (*[WriteFile, SyncTable, PushRows, ChangeTable] * 2, AddTable, RenameTable, RemoveTable)
BESIDE_ERASED_ORDERS = (*[WriteOrders, CompareOrders, ChangeOrderViews] * 2, SpoilOrders, DeleteOrders, RemoveOrders)
BESIDE_ERASED_LOOKUPS = (*[SetLookup, Refill, Import] * 2, OnTime, Late, Replay, RemoveLookup, Repair)
# They are not among `ACTIONS`, because the model of checkouts has neither erasures nor a trimmed history.
CHECKOUT_ACTIONS = (
    *(CheckOut, CheckoutBurst, SetCheckoutLookup, RemoveCheckoutLookup, RefillCheckouts),
    *(CrashWithCheckouts, PanicWithCheckouts, DetachCheckouts, RepairCheckouts),
)
BESIDE_CHECKOUTS = (
    *(WriteOrders, SpoilOrders, DeleteOrders, RepeatOrders, CompareOrders, CompleteOrders),
    *(ChangeOrderViews, RemoveOrders, Midnight, Midnight, Restart, Restore, Split, Evict, CopyStore),
)
# They are not among `ACTIONS`, so that other sequences need neither Go nor Java.
CLIENT_ACTIONS = (*[ClientPush] * 4, *[CrashWithClient] * 2)
BESIDE_CLIENTS = (*[Apply] * 4, Import, Rebuild, Replay, Midnight, Restart, Restore, Split, Evict, CopyStore, Crash)
# They are not among `ACTIONS`, because they need Kafka.
SOURCE_ACTIONS = (
    *(SendClicks, AddClicks, RemoveClicks, ReplaceClicks, MoveClicks),
    *(StopPayments, EraseVisitor, CrashWithClicks),
)
BESIDE_SOURCES = (OnTime, Late, Apply, Rebuild, Import, Midnight, Restart, Restore, Split, CopyStore)
# They need Kafka too. The model has no changes of definitions that a restore undoes.
RESTORE_ACTIONS = (Backup, RestoreBackup, EmptyFolder, Drill)
BESIDE_RESTORES = (*[OnTime] * 5, *[Late, Replay] * 2, Repeat, Rebuild, Midnight, Restart, Restore, Split)
ACTIONS = (
    *(OnTime, Late, Repeat, Invalid, PushMany, Replay, Midnight, Rest, TrainFromEvents, LogDecision),
    *(Deliver, RetryPush),
    *(Apply, ApplyOwnFile, Rebuild, Cancel, Import),
    *(Restart, Restore, LaggingPartition, Split, Evict, KeepHistory, CopyStore, Damage),
    *(Detach, Crash, Panic, Overload),
    *(Amend, ApplyFolder, ApplyOnly, RemoveProtected, UsageAfterRestart),
    *TABLE_ACTIONS,
    *LOOKUP_ACTIONS,
    *ORDER_ACTIONS,
)
