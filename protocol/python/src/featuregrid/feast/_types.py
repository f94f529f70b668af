"""Feast's types for results. Both stores convert values here, so that served and historical ones are equal."""

import json
import math
from datetime import datetime
from typing import Any

import pyarrow as pa
from feast import Field
from feast.types import Array, Bool, FeastType, Float32, Float64, Int64, String, UnixTimestamp

from .._schema import ResultType
from .._times import to_micros
from ..errors import InvalidRequest, LimitExceeded

_ALLOWED_ITEMS = {
    "int": ("int64", "int32", "double", "float"),
    "bool": ("bool",),
    "text": ("string",),
    "timestamp": ("unix_timestamp",),
}
_BITS = {"int32": 32, "int64": 64}
# Feast reads this timestamp as None.
_NOT_A_TIME = -(2**63)


def feast_type(result: ResultType) -> FeastType:
    if result.shape == "counts":
        return String
    if result.dimension:
        return Array(Float32)
    item = {"int": Int64, "bool": Bool, "text": String, "timestamp": UnixTimestamp}.get(result.item, Float64)
    return Array(item) if result.shape == "list" else item


class DeclaredType:
    """The type of a Feast field, checked against the result. A value that it cannot hold is refused."""

    def __init__(self, view: str, field: Field, result: ResultType) -> None:
        self._feature = f"{view}:{field.name}"
        name = field.dtype.to_value_type().name.lower()
        self._item = name.removesuffix("_list")
        self._is_json = name == "string" and result.shape != "scalar"
        self._shape = result.shape
        self.is_list = name != self._item
        self.proto_field = f"{name}_val"
        has_shape = result.shape == ("list" if self.is_list else "scalar")
        if not (self._is_json or (has_shape and self._item in _ALLOWED_ITEMS.get(result.item, ("double", "float")))):
            raise InvalidRequest(f"Feast declares `{self._feature}` as {field.dtype}; declare {feast_type(result)}")

    def to_proto(self, values: list[Any]) -> list[Any]:
        converted = self._convert(values)
        if self.is_list and self._item == "unix_timestamp":
            return [times and [_NOT_A_TIME if time is None else time for time in times] for times in converted]
        return converted

    def to_arrow(self, values: list[Any]) -> Any:
        def shaped(item: Any) -> Any:
            return pa.list_(item) if self.is_list else item

        if self._item == "unix_timestamp":
            seconds = pa.array(self._convert(values), shaped(pa.timestamp("s", "UTC")))
            return seconds.cast(shaped(pa.timestamp("us", "UTC")))
        return pa.array(self._convert(values), shaped(pa.type_for_alias(self._item)))

    def _convert(self, values: list[Any]) -> list[Any]:
        if self._is_json:
            # Arrow returns a histogram as pairs.
            form = dict if self._shape == "counts" else list
            encoder = json.JSONEncoder(sort_keys=True, default=datetime.isoformat)
            return [None if value is None else encoder.encode(form(value)) for value in values]
        return [value and self._list(value) for value in values] if self.is_list else self._items(values)

    def _list(self, items: list[Any]) -> list[Any]:
        if self._item in ("double", "float"):
            return [math.nan if item is None else float(item) for item in items]
        if self._item != "unix_timestamp" and None in items:
            raise InvalidRequest(
                f"`{self._feature}` has a null item, which an Array of Feast cannot hold; "
                "replace nulls with `coalesce` in the definitions, or declare the feature as String to get JSON"
            )
        return self._items(items)

    def _items(self, values: list[Any]) -> list[Any]:
        if self._item in ("double", "float"):
            return [None if value is None else float(value) for value in values]
        if self._item == "unix_timestamp":
            # Feast has whole seconds.
            return [None if value is None else to_micros(value, self._feature) // 1_000_000 for value in values]
        if bits := _BITS.get(self._item):
            limit = 1 << (bits - 1)
            if large := [value for value in values if value and not -limit <= value < limit]:
                raise LimitExceeded(f"`{self._feature}`: {large[0]} exceeds {bits} bits; declare it as Float64")
        return values
