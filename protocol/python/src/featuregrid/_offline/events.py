"""Turns the `events` argument into arguments of the program, and writes frames as Parquet."""

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from .._catalog import Catalog, Field, Source
from .._tables import InputTable
from ..errors import InvalidRequest
from .arrays import event_time_array, field_array, key_array, time_array, unchanged_array
from .spine import Spine

_RECORD_COLUMNS = (
    *("payload", "payload_bytes", "payload_base64", "key", "_key", "headers", "_headers", "row"),
    *("source", "partition", "offset", "event_timestamp", "log_timestamp", "applied_at", "admit"),
)


def event_arguments(
    events: Any, catalog: Catalog, spine: Spine, as_known: bool, zone: str | None, folder: Path
) -> list[str]:
    if paths := paths_of(events):
        return [f"--events={path}" for path in paths]
    arguments = []
    for name, content in events_by_source(events, catalog, spine).items():
        paths = paths_of(content)
        if not paths:
            table = InputTable(content, f"events of `{name}`", zone)
            if as_known and not (has_records(table) or catalog.source(name).is_table):
                _check_arrival_is_known(table, spine)
            converted = convert_events(table, catalog.source(name), catalog, as_known)
            paths = [str(folder / f"events-{name}.parquet")]
            pq.write_table(converted, paths[0])
        arguments += [f"--events={name}={path}" for path in paths]
    return arguments


def convert_events(table: InputTable, source: Source, catalog: Catalog, as_known: bool) -> Any:
    if has_records(table):
        return _records(table)
    return _all_columns(table) if source.is_table else _fields(table, source, catalog, as_known)


def write_table(table: InputTable, folder: Path) -> Path:
    pq.write_table(_all_columns(table), path := folder / f"{table.label}.parquet")
    return path


def import_paths(events: Any, source: Source, catalog: Catalog, zone: str | None, folder: Path) -> list[str]:
    if paths := paths_of(events):
        return paths
    table = InputTable(events, "events", zone)
    converted = _records(table) if has_records(table) else _fields(table, source, catalog, as_known=False)
    # Later definitions may declare the other columns.
    for name in () if has_records(table) else table.names:
        if name not in converted.column_names:
            with suppress(InvalidRequest):
                converted = converted.append_column(name, unchanged_array(table, name))
    pq.write_table(converted, path := folder / "events.parquet")
    return [str(path)]


def has_records(table: InputTable) -> bool:
    return "payload" in table.names and "offset" in table.names


def _all_columns(table: InputTable) -> Any:
    return pa.table({column: field_array(table, column) for column in table.names})


def paths_of(events: Any) -> list[str]:
    items = events if isinstance(events, list | tuple) else [events]
    return [os.fspath(item) for item in items] if all(isinstance(item, str | os.PathLike) for item in items) else []


def events_by_source(events: Any, catalog: Catalog, spine: Spine) -> dict[str, Any]:
    needed = sorted({source.name for view in spine.selection.views for source in view.sources.values()})
    if isinstance(events, Mapping) and not spine.has_selected:
        needed = []
    if not isinstance(events, Mapping):
        if len(needed) > 1:
            raise InvalidRequest(
                f"the features need the sources {', '.join(needed)}; pass `events` as a dict by source"
            )
        return dict.fromkeys(needed, events)
    by_source = {catalog.source(name).name: content for name, content in events.items()}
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
    columns = {name: field_array(table, name) for name in _RECORD_COLUMNS if name in table.names}
    return pa.table(columns).sort_by("offset")


def _fields(table: InputTable, source: Source, catalog: Catalog, as_known: bool) -> Any:
    """The columns that the source reads. Plain keys and times are converted as in reads; the program reads the rest."""
    keys = {key for view in catalog.views.values() if view.sources.get(view.name) is source for key in view.keys}
    fields = [*source.fields.values(), *filter(None, [source.event_id]), source.event_timestamp]
    is_by_name = all(field.name in table.names for field in fields)
    columns = {}
    for field in fields:
        name = field.name if is_by_name else _column_name(table, field)
        if field.has_format or not (is_by_name or _holds_only(name, field)):
            columns[name] = unchanged_array(table, name)
        elif field is source.event_timestamp:
            columns[name] = event_time_array(table, name)
        elif field is source.event_id or field.name in keys:
            columns[name] = key_array(table, name)
        elif name not in columns:
            columns[name] = field_array(table, name)
    if not as_known:
        return pa.table(columns)
    # As known, the program reads rows as a log, in which events that are out of order are late.
    time = "event_timestamp" if is_by_name else _column_name(table, source.event_timestamp)
    order = ["applied_at"] if pa.types.is_nested(columns[time].type) else ["applied_at", time]
    columns["applied_at"] = time_array(table, "applied_at")
    return pa.table(columns).sort_by([(pc.field(name), "ascending") for name in order])


def _holds_only(column: str, field: Field) -> bool:
    """Whether the cells are the values of the field, and do not contain them."""
    return not ".".join(field.path).startswith(f"{column}.")


def _column_name(table: InputTable, field: Field) -> str:
    """As in the program: the longest beginning of the path that is a column, or else the name of the field."""
    names = [*(".".join(field.path[:steps]) for steps in range(len(field.path), 0, -1)), field.name]
    return next((name for name in names if name in table.names), names[0])
