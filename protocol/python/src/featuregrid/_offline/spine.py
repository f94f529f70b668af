"""The part of a spine that the program receives. The labels of a frame stay in Python, and so keep their types."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from importlib.util import find_spec
from itertools import chain
from pathlib import Path
from typing import Any, Protocol, TypeAlias

import pyarrow as pa
import pyarrow.parquet as pq

from .._catalog import Catalog, Requested, Selection, View, full_name
from .._diagnostics import log, nearest, optional_import, warn
from .._encoding import convert_column
from .._request_values import convert_request, program_text, request_columns
from .._tables import InputTable
from ..errors import InvalidRequest
from .arrays import decimals_as_floats, key_array, may_have_local_times, scalar_array, time_array, vector_array

Labels: TypeAlias = dict[str, tuple[View, str]]
"""The view and the feature of each label, by the name of its column."""


@dataclass(frozen=True)
class SpineOptions:
    features: Requested | None
    full_names: bool
    as_of_column: str
    labels: Labels = field(default_factory=dict)


class Spine(Protocol):
    options: SpineOptions
    selection: Selection
    has_selected: bool
    """Whether `selection` is final. Otherwise the program selects among its views."""
    has_tokens: bool
    has_used_zone: bool
    """Whether `zone` may have been applied before the program sees the spine."""
    event_source: str | None
    """The source whose events are the rows."""

    def arguments(self, folder: Path) -> list[str] | None:
        """Those of the program; None if it has nothing to compute."""
        ...

    def labels(self, output: Any) -> InputTable:
        """The table to which the results are added. Afterwards `selection` is final."""
        ...


class FileSpine:
    """The program reads it, in every notation that it knows."""

    has_tokens = False
    has_used_zone = False
    event_source: str | None = None

    def __init__(self, path: str, catalog: Catalog, options: SpineOptions) -> None:
        self._flags = [f"--spine={path}", f"--as-of-column={options.as_of_column}"]
        self.options = options
        self.has_selected = options.features is not None
        self.selection = _select(catalog, options, _all_keys(catalog))

    def arguments(self, folder: Path) -> list[str] | None:
        return [*self._flags, *(selection_arguments(self.selection) if self.has_selected else [])]

    def labels(self, output: Any) -> InputTable:
        names = set(output.column_names)
        results = (result for result in self.selection.columns.values() if full_name(*result) in names)
        self.selection = Selection(results, self.options.full_names)
        # Each result and each label has a value and a status, and the flags come last.
        added = 2 * (len(self.selection.columns) + len(self.options.labels)) + 1
        return InputTable(self._as_frame(output.select(range(output.num_columns - added))), "spine")

    def _as_frame(self, table: Any) -> Any:
        return table.to_pandas() if find_spec("pandas") else table


class EventSpine(FileSpine):
    """The program makes it from the events of a source. `library` is that of these events, if they are a frame."""

    def __init__(
        self, source: str, flags: list[str], catalog: Catalog, options: SpineOptions, library: str | None, exact: bool
    ) -> None:
        super().__init__("", catalog, options)
        self.event_source: str | None = catalog.source(source).name
        self._flags = [f"--spine-from={source}", *flags]
        self._library = library
        self._exact = exact

    def _as_frame(self, table: Any) -> Any:
        if not self._exact:
            table = pa.table([decimals_as_floats(column) for column in table.columns], table.column_names)
        if self._library == "polars":
            return optional_import("polars").from_arrow(table)
        if self._library == "pyarrow" or not find_spec("pandas"):
            return table
        # Without this type, one null would turn the whole numbers of a column into floats.
        has_null_integers = any(column.null_count and column.type == pa.int64() for column in table.columns)
        types = {pa.int64(): optional_import("pandas").Int64Dtype()} if has_null_integers else {}
        return table.to_pandas(types_mapper=types.get)


class FrameSpine:
    has_selected = True
    event_source: str | None = None

    def __init__(self, table: InputTable, catalog: Catalog, options: SpineOptions) -> None:
        self._labels = table
        self.options = options
        self.selection = _select(catalog, options, _keys_of(table, catalog) if options.features is None else [])
        self.has_tokens = "token" in table.names or "tokens" in table.names
        self.converted = _convert(table, self.selection, options.as_of_column)
        for key in sorted({key for view, _ in options.labels.values() for key in view.keys} - {*self.selection.keys}):
            if key not in self.converted.column_names:
                self.converted = self.converted.append_column(key, key_array(table, key))
        # In a decision log, `call` tells whether a row is an event, which its label must not count.
        is_log = "tokens" in table.names and "call" in table.names
        if options.labels and is_log and "call" not in self.converted.column_names:
            self.converted = self.converted.append_column("call", key_array(table, "call"))
        times = _time_columns(table, self.selection, options.as_of_column) if table.zone else []
        self.has_used_zone = any(may_have_local_times(table, name) for name in times)
        if "tokens" in table.names:
            tokens = convert_column("tokens", table.values("tokens"), self._checked_tokens)
            self.converted = self.converted.append_column("tokens", pa.array(tokens, pa.large_string()))

    def arguments(self, folder: Path) -> list[str] | None:
        # The program reads the file at once, so making it small would only cost time.
        plain = {"compression": "none", "use_dictionary": False, "write_statistics": False}
        pq.write_table(self.converted, path := folder / "spine.parquet", **plain)
        return [f"--spine={path}", *selection_arguments(self.selection)] if len(self._labels) else None

    def labels(self, output: Any) -> InputTable:
        return self._labels

    def _checked_tokens(self, tokens: Any) -> str | None:
        text = _token_text(tokens)
        if text is None:
            return None
        try:
            views = {view for view, position in json.loads(text).items() if "offsets" in position}
        except (ValueError, TypeError, AttributeError):
            raise InvalidRequest("the value is not from `spine()`; if the column is a label, rename it") from None
        for view in self.selection.views:
            if view.name not in views:
                raise InvalidRequest(f"view `{view.name}` was not read; pass the `features` of the read")
        return text


def _select(catalog: Catalog, options: SpineOptions, keys: list[str]) -> Selection:
    if options.features is None:
        return catalog.select_keyed_by(keys, options.full_names)
    selection = catalog.select(options.features, options.full_names)
    if not selection.columns:
        raise InvalidRequest("`features` is empty; name a service, views or `VIEW:FEATURE`")
    return selection


def find_labels(labels: Mapping[str, str], catalog: Catalog) -> Labels:
    found = {}
    for name, reference in labels.items():
        results = list(catalog.select([reference]).columns.values()) if ":" in reference else []
        if len(results) != 1 or "=" in name:
            raise InvalidRequest(f'labels: write {{"NAME": "VIEW:FEATURE"}} instead of {name!r}: {reference!r}')
        found[name] = results[0]
    return found


def selection_arguments(selection: Selection) -> list[str]:
    if selection.service:
        return [f"--service={selection.service}"]
    return [f"--features={reference}" for reference in selection.references]


def _all_keys(catalog: Catalog) -> list[str]:
    return sorted({key for view in catalog.views.values() for key in view.keys})


def _keys_of(table: InputTable, catalog: Catalog) -> list[str]:
    """The join keys that are columns. Reports the views that are left out."""
    keys = table.optional_columns(_all_keys(catalog), known=())
    missing = {view.name: key for view in catalog.views.values() for key in view.keys if key not in keys}
    if len(missing) == len(catalog.views):
        # Selecting all views leads to an error that names a missing key.
        return _all_keys(catalog)
    for view, key in missing.items():
        message = f"`{view}` is left out, because the spine has no column `{key}`"
        if similar := nearest(key, (name for name in table.names if name not in keys), similarity=0.7):
            warn(f"{message}; rename `{similar}`, or pass `features`")
        else:
            log.info("%s", message)
    return keys


def _convert(table: InputTable, selection: Selection, as_of_column: str) -> Any:
    columns = {key: key_array(table, key) for key in selection.keys}
    try:
        table.column(as_of_column)
    except InvalidRequest as error:
        raise InvalidRequest(f"{error}; `as_of_column` names the column of the times") from None
    columns["as_of"] = time_array(table, as_of_column)
    for name, column in request_columns(table, selection, known=list(columns)).items():
        columns[name] = _request_array(table, name, column, selection)
    if table.optional_columns(["known_at"], known=list(columns)):
        columns["known_at"] = time_array(table, "known_at", nullable=True)
    if "token" in table.names:
        columns["token"] = pa.array(convert_column("token", table.values("token"), _token_text), pa.string())
    if "control_index" in table.names:
        columns["control_index"] = pa.array(
            convert_column("control_index", table.values("control_index"), _index), pa.int64()
        )
    return pa.table(columns)


def _time_columns(table: InputTable, selection: Selection, as_of_column: str) -> list[str]:
    requested = ((name, of.sequence) for name, of in selection.request.items() if of.item == "timestamp")
    return [name for name in {as_of_column, "known_at", *chain.from_iterable(requested)} if name in table.names]


def _request_array(table: InputTable, name: str, column: str, selection: Selection) -> Any:
    if selection.request[name].dimension and (vectors := vector_array(table, column)) is not None:
        return vectors
    of = selection.request[name]
    # Only text serves for views that declare different types.
    is_unanimous = all(view.request.get(name, of).item == of.item for view in selection.views)
    if of.shape == "scalar" and is_unanimous and (scalars := scalar_array(table, column, of.item)) is not None:
        return scalars
    values = convert_request(name, column, table.values(column), selection.request, table.zone)
    return pa.array(list(map(program_text, values)), pa.string())


def _index(value: object) -> int | None:
    # One null turns a column of pandas into floats.
    return int(value) if isinstance(value, int | float) else None


def _token_text(token: object) -> str | None:
    return token if token is None or isinstance(token, str) else json.dumps(token)
