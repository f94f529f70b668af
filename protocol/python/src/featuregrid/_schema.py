"""The types of features and request values, as nodes and the program describe them."""

from dataclasses import dataclass
from typing import Literal, TypeAlias

from ._wire import Message
from .errors import UnsupportedNode

Item: TypeAlias = Literal["int", "decimal", "float", "bool", "text", "timestamp"]
Shape: TypeAlias = Literal["scalar", "list", "counts"]

_ITEMS: dict[int, Item] = {1: "int", 2: "decimal", 3: "float", 4: "bool", 5: "text", 6: "timestamp"}
_SHAPES: dict[int, Shape] = {0: "scalar", 1: "list", 2: "counts"}


@dataclass(frozen=True)
class ResultType:
    item: Item
    shape: Shape = "scalar"
    scale: int = 0
    dimension: int = 0
    """The length of a vector, which is a list of floats of 32 bits; 0 for other types."""

    def is_numeric(self) -> bool:
        """Whether it has a place in a matrix of floats."""
        return self.dimension > 0 or (self.shape == "scalar" and self.item not in ("text", "timestamp"))


def types_by_name(entries: list[Message]) -> dict[str, ResultType]:
    types = {}
    for entry in entries:
        if entry.type.kind not in _ITEMS or entry.type.shape not in _SHAPES:
            raise UnsupportedNode(f"`{entry.name}` has an unknown type; install the package of the node's release")
        of = entry.type
        types[entry.name] = ResultType(_ITEMS[of.kind], _SHAPES[of.shape], of.scale, of.dimension)
    return types
