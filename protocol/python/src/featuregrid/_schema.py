"""The types of features and request values, as nodes and the program describe them."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, TypeAlias

from ._wire import Message
from .errors import InvalidRequest, UnsupportedNode

Item: TypeAlias = Literal["int", "decimal", "float", "bool", "text", "timestamp"]
Shape: TypeAlias = Literal["scalar", "list", "counts"]

_ITEMS: dict[int, Item] = {1: "int", 2: "decimal", 3: "float", 4: "bool", 5: "text", 6: "timestamp"}
_SHAPES: dict[int, Shape] = {0: "scalar", 1: "list", 2: "counts"}
# Lists of one value up to this length are too short to split a read for.
_SHORT_LIST_ITEMS = 64
# That of a UUID. Assuming the longest texts would split most reads without need.
_USUAL_TEXT_BYTES = 36


@dataclass(frozen=True)
class ResultType:
    item: Item
    shape: Shape = "scalar"
    scale: int = 0
    dimension: int = 0
    """The length of a vector, which is a list of floats of 32 bits; 0 for other types."""
    max_length: int = 0
    """The greatest length of a list that is no vector; 0 for other types, and from a node of an earlier release."""
    sequence: str = ""
    """The sequence or the list of records of which it is a field."""

    def is_numeric(self) -> bool:
        """Whether it has a place in a matrix of floats."""
        return self.dimension > 0 or (self.shape == "scalar" and self.item not in ("text", "timestamp"))

    def matrix_width(self) -> int:
        """The number of its columns in a matrix."""
        return self.max_length or self.dimension or 1

    def reply_bytes(self) -> int:
        """About what a full vector or list takes of the limit of a reply."""
        if self.sequence or self.max_length > _SHORT_LIST_ITEMS:
            return self.max_length * (8 + _USUAL_TEXT_BYTES * (self.item == "text"))
        return 4 * self.dimension

    def check_length(self, name: str, length: int) -> None:
        if self.dimension and length != self.dimension:
            raise InvalidRequest(f"`{name}` has {length} numbers; pass {self.dimension}, as the definitions declare")
        if 0 < self.max_length < length:
            raise InvalidRequest(f"`{name}` has {length} items; the definitions allow at most {self.max_length}")


def sequences_of(types: Mapping[str, ResultType]) -> dict[str, list[str]]:
    """For each sequence or list of records, the names that belong to it."""
    sequences: dict[str, list[str]] = {}
    for name, of in types.items():
        if of.sequence:
            sequences.setdefault(of.sequence, []).append(name)
    return sequences


def types_by_name(entries: list[Message]) -> dict[str, ResultType]:
    types = {}
    for entry in entries:
        if entry.type.kind not in _ITEMS or entry.type.shape not in _SHAPES:
            raise UnsupportedNode(f"`{entry.name}` has an unknown type; install the package of the node's release")
        of = entry.type
        types[entry.name] = ResultType(
            _ITEMS[of.kind], _SHAPES[of.shape], of.scale, of.dimension, of.max_length, entry.sequence
        )
    return types
