"""Reads the program's output, and adds its columns to the caller's spine."""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from .._catalog import Selection, full_name
from .._columns import Column
from .._diagnostics import optional_import, warn
from .._schema import ResultType
from .._tables import InputTable
from .._values import from_json
from ..errors import InvalidRequest, ProgramFailed
from .spine import Spine

_TEXT = ResultType("text")


@dataclass
class _ArrowColumn:
    """A `Column` that stays in Arrow. A Python object for each value would take longer than the program."""

    name: str
    array: Any

    def to_list(self) -> Any:
        return self.array.to_pylist()

    def to_arrow(self) -> Any:
        return self.array

    def to_pandas(self) -> Any:
        pandas = optional_import("pandas")
        types = {pa.int64(): pandas.Int64Dtype(), pa.bool_(): pandas.BooleanDtype(), pa.string(): pandas.StringDtype()}
        return self.array.to_pandas(types_mapper=types.get)


class _ListColumn(_ArrowColumn):
    def to_pandas(self) -> Any:
        # Arrow would make arrays of numpy, in which one null item turns whole numbers into floats.
        return optional_import("pandas").Series(self.to_list(), dtype="object")


@dataclass(frozen=True)
class AddedColumns:
    prefix: str
    exact: bool
    has_statuses: bool

    def check_names(self, table: InputTable, selection: Selection) -> None:
        statuses = [*(f"{name}__status" for name in selection.columns), "flags"] if self.has_statuses else []
        for name in [*selection.columns, *statuses]:
            if self.prefix + name in table.names:
                raise InvalidRequest(
                    f"spine: column `{self.prefix}{name}` would be overwritten; rename it, or pass `prefix`"
                )

    def add_to(self, spine: Spine, path: Path | None) -> Any:
        """`path` is None for an empty spine, for which the program would write no columns."""
        output = pq.read_table(path) if path else pa.table({})
        table = spine.labels(output)
        if len(output) != len(table):
            raise ProgramFailed(f"the program returned {len(output)} rows instead of {len(table)}; report this bug")
        self.check_names(table, spine.selection)
        if not self.has_statuses and output.num_columns > 0:
            self.warn_of_hidden_flags(spine.selection, Counter(output["flags"].drop_null().to_pylist()))
        return _attach(table, self.columns(spine.selection, output))

    def warn_of_hidden_flags(self, selection: Selection, rows: Mapping[str, int]) -> None:
        """`rows` counts the rows by their text in the program's column `flags`."""
        values: Counter[str] = Counter()
        examples: dict[str, str] = {}
        for text, count in zip(_flags(list(rows), selection, self.prefix), rows.values(), strict=True):
            for column, flags in json.loads(text or "{}").items():
                for flag in flags:
                    values[flag] += count
                    examples.setdefault(flag, column)
        for flag, count in sorted(values.items()):
            warn(f"status=False hides the flag {flag} of {count} values, for example in `{examples[flag]}`")

    def columns(self, selection: Selection, output: Any) -> list[Column | _ArrowColumn]:
        is_written = output.num_columns > 0
        columns = []
        for name, (view, result) in selection.columns.items():
            for suffix, kind in (("", view.results[result]), ("__status", _TEXT))[: 1 + self.has_statuses]:
                stored = full_name(view, result) + suffix
                added = self.prefix + name + suffix
                columns.append(
                    _column(added, output[stored], kind, self.exact)
                    if is_written
                    else Column(added, kind, self.exact, [])
                )
        if self.has_statuses:
            flags = _flags(output["flags"].to_pylist(), selection, self.prefix) if is_written else []
            columns.append(Column(f"{self.prefix}flags", _TEXT, self.exact, flags))
        return columns


def _attach(table: InputTable, columns: list[Column | _ArrowColumn]) -> Any:
    data = table.data
    if table.library == "dicts":
        lists = {column.name: column.to_list() for column in columns}
        return [{**row, **{name: values[at] for name, values in lists.items()}} for at, row in enumerate(data)]
    if table.library == "pandas":
        pandas = optional_import("pandas")
        added = pandas.DataFrame({column.name: column.to_pandas() for column in columns}, copy=False)
        return pandas.concat([data.reset_index(drop=True), added], axis=1).set_axis(data.index)
    arrays = {column.name: column.to_arrow() for column in columns}
    if table.library == "polars":
        return data.hstack(optional_import("polars").from_arrow(pa.table(arrays)))
    for name, array in arrays.items():
        data = data.append_column(name, array)
    return optional_import("duckdb").from_arrow(data) if table.library == "duckdb" else data


def _column(name: str, array: Any, result: ResultType, exact: bool) -> Column | _ArrowColumn:
    """As in `number`, decimals become floats through their digits, because a cast can miss the nearest double."""
    if result.dimension:
        return _ArrowColumn(name, array.cast(pa.list_(pa.float32())))
    if pa.types.is_nested(array.type):
        if result.item == "decimal" and not exact:
            array = array.cast(pa.list_(pa.string()))
        return _ListColumn(name, array.cast(Column(name, result, exact, []).to_arrow().type))
    if result.shape != "scalar":
        return Column(name, result, exact, [text and from_json(text, result, exact) for text in array.to_pylist()])
    if result.item == "decimal" and not exact:
        return _ArrowColumn(name, array.cast(pa.string()).cast(pa.float64()))
    return _ArrowColumn(name, array.cast(pa.string()) if result.item == "text" else array)


def _flags(stored: Sequence[str | None], selection: Selection, prefix: str) -> list[str | None]:
    """For each row, the flags of the selected features as JSON; None if there are none."""
    names = {full_name(*result): prefix + name for name, result in selection.columns.items()}

    def rename(text: str | None) -> str | None:
        flags = {names[name]: flags for name, flags in json.loads(text or "{}").items() if name in names and flags}
        return json.dumps(flags) if flags else None

    renamed = {text: rename(text) for text in set(stored)}
    return [renamed[text] for text in stored]
