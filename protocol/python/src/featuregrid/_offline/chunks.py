"""Divides the caller's rows into chunks of bounded size, and writes converted chunks as one Parquet file."""

from collections.abc import Generator, Iterable, Iterator
from contextlib import ExitStack
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from .._progress import ShowProgress
from .._streams import check_same_columns, is_stream, read_batches
from .._tables import InputTable
from ..errors import InvalidRequest
from .arrays import plain_array

# A chunk becomes a row group. Much smaller ones would make the footer large, which the writer holds until the end.
_CHUNK_BYTES = 16 << 20
# Some conversions create a Python object for each row.
_CHUNK_ROWS = 128 << 10
# Each batch has its own bookkeeping, which outweighs a few rows.
_JOINED_BATCHES = 256

FRAME_METADATA = {"featuregrid.frame": "true"}
"""Marks the file of a frame, to which the program applies `zone` whatever other input the call has."""


def read_chunks(
    data: Any, label: str, zone: str | None, show: ShowProgress | None = None
) -> Generator[InputTable, None, None]:
    """Yields at least one chunk, and all have the same schema. A frame is one chunk."""
    if not is_stream(data):
        yield InputTable(data, label, zone)
        return
    rows = 0
    for table in regroup(_uniform_batches(data, label), _CHUNK_BYTES, _CHUNK_ROWS):
        chunk = InputTable(table, label, zone)
        chunk.first_row = rows
        yield chunk
        rows += len(table)
        _release_memory()
        if show:
            show(f"{rows:,} rows read", 0, 0)


def write_parquet(tables: Iterable[Any], file: Any, label: str, metadata: dict[str, str] | None = None) -> int:
    """Returns the number of rows. `file` is a path or an output stream."""
    rows = 0
    with ExitStack() as stack:
        writer = None
        for table in tables:
            if writer is None:
                _check_types(table, label)
                writer = stack.enter_context(pq.ParquetWriter(file, table.schema.with_metadata(metadata or {})))
            writer.write_table(table)
            rows += len(table)
            _release_memory()
    return rows


def regroup(tables: Iterable[Any], size: int, rows: int | None = None) -> Iterator[Any]:
    """Joins and splits tables, to between one and two times `size` bytes or `rows` rows. Yields at least one."""
    joined: list[Any] = []
    recent: list[Any] = []
    filled = 0.0
    empty = None
    is_first = True
    for table in tables:
        if not len(table):
            empty = table
            continue
        share_of_row = max(table.nbytes / len(table) / size, 1 / rows if rows else 0, 1 / size)
        step = max(1, int(1 / share_of_row))
        for start in range(0, len(table), step):
            recent.append(table.slice(start, step))
            filled += len(recent[-1]) / step
            if filled >= 1:
                yield pa.concat_tables(joined + recent)
                joined, recent, filled = [], [], 0
                is_first = False
            elif len(recent) == _JOINED_BATCHES:
                joined.append(pa.concat_tables(recent).combine_chunks())
                recent = []
    if joined or recent:
        yield pa.concat_tables(joined + recent)
    elif is_first:
        yield empty


def _release_memory() -> None:
    """Arrow's allocator keeps freed pages for a while, so the peak would grow with the speed of the stream."""
    pa.default_memory_pool().release_unused()


def _uniform_batches(stream: Any, label: str) -> Iterator[Any]:
    schema = None
    rows = 0
    for batch in read_batches(stream, label):
        columns = [column.cast(_widest(column.type)) for column in map(plain_array, batch.columns)]
        table = pa.Table.from_arrays(columns, batch.column_names)
        if schema is None:
            schema = table.schema
        yield table if table.schema == schema else _conformed(table, schema, label, rows)
        rows += len(table)


def _widest(kind: Any) -> Any:
    """Some sources choose the width of whole numbers and of offsets for each batch."""
    if pa.types.is_integer(kind) and kind.bit_width < 64:
        return pa.int64()
    if pa.types.is_list(kind) or pa.types.is_large_list(kind):
        return pa.large_list(_widest(kind.value_type))
    return pa.large_string() if pa.types.is_string(kind) else pa.large_binary() if pa.types.is_binary(kind) else kind


def _conformed(table: Any, schema: Any, label: str, first_row: int) -> Any:
    """Any other cast could change a value."""
    check_same_columns(schema.names, table.column_names, label)
    columns = []
    for field in schema:
        column = InputTable(table, label).column(field.name)
        if column.type != field.type and column.null_count < len(column):
            raise InvalidRequest(
                f"{label}: column `{field.name}` is {column.type} from row {first_row} on, but {field.type} before; "
                "give all batches the same schema"
            )
        columns.append(column if column.type == field.type else pa.nulls(len(column), field.type))
    return pa.Table.from_arrays(columns, schema=schema)


def _check_types(table: Any, label: str) -> None:
    for field in table.schema:
        try:
            pq.ParquetWriter(pa.MockOutputStream(), pa.schema([field])).close()
        except (pa.ArrowException, OSError):
            raise InvalidRequest(
                f"{label}: column `{field.name}` is {field.type}, which Parquet cannot hold; cast it, or leave it out"
            ) from None
