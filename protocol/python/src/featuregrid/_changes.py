"""Changes the definitions of a cluster, imports events, and waits for the backfills of both."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ._calls import ClusterCall
from ._definition_set import DefinitionSet
from ._diagnostics import warn
from ._nodes import NodePool
from ._program import run_program
from ._progress import ShowProgress
from ._usage import usage_of
from ._waiting import CallContext, Steps
from ._wire import APPLY, GET_BACKFILL, GET_DEFINITIONS, LIST_TABLES, Message, Method
from .errors import (
    Aborted,
    DeadlineExceeded,
    DefinitionsError,
    Error,
    InvalidRequest,
    Mistake,
    PermissionDenied,
    RateLimited,
    Refused,
    Unavailable,
    UnsupportedNode,
)

_BACKFILL_LEVEL = 3
_OWNERS_LEVEL = 4
_DERIVED_LEVEL = 4
_SOURCES_LEVEL = 5
# What the errors of a node call them.
_ALL_FILES = "the definitions"
_READ_ANONYMOUSLY = "read in the last seven days by anonymous"
_POLL_SECONDS = 0.2
# The node gives up when an activation has made no progress for this long.
_STALL_SECONDS = 60
# gRPC needs a finite timeout.
_NO_DEADLINE_SECONDS = 86_400
# Long enough for a node to restart.
_SILENCE_SECONDS = 120


@dataclass(frozen=True)
class ApplyRequest:
    definitions: DefinitionSet
    only: bool = False
    from_now: bool = False
    rebuild: Sequence[str] = ()
    refill: Sequence[str] = ()
    allow_gap: bool = False
    remove_sources: Sequence[str] = ()
    replace_sources: Sequence[str] = ()

    def message(self, format_level: int, dry_run: bool) -> Message:
        # Below that level, a node may be one that ignores the fields for backfills, and would carry out a dry run.
        backfill = format_level >= _BACKFILL_LEVEL and not self.from_now
        if dry_run and format_level < _BACKFILL_LEVEL:
            raise Refused(
                "the format level is too old for a plan; use `featuregrid.plan`, or run `featuregrid upgrade`"
            )
        if self.only and format_level < _OWNERS_LEVEL:
            raise Refused(f"`only` needs format level {_OWNERS_LEVEL}; run `featuregrid upgrade`")
        if self.refill and format_level < _DERIVED_LEVEL:
            raise Refused(f"`refill` needs format level {_DERIVED_LEVEL}; run `featuregrid upgrade`")
        if self.replace_sources and format_level < _SOURCES_LEVEL:
            raise Refused(f"`replace_sources` needs format level {_SOURCES_LEVEL}; run `featuregrid upgrade`")
        if (self.rebuild or self.refill or self.replace_sources) and not backfill:
            option = "rebuild" if self.rebuild else "refill" if self.refill else "replace_sources"
            raise InvalidRequest(f"`{option}` needs a backfill; omit `from_now`, or run `featuregrid upgrade`")
        return APPLY.request(
            **self._files(),
            backfill=backfill,
            dry_run=dry_run,
            rebuild=[self.rebuild] if isinstance(self.rebuild, str) else self.rebuild,
            refill=[self.refill] if isinstance(self.refill, str) else self.refill,
            allow_gap=backfill and self.allow_gap,
            remove_sources=[self.remove_sources] if isinstance(self.remove_sources, str) else self.remove_sources,
            replace_sources=[self.replace_sources] if isinstance(self.replace_sources, str) else self.replace_sources,
        )

    def _files(self) -> dict[str, Any]:
        """A node of an earlier release reads the first form, and refuses the second."""
        files, variables = self.definitions.files, self.definitions.variables
        if len(files) == 1 and not variables and not self.only:
            return {"definitions": files[0].text, "file": files[0].name}
        named = [{"name": file.name, "text": file.text} for file in files]
        return {"file": _ALL_FILES, "files": named, "variables": variables, "only": self.only}


def plan(nodes: NodePool, request: ApplyRequest, context: CallContext) -> Steps[dict[str, Any]]:
    return _report((yield from _send(nodes, request, context, dry_run=True)))


def apply(
    nodes: NodePool, request: ApplyRequest, show: ShowProgress, context: CallContext, *, is_shared: bool
) -> Steps[dict[str, Any]]:
    """Unless the cluster `is_shared`, its anonymous reads are the caller's own, and need no warning."""
    reply = yield from _send_in_turn(nodes, request, show, context)
    index = (yield from follow(nodes, reply.control_index, show, context)) if reply.backfills else reply.control_index
    for warning in reply.warnings:
        if is_shared or not warning.endswith(_READ_ANONYMOUSLY):
            warn(warning)
    return {"control_index": index, **_report(reply)}


def _send_in_turn(nodes: NodePool, request: ApplyRequest, show: ShowProgress, context: CallContext) -> Steps[Message]:
    """Repeats only the change of one owner, which cannot undo the change that was in its way."""
    while True:
        try:
            return (yield from _send(nodes, request, context, dry_run=False))
        except Aborted:
            if not request.only or context.remaining() <= 2 * _POLL_SECONDS:
                raise
        show("waiting for the change of another owner", 0, 0)
        yield _POLL_SECONDS


def _send(nodes: NodePool, request: ApplyRequest, context: CallContext, dry_run: bool) -> Steps[Message]:
    call = CallContext(min(context.remaining(), _STALL_SECONDS), context.wake)
    versions = yield from ClusterCall(nodes, call, GET_DEFINITIONS, GET_DEFINITIONS.request(latest=True)).run()
    message = request.message(versions.format_level, dry_run)
    message.stall_timeout_millis = 1000 * _STALL_SECONDS
    call = CallContext(min(context.remaining(), _NO_DEADLINE_SECONDS), context.wake)
    try:
        reply = yield from ClusterCall(nodes, call, APPLY, message, repeatable=False).run()
    except (InvalidRequest, Refused) as error:
        raise _as_refusal(error, request.definitions) from None
    if dry_run and versions.format_level < _OWNERS_LEVEL:
        reply.warnings.append(f"below format level {_OWNERS_LEVEL}, `usage` may lack reads; run `featuregrid upgrade`")
    return reply


def _report(reply: Message) -> dict[str, Any]:
    changes = [{"change": it.change, "subject": it.subject, "effect": it.effect} for it in reply.changes]
    return {"changes": changes, "warnings": list(reply.warnings), "usage": usage_of(reply.usage)}


def _as_refusal(error: Error, definitions: DefinitionSet) -> DefinitionsError:
    """A node reports each mistake in the documented form `FILE:LINE:COLUMN: MESSAGE`."""
    names = "|".join(re.escape(file.name) for file in definitions.files)
    if found := re.findall(rf"({names}):(\d+):(\d+): (.*)", str(error)):
        return definitions.error([Mistake(int(line), int(column), text, file) for file, line, column, text in found])
    if f"{_ALL_FILES}:1:1: " in str(error):
        return DefinitionsError(f"{error}\na node before 0.3.0 needs one file without variables, as `dump` returns it")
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
    request = GET_BACKFILL.request(control_index=index)
    while (status := (yield from _poll(nodes, GET_BACKFILL, request, context))).state == "running":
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
    for warning in status.warnings:
        warn(warning)
    # The change is active, also if the node is too old to list tables, or the caller lacks the right.
    with suppress(UnsupportedNode, PermissionDenied):
        yield from _await_repairs(nodes, index, show, context)
    return int(status.end_index)


def _await_repairs(nodes: NodePool, index: int, show: ShowProgress, context: CallContext) -> Steps[None]:
    """Events that arrive during a backfill may get their lookups only from the repair that follows it."""
    while True:
        listed = yield from _poll(nodes, LIST_TABLES, LIST_TABLES.request(), context)
        filled = [it for it in listed.tables if it.derived.fill_index >= index]
        running = next((it for it in filled if it.derived.completes_change and it.state != "halted"), None)
        if running is None:
            break
        step = f"`{running.name}` is repairing the lookups of events that arrived in the meantime"
        if context.remaining() <= 0:
            raise DeadlineExceeded(f"the change is active, and {step}; see `featuregrid status`")
        show(running.reason or step, 0, 0)
        yield _POLL_SECONDS
    for source in filled:
        for warning in filter(None, [*source.warnings, source.reason]):
            warn(f"source `{source.name}`: {warning}")


def _poll(nodes: NodePool, method: Method, request: Message, context: CallContext) -> Steps[Message]:
    call = CallContext(_SILENCE_SECONDS, context.wake)
    while True:
        try:
            return (yield from ClusterCall(nodes, call, method, request).run())
        except (Unavailable, RateLimited) as error:
            pause = max(error.retry_after if isinstance(error, RateLimited) else 0, _POLL_SECONDS)
            if min(call.remaining(), context.remaining()) <= pause:
                error.args = (f"{error}; the backfill continues, and the same call waits for it again",)
                raise
        yield pause
