"""Reads Arrow streams batch by batch, and refuses one that an earlier call has used up."""

import weakref
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Protocol, TypeAlias

from ._diagnostics import optional_import, warn
from .errors import InvalidRequest

# Where the size of a batch is ours to choose. With vectors of 768 numbers, these are 24 MiB.
_BATCH_ROWS = 8192

_was_read_to_end: dict[int, bool] = {}
"""By the `id` of each stream that was opened and still exists."""
_interrupted: deque[object] = deque(maxlen=16)
"""The last streams that were read in part and allow no weak reference, such as a `map`."""


class ExportsStream(Protocol):
    def __arrow_c_stream__(self, requested_schema: Any = None) -> Any: ...


class Scannable(Protocol):
    """A dataset or a scanner of pyarrow."""

    def to_batches(self) -> Any: ...


ArrowStream: TypeAlias = ExportsStream | Scannable | Iterable[Any]


def library_of(data: object) -> str | None:
    """The library that defines the class of `data` or one of its bases."""
    packages = {kind.__module__.partition(".")[0].lstrip("_") for kind in type(data).__mro__}
    return next((name for name in ("pandas", "polars", "duckdb", "pyarrow") if name in packages), None)


def is_stream(data: Any) -> bool:
    """False for frames and Arrow tables, which are in memory as a whole."""
    library = library_of(data)
    if library != "duckdb" and (hasattr(type(data), "shape") or type(data).__name__ == "LazyFrame"):
        return library is None and hasattr(data, "__arrow_c_stream__")
    if isinstance(data, list | tuple):
        return bool(data) and _is_arrow(data[0])
    return _has_batches(data) or (isinstance(data, Iterable) and not isinstance(data, str | bytes | Mapping))


def read_batches(stream: Any, label: str) -> Iterator[Any]:
    """Yields at least one Arrow table. Only the batches of an iterable can differ in their schemas."""
    rows = 0
    for batch in _read_once(stream, label):
        rows += len(batch)
        yield batch
    if not rows:
        warn(f"{label}: the stream has no rows; if it was read before, create it again")


def read_whole(stream: Any, label: str) -> Any:
    batches = list(read_batches(stream, label))
    pa = optional_import("pyarrow")
    for batch in batches:
        check_same_columns(batches[0].column_names, batch.column_names, label)
    try:
        is_uniform = all(batch.schema == batches[0].schema for batch in batches)
        return pa.concat_tables(batches, promote_options="none" if is_uniform else "permissive")
    except pa.ArrowException as error:
        raise InvalidRequest(f"{label}: {error}; give all batches the same schema") from None


def check_same_columns(first: list[str], later: list[str], label: str) -> None:
    if different := sorted(set(first) ^ set(later)):
        raise InvalidRequest(f"{label}: only some batches have the column `{different[0]}`; give all the same schema")


def unreadable(data: object, label: str) -> InvalidRequest:
    return InvalidRequest(
        f"{label}: cannot read this {type(data).__name__}; "
        "use a list of dicts, or a frame of pandas, Polars, DuckDB or Arrow, or an Arrow stream"
    )


def _read_once(stream: Any, label: str) -> Iterator[Any]:
    """A second use of a reader would have no rows, or after an error only the rest of them."""
    if _is_repeatable(stream):
        yield from _open(stream, label)
        return
    used_up = InvalidRequest(f"{label}: this stream was read before, and can be read only once; create it again")
    was_read_to_end = _was_read_to_end.get(id(stream))
    is_reader = isinstance(stream, Iterator) or hasattr(type(stream), "read_next_batch")
    if was_read_to_end is False or (was_read_to_end and is_reader) or any(it is stream for it in _interrupted):
        raise used_up
    is_tracked = _track(stream)
    has_rows = False
    try:
        for batch in _open(stream, label):
            has_rows = has_rows or len(batch) > 0
            yield batch
    except BaseException:
        if is_reader and not is_tracked:
            _interrupted.append(stream)
        raise
    if is_tracked:
        _was_read_to_end[id(stream)] = True
    # Other objects do not tell whether they can start again.
    if was_read_to_end and not has_rows:
        raise used_up


def _track(stream: object) -> bool:
    if id(stream) not in _was_read_to_end:
        try:
            weakref.finalize(stream, _was_read_to_end.pop, id(stream), None)
        except TypeError:
            return False
    _was_read_to_end[id(stream)] = False
    return True


def _open(stream: Any, label: str) -> Iterator[Any]:
    if not _has_batches(stream):
        yield from _open_items(stream, label)
        return
    pa = optional_import("pyarrow")
    reader = _reader(stream)
    is_empty = True
    for batch in reader:
        is_empty = False
        yield pa.Table.from_batches([batch])
    if is_empty:
        yield pa.Table.from_batches([], reader.schema)


def _open_items(items: Iterable[Any], label: str) -> Iterator[Any]:
    is_empty = True
    for item in items:
        is_empty = False
        if not _is_arrow(item):
            raise InvalidRequest(
                f"{label}: cannot read this {type(items).__name__} of {type(item).__name__}; "
                "use a list of dicts, a frame, or batches of Arrow, such as those of `pyarrow.record_batch`"
            )
        if _has_batches(item) and is_stream(item):
            yield from _read_once(item, label)
        else:
            yield optional_import("pyarrow").table(item)
    if is_empty:
        raise InvalidRequest(
            f"{label}: the stream has no batch; if it was read before, create it again, "
            "and if it is meant to be empty, pass `schema.empty_table()`"
        )


def _reader(stream: Any) -> Any:
    pa = optional_import("pyarrow")
    if isinstance(stream, pa.RecordBatchReader):
        # Through the C interface, the exceptions of a generator would lose their class.
        return stream
    if _is_dataset(stream, "Dataset"):
        return _scanner(stream).to_reader()
    if _is_dataset(stream, "Scanner"):
        return stream.to_reader()
    if library_of(stream) == "duckdb" and hasattr(type(stream), "to_arrow_reader"):
        # The default is a million rows.
        return stream.to_arrow_reader(_BATCH_ROWS)
    return pa.RecordBatchReader.from_stream(stream)


def _scanner(dataset: Any) -> Any:
    """By default, a scanner reads several files ahead, and keeps what it has read of each."""
    options = {"batch_size": _BATCH_ROWS, "batch_readahead": 0, "fragment_readahead": 0, "use_threads": False}
    datasets = optional_import("pyarrow.dataset")
    if isinstance(getattr(dataset, "format", None), datasets.ParquetFileFormat):
        scan = dataset.format.default_fragment_scan_options
        if not (getattr(scan, "decryption_properties", None) or getattr(scan, "parquet_decryption_config", None)):
            options["fragment_scan_options"] = datasets.ParquetFragmentScanOptions(pre_buffer=False)
    return dataset.scanner(**options)


def _has_batches(data: object) -> bool:
    return hasattr(data, "__arrow_c_stream__") or _is_dataset(data, "Dataset", "Scanner")


def _is_arrow(item: object) -> bool:
    """Not frames of pandas: among their objects, Arrow would hide that only some of the times have a zone."""
    return (_has_batches(item) or hasattr(item, "__arrow_c_array__")) and library_of(item) != "pandas"


def _is_dataset(data: object, *names: str) -> bool:
    return any(kind.__module__ == "pyarrow._dataset" and kind.__name__ in names for kind in type(data).__mro__)


def _is_repeatable(stream: object) -> bool:
    """A scanner that is not raises an error of its own."""
    return (
        isinstance(stream, list | tuple) or library_of(stream) == "duckdb" or _is_dataset(stream, "Dataset", "Scanner")
    )
