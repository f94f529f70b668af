"""Takes request values from the caller's arguments. Reads, pushes, explanations and training sets share these rules.

A converted value is None, a text, or a list of texts or floats and Nones.
"""

import json
import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial
from reprlib import repr as short_repr
from typing import Any

from ._catalog import Selection
from ._diagnostics import nearest, suggest
from ._encoding import as_list, convert_column, plain, request_text
from ._schema import ResultType, sequences_of
from ._tables import InputTable
from .errors import InvalidRequest


def shared_values(request: Mapping[str, Any] | None, selection: Selection) -> dict[str, Any]:
    """Converts the argument `request`, which holds for all rows."""
    if not request:
        return {}
    declared, records = selection.request, sequences_of(selection.request)
    values = {}
    for given, value in request.items():
        if given not in declared and given not in records:
            raise InvalidRequest(
                f"no requested view has a request value `{given}`; {suggest(given, [*declared, *records])}"
            )
        for name in [given] if given in declared else records[given]:
            if name in values:
                raise InvalidRequest(f"`request` has both `{declared[name].sequence}` and `{name}`; pass one of them")
            if declared[name].shape == "scalar" and as_list(value) is not None:
                advice = "make them a column of the entities, in which a join key is a list of the same length"
                raise InvalidRequest(f"`request` has several values of `{name}`; {advice}")
            [values[name]] = convert_request(name, given, [value], declared)
    return values


def request_columns(table: InputTable, selection: Selection, known: Sequence[str]) -> dict[str, str]:
    """For each request value but the `known` ones, its column: one of its name, or else that of its records."""
    wanted = {name: of for name, of in selection.request.items() if name not in known}
    if not wanted:
        return {}
    records = sequences_of({name: of for name, of in wanted.items() if name not in table.names})
    given = table.optional_columns(list(records), known=[*known, *wanted])
    columns = {name: column for column in given for name in records[column]}
    own = table.optional_columns([name for name in wanted if name not in columns], known=[*known, *given])
    return columns | {name: name for name in own}


def convert_request(
    name: str, column: str, cells: Sequence[Any], declared: Mapping[str, ResultType], zone: str | None = None
) -> list[Any]:
    """The values of `name` in the cells of `column`. `zone` is that of times without one."""
    of = declared[name]
    if of.shape == "scalar":
        return convert_column(name, cells, partial(request_text, name, zone=zone))
    fields = [it.removeprefix(f"{column}_") for it in sequences_of(declared).get(column, ())]

    def convert(cell: Any) -> list[Any] | None:
        if cell is None:
            return None
        items = _items(cell)
        if column != name:
            items = [_field(record, name.removeprefix(f"{column}_"), fields) for record in items]
        of.check_length(column, len(items))
        if of.item == "float":
            return [it if type(it) is float and math.isfinite(it) else _float(name, it) for it in items]
        return [request_text(name, plain(item), zone) for item in items]

    return convert_column(column, cells, convert)


def program_text(value: str | list[Any] | None) -> str | None:
    """A converted value as the program reads it."""
    return json.dumps(value, ensure_ascii=False) if isinstance(value, list) else value


def _items(cell: Any) -> list[Any]:
    items = as_list(cell)
    if isinstance(cell, str):
        with suppress(ValueError):
            items = as_list(json.loads(cell, parse_float=Decimal))
    if items is None:
        raise InvalidRequest(f"{short_repr(cell)} is not a list; pass one for each row, or one for all in `request`")
    return items


def _field(record: Any, field: str, fields: list[str]) -> Any:
    if not isinstance(record, Mapping):
        raise InvalidRequest(f"{short_repr(record)} is not a record; use a dict with {', '.join(fields)}")
    if field not in record:
        unused = [str(name) for name in record if name not in fields]
        if match := nearest(field, unused, similarity=0.8):
            raise InvalidRequest(f"field `{match}` is unknown; did you mean `{field}`? If not, add `{field}` as None")
        if unused and len(unused) == len(record):
            raise InvalidRequest(f"{short_repr(record)} has no declared field; use {', '.join(fields)}")
    return record.get(field)


def _float(name: str, item: Any) -> float | None:
    if (text := request_text(name, plain(item))) is None:
        return None
    with suppress(ValueError):
        if math.isfinite(number := float(text)):
            return number
    raise InvalidRequest(f"`{name}` has the item {short_repr(item)}; use finite numbers")
