"""Decodes replies of nodes into a batch. Repeated fields are sliced, which is much faster than iterating over them."""

from collections.abc import Sequence
from typing import Any, TypeAlias

from ._batch import Batch, ServedView, unpack
from ._packed import PackedReply
from ._values import Status
from ._wire import Message
from ._wire_values import NO_VALUE, STATUSES, column_values, unsupported

# The status and the flags of each row, and the rows without a value.
_Presence: TypeAlias = tuple[list[Status], list[int], list[int]]


def decode(batch: Batch, replies: Sequence[tuple[Message, int]]) -> Batch:
    """Fills the batch from replies and their row counts. The replies must be in row order."""
    batch.decode_views = lambda: _views(replies)
    if replies:
        # All parts of a read send the same columns.
        batch.missing_request_values = tuple(replies[0][0].missing_request_values[:])
    if all(reply.HasField("packed") for reply, _ in replies):
        batch.packed = [PackedReply(reply.packed, batch.selection, rows) for reply, rows in replies]
        return batch
    # Pushes and nodes of earlier releases have a message for each column.
    columns, names = batch.columns, batch.selection.names
    for reply, rows in replies:
        if reply.HasField("packed"):
            unpack(PackedReply(reply.packed, batch.selection, rows), columns, batch.exact)
        # Most columns have the same statuses and flags as others, so each combination is decoded once.
        known: dict[object, _Presence] = {}
        for feature in reply.features[:]:
            if not (column := columns.get(names.get((feature.view, feature.feature), ""))):
                continue
            codes = tuple(feature.statuses[:]), tuple(feature.flags[:])
            statuses, flags, nulls = known.get(codes) or known.setdefault(codes, _presence(*codes, rows))
            values = column_values(column, feature, rows)
            if len(values) != rows:
                raise unsupported(f"{len(values)} values of `{column.name}` for {rows} rows")
            for row in nulls:
                values[row] = None
            column.extend(values, statuses, flags)
    for name, column in columns.items():
        if len(column.values) != batch.size:
            raise unsupported(f"no values of `{name}`")
    return batch


def _views(replies: Sequence[tuple[Message, int]]) -> dict[str, ServedView]:
    views: dict[str, ServedView] = {}
    for reply, rows in replies:
        tokens = [dict(token.offsets) for token in reply.tokens]
        for view in reply.views:
            served = views.setdefault(view.view, ServedView())
            served.times += _per_row(view.effective_instants_micros[:], rows)
            served.newest_events += _per_row(view.newest_events_micros[:], rows)
            served.tokens += [tokens[index] for index in _per_row(view.tokens[:], rows)]
    return views


def _presence(statuses: Sequence[int], flags: Sequence[int], rows: int) -> _Presence:
    row_flags = _per_row(list(flags), rows)
    try:
        row_statuses = _per_row([STATUSES[status] for status in statuses], rows)
    except KeyError as status:
        raise unsupported(f"the unknown status {status}") from None
    nulls = [row for row, bits in enumerate(row_flags) if bits & NO_VALUE] if any(flags) else []
    return row_statuses, row_flags, nulls


def _per_row(items: list[Any], rows: int) -> list[Any]:
    if len(items) not in (1, rows):
        raise unsupported(f"{len(items)} items for {rows} rows")
    return items if len(items) == rows else items * rows
