"""Divides the rows of a read among calls, so that each stays within the limits of a node."""

from collections.abc import Iterator
from typing import Any

from ._batch import Batch

_ENTITIES_MAX = 4096
# For columns times rows, and again for the items of lists.
_REQUEST_VALUES_MAX = 262_144
_REQUEST_BYTES_MAX = 4 << 20
_REPLY_BYTES_MAX = 32 << 20


def split_rows(batch: Batch) -> Iterator[range]:
    step = min(
        _ENTITIES_MAX,
        _REQUEST_VALUES_MAX // (len(batch.inputs) + len(batch.overrides) or 1),
        _REPLY_BYTES_MAX // (batch.selection.reply_bytes or 1),
        _rows_for_lists(batch),
    )
    step = max(step, 1)
    return (range(start, min(start + step, batch.size)) for start in range(0, batch.size, step))


def is_shared(lists: list[Any]) -> bool:
    """Whether all rows have the same list, which is then sent once."""
    return lists[0] is not None and lists.count(lists[0]) == len(lists)


def _rows_for_lists(batch: Batch) -> int:
    """How many of the largest rows fit beside the shared lists."""
    declared = batch.selection.request
    if batch.size < 2 or all(of.shape == "scalar" for of in declared.values()):
        return _ENTITIES_MAX
    shared: list[Any] = []
    columns: list[list[Any]] = []
    for name, values in batch.request_values().items():
        if declared[name].shape == "list" and is_shared(values):
            shared.append(values[0])
        else:
            columns.append(values)
    return min(
        (limit - sum(map(size, shared))) // (sum(max(map(size, column)) for column in columns) or 1)
        for size, limit in ((_item_count, _REQUEST_VALUES_MAX), (_text_bytes, _REQUEST_BYTES_MAX))
    )


def _item_count(value: Any) -> int:
    return len(value) if isinstance(value, list) else 0


def _text_bytes(value: Any) -> int:
    return sum(len(it.encode()) for it in (value if isinstance(value, list) else [value]) if type(it) is str)
