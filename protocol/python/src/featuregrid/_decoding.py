"""Decodes replies of nodes into a batch."""

import json
from collections.abc import Iterable, Sequence
from typing import Any

from ._batch import Batch, ServedColumn
from ._values import Status, number
from ._wire import Message
from .errors import UnsupportedNode

_NO_VALUE = 8
_STATUSES = dict(enumerate(Status, start=1))


def decode(batch: Batch, replies: Iterable[tuple[Message, int]]) -> Batch:
    """Fills the batch from replies and their row counts. The replies of an entity type must be in row order."""
    columns = {(view.name, result): batch.columns[name] for name, (view, result) in batch.selection.columns.items()}
    for reply, rows in replies:
        for feature in reply.features:
            if column := columns.get((feature.view, feature.feature)):
                _append(column, feature, rows)
        tokens = [dict(token.offsets) for token in reply.tokens]
        for view in reply.views:
            batch.times[view.view] += _per_row(view.effective_instants_micros, rows)
            batch.newest_events[view.view] += view.newest_events_micros
            batch.tokens[view.view] += [tokens[index] for index in _per_row(view.tokens, rows)]
    for name, column in batch.columns.items():
        if len(column.values) != batch.size:
            raise _unsupported(f"no values of `{name}`")
    return batch


def _append(column: ServedColumn, feature: Message, rows: int) -> None:
    flags = _per_row(feature.flags, rows)
    values = _values(column, feature, rows)
    if len(values) != rows:
        raise _unsupported(f"{len(values)} values of `{column.name}` for {rows} rows")
    if unknown := set(feature.statuses) - _STATUSES.keys():
        raise _unsupported(f"the unknown status {min(unknown)}")
    column.values += [None if bits & _NO_VALUE else value for value, bits in zip(values, flags, strict=True)]
    column.statuses += _per_row([_STATUSES[status] for status in feature.statuses], rows)
    column.flags += flags


def _values(column: ServedColumn, feature: Message, rows: int) -> list[Any]:
    match feature.WhichOneof("values"):
        case None if all(bits & _NO_VALUE for bits in feature.flags):
            return [None] * rows
        case None:
            raise _unsupported(f"an unknown type of `{column.name}`")
        case "decimals":
            exponent = f"e-{feature.decimals.scale}"
            return [number(f"{digits}{exponent}", column.type, column.exact) for digits in feature.decimals.unscaled]
        case "mixed":
            return [_value(column, value) for value in feature.mixed.values]
        case kind:
            return list(getattr(feature, kind).values)


def _value(column: ServedColumn, value: Message) -> Any:
    match value.WhichOneof("kind"):
        case None:
            return None
        case "decimal":
            return number(value.decimal, column.type, column.exact)
        case "list":
            return [_value(column, item) for item in value.list.values]
        case "counts":
            counts = dict(zip(map(_category, value.counts.values), value.counts.counts, strict=True))
            return counts | {"__other__": value.counts.other} if value.counts.other else counts
        case kind:
            return getattr(value, kind)


def _category(value: Message) -> str:
    """Keys of histograms are text, as in the program's JSON."""
    content = getattr(value, value.WhichOneof("kind"))
    return content if isinstance(content, str) else json.dumps(content)


def _per_row(items: Sequence[Any], rows: int) -> list[Any]:
    if len(items) not in (1, rows):
        raise _unsupported(f"{len(items)} items for {rows} rows")
    return list(items) if len(items) == rows else [items[0]] * rows


def _unsupported(found: str) -> UnsupportedNode:
    return UnsupportedNode(f"the node's reply has {found}; install the package of the node's release")
