"""The content of a result, by column. `Row` and `Rows` present it."""

import json
from copy import copy
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from ._catalog import Selection, View
from ._columns import Column
from ._times import from_micros
from ._values import Status

Token: TypeAlias = dict[int, int]
"""The next offset of each partition."""

# The id of a partition is the number of its source times this, plus its own number.
_PARTITIONS_PER_SOURCE = 1 << 20


@dataclass
class ServedColumn(Column):
    statuses: list[Status] = field(default_factory=list)
    flags: list[int] = field(default_factory=list)


class Batch:
    def __init__(
        self, selection: Selection, size: int, inputs: dict[str, list[Any]], control_index: int, exact: bool
    ) -> None:
        self.selection = selection
        self.size = size
        self.inputs = inputs
        self.control_index = control_index
        self.columns = {
            name: ServedColumn(name, view.results[result], exact, [])
            for name, (view, result) in selection.columns.items()
        }
        self.times: dict[str, list[int]] = {view.name: [] for view in selection.views}
        self.newest_events: dict[str, list[int]] = {view.name: [] for view in selection.views}
        self.tokens: dict[str, list[Token]] = {view.name: [] for view in selection.views}

    def retain_views(self, names: set[str]) -> None:
        # Calls share their selections.
        self.selection = copy(self.selection)
        columns = self.selection.columns
        self.selection.columns = {
            name: (view, result) for name, (view, result) in columns.items() if view.name in names
        }
        self.selection.views = [view for view in self.selection.views if view.name in names]
        self.columns = {name: self.columns[name] for name in self.selection.columns}
        self.times = {name: self.times[name] for name in names}
        self.tokens = {name: self.tokens[name] for name in names}

    def as_of(self, row: int) -> int:
        return max(times[row] for times in self.times.values())

    def token(self, rows: range) -> Token:
        merged: Token = {}
        for tokens in self.tokens.values():
            for row in rows:
                for partition, offset in tokens[row].items():
                    merged[partition] = max(offset, merged.get(partition, 0))
        return merged

    def spine_row(self, row: int) -> dict[str, Any]:
        # Each view has its own entry, because the entities of a row are read at different offsets and times.
        tokens = {view.name: self._position(view, row) for view in self.selection.views}
        return {name: values[row] for name, values in self.inputs.items()} | {
            "as_of": from_micros(self.as_of(row)).isoformat(),
            "control_index": self.control_index,
            "tokens": json.dumps(tokens, sort_keys=True),
        }

    def _position(self, view: View, row: int) -> dict[str, Any]:
        offsets = {
            partition % _PARTITIONS_PER_SOURCE: offset
            for partition, offset in self.tokens[view.name][row].items()
            if partition // _PARTITIONS_PER_SOURCE == view.source.number
        }
        return {"as_of": from_micros(self.times[view.name][row]).isoformat(), "offsets": {view.source.name: offsets}}
