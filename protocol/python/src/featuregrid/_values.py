"""Converts feature values to Python. Reads and training sets share these rules, so a model sees the same bits."""

import json
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, TypeAlias

from ._schema import ResultType
from .errors import InvalidRequest

Decimals: TypeAlias = Literal["float", "exact"]


class Status(str, Enum):
    """Why a feature has its value, or none. A status equals its name as text. See docs/reference/reads.md."""

    PRESENT = "PRESENT"
    NULL_VALUE = "NULL_VALUE"
    NOT_FOUND = "NOT_FOUND"
    OUT_OF_RANGE = "OUT_OF_RANGE"
    DEFAULTED = "DEFAULTED"
    OUTSIDE_MAX_AGE = "OUTSIDE_MAX_AGE"
    OVERFLOW = "OVERFLOW"

    def __str__(self) -> str:
        return self.name

    __repr__ = __str__


FLAG_BITS = {"rounded": 1, "inexact_input": 2, "partial_coverage": 4}
ALL_FLAGS = sum(FLAG_BITS.values())
"""Replies have a further bit, which marks nulls."""


def flag_names(bits: int) -> list[str]:
    return [name for name, bit in FLAG_BITS.items() if bits & bit]


def is_exact(decimals: Decimals) -> bool:
    if decimals not in ("float", "exact"):
        raise InvalidRequest(f'`decimals` is {decimals!r}; use "float" or "exact"')
    return decimals == "exact"


def number(digits: str, result: ResultType, exact: bool) -> int | float | Decimal:
    """Parsing digits returns the nearest double. The casts of Arrow and pandas round two times, and can miss it."""
    if result.item == "int":
        return int(digits)
    return Decimal(digits) if exact and result.item != "float" else float(digits)


def scaled(unscaled: list[int], scale: int, result: ResultType, exact: bool) -> list[Any]:
    """`number` for a column. The quotient of two Python integers is also the nearest double."""
    if exact or result.item == "int":
        return [number(f"{digits}e-{scale}" if scale else str(digits), result, exact) for digits in unscaled]
    divisor = 10**scale
    return [digits / divisor for digits in unscaled]


def from_json(text: str, result: ResultType, exact: bool) -> Any:
    if result.shape == "counts":
        return json.loads(text)

    def parse(digits: str) -> object:
        return number(digits, result, exact)

    return json.loads(text, parse_float=parse, parse_int=parse)
