"""Checks the spine and the events on the driver, by converting their columns without rows."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import pyarrow.parquet as pq
from pyspark.sql import DataFrame
from pyspark.sql import functions as F
from pyspark.sql.pandas.types import from_arrow_type, to_arrow_schema
from pyspark.sql.types import StructType

from .._offline.events import absolute_path, convert_events, events_by_source, has_records
from .._offline.output import AddedColumns
from .._offline.spine import FrameSpine, SpineOptions
from .._tables import InputTable, paths_of
from ..errors import InvalidRequest
from ._tasks import RowConversion, pack_spine


def schema_table(frame: DataFrame, label: str, zone: str | None) -> InputTable:
    # Before PySpark 4, the DataFrames of Spark Connect have no common base with the others, and none has `toArrow`.
    if not hasattr(type(frame), "mapInArrow"):
        raise InvalidRequest(f"{label}: cannot read this {type(frame).__name__}; use `spark.createDataFrame`")
    has_to_arrow = hasattr(type(frame), "toArrow")
    empty = frame.limit(0).toArrow() if has_to_arrow else to_arrow_schema(frame.schema).empty_table()
    table = InputTable(empty, label, zone)
    table.has_schema = True
    return table


def _numbered(frame: DataFrame) -> DataFrame:
    """With the columns `_0`, `_1` and so on, because the names of users may have dots, or be ours."""
    return frame.toDF(*(f"_{at}" for at in range(len(frame.columns))))


class SparkSpine:
    def __init__(
        self,
        frame: DataFrame,
        columns: InputTable,
        conversion: RowConversion,
        options: SpineOptions,
        added: AddedColumns,
    ) -> None:
        self.added = added
        self.empty = FrameSpine(columns, conversion.catalog(), options)
        selection = self.empty.selection
        added.check_names(columns, selection)
        self._names = names = columns.names
        self._labels = _numbered(frame)
        # The part of a row depends on its content alone, so a task that is repeated sends it to the same one.
        hashed = (f"_{names.index(name)}" for name in [*selection.keys, options.as_of_column])
        self.rows = self._labels.withColumn("target", F.xxhash64(*hashed))
        features = [f"{view.name}:{result}" for view, result in selection.columns.values()]
        self.pack = partial(pack_spine, conversion, names, replace(options, features=features))

    def in_parts(self, parts: int) -> DataFrame:
        """The rows by the number of their part, and within it in an order that depends on their content alone."""
        content = []
        for name, kind in self._labels.dtypes:
            # Spark does not hash these types, and skips nulls.
            content += [F.col(name).cast("string") if "map<" in kind or "variant" in kind else name, F.isnull(name)]
        rows = self.rows.withColumn("target", F.pmod("target", F.lit(parts))).repartition(parts, "target")
        return rows.withColumn("order", F.xxhash64(*content)).sortWithinPartitions("target", "order").drop("order")

    def table_columns(self, output: os.PathLike[str]) -> tuple[StructType, list[str]]:
        """The schema of the table with numbered columns, and their names. `output` is that of the empty spine."""
        columns = self.added.columns(self.empty.selection, pq.read_table(output))
        schema = StructType(list(self._labels.schema))
        for column in columns:
            schema.add(f"_{len(schema)}", from_arrow_type(column.to_arrow().type))
        return schema, [*self._names, *(column.name for column in columns)]


@dataclass(frozen=True)
class EventFrame:
    source: str
    is_table: bool
    names: list[str]
    rows: DataFrame
    """The columns `names`, and the number of the partition as `target`."""


class SparkEvents:
    def __init__(self, events: Any, spine: FrameSpine, conversion: RowConversion, as_known: bool) -> None:
        self.conversion = conversion
        self.arguments: list[str] = []
        self.frames: list[EventFrame] = []
        self._catalog = catalog = conversion.catalog()
        self.has_derived_sources = any(source.parent for source in catalog.sources.values())
        is_list = isinstance(events, list | tuple) and events
        for item in events if is_list else [events]:
            if paths := paths_of(item):
                self.arguments += map(self._absolute, paths)
                continue
            by_source = item if is_list and isinstance(item, Mapping) else events_by_source(item, catalog, spine)
            for name, content in by_source.items():
                paths = [absolute_path(path) for path in paths_of(content)]
                self.arguments += [f"{catalog.input_source(name).name}={path}" for path in paths or ["-"]]
                if not paths:
                    self.frames.append(self._frame(name, content, as_known))

    def _absolute(self, argument: str) -> str:
        """Executors have another working directory."""
        source, separator, path = argument.partition("=")
        if separator and source in self._catalog.sources:
            return f"{source}={absolute_path(path)}"
        return absolute_path(argument)

    def _frame(self, name: str, frame: DataFrame, as_known: bool) -> EventFrame:
        source = self._catalog.source(name)
        table = schema_table(frame, f"events of `{name}`", self.conversion.zone)
        if as_known and not source.is_table:
            raise InvalidRequest(
                f'{table.label}: a DataFrame has no order of arrival; pass known="as-happened", or the event history'
            )
        names = convert_events(table, source, self._catalog, as_known=False).column_names
        ordered = frame.sortWithinPartitions("offset") if has_records(table) else frame
        needed = (f"_{table.names.index(name)}" for name in names)
        rows = _numbered(ordered).select(*needed, F.spark_partition_id().alias("target"))
        return EventFrame(name, source.is_table, names, rows)
