"""The content of a result, by column. `Row` and `Rows` present it."""

import json
from collections.abc import Callable
from copy import copy
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, TypeAlias

from ._catalog import Selection, Source
from ._columns import Column
from ._packed import PackedReply
from ._times import from_micros
from ._values import Status
from .errors import InvalidRequest, PermissionDenied

Token: TypeAlias = dict[int, int]
"""The next offset of each partition."""

# The id of a partition is the number of its source times this, plus its own number.
_PARTITIONS_PER_SOURCE = 1 << 20


@dataclass
class ServedColumn(Column):
    statuses: list[Status] = field(default_factory=list)
    flags: list[int] = field(default_factory=list)

    def extend(self, values: list[Any], statuses: list[Status], flags: list[int]) -> None:
        self.values += values
        self.statuses += statuses
        self.flags += flags


def unpack(reply: PackedReply, columns: dict[str, ServedColumn], exact: bool) -> None:
    for column, values, presence in zip(columns.values(), reply.values(exact), reply.presence(), strict=True):
        column.extend(values, *presence)


@dataclass
class ServedView:
    """For each row, the evaluation time, the time of the newest event, and the token."""

    times: list[int] = field(default_factory=list)
    newest_events: list[int] = field(default_factory=list)
    tokens: list[Token] = field(default_factory=list)


class Batch:
    def __init__(
        self, selection: Selection, size: int, inputs: dict[str, list[Any]], control_index: int, exact: bool
    ) -> None:
        self.selection = selection
        self.size = size
        self.inputs = inputs
        """The join keys and the request values."""
        self.overrides: dict[str, list[Any]] = {}
        """The request values that have the name of a join key, but were given separately."""
        self.missing_request_values: tuple[str, ...] = ()
        self.control_index = control_index
        self.exact = exact
        self.packed: list[PackedReply] = []
        self.decode_views: Callable[[], dict[str, ServedView]] = dict

    @cached_property
    def columns(self) -> dict[str, ServedColumn]:
        """Unpacked on demand, because a matrix needs none of them."""
        columns = {name: ServedColumn(name, of, self.exact, []) for name, of in self.selection.types.items()}
        for reply in self.packed:
            unpack(reply, columns, self.exact)
        return columns

    @cached_property
    def values(self) -> dict[str, list[Any]]:
        """Those of the complete `columns`, without the work for their statuses."""
        if len(self.packed) == 1 and "columns" not in vars(self):
            return dict(zip(self.selection.columns, self.packed[0].values(self.exact), strict=True))
        return {name: column.values for name, column in self.columns.items()}

    @cached_property
    def views(self) -> dict[str, ServedView]:
        """Decoded on demand: this takes as long as the values, and most reads use only those."""
        return self.decode_views()

    def __getstate__(self) -> dict[str, Any]:
        # The replies cannot be pickled.
        return vars(self) | {"views": self.views, "decode_views": dict, "columns": self.columns, "packed": []}

    def retain_features(self, features: set[tuple[str, str]]) -> None:
        # Calls share their selections.
        self.selection = copy(self.selection)
        columns = self.selection.columns
        self.selection.columns = {
            name: (view, result) for name, (view, result) in columns.items() if (view.name, result) in features
        }
        names = {view.name for view, _ in self.selection.columns.values()}
        self.selection.views = [view for view in self.selection.views if view.name in names]
        self.selection.types = {name: self.selection.types[name] for name in self.selection.columns}
        self.columns = {name: self.columns[name] for name in self.selection.columns}

    def as_of(self, row: int) -> int:
        return max(view.times[row] for view in self.views.values())

    def token(self, rows: range) -> Token:
        merged: Token = {}
        for view in self.views.values():
            for row in rows:
                for partition, offset in view.tokens[row].items():
                    merged[partition] = max(offset, merged.get(partition, 0))
        return merged

    def request_values(self) -> dict[str, list[Any]]:
        """The columns to send. They include join keys, because nodes of earlier releases do not fill those in."""
        keys = self.selection.keys
        return {
            name: self.inputs[name]
            for name, of in self.selection.request.items()
            if name in self.inputs and (of.shape == "scalar" or name not in keys)
        } | self.overrides

    def spine_row(self, row: int) -> dict[str, Any]:
        for name, values in self.overrides.items():
            if values[row] != self.inputs[name][row]:
                differs = f"row {row}: the request value `{name}` differs from the join key of that name"
                raise InvalidRequest(f"{differs}, and a spine has one column for both; rename the request value")
        # Each view has its own entry, because the entities of a row are read at different offsets and times.
        tokens = {view.name: self._position(view.name, None, row) for view in self.selection.views}
        for view in self.selection.views:
            if view.hidden_joins:
                joined = f"the spine of `{view.name}` has the offsets of `{view.hidden_joins[0]}`"
                raise PermissionDenied(f"{joined}, which this client may not read; add that view to its grant")
            tokens |= {read: self._position(read, source, row) for read, source in view.sources.items()}
        return {name: values[row] for name, values in self.inputs.items()} | {
            "as_of": from_micros(self.as_of(row)).isoformat(),
            "control_index": self.control_index,
            "tokens": json.dumps(tokens, sort_keys=True),
        }

    def _position(self, read: str, source: Source | None, row: int) -> dict[str, Any]:
        """A joined view has no source."""
        served = self.views[read]
        offsets = {}
        if source:
            offsets[source.name] = {
                partition % _PARTITIONS_PER_SOURCE: offset
                for partition, offset in served.tokens[row].items()
                if partition // _PARTITIONS_PER_SOURCE == source.number
            }
        return {"as_of": from_micros(served.times[row]).isoformat(), "offsets": offsets}
