"""Reads the program's output, and adds its columns to the caller's spine."""

import json
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from .._catalog import Selection
from .._columns import Column
from .._diagnostics import optional_import
from .._schema import ResultType
from .._tables import InputTable
from .._values import from_json, number
from ..errors import InvalidRequest, ProgramFailed
from .spine import Spine

_TEXT = ResultType("text")


def check_names(table: InputTable, selection: Selection, prefix: str) -> None:
    for name in [*selection.columns, *(f"{name}__status" for name in selection.columns), "flags"]:
        if prefix + name in table.names:
            raise InvalidRequest(f"spine: column `{prefix}{name}` would be overwritten; rename it, or pass `prefix`")


def read_columns(path: Path | None, spine: Spine, exact: bool, prefix: str) -> list[Column]:
    """`path` is None for an empty spine, for which the program would write no columns."""
    output = pq.read_table(path) if path else pa.table({})
    if len(output) != spine.output_size:
        raise ProgramFailed(f"the program returned {len(output)} rows instead of {spine.output_size}; report this bug")
    indexes = {view: pa.array(rows, pa.int64()) for view, rows in spine.output_rows.items()}
    columns = []
    for name, (view, result) in spine.selection.columns.items():
        for suffix, kind in (("", view.results[result]), ("__status", _TEXT)):
            stored = spine.output_names[view, result] + suffix
            values = _values(output[stored].take(indexes[view.name]), kind, exact) if path else []
            columns.append(Column(prefix + name + suffix, kind, exact, values))
    flags = _flags(output["flags"].to_pylist(), spine, prefix) if path else []
    return [*columns, Column(f"{prefix}flags", _TEXT, exact, flags)]


def attach(table: InputTable, columns: list[Column]) -> Any:
    data = table.data
    if table.library == "dicts":
        return [{**row, **{column.name: column.values[at] for column in columns}} for at, row in enumerate(data)]
    if table.library == "pandas":
        pandas = optional_import("pandas")
        added = pandas.DataFrame({column.name: column.to_pandas() for column in columns})
        return pandas.concat([data.reset_index(drop=True), added], axis=1).set_axis(data.index)
    arrays = {column.name: column.to_arrow() for column in columns}
    if table.library == "polars":
        return data.hstack(optional_import("polars").from_arrow(pa.table(arrays)))
    for name, array in arrays.items():
        data = data.append_column(name, array)
    return optional_import("duckdb").from_arrow(data) if table.library == "duckdb" else data


def _values(array: Any, result: ResultType, exact: bool) -> list[Any]:
    if pa.types.is_dictionary(array.type):
        # Rows share the few names of statuses, instead of having a string each.
        array = array.combine_chunks()
        names = dict(enumerate(array.dictionary.to_pylist()))
        return list(map(names.get, array.indices.to_pylist()))
    if pa.types.is_decimal(array.type):
        return [text and number(text, result, exact) for text in array.cast(pa.string()).to_pylist()]
    values: list[Any] = array.to_pylist()
    return values if result.shape == "scalar" else [text and from_json(text, result, exact) for text in values]


def _flags(stored: list[str | None], spine: Spine, prefix: str) -> list[str | None]:
    """For each row, the flags of the selected features as JSON; None if there are none."""
    parsed = {at: json.loads(text) for at, text in enumerate(stored) if text}
    if not parsed:
        return [None] * spine.size
    rows: list[dict[str, list[str]]] = [{} for _ in range(spine.size)]
    for name, (view, result) in spine.selection.columns.items():
        for row, at in zip(rows, spine.output_rows[view.name], strict=True):
            if at in parsed and (flags := parsed[at].get(spine.output_names[view, result])):
                row[prefix + name] = flags
    return [json.dumps(row) if row else None for row in rows]
