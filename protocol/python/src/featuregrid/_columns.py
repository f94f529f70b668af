"""A typed column of feature values, and its form in each frame library."""

from dataclasses import dataclass
from typing import Any

from ._diagnostics import optional_import
from ._schema import ResultType
from .errors import InvalidRequest, LimitExceeded

_PANDAS_TYPES = {
    "int": "Int64",
    "float": "float64",
    "bool": "boolean",
    "text": "string",
    "timestamp": "datetime64[us, UTC]",
}
_ARROW_TYPES = {"int": "int64", "float": "float64", "bool": "bool", "text": "string"}
_DECIMAL_DIGITS = 38


@dataclass
class Column:
    name: str
    type: ResultType
    exact: bool
    values: list[Any]

    def to_list(self) -> list[Any]:
        return self.values

    def to_pandas(self) -> Any:
        item, values = self._typed()
        if self.type.dimension:
            values = [vector and optional_import("numpy").array(vector, "float32") for vector in values]
        dtype = _PANDAS_TYPES.get(item, "object") if self.type.shape == "scalar" else "object"
        return optional_import("pandas").Series(values, dtype=dtype)

    def to_arrow(self) -> Any:
        pa = optional_import("pyarrow")
        item, values = self._typed()
        if self.type.shape == "counts":
            return pa.array(values, pa.map_(pa.string(), pa.int64()))
        if self.type.dimension:
            return pa.array(values, pa.list_(pa.float32()))
        if item == "timestamp":
            kind = pa.timestamp("us", "UTC")
        elif item == "decimal":
            kind = pa.decimal128(_DECIMAL_DIGITS, self.type.scale)
        else:
            kind = pa.type_for_alias(_ARROW_TYPES[item])
        return pa.array(values, pa.list_(kind) if self.type.shape == "list" else kind)

    def to_floats(self) -> list[float] | list[list[float]]:
        if self.type.dimension:
            null = [float("nan")] * self.type.dimension
            return [vector or null for vector in self.values]
        if not self.type.is_numeric():
            raise InvalidRequest(f"feature `{self.name}` is not a number; select other features, or use `to_pandas()`")
        return [float("nan") if value is None else float(value) for value in self.values]

    def _typed(self) -> tuple[str, list[Any]]:
        """The item type in frames, and the values for it."""
        item = self.type.item
        if item == "int" and self.type.shape == "scalar":
            self._check_int64()
        return "float" if item == "decimal" and not self.exact else item, self.values

    def _check_int64(self) -> None:
        for row, value in enumerate(self.values):
            if value is not None and not -(2**63) <= value < 2**63:
                raise LimitExceeded(
                    f"row {row}, feature `{self.name}`: {value} exceeds 64 bits; declare the field as decimal(0)"
                )
