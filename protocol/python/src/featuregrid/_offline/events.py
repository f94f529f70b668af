"""Turns the `events` argument into arguments of the program, and writes frames as Parquet."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from .._catalog import Catalog, Source
from .._tables import InputTable
from ..errors import InvalidRequest
from .arrays import field_array, key_array, time_array
from .spine import Spine

_RECORD_COLUMNS = ("payload", "source", "partition", "offset", "log_timestamp", "applied_at", "admit")


def event_arguments(events: Any, catalog: Catalog, spine: Spine, as_known: bool, folder: Path) -> list[str]:
    if paths := _paths(events):
        return [f"--events={path}" for path in paths]
    arguments = []
    for name, content in _by_source(events, catalog, spine).items():
        paths = _paths(content)
        if not paths:
            table = InputTable(content, f"events of `{name}`")
            if "payload" in table.names and "offset" in table.names:
                converted = _records(table)
            else:
                if as_known:
                    _check_arrival_is_known(table, spine)
                converted = _fields(table, catalog.source(name), catalog)
            paths = [str(folder / f"events-{name}.parquet")]
            pq.write_table(converted, paths[0])
        arguments += [f"--events={name}={path}" for path in paths]
    return arguments


def _paths(events: Any) -> list[str]:
    items = events if isinstance(events, list | tuple) else [events]
    return [os.fspath(item) for item in items] if all(isinstance(item, str | os.PathLike) for item in items) else []


def _by_source(events: Any, catalog: Catalog, spine: Spine) -> dict[str, Any]:
    needed = sorted({view.source.name for view in spine.selection.views})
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


def _fields(table: InputTable, source: Source, catalog: Catalog) -> Any:
    def find(name: str, path: list[str]) -> str:
        return name if name in table.names or not path else ".".join(path)

    keys = {key for view in catalog.views.values() if view.source is source for key in view.keys}
    columns = {}
    for name, path in source.field_paths.items():
        convert = key_array if name in keys else field_array
        columns[name] = convert(table, find(name, path))
    if source.event_id_path is not None:
        columns["event_id"] = key_array(table, find("event_id", source.event_id_path))
    columns["event_timestamp"] = time_array(table, find("event_timestamp", source.timestamp_path))
    # The program reads rows as a log, in which events that are out of order are late.
    order = ["event_timestamp"]
    if "applied_at" in table.names:
        columns["applied_at"] = time_array(table, "applied_at")
        order.insert(0, "applied_at")
    return pa.table(columns).sort_by([(name, "ascending") for name in order])
