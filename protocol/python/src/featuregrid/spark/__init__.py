"""Training sets on Spark, which distributes the steps of the `featuregrid` program. See docs/use/spark.md.

On the driver, `_inputs` checks the arguments, `_job` and `_decoding` connect the steps, and `_runner` starts them. On
executors, `_tasks` converts rows and `_program_steps` runs the program. `_remote` ships a task to the executors, and
its error back.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Literal

from .._diagnostics import log, optional_import
from .._program import flags
from .._training_options import begin_waiting, program_flags, served_version, wanted_features
from .._values import is_exact
from ..client import Client
from ..definitions import load, run_check
from ..errors import InvalidRequest

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from .._catalog import Features
    from .._definition_set import Variables
    from .._times import Duration
    from .._values import Decimals
    from ..definitions import Definitions

__all__ = ["training_set"]


def training_set(
    spark: SparkSession,
    definitions: Definitions,
    events: Any,
    spine: DataFrame,
    *,
    features: Features | None = None,
    service: str | None = None,
    variables: Variables | None = None,
    known: Literal["as-known", "as-happened"] = "as-known",
    as_of_column: str = "as_of",
    full_names: bool = False,
    status: bool = True,
    decimals: Decimals = "float",
    lists: Literal["json", "native"] = "json",
    prefix: str = "",
    memory: str = "512MiB",
    threads: int = 1,
    wait: Duration | None = None,
    incomplete: Literal["refuse", "allow"] = "refuse",
    allow_gap: bool = False,
    decimal_mark: Literal["point", "comma"] | None = None,
    date_order: Literal["month-first", "day-first"] | None = None,
    zone: str | None = None,
    buckets: int | None = None,
    group_records: int = 10_000_000,
    part_rows: int = 100_000,
    on_report: Callable[[dict[str, Any]], object] | None = None,
) -> DataFrame:
    """Returns the rows of the spine, in no order, with the columns that `featuregrid.training_set` adds.

    The table is computed now, and is persisted until its `unpersist()`. Other arguments are as in that function.

    Args:
        events: The event history, files that all executors see, or a DataFrame; with several sources, a dict of files
            or DataFrames by source. In a list, such a dict after the event history replaces the history of tables.
            A DataFrame needs `known="as-happened"`, unless it is a table.
        memory: The program's limit in each task, beside the memory of the executor's JVM.
        threads: How many the program uses in each task; `spark.task.cpus` should be the same.
        buckets: The number of tasks among which the keys are divided. Default: that of the groups of files or of the
            parts of the spine, whichever is larger; for a DataFrame of events at least `spark.sql.shuffle.partitions`.
        group_records: About how many records of the event history a task decodes.
        part_rows: About how many rows of the spine a task takes. They and their values must fit into `memory`.
        on_report: Called with the report of `featuregrid training-set`, which has the counts of records. It is not
            called for an empty spine.
    """
    # Imported late, for a message that names what is missing.
    optional_import("pyspark")
    optional_import("pyarrow")
    from .._offline.output import AddedColumns
    from .._offline.spine import SpineOptions, selection_arguments
    from ._inputs import SparkEvents, SparkSpine, schema_table
    from ._job import TrainingJob
    from ._program_steps import ProgramSteps
    from ._tasks import RowConversion

    options = program_flags(
        known,
        incomplete,
        lists,
        allow_gap=allow_gap,
        memory=memory,
        threads=threads,
        decimal_mark=decimal_mark,
        date_order=date_order,
        zone=zone,
        group_records=group_records,
    )
    for name, value in {"buckets": buckets, "group_records": group_records, "part_rows": part_rows}.items():
        if not (isinstance(value, int) and value > 0) and (name, value) != ("buckets", None):
            raise InvalidRequest(f"`{name}` is {value!r}; use a whole number above 0")
    added = AddedColumns(prefix, is_exact(decimals), status)
    columns = schema_table(spine, "spine", zone)
    loaded = load(definitions, variables)
    if isinstance(definitions, Client) and "control_index" in columns.names:
        loaded = served_version(definitions, spine.groupBy("control_index").count().collect()) or loaded
    conversion = RowConversion(run_check("validate", loaded), zone)
    wanted = SpineOptions(wanted_features(features, service), full_names, as_of_column)
    rows = SparkSpine(spine, columns, conversion, wanted, added)
    sources = SparkEvents(events, rows.empty, conversion, known == "as-known")
    options += flags(shared_zone=rows.empty.has_used_zone or bool(zone and sources.frames))
    wait_until = time.time() + seconds if (seconds := begin_waiting(definitions, events, wait)) else 0
    steps = ProgramSteps(loaded, options + selection_arguments(rows.empty.selection), sources.arguments, wait_until)

    table, report = TrainingJob(spark, steps, rows, sources, known == "as-known").run(buckets, part_rows)
    if report:
        log.info("training set: %s", report)
        if on_report:
            on_report(report)
    return table
