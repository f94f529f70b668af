"""Reads columns of the caller's frames and dicts. Columns that are not requested are never converted."""

import os
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any, Protocol, TypeAlias

from ._diagnostics import nearest, optional_import, suggest
from ._streams import is_stream, library_of, read_whole, unreadable
from .errors import InvalidRequest


class Frame(Protocol):
    """A frame of pandas, Polars, DuckDB or Arrow."""

    @property
    def columns(self) -> Any: ...


Table: TypeAlias = Frame | Sequence[Mapping[str, Any]]


def paths_of(events: Any) -> list[str]:
    items = events if isinstance(events, list | tuple) else [events]
    return [os.fspath(item) for item in items] if all(isinstance(item, str | os.PathLike) for item in items) else []


class InputTable:
    has_schema = False
    """Whether it must have its columns even without rows."""
    first_row = 0
    """The number of its first row in messages. It is above 0 for a later part of a stream."""

    def __init__(self, data: Any, label: str, zone: str | None = None) -> None:
        self.label = label
        self.zone = zone
        """That of its times without one."""
        self.library = library_of(data)
        if self.library == "polars" and type(data).__name__ == "LazyFrame":
            data = data.collect()
        self.data: Any = data
        # The check for an abstract class is slow, and dicts do not need it.
        if isinstance(data, list | tuple) and all(type(row) is dict or isinstance(row, Mapping) for row in data):
            self.library = "dicts"
            names = list(dict.fromkeys(chain.from_iterable(data)))
        elif self.library in ("pandas", "polars") and len(getattr(data, "shape", ())) == 2:
            names = list(self.data.columns)
        elif is_stream(data):
            # A query may return its rows in another order each time, so it runs here and not again.
            self.data = read_whole(data, label)
            self.library = "duckdb" if self.library == "duckdb" else "pyarrow"
            names = self.data.column_names
        elif self.library == "pyarrow" and hasattr(data, "__arrow_c_stream__"):
            self.data = optional_import("pyarrow").table(data)
            names = self.data.column_names
        else:
            raise unreadable(data, label)
        self.names = [name for name in names if isinstance(name, str)]

    def __len__(self) -> int:
        return len(self.data)

    def column(self, name: str) -> Any:
        """The column in the type of its library."""
        if name not in self.names:
            if len(self) == 0 and not self.has_schema:
                return []
            raise InvalidRequest(f"{self.label}: column `{name}` is missing; {self._advice(name)}")
        if self.names.count(name) > 1:
            raise InvalidRequest(f"{self.label}: several columns are called `{name}`; drop all but one")
        return [row.get(name) for row in self.data] if self.library == "dicts" else self.data[name]

    def values(self, name: str) -> list[Any]:
        column = self.column(name)
        return list(column.to_pylist() if hasattr(column, "to_pylist") else column)

    def optional_columns(self, wanted: Sequence[str], known: Sequence[str]) -> list[str]:
        """The wanted columns that exist. A misspelled one is refused, because it would silently be null."""
        unused = [name for name in self.names if name not in wanted and name not in known]
        for name in wanted:
            if name not in self.names and (match := nearest(name, unused, similarity=0.8)):
                raise InvalidRequest(
                    f"{self.label}: column `{match}` is unknown; did you mean `{name}`? If not, add `{name}` with nulls"
                )
        return [name for name in wanted if name in self.names]

    def _advice(self, name: str) -> str:
        if self.library == "pandas" and name in self.data.index.names:
            return "it is in the index, so call `reset_index()`"
        match = nearest(name, self.names)
        return f"add it, or rename the nearest one, `{match}`" if match else suggest(name, self.names)
