"""Converts keys, request values and events to text. Reads and training sets share these rules."""

import json
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Any, TypeVar
from uuid import UUID

from ._times import from_micros, to_micros
from .errors import InvalidRequest

T = TypeVar("T")

# From this magnitude on, several whole numbers round to the same double.
_EXACT_FLOAT_LIMIT = 2**53


def plain(value: Any) -> Any:
    """Replaces values of numpy by those of Python, and NaN, NaT and NA by None."""
    kind = type(value)
    if kind is str:
        return value
    if kind.__module__ == "numpy":
        value = (value.astype("datetime64[us]") if value.dtype.kind == "M" else value).tolist()
    if kind.__name__ in ("NAType", "NaTType") or (isinstance(value, float | Decimal) and value != value):
        return None
    return value


def as_list(value: Any) -> list[Any] | None:
    """The items of a list, a tuple, a range, an array or a series. None for other values."""
    if type(value) in (str, int, float):
        return None
    value = plain(value)
    for method in ("to_pylist", "to_list", "tolist"):
        if hasattr(type(value), method):
            value = getattr(value, method)()
    return list(value) if isinstance(value, list | tuple | range) else None


def convert_column(name: str, values: Iterable[Any], convert: Callable[[Any], T], first_row: int = 0) -> list[T]:
    converted = []
    for row, value in enumerate(values, first_row):
        try:
            converted.append(convert(plain(value)))
        except InvalidRequest as error:
            raise InvalidRequest(f"row {row}, column `{name}`: {error}") from None
    return converted


def key_text(value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, bytes):
        with suppress(UnicodeDecodeError):
            return value.decode()
    if isinstance(value, float) and abs(value) >= _EXACT_FLOAT_LIMIT:
        raise InvalidRequest(f"the float {value!r} may have lost digits of the key; load keys as text or integers")
    if (digits := _digits(value)) and "." not in digits:
        return digits
    raise InvalidRequest(f"{value!r} is not a key; use text, a whole number or a UUID")


def nullable_key_text(value: object) -> str | None:
    return None if value is None else key_text(value)


def key_texts(name: str, values: list[Any]) -> list[str | None]:
    return values if set(map(type, values)) == {str} else convert_column(name, values, nullable_key_text)


def request_text(name: str, value: object, zone: str | None = None) -> str | None:
    """The node parses text as the declared type, so text serves for all types and loses no digits."""
    return None if value is None else _scalar_text(value, name, zone)


def event_json(value: Any, path: str = "event") -> str:
    """Unlike `json.dumps`, writes all digits of a Decimal, and 1001.0 as 1001: the node compares keys as written."""
    value = plain(value)
    if isinstance(value, Mapping):
        members = (f"{json.dumps(str(name))}:{event_json(item, f'{path}.{name}')}" for name, item in value.items())
        return "{" + ",".join(members) + "}"
    if isinstance(value, list | tuple):
        return "[" + ",".join(event_json(item, path) for item in value) + "]"
    if value is None or isinstance(value, bool):
        return json.dumps(value)
    return _digits(value) or json.dumps(_scalar_text(value, path))


def _scalar_text(value: object, name: str, zone: str | None = None) -> str:
    if isinstance(value, str | UUID):
        return key_text(value)
    if isinstance(value, bool):
        return json.dumps(value)
    if isinstance(value, datetime):
        return from_micros(to_micros(value, name, zone)).isoformat()
    if digits := _digits(value):
        return digits
    raise InvalidRequest(f"`{name}` is {value!r}; use text, a finite number, a boolean or a datetime")


def _digits(value: object) -> str | None:
    """A finite number without an exponent, and without a point if it is whole. None for other values."""
    if isinstance(value, bool) or not isinstance(value, int | float | Decimal):
        return None
    number = Decimal(repr(value) if isinstance(value, float) else value)
    if not number.is_finite():
        return None
    return str(int(number)) if number == int(number) else format(number, "f")
