"""Changes the definitions of a cluster, imports events, and waits for the backfills of both."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ._calls import ClusterCall
from ._definitions_text import DefinitionsText
from ._diagnostics import warn
from ._nodes import NodePool
from ._program import run_program
from ._progress import ShowProgress
from ._waiting import CallContext, Steps
from ._wire import APPLY, GET_BACKFILL, GET_DEFINITIONS, Message
from .errors import (
    DeadlineExceeded,
    DefinitionsError,
    Error,
    InvalidRequest,
    Mistake,
    RateLimited,
    Refused,
    Unavailable,
)

_BACKFILL_LEVEL = 3
_POLL_SECONDS = 0.2
_ACTIVATION_SECONDS = 60
# Long enough for a node to restart.
_SILENCE_SECONDS = 120


@dataclass(frozen=True)
class ApplyRequest:
    definitions: DefinitionsText
    from_now: bool = False
    rebuild: Sequence[str] = ()
    allow_gap: bool = False


def apply(nodes: NodePool, request: ApplyRequest, show: ShowProgress, context: CallContext) -> Steps[dict[str, Any]]:
    call = CallContext(min(context.timeout, _ACTIVATION_SECONDS), context.wake)
    versions = yield from ClusterCall(nodes, call, GET_DEFINITIONS, GET_DEFINITIONS.request()).run()
    # Below that level, a node may be one that ignores the fields for backfills.
    backfill = versions.format_level >= _BACKFILL_LEVEL and not request.from_now
    if request.rebuild and not backfill:
        raise InvalidRequest("`rebuild` needs a backfill; omit `from_now`, or run `featuregrid upgrade`")
    message = APPLY.request(
        definitions=request.definitions.text,
        file=request.definitions.origin,
        backfill=backfill,
        rebuild=[request.rebuild] if isinstance(request.rebuild, str) else request.rebuild,
        allow_gap=backfill and request.allow_gap,
    )
    try:
        reply = yield from ClusterCall(nodes, call, APPLY, message, repeatable=False).run()
    except (InvalidRequest, Refused) as error:
        raise _as_refusal(error, request.definitions) from None
    index = (yield from follow(nodes, reply.control_index, show, context)) if reply.backfills else reply.control_index
    for warning in reply.warnings:
        warn(warning)
    changes = [{"change": it.change, "subject": it.subject, "effect": it.effect} for it in reply.changes]
    return {"control_index": index, "changes": changes, "warnings": list(reply.warnings)}


def _as_refusal(error: Error, definitions: DefinitionsText) -> DefinitionsError:
    """A node reports each mistake in the documented form `FILE:LINE:COLUMN: MESSAGE`."""
    found = re.findall(rf"{re.escape(definitions.origin)}:(\d+):(\d+): (.*)", str(error))
    if found:
        return definitions.error([Mistake(int(line), int(column), message) for line, column, message in found])
    return DefinitionsError(str(error))


def start_import(nodes: NodePool, arguments: Sequence[str], show: ShowProgress) -> dict[str, Any]:
    """Returns the report of the program when the files are stored."""
    options = [f"--address={nodes.addresses()[0]}", "--detach", "--output=json"]
    environment = nodes.credentials.environment()
    return run_program(
        "import", *options, *arguments, environment=environment, on_line=lambda it: show(it.strip(), 0, 0)
    )


def follow(nodes: NodePool, index: int, show: ShowProgress, context: CallContext) -> Steps[int]:
    """Waits for the end of a backfill, and returns the control index from which its definitions answer."""
    while (status := (yield from _status(nodes, index, context))).state == "running":
        if context.remaining() <= 0:
            raise DeadlineExceeded(f"backfill {index} continues after {context.timeout:g} s; see `featuregrid status`")
        for node in sorted(status.nodes, key=lambda node: node.records_left)[-1:]:
            step = f"{node.name} waits for {node.waiting_for}" if node.waiting_for else "reading past events"
            show(step, node.records_done, node.records_done + node.records_left)
        yield _POLL_SECONDS
    if status.state == "failed":
        raise Error(f"the backfill has failed, and nothing has changed: {status.failure}")
    if status.state != "switched":
        raise Error("the backfill was cancelled, or replaced by other definitions")
    return int(status.end_index)


def _status(nodes: NodePool, index: int, context: CallContext) -> Steps[Message]:
    call = CallContext(_SILENCE_SECONDS, context.wake)
    while True:
        try:
            return (yield from ClusterCall(nodes, call, GET_BACKFILL, GET_BACKFILL.request(control_index=index)).run())
        except (Unavailable, RateLimited) as error:
            pause = max(error.retry_after if isinstance(error, RateLimited) else 0, _POLL_SECONDS)
            if min(call.remaining(), context.remaining()) <= pause:
                error.args = (f"{error}; the backfill continues, and the same call waits for it again",)
                raise
        yield pause
