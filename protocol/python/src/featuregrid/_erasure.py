"""The calls that erase keys, with results in the form of the program's reports."""

from collections.abc import Iterable, Mapping, Set
from typing import Any, TypeAlias, TypedDict

from ._calls import ClusterCall
from ._diagnostics import log
from ._encoding import as_list, convert_column, key_text
from ._nodes import NodePool
from ._times import from_micros
from ._waiting import CallContext, Steps
from ._wire import ERASE, GET_ERASURES, VERIFY_ERASURE, Message, Method
from .errors import InvalidRequest

ErasureKeys: TypeAlias = Mapping[str, Any]


class EraseResult(TypedDict):
    control_index: int | None
    """None for a dry run."""
    keys: int
    views: list[str]
    sources: list[str]
    warnings: list[str]


class Erasure(TypedDict):
    control_index: int
    time: str
    """RFC 3339."""
    keys: int
    complete: bool
    pending: list[str]
    """Some of `snapshots`, `objects` and `nodes`."""
    absent_nodes: list[str]
    """They are down and may still have the records, but do not prevent `complete`."""
    problems: list[str]


class ErasureStatus(TypedDict):
    complete: bool
    erasures: list[Erasure]
    warnings: list[str]


class ErasurePlace(TypedDict):
    place: str
    count: int


class ErasureFindings(TypedDict):
    found: list[ErasurePlace]
    mentions: list[ErasurePlace]
    """The text of a key in other entities and records."""
    not_changed: list[str]
    problems: list[str]
    """What could not be searched. Unless this is empty, an empty `found` proves nothing."""
    warnings: list[str]


def erase(nodes: NodePool, keys: ErasureKeys, dry_run: bool, context: CallContext) -> Steps[EraseResult]:
    reply = yield from _call(nodes, context, ERASE, keys=_key_messages(keys), dry_run=dry_run)
    return EraseResult(
        control_index=reply.control_index if reply.HasField("control_index") else None,
        keys=reply.keys,
        views=list(reply.views),
        sources=list(reply.sources),
        warnings=list(reply.warnings),
    )


def status(nodes: NodePool, context: CallContext) -> Steps[ErasureStatus]:
    reply = yield from ClusterCall(nodes, context, GET_ERASURES, GET_ERASURES.request()).run()
    erasures = list(map(_erasure, reply.erasures))
    return ErasureStatus(complete=reply.complete, erasures=erasures, warnings=list(reply.warnings))


def verify(nodes: NodePool, keys: ErasureKeys, context: CallContext) -> Steps[ErasureFindings]:
    reply = yield from _call(nodes, context, VERIFY_ERASURE, keys=_key_messages(keys))
    for problem in reply.problems:
        log.warning("erasure: not searched: %s", problem)
    return ErasureFindings(
        found=_places(reply.found),
        mentions=_places(reply.mentions),
        not_changed=list(reply.not_changed),
        problems=list(reply.problems),
        warnings=list(reply.warnings),
    )


def _call(nodes: NodePool, context: CallContext, method: Method, **fields: Any) -> Steps[Message]:
    """It is never hedged, because each call makes the cluster read its whole store."""
    reply = yield from ClusterCall(nodes, context, method, method.request(**fields), repeatable=False).run()
    for warning in reply.warnings:
        log.warning("erasure: %s", warning)
    return reply


def _key_messages(keys: object) -> list[dict[str, str]]:
    if not isinstance(keys, Mapping) or not all(isinstance(name, str) for name in keys):
        raise InvalidRequest('`keys` must map join keys to their values, such as {"user_id": ["u1", "u2"]}')
    messages = []
    for name, value in keys.items():
        values = list(value) if isinstance(value, Set) else as_list(value)
        texts = convert_column(name, [value] if values is None else values, key_text)
        messages += [{"join_key": name, "value": text} for text in dict.fromkeys(texts)]
    return messages


def _erasure(erasure: Message) -> Erasure:
    return Erasure(
        control_index=erasure.control_index,
        time=from_micros(erasure.time_micros).isoformat(),
        keys=erasure.keys,
        complete=erasure.complete,
        pending=list(erasure.pending),
        absent_nodes=list(erasure.absent_nodes),
        problems=list(erasure.problems),
    )


def _places(places: Iterable[Message]) -> list[ErasurePlace]:
    return [ErasurePlace(place=it.place, count=it.count) for it in places]
