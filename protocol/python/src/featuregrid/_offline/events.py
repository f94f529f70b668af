"""Turns the `events` argument into arguments of the program, and writes frames and streams as Parquet."""

import os
from collections.abc import Iterator, Mapping
from contextlib import closing
from itertools import chain
from pathlib import Path
from typing import Any

import pyarrow as pa

from .._catalog import Catalog, Field, Source
from .._diagnostics import warn
from .._program import flags
from .._progress import ShowProgress
from .._streams import library_of
from .._tables import InputTable, paths_of
from ..errors import InvalidRequest
from .arrays import event_time_array, field_array, formatted_array, key_array, time_array, unchanged_array
from .chunks import FRAME_METADATA, read_chunks, write_parquet
from .sorting import sort_tables
from .spine import Spine

_RECORD_COLUMNS = (
    *("payload", "payload_bytes", "payload_base64", "key", "_key", "headers", "_headers", "row"),
    *("source", "partition", "offset", "event_timestamp", "log_timestamp", "applied_at", "admit"),
)


def event_arguments(
    events: Any,
    catalog: Catalog,
    spine: Spine,
    as_known: bool | None,
    zone: str | None,
    folder: Path,
    show: ShowProgress,
) -> list[str]:
    """If `as_known` is None, it holds for the frames that have arrivals."""
    arguments = [f"--events={path}" for path in paths_of(events)]
    if arguments:
        return arguments
    if (
        isinstance(events, list | tuple)
        and len(events) > 1
        and paths_of(events[:-1])
        and isinstance(events[-1], Mapping)
    ):
        arguments = [f"--events={path}" for path in paths_of(events[:-1])]
        by_source = {catalog.input_source(name).name: content for name, content in events[-1].items()}
    else:
        by_source = events_by_source(events, catalog, spine)
    if zone and not spine.has_used_zone and not all(map(paths_of, by_source.values())):
        arguments += flags(shared_zone=True)
    for name, content in by_source.items():
        paths = paths_of(content)
        if not paths:
            paths = [str(folder / f"events-{name}.parquet")]
            with closing(read_chunks(content, label := f"events of `{name}`", zone, show)) as chunks:
                tables = _for_training(chunks, catalog.source(name), catalog, spine, as_known, folder)
                write_parquet(tables, paths[0], label, FRAME_METADATA)
        arguments += [f"--events={name}={path}" for path in paths]
    return arguments


def convert_events(table: InputTable, source: Source, catalog: Catalog, as_known: bool) -> Any:
    """The rows keep their order."""
    if has_records(table):
        return _records(table)
    if source.row_key:
        return _changes(table, source, catalog)
    return _table_rows(table, source) if source.is_table else _fields(table, source, catalog, as_known)


def write_table(rows: Any, label: str, zone: str | None, folder: Path) -> Path:
    path = folder / f"{label}.parquet"
    with closing(read_chunks(rows, label, zone)) as chunks:
        write_parquet(map(_all_columns, chunks), path, label)
    return path


def export_rows(rows: Any, zone: str | None, file: Any, show: ShowProgress) -> int:
    """A table gets the same values as a training set to which the rows are passed."""
    if library_of(rows) == "pandas" and rows.ndim == 2:
        indexed = [name for name in rows.index.names if isinstance(name, str) and name not in rows.columns]
        rows = rows.reset_index(indexed) if indexed else rows
    with closing(read_chunks(rows, "rows", zone, show)) as chunks:
        first = next(chunks)
        if not first.names:
            raise InvalidRequest("rows: there is no column with a name; for no rows, pass `schema.empty_table()`")
        return write_parquet(map(_all_columns, chain([first], chunks)), file, "rows")


def import_paths(
    events: Any,
    source: Source,
    catalog: Catalog,
    zone: str | None,
    folder: Path,
    show: ShowProgress,
    skips_invalid: bool,
    arrival_column: str | None = None,
) -> list[str]:
    """With `skips_invalid`, a row without a usable time is left for the program to count."""
    if paths := paths_of(events):
        return paths
    path = folder / "events.parquet"
    with closing(read_chunks(events, "events", zone, show)) as chunks:
        first = next(chunks)
        tables = (
            _for_import(chunk, source, catalog, skips_invalid, arrival_column) for chunk in chain([first], chunks)
        )
        ordered = sort_tables(tables, ["offset"], folder) if has_records(first) else tables
        write_parquet(ordered, path, "events", FRAME_METADATA)
    return [str(path)]


def _for_import(
    table: InputTable, source: Source, catalog: Catalog, skips_invalid: bool, arrival_column: str | None
) -> Any:
    if has_records(table):
        converted = _records(table)
    else:
        converted = _fields(table, source, catalog, as_known=False, skips_invalid=skips_invalid)
    if arrival_column and arrival_column not in converted.column_names:
        converted = converted.append_column(arrival_column, time_array(table, arrival_column, nullable=skips_invalid))
    if has_records(table):
        return converted
    # Later definitions may declare the other columns.
    for name in table.names:
        if name not in converted.column_names:
            try:
                converted = converted.append_column(name, unchanged_array(table, name))
            except InvalidRequest as error:
                warn(f"{error}; it is left out, so features that are added later will not have it")
    return converted


def _for_training(
    chunks: Iterator[InputTable], source: Source, catalog: Catalog, spine: Spine, as_known: bool | None, folder: Path
) -> Iterator[Any]:
    first = next(chunks)
    if as_known is None:
        as_known = "applied_at" in first.names
    tables = (convert_events(chunk, source, catalog, as_known) for chunk in chain([first], chunks))
    if has_records(first):
        return sort_tables(tables, ["offset"], folder)
    if source.is_table or source.row_key or not as_known:
        return tables
    _check_arrival_is_known(first, spine)
    # As known, the program reads rows as a log, in which events that are out of order are late.
    converted = next(tables)
    time = "event_timestamp" if _is_by_name(first, source) else _column_name(first, source.event_timestamp)
    order = ["applied_at"] if pa.types.is_nested(converted[time].type) else ["applied_at", time]
    return sort_tables(chain([converted], tables), order, folder)


def has_records(table: InputTable) -> bool:
    return "payload" in table.names and "offset" in table.names


def _all_columns(table: InputTable) -> Any:
    return pa.table({column: field_array(table, column) for column in table.names})


def _table_rows(table: InputTable, source: Source) -> Any:
    formatted = set(map(_folded, _formatted_columns(table, source)))
    return pa.table(
        {it: (formatted_array if _folded(it) in formatted else field_array)(table, it) for it in table.names}
    )


def _folded(name: str) -> str:
    """As the program compares the names of a table's columns."""
    return name.strip().lower().replace(" ", "_").replace("-", "_")


def absolute_path(path: str) -> str:
    """For a process with another working directory. A URL stays as it is."""
    return path if "://" in path else os.path.abspath(path)


def events_by_source(events: Any, catalog: Catalog, spine: Spine) -> dict[str, Any]:
    views = [] if isinstance(events, Mapping) and not spine.has_selected else spine.selection.views
    inputs = catalog.inputs_of([*views, *(view for view, _ in spine.options.labels.values())])
    if spine.event_source:
        inputs.add(catalog.source(spine.event_source).parent or spine.event_source)
    needed = sorted(inputs)
    if not isinstance(events, Mapping):
        if len(needed) > 1:
            raise InvalidRequest(
                f"the features need the sources {', '.join(needed)}; pass `events` as a dict by source"
            )
        return dict.fromkeys(needed, events)
    by_source = {catalog.input_source(name).name: content for name, content in events.items()}
    for name in needed:
        if name not in by_source:
            raise InvalidRequest(f"`events` lacks the source `{name}`; add it, or select other `features`")
    return by_source


def _check_arrival_is_known(table: InputTable, spine: Spine) -> None:
    if spine.has_tokens:
        raise InvalidRequest(
            f"{table.label}: the tokens of the spine need records with `payload` and `offset`; "
            "use the event history, or `evaluate`"
        )
    if "applied_at" not in table.names:
        raise InvalidRequest(f'{table.label}: column `applied_at` is missing; add it, or pass known="as-happened"')


def _records(table: InputTable) -> Any:
    return pa.table({name: field_array(table, name) for name in _RECORD_COLUMNS if name in table.names})


def _changes(table: InputTable, source: Source, catalog: Catalog) -> Any:
    """The fields, and when each change was made. A deletion needs no event time."""
    converted = _fields(table, source, catalog, as_known=False, skips_invalid=True)
    if "log_timestamp" in table.names and "log_timestamp" not in converted.column_names:
        return converted.append_column("log_timestamp", time_array(table, "log_timestamp", nullable=True))
    return converted


def _fields(table: InputTable, source: Source, catalog: Catalog, as_known: bool, skips_invalid: bool = False) -> Any:
    """The columns that the source reads. Plain keys and times are converted as in reads; the program reads the rest."""
    keys = {*catalog.keys_of(source), *source.row_key}
    is_by_name = _is_by_name(table, source)
    formatted = _formatted_columns(table, source)
    columns = {}
    for field in _fields_of(source):
        name = field.name if is_by_name else _column_name(table, field)
        if name in formatted:
            columns[name] = formatted_array(table, name)
        elif not (is_by_name or _holds_only(name, field)):
            columns[name] = unchanged_array(table, name)
        elif field is source.event_timestamp:
            columns[name] = event_time_array(table, name, skips_invalid)
        elif field is source.event_id or field.name in keys:
            columns[name] = key_array(table, name)
        elif name not in columns:
            columns[name] = field_array(table, name)
    if as_known:
        columns["applied_at"] = time_array(table, "applied_at")
    return pa.table(columns)


def _formatted_columns(table: InputTable, source: Source) -> set[str]:
    """The columns that must reach the program unconverted, because a field declares how to read them."""
    is_by_name = _is_by_name(table, source) and not source.is_table
    return {
        field.name if is_by_name else _column_name(table, field) for field in _fields_of(source) if field.has_format
    }


def _fields_of(source: Source) -> list[Field]:
    return [*source.fields.values(), *filter(None, [source.event_id]), source.event_timestamp]


def _is_by_name(table: InputTable, source: Source) -> bool:
    return all(field.name in table.names for field in _fields_of(source))


def _holds_only(column: str, field: Field) -> bool:
    """Whether the cells are the values of the field, and do not contain them."""
    return not ".".join(field.path).startswith(f"{column}.")


def _column_name(table: InputTable, field: Field) -> str:
    """As in the program: the longest beginning of the path that is a column, or else the name of the field."""
    names = [*(".".join(field.path[:steps]) for steps in range(len(field.path), 0, -1)), field.name]
    return next((name for name in names if name in table.names), names[0])
