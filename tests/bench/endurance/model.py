"""Computes the expected feature values from what was produced. It shares no code with the program.

Times are microseconds since 1970. A feature is named OPERATOR_WINDOW, such as `sum_1h`.
"""

import bisect
import itertools
import time
from collections import defaultdict
from dataclasses import dataclass
from typing import NamedTuple

SECOND = 1_000_000
MINUTE, HOUR, DAY = 60 * SECOND, 3600 * SECOND, 86_400 * SECOND
# The length and the default hop of each window, from docs/reference/windows.md.
WINDOWS = {"1m": (MINUTE, SECOND), "5m": (5 * MINUTE, 5 * SECOND), "1h": (HOUR, MINUTE), "7d": (7 * DAY, 6 * HOUR)}
OPERATORS = {"count": len, "sum": sum, "max": lambda amounts: max(amounts, default=None)}
JOIN_KEYS = {"spend": "user_id", "sessions": "session_id", "categories": "category", "bought": "customer_id"}
TOPICS = {"spend": "payments", "sessions": "clicks", "categories": "payments"}
# A reply whose state is older than this counts as a failed read.
STALENESS_MAX = 60 * SECOND


def now() -> int:
    return time.time_ns() // 1000


class Event(NamedTuple):
    time: int
    amount: int
    partition: int
    offset: int


class Reply(NamedTuple):
    """The values of one entity, and everything that determines them."""

    view: str
    key: str
    values: dict[str, int | None]
    flagged: set[str]
    as_of: int
    offsets: dict[int, int]
    control_index: int


@dataclass(frozen=True)
class Change:
    """An operator's command that took effect after the control index `before`, and no later than `after`."""

    before: int
    after: int

    def possible_states(self, control_index: int) -> set[bool]:
        """Whether a reply with this control index may lack the change (False), or include it (True)."""
        return {control_index > self.before, control_index >= self.after}


def aggregate(feature: str, events: list[Event], as_of: int) -> int | None:
    operator, window = feature.split("_")
    start = 0
    if window != "lifetime":
        length, hop = WINDOWS[window]
        start = (as_of - length) // hop * hop
    return OPERATORS[operator]([event.amount for event in events if start <= event.time < as_of])


class Model:
    """One thread adds to it. Other threads may read, because it only appends to lists."""

    def __init__(self) -> None:
        # By view and key, in the order of their times.
        self.events: dict[tuple[str, str], list[Event]] = defaultdict(list)
        # By topic and partition, the time at which each offset was produced.
        self.produced: dict[tuple[str, int], list[int]] = defaultdict(list)
        # By customer, the time of each change with the totals of all orders after it.
        self.orders: dict[str, list[tuple[int, list[int]]]] = defaultdict(list)
        self.imports: list[tuple[Change, dict[str, list[Event]]]] = []
        self.erasures: dict[str, Change] = {}

    def candidates(self, reply: Reply) -> list[dict[str, int | None]]:
        """The values that the reply may have. There are several only around a change."""
        lists = self.order_states(reply) if reply.view == "bought" else self.event_states(reply)
        return [{name: aggregate(name, events, reply.as_of) for name in reply.values} for events in lists]

    def event_states(self, reply: Reply) -> list[list[Event]]:
        events = self.events.get((reply.view, reply.key), [])
        if reply.view == "categories":
            events = events[bisect.bisect_left(events, (reply.as_of - 6 * MINUTE,)) :]
        applied = [event for event in events if event.offset < reply.offsets.get(event.partition, 0)]
        if reply.view != "spend":
            return [applied]

        parts = [[applied]]
        for change, imported in self.imports:
            states = change.possible_states(reply.control_index)
            parts.append([imported.get(reply.key, []) if is_included else [] for is_included in states])
        states = [list(itertools.chain(*chosen)) for chosen in itertools.product(*parts)]

        # Erased users have no later events.
        erasure = self.erasures.get(reply.key)
        is_erased = erasure.possible_states(reply.control_index) if erasure else {False}
        return states * (False in is_erased) + [[]] * (True in is_erased)

    def order_states(self, reply: Reply) -> list[list[Event]]:
        """Replies name offsets of the loader's log instead of the topic's, so each recent version is allowed."""
        versions = [(0, []), *self.orders.get(reply.key, [])]
        first = bisect.bisect_left(versions, (reply.as_of - STALENESS_MAX,)) - 1
        # The node takes `as_of` before it reads the state.
        recent = [totals for changed, totals in versions[first:] if changed < reply.as_of + 5 * SECOND]
        return [[Event(0, total, 0, 0) for total in totals] for totals in recent]

    def staleness(self, reply: Reply) -> int:
        """The age of the oldest record that the reply's state lacks."""
        ages = [0]
        for (topic, partition), times in list(self.produced.items()):
            if topic == TOPICS.get(reply.view) and (offset := reply.offsets.get(partition, 0)) < len(times):
                ages.append(reply.as_of - times[offset])
        return max(ages)
