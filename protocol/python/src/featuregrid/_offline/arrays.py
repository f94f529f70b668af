"""Converts columns of the caller to Arrow arrays of the types that the program reads."""

from contextlib import suppress
from datetime import timezone
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from .._encoding import convert_column, nullable_key_text
from .._tables import InputTable
from .._times import find_zone, to_micros
from ..errors import InvalidRequest

TIMESTAMP = pa.timestamp("us", "UTC")


def key_array(table: InputTable, name: str) -> Any:
    array = _uniform(table, name)
    if array is not None and (pa.types.is_integer(array.type) or array.type in (pa.string(), pa.large_string())):
        return array.cast(pa.large_string())
    return pa.array(convert_column(name, table.values(name), nullable_key_text), pa.large_string())


def time_array(table: InputTable, name: str, nullable: bool = False) -> Any:
    array = _timestamps(table, name)
    if array is None:
        micros = convert_column(
            name, table.values(name), lambda it: None if it is None else to_micros(it, name, table.zone)
        )
        array = pa.array(micros, TIMESTAMP)
    if array.null_count and not nullable:
        row = pc.index(array.is_null(), True).as_py()
        raise InvalidRequest(f"{table.label}: row {row}, column `{name}`: the time is null; fill or drop such rows")
    return array


def event_time_array(table: InputTable, name: str) -> Any:
    """The unit of numbers depends on the `reading` of the source, so they are left to the program."""
    array = _uniform(table, name)
    is_number = array is not None and (pa.types.is_integer(array.type) or pa.types.is_floating(array.type))
    return array if is_number else time_array(table, name)


def field_array(table: InputTable, name: str) -> Any:
    array = unchanged_array(table, name)
    return time_array(table, name, nullable=True) if pa.types.is_timestamp(array.type) else array


def unchanged_array(table: InputTable, name: str) -> Any:
    array = _uniform(table, name)
    if array is None:
        raise InvalidRequest(f"{table.label}: column `{name}` has values of several types; convert them to one")
    if pa.types.is_null(array.type) or pa.types.is_string_view(array.type):
        return array.cast(pa.large_string())
    return array.cast(pa.decimal128(20)) if pa.types.is_uint64(array.type) else array


def _timestamps(table: InputTable, name: str) -> Any:
    """None unless Arrow can convert the column."""
    array = _uniform(table, name)
    # Among Python objects, Arrow would hide that only some of the times have a zone.
    has_objects = table.library == "dicts" or str(getattr(table.column(name), "dtype", "")) == "object"
    if array is None or not pa.types.is_timestamp(array.type) or has_objects:
        return None
    if array.type.tz is not None or find_zone(table.zone, name) is timezone.utc:
        return array.cast(TIMESTAMP, safe=False)
    # Arrow has no rule like that of the program for a time that the zone skips.
    with suppress(pa.ArrowInvalid):
        options = pc.AssumeTimezoneOptions(table.zone, ambiguous="earliest")
        return pc.call_function("assume_timezone", [array], options).cast(TIMESTAMP, safe=False)
    return None


def _uniform(table: InputTable, name: str) -> Any:
    """The column in Arrow; None if its values have no common type."""
    column = table.column(name)
    if isinstance(column, pa.ChunkedArray):
        return column
    try:
        return column.to_arrow() if hasattr(column, "to_arrow") else pa.array(column, from_pandas=True)
    except (pa.ArrowException, OverflowError, TypeError):
        return None
