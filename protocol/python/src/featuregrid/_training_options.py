"""What training sets on one machine and on Spark do with their common options."""

import math
import time
from collections import Counter
from collections.abc import Iterable
from decimal import Decimal
from numbers import Real
from typing import Any

from ._catalog import Features, Requested, requested
from ._definition_set import DefinitionSet, of_cluster
from ._diagnostics import log
from ._program import flags
from ._times import Duration, to_seconds
from .client import Client
from .definitions import Definitions
from .errors import Error, InvalidRequest

# After this long, the program takes over the waiting. It knows which sources the spine needs.
_WRITE_HISTORY_SECONDS = 30


def program_flags(known: str | None, incomplete: str, lists: str, **others: object) -> list[str]:
    if known not in (None, "as-known", "as-happened"):
        raise InvalidRequest(f'`known` is {known!r}; use "as-known" or "as-happened"')
    if incomplete not in ("refuse", "allow"):
        raise InvalidRequest(f'`incomplete` is {incomplete!r}; use "refuse" or "allow"')
    if lists not in ("json", "native"):
        raise InvalidRequest(f'`lists` is {lists!r}; use "json" or "native"')
    others["lists"] = lists == "native" and lists
    return flags(known=known, incomplete=incomplete, full_names=True, report="json", end_with_stdin=True, **others)


def wanted_features(features: Features | None, service: str | None) -> Requested | None:
    """None stands for all views whose join keys the spine has."""
    return features if service is None else requested(features, service)


def served_version(client: Client, rows_by_index: Iterable[tuple[Any, int]]) -> DefinitionSet | None:
    """The definitions that served most rows."""
    by_text: Counter[str] = Counter()
    for index, rows in rows_by_index:
        is_index = isinstance(index, Real | Decimal) and 0 <= float(index) < 2**63
        if is_index and (text := client._version(int(float(index)))):
            by_text[text] += rows
    return of_cluster(repr(client), by_text.most_common(1)[0][0]) if by_text else None


def begin_waiting(definitions: Definitions, events: Any, wait: Duration | None) -> float:
    """Asks the cluster of a client to write its history, and returns the seconds that are left of `wait`."""
    seconds = 0 if wait is None else to_seconds(wait, "wait")
    if not (seconds and isinstance(definitions, Client) and isinstance(events, str) and "://" in events):
        return seconds
    begin = time.monotonic()
    try:
        definitions._write_history(min(seconds, _WRITE_HISTORY_SECONDS))
    except Error as error:
        # This only means that the history is written at the usual time.
        log.info("the event history was not written on request: %s", error)
    return seconds - (time.monotonic() - begin)


def wait_flags(seconds: float) -> list[str]:
    return flags(wait=seconds > 0 and f"{math.ceil(seconds * 1000)}ms")
