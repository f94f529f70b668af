"""Converts columns of the caller to Arrow arrays of the types that the program reads."""

from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime, timezone
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from .._encoding import as_list, convert_column, nullable_key_text, plain
from .._tables import InputTable
from .._times import find_zone, is_local_time, to_micros
from ..errors import InvalidRequest

TIMESTAMP = pa.timestamp("us", "UTC")

_OTHER_LAYOUTS = (
    *(pa.types.is_dictionary, pa.types.is_run_end_encoded, pa.types.is_string_view, pa.types.is_binary_view),
    *(pa.types.is_list_view, pa.types.is_large_list_view),
    # Arrow cannot write every such list that is null.
    pa.types.is_fixed_size_list,
)


def key_array(table: InputTable, name: str) -> Any:
    array = _uniform(table, name)
    if array is not None and (pa.types.is_integer(array.type) or array.type in (pa.string(), pa.large_string())):
        return array.cast(pa.large_string())
    return pa.array(convert_column(name, table.values(name), nullable_key_text, table.first_row), pa.large_string())


def time_array(table: InputTable, name: str, nullable: bool = False) -> Any:
    array = _timestamps(table, name)
    if array is None:
        micros = convert_column(
            name,
            table.values(name),
            lambda it: None if it is None else to_micros(it, name, table.zone),
            table.first_row,
        )
        array = pa.array(micros, TIMESTAMP)
    if array.null_count and not nullable:
        row = table.first_row + pc.index(array.is_null(), True).as_py()
        raise InvalidRequest(f"{table.label}: row {row}, column `{name}`: the time is null; fill or drop such rows")
    return array


def event_time_array(table: InputTable, name: str, skips_invalid: bool) -> Any:
    """The unit of numbers depends on the `reading` of the source, so they are left to the program."""
    array = _uniform(table, name)
    is_number = array is not None and (pa.types.is_integer(array.type) or pa.types.is_floating(array.type))
    if is_number:
        return array
    try:
        return time_array(table, name, nullable=skips_invalid)
    except InvalidRequest:
        if not skips_invalid:
            raise
    micros = convert_column(name, table.values(name), lambda it: _micros_or_none(it, name, table.zone))
    return pa.array(micros, TIMESTAMP)


def _micros_or_none(value: Any, name: str, zone: str | None) -> int | None:
    with suppress(InvalidRequest):
        return to_micros(value, name, zone)
    return None


def decimals_as_floats(array: Any) -> Any:
    """Decimals become floats through their digits, because a cast can miss the nearest double."""
    return array.cast(pa.string()).cast(pa.float64()) if pa.types.is_decimal(array.type) else array


def vector_array(table: InputTable, name: str) -> Any:
    """None unless the column has lists of floats, which then need no Python object for each number."""
    array = _uniform(table, name)
    if array is None or not pa.types.is_floating(_item_type(array)):
        return None
    return array.cast(pa.large_list(pa.float64()))


def scalar_array(table: InputTable, name: str, item: str) -> Any:
    """None unless the column has times or numbers for this declared type, which then need no Python object each."""
    if item == "timestamp":
        return _timestamps(table, name)
    array = _uniform(table, name) if item in ("int", "decimal") else None
    if array is None or pa.types.is_decimal128(array.type):
        return array
    # Among Python objects, Arrow would turn large integers into floats.
    if _has_objects(table, name):
        return None
    is_finite = (
        pa.types.is_float64(array.type) and pc.call_function("all", [pc.call_function("is_finite", [array])]).as_py()
    )
    return array if is_finite or pa.types.is_signed_integer(array.type) else None


def field_array(table: InputTable, name: str) -> Any:
    array = unchanged_array(table, name)
    if pa.types.is_timestamp(_item_type(array)):
        return _time_lists(table, name)
    return time_array(table, name, nullable=True) if pa.types.is_timestamp(array.type) else array


def _item_type(array: Any) -> Any:
    return getattr(array.type, "value_type", pa.null())


def _time_lists(table: InputTable, name: str) -> Any:
    def convert(cell: Any) -> list[int | None] | None:
        times = as_list(cell)
        return times and [None if it is None else to_micros(it, name, table.zone) for it in map(plain, times)]

    return pa.array(convert_column(name, table.values(name), convert, table.first_row), pa.large_list(TIMESTAMP))


def unchanged_array(table: InputTable, name: str) -> Any:
    array = _uniform(table, name)
    if array is None:
        raise InvalidRequest(f"{table.label}: column `{name}` has values of several types; convert them to one")
    if pa.types.is_null(array.type):
        return array.cast(pa.large_string())
    return array.cast(pa.decimal128(20)) if pa.types.is_uint64(array.type) else array


def formatted_array(table: InputTable, name: str) -> Any:
    """For a field with a format, such as a `zone`, which the program applies."""
    array = unchanged_array(table, name)
    if pa.types.is_timestamp(array.type) and _has_objects(table, name):
        times = [it if isinstance(it, datetime) else None for it in map(plain, table.values(name))]
        # Arrow would hide that only some of the times have a zone.
        if len({is_local_time(it) for it in times if it}) > 1:
            return pa.array([it and it.isoformat() for it in times], pa.large_string())
    return array


def may_have_local_times(table: InputTable, name: str) -> bool:
    """Whether `zone` may apply to a column of times, or of lists or records with times."""
    array = _uniform(table, name)
    if array is not None and not _has_objects(table, name) and pa.types.is_timestamp(array.type):
        return array.type.tz is None
    # The rows of a table with only its schema are unknown.
    return table.has_schema or any(map(_has_local_time, table.values(name)))


def _has_local_time(cell: Any) -> bool:
    items = list(cell.values()) if isinstance(cell, Mapping) else as_list(cell)
    return is_local_time(plain(cell)) if items is None else any(map(_has_local_time, items))


def _has_objects(table: InputTable, name: str) -> bool:
    return table.library == "dicts" or str(getattr(table.column(name), "dtype", "")) == "object"


def plain_array(array: Any) -> Any:
    """The same values without dictionaries, runs, views and extensions. Arrow cannot sort or write all of those."""
    kind = array.type
    if _is_plain(kind):
        return array
    if isinstance(array, pa.ChunkedArray):
        return pa.chunked_array([plain_array(chunk) for chunk in array.chunks or [pa.nulls(0, kind)]])
    if isinstance(kind, pa.BaseExtensionType):
        return _extension_values(array)
    if pa.types.is_dictionary(kind):
        return plain_array(array.dictionary).take(array.indices)
    if pa.types.is_run_end_encoded(kind):
        return plain_array(pc.call_function("run_end_decode", [array]))
    if pa.types.is_string_view(kind) or pa.types.is_binary_view(kind):
        return _view_values(array)
    if pa.types.is_struct(kind):
        members = [plain_array(member) for member in array.flatten()]
        return pa.StructArray.from_arrays(members, [field.name for field in kind], mask=array.is_null())
    # In Arrow 16, the views of lists have only `sizes`.
    sizes = array.value_lengths() if hasattr(array, "value_lengths") else array.sizes
    lengths = pc.call_function("if_else", [array.is_valid(), sizes.cast(pa.int64()), 0])
    ends = pc.call_function("cumulative_sum", [lengths])
    offsets = pa.concat_arrays([pa.array([0], pa.int64()), ends])
    return pa.LargeListArray.from_arrays(offsets, plain_array(array.flatten()), mask=array.is_null())


def _is_plain(kind: Any) -> bool:
    if isinstance(kind, pa.BaseExtensionType):
        return bool(kind.extension_name == "arrow.uuid")
    if pa.types.is_struct(kind):
        return all(_is_plain(field.type) for field in kind)
    if pa.types.is_list(kind) or pa.types.is_large_list(kind):
        return _is_plain(kind.value_type)
    return not any(has_type(kind) for has_type in _OTHER_LAYOUTS)


def _view_values(array: Any) -> Any:
    kind = pa.large_string() if pa.types.is_string_view(array.type) else pa.large_binary()
    try:
        return array.cast(kind)
    except pa.ArrowNotImplementedError:
        # The oldest supported releases of pyarrow lack this cast.
        return pa.array(array.to_pylist(), kind)


def _extension_values(array: Any) -> Any:
    storage = plain_array(array.storage)
    return storage.cast(pa.bool_()) if array.type.extension_name == "arrow.bool8" else storage


def _timestamps(table: InputTable, name: str) -> Any:
    """None unless Arrow can convert the column."""
    array = _uniform(table, name)
    # Among Python objects, Arrow would hide that only some of the times have a zone.
    if array is None or not pa.types.is_timestamp(array.type) or _has_objects(table, name):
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
        return plain_array(column)
    try:
        array = column.to_arrow() if hasattr(column, "to_arrow") else pa.array(column, from_pandas=True)
    except (pa.ArrowException, OverflowError, TypeError):
        return None
    return plain_array(array)
