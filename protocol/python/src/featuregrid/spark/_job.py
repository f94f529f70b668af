"""Connects the steps of the program by shuffles of their messages.

    begin, then for each round of joins: keys -> plan -> decode -> link -> queries -> clocks -> replay
    and at the end: finish, table

What several steps read is persisted on disk, so each event file is read once in a round.

Invariant: a task that is repeated sends the same bytes, because its input has a total order. Newer releases of Spark
compare checksums of shuffles, and end the job if they differ.
"""

from __future__ import annotations

import math
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import Any

import pyarrow.parquet as pq
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql.types import StructType

from .._scratch import scratch_folder
from ._decoding import EventDecoding
from ._inputs import SparkEvents, SparkSpine
from ._program_steps import MESSAGES, OUTPUT, SPINE, ProgramSteps
from ._remote import errors_of_tasks, map_partitions
from ._runner import StepRunner, shuffle
from ._tasks import HIDDEN_FLAGS, LABELS, WARNING, write_table

# The driver fetches the hashes of about this many rows' keys at a time, which are 8 MB for each view.
_FETCHED_ROWS = 1_000_000
_SPARK_SHUFFLE_PARTITIONS = 200


class TrainingJob:
    def __init__(
        self, spark: SparkSession, steps: ProgramSteps, spine: SparkSpine, events: SparkEvents, as_known: bool
    ) -> None:
        self._runner = StepRunner(spark, steps)
        self._spine = spine
        self._events = events
        self._as_known = as_known

    def run(self, buckets: int | None, part_rows: int) -> tuple[DataFrame, dict[str, Any]]:
        """Returns the persisted table, and the report."""
        runner = self._runner
        with scratch_folder() as folder:
            pq.write_table(self._spine.empty.converted, folder / SPINE)
            # This lets the program check the number.
            rounds = replace(runner.steps, buckets=buckets or 1).run("begin", folder)["rounds"]
            schema, names = self._spine.table_columns(folder / OUTPUT)
        with errors_of_tasks(), runner.persisted, ExitStack() as on_error:
            if not (count := runner.persist(self._spine.rows).count()):
                return runner.spark.createDataFrame([], schema).toDF(*names), {}
            parts = math.ceil(count / part_rows)
            of_parts = runner.persist(map_partitions(self._spine.in_parts(parts), self._spine.pack, MESSAGES))
            runner.gather(of_parts, WARNING)
            for number in range(rounds):
                runner.steps = replace(runner.steps, round=number)
                of_parts = of_parts.union(self._round(of_parts, parts, math.ceil(count / _FETCHED_ROWS), buckets))
            with scratch_folder() as folder:
                report = runner.steps.run("finish", folder, runner.for_finish)
            table = self._table(shuffle(of_parts, parts, SPINE, LABELS, "results"), schema).toDF(*names)
            on_error.callback(table.persist().unpersist)
            table.count()
            on_error.pop_all()
            return table, report

    def _table(self, of_parts: DataFrame, schema: StructType) -> DataFrame:
        added = self._spine.added
        selection = self._spine.empty.selection
        task = partial(write_table, self._runner.steps_for("table"), added, selection)
        if added.has_statuses:
            return map_partitions(of_parts, task, schema)

        with_flags = StructType(list(schema)).add(HIDDEN_FLAGS, "string")
        table = self._runner.persist(map_partitions(of_parts, task, with_flags))
        counts = table.select(HIDDEN_FLAGS).dropna().groupBy(HIDDEN_FLAGS).count().collect()
        added.warn_of_hidden_flags(selection, {row[0]: row[1] for row in counts})
        return table.drop(HIDDEN_FLAGS)

    def _round(self, of_parts: DataFrame, parts: int, fetches: int, buckets: int | None) -> DataFrame:
        """Returns messages with the results. `of_parts` has the spine, and the results of the rounds before."""
        runner = self._runner
        spine = shuffle(of_parts, parts, SPINE, "results")
        keys = runner.on_executors("keys", spine).select("data").repartition(fetches)
        groups = runner.on_driver("plan", (row.data for row in keys.toLocalIterator()))
        buckets = buckets or max(parts, len(groups), self._buckets_for_frames())
        runner.steps = replace(runner.steps, buckets=buckets)
        decoded = EventDecoding(runner, self._events).run(groups)
        queries = runner.persist(runner.on_executors("queries", spine))
        runner.for_finish += runner.gather(queries, "finish")
        sent = decoded.union(queries)
        if self._as_known and groups:
            sent = sent.union(runner.on_executors("clocks", shuffle(sent, min(len(groups), buckets), "clocks")))
        results = runner.persist(runner.on_executors("replay", shuffle(sent, buckets, "replay")))
        runner.for_finish += runner.gather(results, "finish")
        return results

    def _buckets_for_frames(self) -> int:
        """The size of a frame is unknown, so this is what Spark would take for it."""
        if all(frame.is_table for frame in self._events.frames):
            return 1
        partitions = str(self._runner.spark.conf.get("spark.sql.shuffle.partitions"))
        return int(partitions) if partitions.isdigit() else _SPARK_SHUFFLE_PARTITIONS
