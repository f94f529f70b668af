"""Converts the values of replies. Repeated fields are sliced, which is much faster than iterating over them."""

import json
from copy import copy
from typing import Any

from ._columns import Column
from ._schema import ResultType
from ._times import from_micros
from ._values import Status, number, scaled
from ._wire import Message
from .errors import UnsupportedNode

NO_VALUE = 8
STATUSES = dict(enumerate(Status, start=1))


def typed_ints(ints: list[int], of: ResultType, exact: bool) -> list[Any]:
    if of.item == "int":
        return ints
    return [from_micros(micros) for micros in ints] if of.item == "timestamp" else scaled(ints, 0, of, exact)


def column_values(column: Column, feature: Message, rows: int) -> list[Any]:
    match feature.WhichOneof("values"):
        case None if all(bits & NO_VALUE for bits in feature.flags):
            return [None] * rows
        case None:
            raise unsupported(f"an unknown type of `{column.name}`")
        case "decimals":
            return scaled(feature.decimals.unscaled[:], feature.decimals.scale, column.type, column.exact)
        case "ints":
            return typed_ints(feature.ints.values[:], column.type, column.exact)
        case "vectors":
            numbers, step = feature.vectors.values, feature.vectors.dimension
            return [numbers[start : start + step] for start in range(0, len(numbers), step)]
        case "mixed" if column.type.shape == "list":
            return _lists(column, feature.mixed.values[:])
        case "mixed":
            return [_value(column, value) for value in feature.mixed.values]
        case kind:
            values: list[Any] = getattr(feature, kind).values[:]
            return values


def _lists(column: Column, values: list[Message]) -> list[Any]:
    """The lists of a user repeat for each candidate, and comparing them is much faster than converting them."""
    lists: list[Any] = []
    for row, value in enumerate(values):
        lists.append(copy(lists[-1]) if row and value == values[row - 1] else _value(column, value))
    return lists


def _value(column: Column, value: Message) -> Any:
    match value.WhichOneof("kind"):
        case None:
            return None
        case "decimal":
            return number(value.decimal, column.type, column.exact)
        case "int" if column.type.item == "timestamp":
            return from_micros(value.int)
        case "int":
            return number(str(value.int), column.type, column.exact)
        case "list":
            return [_value(column, item) for item in value.list.values[:]]
        case "counts":
            counts = dict(zip(map(_category, value.counts.values), value.counts.counts, strict=True))
            return counts | {"__other__": value.counts.other} if value.counts.other else counts
        case kind:
            return getattr(value, kind)


def _category(value: Message) -> str:
    """Keys of histograms are text, as in the program's JSON."""
    content = getattr(value, value.WhichOneof("kind"))
    return content if isinstance(content, str) else json.dumps(content)


def unsupported(found: str) -> UnsupportedNode:
    return UnsupportedNode(f"the node's reply has {found}; install the package of the node's release")
