"""The results of reads and pushes."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from ._batch import Batch, Token
from ._diagnostics import optional_import, suggest
from ._display import as_html, as_text
from ._padding import padded_matrix
from ._times import from_micros
from ._values import ALL_FLAGS, Status, flag_names
from .errors import InvalidRequest, MissingValue


class _BatchSlice:
    def __init__(self, batch: Batch, rows: range) -> None:
        self._batch = batch
        self._rows = rows

    @property
    def token(self) -> Token:
        """A read with this token as `at_least` sees state that is not older."""
        return self._batch.token(self._rows)

    @property
    def missing_request_values(self) -> tuple[str, ...]:
        """The request values that the features need and that nothing supplies. They are null, and are logged once."""
        return self._batch.missing_request_values

    def spine(self) -> list[dict[str, Any]]:
        """What `training_set` needs to reproduce these values: one dict per row, which can be logged as JSON.

        It has the join keys, request values, `as_of`, `control_index` and `tokens`. The reply to a push does not
        contain the join keys, or the request values that were taken from the event. Add both to the spine of its rows.
        """
        return [self._batch.spine_row(row) for row in self._rows]

    def require(self) -> None:
        """Raises `MissingValue` unless every status is PRESENT or DEFAULTED."""
        for row in self._rows:
            for name, column in self._batch.columns.items():
                if column.statuses[row] not in (Status.PRESENT, Status.DEFAULTED):
                    raise MissingValue(f"row {row}, feature `{name}`: the status is {column.statuses[row]}")

    def require_exact(self) -> None:
        """Like `require`, but also raises `MissingValue` if a value has a flag."""
        self.require()
        for row in self._rows:
            for name, column in self._batch.columns.items():
                if bits := column.flags[row] & ALL_FLAGS:
                    raise MissingValue(f"row {row}, feature `{name}`: it is flagged as {', '.join(flag_names(bits))}")

    def __repr__(self) -> str:
        return as_text(self._batch, self._rows)

    def _repr_html_(self) -> str:
        return as_html(self._batch, self._rows)


class Row(_BatchSlice, Mapping[str, Any]):
    """The features of one row, by name. Null is None, and a histogram is a dict from text to count."""

    def __init__(self, batch: Batch, row: int) -> None:
        super().__init__(batch, range(row, row + 1))
        self._row = row

    def __getitem__(self, name: str) -> Any:
        if name not in self._batch.values:
            raise KeyError(f"the row has no feature `{name}`; {suggest(str(name), self)}")
        return self._batch.values[name][self._row]

    def __iter__(self) -> Iterator[str]:
        return iter(self._batch.values)

    def __len__(self) -> int:
        return len(self._batch.values)

    @property
    def status(self) -> dict[str, Status]:
        return {name: column.statuses[self._row] for name, column in self._batch.columns.items()}

    @property
    def flags(self) -> dict[str, list[str]]:
        """For each feature, which of `rounded`, `inexact_input` and `partial_coverage` apply."""
        return {name: flag_names(column.flags[self._row]) for name, column in self._batch.columns.items()}

    @property
    def as_of(self) -> datetime:
        """The evaluation time; the latest one if the views of the row have different ones."""
        return from_micros(self._batch.as_of(self._row))


class Rows(_BatchSlice):
    """The features of several rows, in the order of the request.

    Column types follow the definitions, also if no row has a value.
    """

    def __init__(self, batch: Batch, pandas_index: Any = None) -> None:
        super().__init__(batch, range(batch.size))
        self._pandas_index = pandas_index

    def __getitem__(self, row: int) -> Row:
        if not hasattr(row, "__index__"):
            raise TypeError(f"{row!r} is not a row number; for columns and slices, use `to_pandas()` or `to_dicts()`")
        return Row(self._batch, self._rows[row])

    def __iter__(self) -> Iterator[Row]:
        return (Row(self._batch, row) for row in self._rows)

    def __len__(self) -> int:
        return self._batch.size

    @property
    def status(self) -> dict[str, list[Status]]:
        return {name: list(column.statuses) for name, column in self._batch.columns.items()}

    @property
    def flags(self) -> dict[str, list[list[str]]]:
        """For each feature, the flags of each row, as in `Row.flags`."""
        return {name: list(map(flag_names, column.flags)) for name, column in self._batch.columns.items()}

    def to_dicts(self) -> list[dict[str, Any]]:
        columns = self._batch.values
        # Copies have their final size from the start, which is faster than growing each dict.
        empty = dict.fromkeys(columns)
        rows = [empty.copy() for _ in self._rows]
        for name, values in columns.items():
            for row, value in zip(rows, values, strict=True):
                row[name] = value
        return rows

    def to_pandas(self) -> Any:
        """A frame of Int64, float64, boolean, string, time and object columns, with the index of the request."""
        columns = {name: column.to_pandas() for name, column in self._batch.columns.items()}
        frame = optional_import("pandas").DataFrame(columns)
        return frame if self._pandas_index is None else frame.set_axis(self._pandas_index)

    def to_arrow(self) -> Any:
        columns = {name: column.to_arrow() for name, column in self._batch.columns.items()}
        return optional_import("pyarrow").table(columns)

    def to_polars(self) -> Any:
        return optional_import("polars").from_arrow(self.to_arrow())

    def to_numpy(self, dtype: Any = "float64") -> Any:
        """A matrix of rows by features, with NaN for null. A vector takes a column for each number.

        A list takes a column for each item that it can have. The matrix is then a masked array, in which padding and
        nulls are masked, and `dtype` may also be int64 or object. Only object accepts texts and timestamps.
        """
        numpy = optional_import("numpy")
        if any(of.max_length for of in self._batch.selection.types.values()):
            return padded_matrix(self._batch.columns.values(), numpy.dtype(dtype))
        if numpy.dtype(dtype).kind != "f":
            raise InvalidRequest(f"without a list, null is NaN, which the dtype {dtype} lacks; use float32 or float64")
        if self._batch.packed and all(of.is_numeric() for of in self._batch.selection.types.values()):
            parts = [reply.to_floats() for reply in self._batch.packed]
            if all(part is not None for part in parts):
                return numpy.vstack(parts).astype(dtype, order="C")
        columns = self._batch.columns.values()
        parts = [numpy.array(it.to_floats(), "float64").reshape(len(self), it.type.dimension or 1) for it in columns]
        return numpy.hstack(parts).astype(dtype)

    def flag_matrix(self) -> Any:
        """The flags of `to_numpy` as uint8, in the same shape: 1 rounded, 2 inexact_input, 4 partial_coverage.

        All columns of a vector or a list have the flags of their feature.
        """
        numpy = optional_import("numpy")
        columns = self._batch.columns.values()
        by_feature = numpy.array([column.flags for column in columns], "uint32") & ALL_FLAGS
        widths = [column.type.matrix_width() for column in columns]
        return numpy.repeat(by_feature, widths, axis=0).T.astype("uint8", order="C")


@dataclass(frozen=True)
class PushResult:
    """An event's position, and the requested features without and with the event."""

    before: Row
    after: Row
    token: Token
    partition: int
    offset: int
    late: bool = False
    """Whether the event is known to be late. It is then in the log, but in no feature."""
    warning: str = ""
    """Which of its values were rounded or could not be used, and whether it is late. It is also logged."""
    omitted_views: tuple[str, ...] = ()
    """The requested views that `before` and `after` lack, because they do not accept the event. Each is logged once."""

    @property
    def missing_request_values(self) -> tuple[str, ...]:
        """See `Row.missing_request_values`."""
        return self.after.missing_request_values


@dataclass(frozen=True)
class Identity:
    """Who a client is for a node."""

    name: str
    """`token:NAME`, `ISSUER:sub=SUBJECT` or `certificate:NAME`; `anonymous` if the node needs no credential."""
    roles: list[str]
    """Some of read, push, define, operate and erase."""
    only: dict[str, str] = field(default_factory=dict)
    """The roles that it has only for some objects, each with a phrase that names them."""


@dataclass(frozen=True)
class TableLoad:
    """What the last load of a table has done, in rows. A node of an earlier release reports zeros."""

    loaded: int = 0
    changed: int = 0
    deleted: int = 0
    rejected: int = 0
    incomplete: int = 0
    """Those without a declared column."""
    stale_rows: int = 0
    """Those of the whole table that stay although their file is gone or their new row is rejected."""
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True)
class PushCounts:
    """What has become of the events of `push_many`."""

    appended: int
    """All but the invalid ones."""
    late: int
    """The appended events that are in no feature."""
    invalid: int
    maybe_late: int
    """The appended events whose lateness depends on their place among those of another producer."""
    token: Token
    """A read with it as `at_least` includes the events."""
    warnings: tuple[str, ...] = ()
    """The first problems of each kind."""
