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


def types_by_name(entries: list[Message]) -> dict[str, ResultType]:
    types = {}
    for entry in entries:
        if entry.type.kind not in _ITEMS or entry.type.shape not in _SHAPES:
            raise UnsupportedNode(f"`{entry.name}` has an unknown type; install the package of the node's release")
        types[entry.name] = ResultType(_ITEMS[entry.type.kind], _SHAPES[entry.type.shape], entry.type.scale)
    return types
