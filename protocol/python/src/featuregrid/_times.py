"""Converts times and durations of the caller."""

import math
import re
from datetime import datetime, timedelta, timezone
from numbers import Integral, Real
from typing import TypeAlias

from ._diagnostics import warn
from .errors import InvalidRequest

Time: TypeAlias = datetime | str
Duration: TypeAlias = timedelta | float

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)


def to_micros(value: object, name: str) -> int:
    """Microseconds since 1970. As in the program, a whole number is milliseconds."""
    if isinstance(value, Integral) and not isinstance(value, bool):
        return int(value) * 1000
    time = _parse(value) if isinstance(value, str) else value
    if not isinstance(time, datetime):
        raise InvalidRequest(f"{value!r} is not a time; `{name}` needs a datetime or text like 2026-01-01T12:00:00Z")
    if time.utcoffset() is None:
        warn_no_zone(name)
        time = time.replace(tzinfo=timezone.utc)
    return (time - _EPOCH) // _MICROSECOND


def from_micros(micros: int) -> datetime:
    return _EPOCH + micros * _MICROSECOND


def to_seconds(value: object, name: str) -> float:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if not isinstance(seconds, Real) or not 0 <= float(seconds) < math.inf:
        raise InvalidRequest(f"`{name}` is {value!r}; use seconds or a timedelta, finite and not negative")
    return float(seconds)


def warn_no_zone(name: str) -> None:
    warn(f"`{name}` has no time zone and is read as UTC; add a zone, in pandas with `.dt.tz_localize(...)`")


def _parse(text: str) -> datetime | None:
    # Python 3.10 accepts neither `Z` nor fractions of any length.
    text = re.sub(r"\.\d+", lambda fraction: fraction[0].ljust(7, "0")[:7], text.upper().replace("Z", "+00:00"))
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        return None
