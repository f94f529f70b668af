"""Gives a local node its connections, and writes the frames that stand for the files of its tables."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, TypeAlias

from ._diagnostics import suggest, warn
from .errors import InvalidRequest
from .exports import export_table

Connections: TypeAlias = Mapping[str, "str | os.PathLike[str] | Mapping[str, object]"]
# The views in the report of `featuregrid validate`.
Views: TypeAlias = Sequence[Mapping[str, Any]]


def write_tables(tables: Mapping[str, Any], views: Views, connections: Connections, folder: Path) -> Connections:
    """Writes each frame to where its table looks for files, and returns the connections with those that this adds."""
    files_of = {view["name"]: view["files"] for view in views if view["files"]}
    for name in tables:
        if name not in files_of:
            advice = "a table of a topic gets its rows from `push`"
            raise InvalidRequest(
                f"`tables`: no table with `files` is called `{name}`; {suggest(name, files_of)}; {advice}"
            )

    added = {files_of[name]["connection"]: name for name in tables}
    for connection, name in added.items():
        if connection in connections:
            raise InvalidRequest(f"the frame of `{name}` replaces the connection `{connection}`; leave out one of them")
    for name, files in files_of.items():
        if name not in tables and (other := added.get(files["connection"])):
            raise InvalidRequest(f"`tables` lacks `{name}`, which has the same connection as `{other}`; add its rows")

    places: dict[Path, str] = {}
    for name, rows in tables.items():
        place = folder / files_of[name]["connection"] / files_of[name]["path"]
        if place not in places:
            export_table(rows, place, progress=False)
        elif rows is not tables[places[place]]:
            raise InvalidRequest(f"`{places[place]}` and `{name}` read the same files; pass the same frame for both")
        places[place] = name
    return {**connections, **{connection: folder / connection for connection in added}}


def connection_settings(connections: Connections, views: Views) -> dict[str, str]:
    """The environment variables of the node. Warns about each table among `views` whose connection is missing."""
    for view in views:
        if view["files"] and (connection := view["files"]["connection"]) not in connections:
            warn(
                f"table `{view['name']}` cannot be loaded without the connection `{connection}`; "
                f'pass `connections={{"{connection}": FOLDER}}`, or its rows in `tables`'
            )

    variables = {}
    for name, connection in connections.items():
        settings = connection if isinstance(connection, Mapping) else {"url": _url(connection)}
        for key, value in settings.items():
            text = str(value).lower() if isinstance(value, bool) else str(value)
            variables[f"FEATUREGRID_CONNECTIONS__{name}__{key}".upper()] = text
    return variables


def _url(place: "str | os.PathLike[str]") -> str:
    text = os.fspath(place)
    return text if "://" in text else f"file://{os.path.abspath(text)}"
