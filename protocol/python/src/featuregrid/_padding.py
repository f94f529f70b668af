"""Builds the masked matrix of a read with lists."""

from collections.abc import Collection
from typing import Any

from ._columns import Column
from ._diagnostics import optional_import
from .errors import InvalidRequest, LimitExceeded

# By the kind of a dtype: what lies under the mask, and the items that it can hold.
_FILLERS = {"f": float("nan"), "i": 0, "O": None}
_NUMBERS = ("int", "bool", "decimal", "float")
_ITEMS = {"f": _NUMBERS, "i": ("int", "bool"), "O": (*_NUMBERS, "text", "timestamp")}


def padded_matrix(columns: Collection[Column], dtype: Any) -> Any:
    numpy = optional_import("numpy")
    if dtype.kind not in "fO" and dtype.name != "int64":
        raise InvalidRequest(f"the dtype {dtype} is not supported; use float32, float64, int64 or object")
    parts, masks = zip(*(_padded(column, dtype.kind) for column in columns), strict=True)
    data = numpy.hstack(parts).astype(dtype)
    return numpy.ma.MaskedArray(data, numpy.hstack(masks), fill_value=numpy.array(_FILLERS[dtype.kind], dtype))


def _padded(column: Column, kind: str) -> tuple[Any, Any]:
    """The values of one feature, and their mask."""
    numpy, of = optional_import("numpy"), column.type
    if of.shape == "counts":
        raise InvalidRequest(f"feature `{column.name}` is not a number; select other features, or use `to_pandas()`")
    if of.item not in _ITEMS[kind]:
        wanted = "a whole number" if kind == "i" else "a number"
        raise InvalidRequest(f"feature `{column.name}` is not {wanted}; select other features, or pass `dtype=object`")
    cells = numpy.full((len(column.values), of.matrix_width()), None)
    for row, value in zip(cells, column.values, strict=True):
        if value is None:
            continue
        items = value if isinstance(value, list) else [value]
        of.check_length(column.name, len(items))
        row[: len(items)] = items
    mask = numpy.equal(cells, None)
    cells[mask] = _FILLERS[kind]
    try:
        return cells if kind == "O" else cells.astype(f"{kind}8"), mask
    except OverflowError:
        raise LimitExceeded(f"feature `{column.name}` exceeds 64 bits; pass `dtype=object`") from None
