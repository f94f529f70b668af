"""Connects the steps of the program by shuffles of their messages, and runs those of the driver.

    begin, then for each round of joins: keys -> plan -> decode -> link -> queries -> clocks -> replay
    and at the end: finish, table

What several steps read is persisted on disk, so each event file is read once in a round.

Invariant: a task that is repeated sends the same bytes, because its input has a total order. Newer releases of Spark
compare checksums of shuffles, and end the job if they differ.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import replace
from functools import partial, reduce
from typing import Any

import pyarrow.parquet as pq
from pyspark import StorageLevel
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from .._diagnostics import warn
from .._scratch import scratch_folder
from ._inputs import SparkEvents, SparkSpine
from ._program_steps import MESSAGES, OUTPUT, SPINE, ProgramSteps, read_outbox
from ._remote import errors_of_tasks, map_partitions
from ._tasks import LABELS, WARNING, decode_frame, decode_groups, run_step, write_table

# The driver fetches the hashes of about this many rows' keys at a time, which are 8 MB for each view.
_FETCHED_ROWS = 1_000_000
_SPARK_SHUFFLE_PARTITIONS = 200


class TrainingJob:
    def __init__(
        self, spark: SparkSession, steps: ProgramSteps, spine: SparkSpine, events: SparkEvents, as_known: bool
    ) -> None:
        self._spark = spark
        self._steps = steps
        self._spine = spine
        self._events = events
        self._as_known = as_known
        self._persisted = ExitStack()
        self._for_finish: list[bytes] = []
        self._warned: set[bytes] = set()

    def run(self, buckets: int | None, part_rows: int) -> tuple[DataFrame, dict[str, Any]]:
        """Returns the persisted table, and the report."""
        with scratch_folder() as folder:
            pq.write_table(self._spine.empty.converted, folder / SPINE)
            # This lets the program check the number.
            rounds = replace(self._steps, buckets=buckets or 1).run("begin", folder)["rounds"]
            schema, names = self._spine.table_columns(folder / OUTPUT)
        with errors_of_tasks(), self._persisted, ExitStack() as on_error:
            if not (count := self._persist(self._spine.rows).count()):
                return self._spark.createDataFrame([], schema).toDF(*names), {}
            parts = math.ceil(count / part_rows)
            of_parts = self._persist(map_partitions(self._spine.in_parts(parts), self._spine.pack, MESSAGES))
            self._gather(of_parts, WARNING)
            for number in range(rounds):
                self._steps = replace(self._steps, round=number)
                of_parts = of_parts.union(self._round(of_parts, parts, math.ceil(count / _FETCHED_ROWS), buckets))
            with scratch_folder() as folder:
                report = self._steps.run("finish", folder, self._for_finish)
            task = partial(write_table, self._steps_for("table"), self._spine.added, self._spine.empty.selection)
            table = map_partitions(_shuffle(of_parts, parts, SPINE, LABELS, "results"), task, schema).toDF(*names)
            on_error.callback(table.persist().unpersist)
            table.count()
            on_error.pop_all()
            return table, report

    def _round(self, of_parts: DataFrame, parts: int, fetches: int, buckets: int | None) -> DataFrame:
        """Returns messages with the results. `of_parts` has the spine, and the results of the rounds before."""
        spine = _shuffle(of_parts, parts, SPINE, "results")
        keys = self._step("keys", spine).select("data").repartition(fetches)
        groups = self._on_driver("plan", (row.data for row in keys.toLocalIterator()))
        buckets = buckets or max(parts, len(groups), self._buckets_for_frames())
        self._steps = replace(self._steps, buckets=buckets)
        decoded = self._decode(groups)
        queries = self._persist(self._step("queries", spine))
        self._for_finish += self._gather(queries, "finish")
        sent = decoded.union(queries)
        if self._as_known and groups:
            sent = sent.union(self._step("clocks", _shuffle(sent, min(len(groups), buckets), "clocks")))
        results = self._persist(self._step("replay", _shuffle(sent, buckets, "replay")))
        self._for_finish += self._gather(results, "finish")
        return results

    def _decode(self, groups: dict[int, bytes]) -> DataFrame:
        steps = self._steps_for("decode")

        def decode(groups: dict[int, bytes]) -> DataFrame:
            indexes = self._spark.range(len(groups), numPartitions=len(groups) or 1)
            task = partial(decode_groups, steps, list(groups.values()))
            return self._persist(map_partitions(indexes, task, MESSAGES))

        of_frames = []
        for frame in self._events.frames:
            task = partial(decode_frame, steps, self._events.conversion, frame.source, frame.names)
            of_frames.append(self._persist(map_partitions(frame.rows, task, MESSAGES)))
        of_files = [decode(groups)]
        while True:
            decoded = reduce(lambda one, other: one.union(other), of_files + of_frames)
            # These groups began with a wrong assumption about the events before them.
            if not (again := self._on_driver("link", self._gather(decoded, "link"))):
                return decoded
            is_outdated = (F.shiftright("order", 32) - 1).isin(list(again))
            of_files = [*(messages.where(~is_outdated) for messages in of_files), decode(again)]

    def _buckets_for_frames(self) -> int:
        """The size of a frame is unknown, so this is what Spark would take for it."""
        if all(frame.is_table for frame in self._events.frames):
            return 1
        partitions = str(self._spark.conf.get("spark.sql.shuffle.partitions"))
        return int(partitions) if partitions.isdigit() else _SPARK_SHUFFLE_PARTITIONS

    def _on_driver(self, step: str, own: Iterable[bytes]) -> dict[int, bytes]:
        """Runs `plan` or `link`, keeps what it sends to later steps, and returns the groups to decode by number."""
        sent: dict[str, dict[int, list[bytes]]] = defaultdict(lambda: defaultdict(list))
        with scratch_folder() as folder:
            self._steps_for(step).run(step, folder, own)
            for batch in read_outbox(folder):
                for message in batch.to_pylist():
                    sent[message["step"]][message["target"]].append(message["data"])
        shared = {name: by_target.pop(-1) for name, by_target in sent.items() if -1 in by_target}
        self._steps = replace(self._steps, shared=shared if step == "plan" else {**self._steps.shared, **shared})
        self._for_finish += sent["finish"][0]
        return {number: data for number, [data] in sent["decode"].items()}

    def _step(self, step: str, messages: DataFrame) -> DataFrame:
        return map_partitions(messages, partial(run_step, self._steps_for(step), step), MESSAGES)

    def _steps_for(self, step: str) -> ProgramSteps:
        """Without the shared messages of other steps. Those of `decode` can have 64 MiB."""
        shared = {name: messages for name, messages in self._steps.shared.items() if name in ("all", step)}
        return replace(self._steps, shared=shared)

    def _gather(self, messages: DataFrame, step: str) -> list[bytes]:
        """The few messages for a step of the driver. Also issues the warnings of tasks."""
        rows = sorted(messages.where(F.col("step").isin(step, WARNING)).collect(), key=lambda row: row.order)
        for text in (bytes(row.data) for row in rows if row.step == WARNING):
            if text not in self._warned:
                self._warned.add(text)
                warn(text.decode())
        return [row.data for row in rows if row.step != WARNING]

    def _persist(self, frame: DataFrame) -> DataFrame:
        self._persisted.callback(frame.persist(StorageLevel.DISK_ONLY).unpersist)
        return frame


def _shuffle(messages: DataFrame, partitions: int, *steps: str) -> DataFrame:
    own = messages.where(F.col("step").isin(*steps))
    return own.repartition(partitions, "target").sortWithinPartitions("target", "order", "data")
