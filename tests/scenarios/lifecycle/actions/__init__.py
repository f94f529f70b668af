"""What a user does. To add an action, write a subclass of `Action` in one of these modules, and list it here."""

from .changes import Apply, ApplyOwnFile, Cancel, Import, Rebuild
from .damage import Damage
from .events import Invalid, Late, Midnight, OnTime, Repeat, Replay
from .operations import CopyStore, Evict, KeepHistory, Restart, Split
from .overlaps import Crash, Detach

ACTIONS = (
    *(OnTime, Late, Repeat, Invalid, Replay, Midnight),
    *(Apply, ApplyOwnFile, Rebuild, Cancel, Import),
    *(Restart, Split, Evict, KeepHistory, CopyStore, Damage),
    *(Detach, Crash),
)
