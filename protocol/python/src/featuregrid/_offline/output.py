"""Reads the program's output, and adds its columns to the caller's spine."""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeAlias

import pyarrow as pa

from .._catalog import Selection, full_name
from .._columns import Column
from .._diagnostics import optional_import, warn
from .._schema import ResultType
from .._tables import InputTable
from .._values import from_json
from ..errors import InvalidRequest, ProgramFailed
from .arrays import decimals_as_floats
from .spine import Labels, Spine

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


@dataclass
class _RepeatedTexts:
    """Statuses or flags, of which there are few different ones. `array` has a dictionary."""

    name: str
    array: Any

    def to_list(self) -> Any:
        return self.to_arrow().to_pylist()

    def to_arrow(self) -> Any:
        return self.array.dictionary.take(self.array.indices)

    def to_pandas(self) -> Any:
        texts = _ArrowColumn(self.name, self.array.dictionary).to_pandas().array
        return optional_import("pandas").Series(
            texts.take(self.array.indices.fill_null(-1).to_numpy(), allow_fill=True)
        )

    def to_polars(self) -> Any:
        polars = optional_import("polars")
        texts, indices = polars.Series(self.name, self.array.dictionary), polars.Series(self.array.indices)
        # Polars stores a repeated value only once.
        is_uniform = len(indices) and not indices.null_count() and indices.min() == indices.max()
        return texts.new_from_index(indices[0], len(indices)) if is_uniform else texts.gather(indices)


_AddedColumn: TypeAlias = Column | _ArrowColumn | _RepeatedTexts


@dataclass(frozen=True)
class AddedColumns:
    prefix: str
    exact: bool
    has_statuses: bool
    labels: Labels = field(default_factory=dict)

    def check_names(self, table: InputTable, selection: Selection) -> None:
        statuses = [*(f"{name}__status" for name in selection.columns), "flags"] if self.has_statuses else []
        for name in [*selection.columns, *statuses]:
            if self.prefix + name in table.names:
                raise InvalidRequest(
                    f"spine: column `{self.prefix}{name}` would be overwritten; rename it, or pass `prefix`"
                )
        for name in self.labels:
            if name in table.names or name in (self.prefix + other for other in [*selection.columns, *statuses]):
                raise InvalidRequest(f"labels: another column is called `{name}`; choose a new name")

    def add_to(self, spine: Spine, path: Path | None) -> Any:
        """`path` is None for an empty spine, for which the program would write no columns."""
        output = _read_stream(path) if path else pa.table({})
        table = spine.labels(output)
        if len(output) != len(table):
            raise ProgramFailed(f"the program returned {len(output)} rows instead of {len(table)}; report this bug")
        self.check_names(table, spine.selection)
        if not self.has_statuses and output.num_columns > 0:
            counts = output["flags"].drop_null().value_counts().to_pylist()
            self.warn_of_hidden_flags(spine.selection, {it["values"]: it["counts"] for it in counts})
        return _attach(table, self.columns(spine.selection, output))

    def warn_of_hidden_flags(self, selection: Selection, rows: Mapping[str, int]) -> None:
        """`rows` counts the rows by their text in the program's column `flags`."""
        values: Counter[str] = Counter()
        examples: dict[str, str] = {}
        for text, count in zip(_flags(list(rows), self._names(selection)), rows.values(), strict=True):
            for column, flags in json.loads(text or "{}").items():
                for flag in flags:
                    values[flag] += count
                    examples.setdefault(flag, column)
        for flag, count in sorted(values.items()):
            warn(f"status=False hides the flag {flag} of {count} values, for example in `{examples[flag]}`")

    def _names(self, selection: Selection) -> dict[str, str]:
        """The name of each feature in the result, by its name in the program's output."""
        return {full_name(*result): self.prefix + name for name, result in selection.columns.items()}

    def columns(self, selection: Selection, output: Any) -> list[_AddedColumn]:
        names = self._names(selection) | {name: name for name in self.labels}
        kinds = [view.results[result] for view, result in [*selection.columns.values(), *self.labels.values()]]
        is_written = output.num_columns > 0
        columns: list[_AddedColumn] = []
        for (stored, name), kind in zip(names.items(), kinds, strict=True):
            columns.append(
                _column(name, output[stored], kind, self.exact) if is_written else Column(name, kind, self.exact, [])
            )
            if self.has_statuses:
                columns.append(_RepeatedTexts(f"{name}__status", _encoded(output, f"{stored}__status")))
        if self.has_statuses:
            stored_flags = _encoded(output, "flags")
            renamed = pa.array(_flags(stored_flags.dictionary.to_pylist(), names), pa.string())
            columns.append(
                _RepeatedTexts(f"{self.prefix}flags", pa.DictionaryArray.from_arrays(stored_flags.indices, renamed))
            )
        return columns


def _read_stream(path: Path) -> Any:
    with pa.OSFile(str(path)) as file:
        return pa.ipc.open_stream(file).read_all()


def _encoded(output: Any, name: str) -> Any:
    """A column of texts as one array with a dictionary. An empty output has no columns."""
    column = output[name] if output.num_rows else pa.chunked_array([pa.array([], pa.string())])
    array = column.combine_chunks()
    return array if pa.types.is_dictionary(array.type) else array.dictionary_encode()


def _attach(table: InputTable, columns: list[_AddedColumn]) -> Any:
    data = table.data
    if table.library == "dicts":
        lists = {column.name: column.to_list() for column in columns}
        return [{**row, **{name: values[at] for name, values in lists.items()}} for at, row in enumerate(data)]
    if table.library == "pandas":
        pandas = optional_import("pandas")
        added = pandas.DataFrame({column.name: column.to_pandas() for column in columns}, copy=False)
        return pandas.concat([data.reset_index(drop=True), added], axis=1).set_axis(data.index)
    if table.library == "polars":
        series = optional_import("polars").Series
        return data.hstack(
            [it.to_polars() if isinstance(it, _RepeatedTexts) else series(it.name, it.to_arrow()) for it in columns]
        )
    for column in columns:
        data = data.append_column(column.name, column.to_arrow())
    return optional_import("duckdb").from_arrow(data) if table.library == "duckdb" else data


def _column(name: str, array: Any, result: ResultType, exact: bool) -> Column | _ArrowColumn:
    if result.dimension:
        return _ArrowColumn(name, array.cast(pa.list_(pa.float32())))
    if pa.types.is_nested(array.type):
        if result.item == "decimal" and not exact:
            array = array.cast(pa.list_(pa.string()))
        return _ListColumn(name, array.cast(Column(name, result, exact, []).to_arrow().type))
    if result.shape != "scalar":
        return Column(name, result, exact, [text and from_json(text, result, exact) for text in array.to_pylist()])
    if result.item == "decimal" and not exact:
        return _ArrowColumn(name, decimals_as_floats(array))
    return _ArrowColumn(name, array.cast(pa.string()) if result.item == "text" else array)


def _flags(stored: Sequence[str | None], names: Mapping[str, str]) -> list[str | None]:
    """For each text, the flags of the features in `names` as JSON; None if there are none."""

    def rename(text: str | None) -> str | None:
        flags = {names[name]: flags for name, flags in json.loads(text or "{}").items() if name in names and flags}
        return json.dumps(flags) if flags else None

    return list(map(rename, stored))
