"""Decodes the groups of files and the frames, and answers the lookups that their derived sources need.

A task that lacks answers sends only reads, and runs again with the answers. See node/training/src/steps/lookups.rs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from copy import copy
from dataclasses import dataclass, replace
from functools import partial, reduce

from pyspark.sql import DataFrame
from pyspark.sql import functions as F

from ..errors import InvalidRequest
from ._inputs import EventFrame, SparkEvents
from ._program_steps import MESSAGES, ProgramSteps
from ._remote import map_partitions
from ._runner import StepRunner, shuffle
from ._tasks import decode_frame, decode_groups, decode_groups_again

# Lookups have up to four rounds, each with a second read after `wait`. One more run completes them.
_RUNS_MAX = 4 * 2 + 1
# The number of the group, or of the partition of a frame, that has sent a message.
_SENDER = "shiftright(`order`, 32) - 1"
_LAST = 2**63 - 1


@dataclass(frozen=True)
class LookupAnswers:
    tasks: list[int]
    """Those that run again."""
    messages: DataFrame


class EventDecoding:
    def __init__(self, runner: StepRunner, events: SparkEvents) -> None:
        self._runner = runner
        self._events = events

    def run(self, groups: dict[int, bytes]) -> DataFrame:
        """Runs `decode` and `link`, and returns the messages for the buckets."""
        of_frames = [self._complete(partial(self._of_frame, frame)) for frame in self._events.frames]
        of_files = [self._complete(partial(self._of_groups, groups))]
        while True:
            decoded = _union(of_files + of_frames)
            # These groups began with a wrong assumption about the events before them.
            if not (again := self._runner.on_driver("link", self._runner.gather(decoded, "link"))):
                return decoded
            of_files = [messages.where(~F.expr(_SENDER).isin(list(again))) for messages in of_files]
            of_files.append(self._complete(partial(self._of_groups, again)))

    def _complete(self, decode: Callable[[ProgramSteps, LookupAnswers | None], DataFrame]) -> DataFrame:
        """Runs the tasks of one input until none lacks an answer."""
        steps = self._runner.steps_for("decode")
        sent = self._runner.persist(decode(steps, None))
        if not self._events.has_derived_sources:
            return sent
        by_source: dict[int, LookedUpRows] = {}
        complete, answers = [], []
        for _ in range(_RUNS_MAX):
            complete.append(sent.where(~F.col("step").isin("lookups", "answer")))
            if not (waiting := sent.where("step = 'lookups'").withColumn("task", F.expr(_SENDER)).collect()):
                return _union(complete)
            for source in sorted({row.target for row in waiting}):
                if source not in by_source:
                    oldest = [row.data for row in waiting if row.target == source]
                    by_source[source] = rows = LookedUpRows(self._runner, self._events, oldest)
                    steps = replace(steps, shared={**steps.shared, "decode": [*steps.shared["decode"], *rows.facts]})
                answers.append(by_source[source].answer(sent))
            tasks = sorted({row.task for row in waiting})
            own = _union(answers).where(F.col("target").isin(tasks))
            sent = self._runner.persist(decode(steps, LookupAnswers(tasks, own)))
        raise InvalidRequest("the events change while their lookups are computed; save them first")

    def _of_groups(self, groups: dict[int, bytes], steps: ProgramSteps, answers: LookupAnswers | None) -> DataFrame:
        if answers:
            messages = shuffle(answers.messages, len(answers.tasks), "decode")
            return map_partitions(messages, partial(decode_groups_again, steps, groups), MESSAGES)
        indexes = self._runner.spark.range(len(groups), numPartitions=len(groups) or 1)
        return map_partitions(indexes, partial(decode_groups, steps, list(groups.values())), MESSAGES)

    def _of_frame(self, frame: EventFrame, steps: ProgramSteps, answers: LookupAnswers | None) -> DataFrame:
        rows = frame.rows
        if answers:
            rows = rows.withColumn("order", F.monotonically_increasing_id()).where(F.col("target").isin(answers.tasks))
            rows = rows.unionByName(answers.messages.select("target", "data"), allowMissingColumns=True)
            rows = rows.repartition(len(answers.tasks), "target").sortWithinPartitions("target", "order").drop("order")
        task = partial(decode_frame, steps, self._events.conversion, frame.source, frame.names)
        return map_partitions(rows, task, MESSAGES)


class LookedUpRows:
    """The decoded rows of all that one derived source looks up."""

    def __init__(self, runner: StepRunner, events: SparkEvents, oldest: Sequence[bytes]) -> None:
        self._runner = runner = copy(runner)
        self._rows = EventDecoding(runner, events).run(runner.on_driver("lookups", oldest))
        self.facts = runner.steps.shared["answer"]

    def answer(self, sent: DataFrame) -> DataFrame:
        reads = sent.where("step = 'answer'").withColumn("order", F.lit(_LAST))
        messages = shuffle(self._rows.union(reads), self._runner.steps.buckets, "replay", "answer")
        return self._runner.persist_without_plan(self._runner.on_executors("answer", messages))


def _union(frames: Iterable[DataFrame]) -> DataFrame:
    return reduce(lambda one, other: one.union(other), frames)
