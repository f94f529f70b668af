"""When features and services were last read, in the form of the program's reports."""

from collections.abc import Iterable
from typing import TypedDict

from ._times import from_micros
from ._wire import Message


class LastRead(TypedDict):
    identity: str
    """As in `whoami`, or `sink:NAME`."""
    time: str
    """RFC 3339."""


class Usage(TypedDict):
    subject: str
    """`VIEW:FEATURE` or `service NAME`."""
    reads: list[LastRead]
    """The last read of each of the last eight readers, newest first."""


def usage_of(entries: Iterable[Message]) -> list[Usage]:
    return [Usage(subject=_subject(entry), reads=list(map(_last_read, entry.reads))) for entry in entries]


def _subject(entry: Message) -> str:
    return f"service {entry.service}" if entry.service else f"{entry.view}:{entry.feature}"


def _last_read(read: Message) -> LastRead:
    return LastRead(identity=read.identity, time=from_micros(read.time_micros).isoformat())
