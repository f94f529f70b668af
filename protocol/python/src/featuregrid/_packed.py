"""A packed reply, whose values stay in their buffers until they are needed."""

import sys
from array import array
from collections.abc import Iterator
from functools import lru_cache
from typing import Any

from ._catalog import Selection
from ._columns import Column
from ._diagnostics import optional_import
from ._values import Status, scaled
from ._wire import Message
from ._wire_values import NO_VALUE, STATUSES, column_values, typed_ints, unsupported

_ABSENT, _INTS, _DECIMALS, _FLOATS, _BOOLS, _VECTORS, _OTHER = range(7)
_KNOWN_STATES = bytes(status | flags << 4 for status in STATUSES for flags in range(16))
_FLAGS = bytes(state >> 4 for state in range(256))
# Up to here, integers and powers of ten are doubles, so that their quotient is the nearest double.
_EXACT_INT_MAX = 2**53
_EXACT_SCALE_MAX = 22


class PackedReply:
    """Its methods return the columns of the selection, in their order."""

    def __init__(self, packed: Message, selection: Selection, rows: int) -> None:
        self._packed = packed
        self._selection = selection
        self._rows = rows
        self._features = _features(packed, selection)
        self._kinds, self._ints, self._floats = packed.kinds, packed.ints, packed.floats
        self._ranks, counts = _ranks(self._kinds)
        states, size = packed.states, len(self._kinds) * rows
        self._states = states * size if len(states) == 1 else states
        if unknown := states.translate(None, _KNOWN_STATES):
            raise unsupported(f"the unknown status {unknown[0] & 15}")
        expected = (size, 8 * rows * counts[_INTS], 8 * rows * counts[_FLOATS])
        if packed.entities != rows or (len(self._states), len(self._ints), len(self._floats)) != expected:
            raise unsupported(f"buffers of other sizes than those of {rows} rows")

    def values(self, exact: bool) -> Iterator[list[Any]]:
        packed, rows = self._packed, self._rows
        ints, floats = _numbers("q", self._ints), _numbers("d", self._floats)
        scales, bools, has_nulls = packed.scales, packed.bools, bool(packed.nulls)
        for feature, (name, of) in zip(self._features, self._selection.types.items(), strict=True):
            kind, rank = self._kinds[feature], self._ranks[feature]
            own = slice(rank * rows, (rank + 1) * rows)
            if kind == _FLOATS:
                values = floats[own]
            elif kind == _INTS:
                values = typed_ints(ints[own], of, exact)
            elif kind == _DECIMALS:
                values = scaled(ints[own], scales[feature], of, exact)
            elif kind == _BOOLS:
                values = list(map(bool, bools[own]))
            elif kind == _VECTORS:
                numbers = _numbers("f", packed.vectors[rank])
                values = [numbers[start : start + of.dimension] for start in range(0, len(numbers), of.dimension)]
            elif kind == _OTHER:
                values = column_values(Column(name, of, exact, []), packed.others[rank], rows)
            else:
                values = [None] * rows
            if has_nulls and max(states := self._states_of(feature)) >> 4 & NO_VALUE:
                values = [None if state >> 4 & NO_VALUE else it for it, state in zip(values, states, strict=True)]
            yield values

    def presence(self) -> Iterator[tuple[list[Status], list[int]]]:
        """The statuses and flags of each column. Equal ones share their lists."""
        known: dict[bytes, tuple[list[Status], list[int]]] = {}
        for states in map(self._states_of, self._features):
            if states not in known:
                known[states] = [STATUSES[state & 15] for state in states], list(states.translate(_FLAGS))
            yield known[states]

    def to_floats(self) -> Any:
        """A matrix of rows by features, with NaN for null. None if a number has too many digits for a double."""
        numpy, packed, rows = optional_import("numpy"), self._packed, self._rows
        kinds, scales = (numpy.frombuffer(it, "u1") for it in (self._kinds, packed.scales))
        is_int = (kinds == _INTS) | (kinds == _DECIMALS)
        ints = numpy.frombuffer(self._ints, "<i8").reshape(-1, rows).astype("f8")
        is_long = (abs(ints[scales[is_int] > 0]) >= _EXACT_INT_MAX).any() or scales.max() > _EXACT_SCALE_MAX
        if is_long or _OTHER in self._kinds:
            return None
        matrix = numpy.zeros((len(kinds), rows))
        matrix[is_int] = ints / numpy.array([float(10**scale) for scale in scales[is_int].tolist()])[:, None]
        matrix[kinds == _FLOATS] = numpy.frombuffer(self._floats, "<f8").reshape(-1, rows)
        matrix[kinds == _BOOLS] = numpy.frombuffer(packed.bools, "u1").reshape(-1, rows)
        if nulls := packed.nulls:
            bits = numpy.unpackbits(numpy.frombuffer(nulls, "u1"), count=matrix.size, bitorder="little")
            matrix[bits.view(bool).reshape(matrix.shape)] = numpy.nan
        widths = [of.dimension or 1 for of in self._selection.types.values()]
        matrix = matrix[numpy.repeat(self._features, widths)].T
        for feature, width, end in zip(self._features, widths, numpy.cumsum(widths).tolist(), strict=True):
            if self._kinds[feature] == _VECTORS:
                part = matrix[:, end - width : end]
                numbers = numpy.frombuffer(packed.vectors[self._ranks[feature]], "<f4").reshape(rows, width)
                numpy.copyto(part, numbers, where=~numpy.isnan(part))
        return matrix

    def _states_of(self, feature: int) -> bytes:
        states: bytes = self._states[feature * self._rows : (feature + 1) * self._rows]
        return states


def _features(packed: Message, selection: Selection) -> list[int]:
    """The index of each column among the features of the reply."""
    if packed.layout not in selection.layouts:
        found = {selection.names.get((it.view, it.feature)): at for at, it in enumerate(packed.columns)}
        for name, of in selection.types.items():
            if name not in found or packed.columns[found[name]].type.dimension != of.dimension:
                raise unsupported(f"no values of `{name}`")
        selection.layouts[packed.layout] = [found[name] for name in selection.columns]
    selection.known_layout = packed.layout
    return selection.layouts[packed.layout]


@lru_cache
def _ranks(kinds: bytes) -> tuple[list[int], list[int]]:
    """For each feature, how many precede it in its buffer; and the number of features by buffer."""
    ranks, counts = [], [0] * (_OTHER + 1)
    for kind in kinds:
        if kind > _OTHER:
            raise unsupported(f"the unknown kind of values {kind}")
        buffer = _INTS if kind == _DECIMALS else kind
        ranks.append(counts[buffer])
        counts[buffer] += 1
    return ranks, counts


def _numbers(code: str, buffer: bytes) -> list[Any]:
    numbers = array(code, buffer)
    if sys.byteorder == "big":
        numbers.byteswap()
    return numbers.tolist()
