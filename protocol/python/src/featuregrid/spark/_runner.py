"""Runs single steps of the program, on the driver or on the executors."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

from pyspark import StorageLevel
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from .._diagnostics import warn
from .._scratch import scratch_folder
from ._program_steps import MESSAGES, ProgramSteps, read_outbox
from ._remote import map_partitions
from ._tasks import WARNING, run_step


class StepRunner:
    """A copy has its own `steps`, and shares all else."""

    def __init__(self, spark: SparkSession, steps: ProgramSteps) -> None:
        self.spark = spark
        self.steps = steps
        self.persisted = ExitStack()
        self.for_finish: list[bytes] = []
        self._warned: set[bytes] = set()

    def on_driver(self, step: str, own: Iterable[bytes]) -> dict[int, bytes]:
        """Runs a step, keeps what it sends to later ones, and returns the groups to decode by number."""
        sent: dict[str, dict[int, list[bytes]]] = defaultdict(lambda: defaultdict(list))
        with scratch_folder() as folder:
            self.steps_for(step).run(step, folder, own)
            for batch in read_outbox(folder):
                for message in batch.to_pylist():
                    sent[message["step"]][message["target"]].append(message["data"])
        shared = {name: by_target.pop(-1) for name, by_target in sent.items() if -1 in by_target}
        self.steps = replace(self.steps, shared={**self.steps.shared, **shared} if step == "link" else shared)
        self.for_finish += sent["finish"][0]
        return {number: data for number, [data] in sent["decode"].items()}

    def on_executors(self, step: str, messages: DataFrame) -> DataFrame:
        return map_partitions(messages, partial(run_step, self.steps_for(step), step), MESSAGES)

    def steps_for(self, step: str) -> ProgramSteps:
        """Without the shared messages of other steps. Those of `decode` can have 64 MiB."""
        shared = {name: messages for name, messages in self.steps.shared.items() if name in ("all", step)}
        return replace(self.steps, shared=shared)

    def gather(self, messages: DataFrame, step: str) -> list[bytes]:
        """The few messages for a step of the driver. Also issues the warnings of tasks."""
        rows = sorted(messages.where(F.col("step").isin(step, WARNING)).collect(), key=lambda row: row.order)
        for text in (bytes(row.data) for row in rows if row.step == WARNING):
            if text not in self._warned:
                self._warned.add(text)
                warn(text.decode())
        return [row.data for row in rows if row.step != WARNING]

    def persist(self, frame: DataFrame) -> DataFrame:
        self.persisted.callback(frame.persist(StorageLevel.DISK_ONLY).unpersist)
        return frame

    def persist_without_plan(self, frame: DataFrame) -> DataFrame:
        """For a loop. Spark handles a plan as a tree, which would grow exponentially until the driver has no memory."""
        if java := vars(frame).get("_jdf"):
            self.persist(frame)
            # Unlike a checkpoint, an RDD is computed again if an executor is lost.
            return DataFrame(java.sparkSession().createDataFrame(java.rdd(), java.schema()), self.spark)
        # Spark Connect has no RDDs, and before PySpark 4 no checkpoints.
        return frame.localCheckpoint() if hasattr(type(frame), "toArrow") else self.persist(frame)


def shuffle(messages: DataFrame, partitions: int, *steps: str) -> DataFrame:
    own = messages.where(F.col("step").isin(*steps))
    return own.repartition(partitions, "target").sortWithinPartitions("target", "order", "data")
