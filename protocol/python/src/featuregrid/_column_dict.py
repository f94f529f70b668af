"""Reads a dict of entities as columns if one of its join keys is a list or an array."""

from collections.abc import Mapping
from typing import Any

from ._catalog import Selection
from ._encoding import as_list
from ._schema import sequences_of
from ._tables import InputTable
from .errors import InvalidRequest


def listed_key(entities: Mapping[str, Any], selection: Selection) -> str | None:
    """The first join key that is a column. Without one, the dict is one entity."""
    for key in selection.keys:
        if as_list(entities.get(key)) is not None:
            return key
    return None


def dict_table(entities: Mapping[str, Any], selection: Selection) -> InputTable:
    if (key := listed_key(entities, selection)) is None:
        return InputTable([entities], "entities")
    used = [*selection.keys, *selection.request, *sequences_of(selection.request)]
    columns = {name: column for name in used if (column := as_list(entities.get(name))) is not None}
    rows = [dict(entities) for _ in columns[key]]
    for name, column in columns.items():
        if len(column) != len(rows):
            raise InvalidRequest(
                f"entities: `{name}` has {len(column)} values, but `{key}` has {len(rows)}; "
                "pass one for each row or a single value, and a list for all rows in `request`"
            )
        for row, value in zip(rows, column, strict=True):
            row[name] = value
    return InputTable(rows, "entities")
