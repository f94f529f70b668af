"""Converts times and durations of the caller."""

import math
import re
from datetime import datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from numbers import Real
from typing import TypeAlias
from zoneinfo import ZoneInfo

from ._diagnostics import warn
from .errors import InvalidRequest

Time: TypeAlias = datetime | str
Duration: TypeAlias = timedelta | float

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)
# Seconds, milliseconds and microseconds, each below the count at which it reaches the year 5138.
_NANOS_BY_SIZE = {10**11: 10**9, 10**14: 10**6, 10**17: 10**3}


def to_micros(value: object, name: str, zone: str | None = None) -> int:
    """Microseconds since 1970. As in the program, the unit of a number follows from its size."""
    if isinstance(value, Real) and not isinstance(value, bool) and math.isfinite(value):
        count = Decimal(str(value))
        nanos = next((nanos for limit, nanos in _NANOS_BY_SIZE.items() if abs(count) < limit), 1)
        return math.floor(count * nanos / 1000)
    time = _parse(value) if isinstance(value, str) else value
    if not isinstance(time, datetime):
        raise InvalidRequest(f"{value!r} is not a time; `{name}` needs a datetime or text like 2026-01-01T12:00:00Z")
    if time.utcoffset() is None:
        # The class of pandas refuses the times that a zone skips or repeats.
        time = datetime.combine(time.date(), time.time(), find_zone(zone, name))
    return (time - _EPOCH) // _MICROSECOND


def is_local_time(value: object) -> bool:
    """Whether `to_micros` needs a zone for the value."""
    time = _parse(value) if isinstance(value, str) else value
    return isinstance(time, datetime) and time.utcoffset() is None


def from_micros(micros: int) -> datetime:
    return _EPOCH + micros * _MICROSECOND


def to_seconds(value: object, name: str) -> float:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if not isinstance(seconds, Real) or not 0 <= float(seconds) < math.inf:
        raise InvalidRequest(f"`{name}` is {value!r}; use seconds or a timedelta, finite and not negative")
    return float(seconds)


def find_zone(zone: str | None, column: str) -> tzinfo:
    """That of a column whose times have none."""
    if zone is None:
        warn(
            f"`{column}` has no time zone and is read as UTC; add one to its values, or pass `zone` if the call has it"
        )
    try:
        return timezone.utc if zone in (None, "UTC") else ZoneInfo(str(zone))
    except (KeyError, ValueError):
        raise InvalidRequest(f'`zone` is {zone!r}; use "UTC" or an IANA name such as "Europe/Berlin"') from None


def _parse(text: str) -> datetime | None:
    # Python 3.10 accepts neither `Z` nor fractions of any length.
    text = re.sub(r"\.\d+", lambda fraction: fraction[0].ljust(7, "0")[:7], text.upper().replace("Z", "+00:00"))
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        return None
