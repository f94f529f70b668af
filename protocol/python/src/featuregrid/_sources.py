"""Lists, stops, resumes and purges the sources of a cluster. The results have the keys of the program's reports."""

from collections.abc import Mapping, Sequence
from typing import Any, Literal, TypedDict

from ._calls import ClusterCall
from ._diagnostics import warn
from ._nodes import NodePool
from ._times import from_micros
from ._waiting import CallContext, Steps
from ._wire import LIST_SOURCES, PURGE_SOURCE, RESUME_SOURCES, STOP_SOURCES, Message
from .errors import InvalidRequest

# One name, several names, or None for all sources of events.
SourceNames = str | Sequence[str] | None


class ResumeOptions(TypedDict, total=False):
    at: Literal["earliest"] | Mapping[int, int] | None
    allow_gap: bool
    complete: bool
    trust_mirror: bool
    dry_run: bool


class PartitionState(TypedDict):
    partition: int
    next: int
    """The next offset, as in tokens."""
    kafka_offset: int
    """The same position in the topic."""


class SourceState(TypedDict):
    name: str
    state: str
    """`reading`, `waiting`, `halted`, `stopped`, `pending` or `removed`."""
    problem: str
    topic: str
    next_topic: str
    stored_name: str
    partitions: list[PartitionState]
    gaps: list[str]
    """For each gap, the time up to which events may be lost, in RFC 3339."""


class ResumedPartition(TypedDict):
    partition: int
    basis: str
    """What was found, such as `mirror`."""
    kafka_offset: int
    gap: bool


class ResumedSource(TypedDict):
    name: str
    topic: str
    gap_until: str | None
    partitions: list[ResumedPartition]


def states(nodes: NodePool, context: CallContext) -> Steps[list[SourceState]]:
    reply = yield from ClusterCall(nodes, context, LIST_SOURCES, LIST_SOURCES.request()).run()
    return list(map(_state, reply.sources))


def stop(nodes: NodePool, names: SourceNames, context: CallContext) -> Steps[list[SourceState]]:
    reply = yield from ClusterCall(nodes, context, STOP_SOURCES, STOP_SOURCES.request(**_selection(names))).run()
    for warning in reply.warnings:
        warn(warning)
    return list(map(_state, reply.sources))


def resume(
    nodes: NodePool, names: SourceNames, options: ResumeOptions, context: CallContext
) -> Steps[list[ResumedSource]]:
    fields: dict[str, Any] = {**options, **_selection(names)}
    if isinstance(fields.get("at"), str):
        if fields.pop("at") != "earliest":
            raise InvalidRequest('`at` must be "earliest", or a dict of offsets by partition')
        fields["at_earliest"] = True

    # A second attempt would find nothing to resume, and would not report the gaps.
    call = ClusterCall(nodes, context, RESUME_SOURCES, RESUME_SOURCES.request(**fields), repeatable=False)
    reply = yield from call.run()
    for warning in reply.warnings:
        warn(warning)
    return list(map(_resumed, reply.sources))


def purge(nodes: NodePool, name: str, dry_run: bool, context: CallContext) -> Steps[list[str]]:
    reply = yield from ClusterCall(
        nodes, context, PURGE_SOURCE, PURGE_SOURCE.request(source=name, dry_run=dry_run)
    ).run()
    return list(reply.purged)


def _selection(names: SourceNames) -> dict[str, Any]:
    if names is None:
        return {"all": True}
    return {"sources": [names] if isinstance(names, str) else list(names)}


def _state(source: Message) -> SourceState:
    partitions = [
        PartitionState(partition=it.partition, next=it.next, kafka_offset=it.kafka_offset) for it in source.partitions
    ]
    return SourceState(
        name=source.name,
        state=source.state,
        problem=source.problem,
        topic=source.topic,
        next_topic=source.next_topic,
        stored_name=source.stored_name,
        partitions=partitions,
        gaps=[from_micros(micros).isoformat() for micros in source.gap_micros],
    )


def _resumed(source: Message) -> ResumedSource:
    partitions = [
        ResumedPartition(partition=it.partition, basis=it.basis, kafka_offset=it.kafka_offset, gap=it.has_gap)
        for it in source.partitions
    ]
    gap_until = from_micros(source.gap_micros).isoformat() if source.HasField("gap_micros") else None
    return ResumedSource(name=source.name, topic=source.topic, gap_until=gap_until, partitions=partitions)
