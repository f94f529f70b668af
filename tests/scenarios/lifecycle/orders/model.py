"""The current orders at each time. A value is always computed from all of them, so the model retracts nothing.

Times are those of the nodes' clock, because it dates the versions.
"""

import json
from dataclasses import asdict, dataclass, field, replace
from math import inf

from ..definitions import NEVER
from ..deployment import iso
from .definitions import MAX_SKEW_SECONDS


@dataclass(frozen=True)
class Order:
    customer: str | None
    merchant: str
    amount: int
    tip: int | str
    time: int | None
    status: str = "open"

    def payload(self):
        cells = asdict(self)
        time = cells.pop("time")
        return json.dumps(cells | {"op": "u", "at": time and iso(time)})

    def is_dated_for(self, load_time):
        return self.time is not None and self.time <= load_time + MAX_SKEW_SECONDS

    def is_flawless(self, load_time):
        return self.is_dated_for(load_time) and self.customer and isinstance(self.tip, int)

    def belongs_to(self, join_key, party):
        return getattr(self, join_key) == party

    def counts_in(self, view, party):
        is_rejected = any(isinstance(getattr(self, it.field), str) for it in view.features.values())
        is_skipped = view.skips_cancelled and self.status == "cancelled"
        return self.belongs_to(view.entity, party) and not is_rejected and not is_skipped


@dataclass(frozen=True)
class CurrentRows:
    """The orders at one time by their ids, without those that had no usable time when they were loaded."""

    time: float
    orders: dict

    def of(self, view, party):
        return {key: it for key, it in self.orders.items() if it.counts_in(view, party) and it.time < self.time}

    def counted(self, view, party, feature):
        start = feature.start(self.time)
        return {key: it for key, it in self.of(view, party).items() if it.time >= start and it.amount > feature.above}

    def value(self, view, party, feature):
        """None stands for NOT_FOUND."""
        if view.has_lifetime and not self.of(view, party):
            return None
        return feature.value([getattr(it, feature.field) for it in self.counted(view, party, feature).values()])


@dataclass(frozen=True)
class OrderRead:
    """The rows that a read has seen, and the offsets of its token."""

    rows: CurrentRows
    offsets: dict


@dataclass
class Orders:
    # The id and the order of each record of the topic. None is a deletion.
    records: list = field(default_factory=list)
    # The payload of each record as it was sent, and a time between its timestamp and that of the next record.
    sent: list = field(default_factory=list)
    # The orders of the records without an id. They count nowhere, but are stored.
    keyless: list = field(default_factory=list)
    # The rows after the first load and after each later record. It is empty while there is no source.
    versions: list = field(default_factory=list)
    reads: list = field(default_factory=list)
    # By their ids, the orders that had no usable time when they were loaded.
    undated: dict = field(default_factory=dict)
    # The newest time of any order that may have counted. A read that is not after it may be rounded.
    newest: float = NEVER
    # Whether some new orders are dated ahead of the clock, within `max_skew`.
    are_some_ahead: bool = True

    def in_topic(self, until=inf):
        records = (record for record, (_, time) in zip(self.records, self.sent, strict=True) if time <= until)
        return {key: order for key, order in dict(records).items() if order}

    def stored(self):
        return [order for _, order in self.records if order] + self.keyless

    def current(self, time):
        return CurrentRows(time, self.versions[-1].orders)

    def append(self, key, order, text, now):
        self.records.append((key, order))
        self.sent.append((text, now))
        if self.versions:
            self.load(self.versions[-1].orders | {key: order}, now)
        elif order and order.is_dated_for(now):
            # A source that is being added may load it before its next version.
            self.newest = max(self.newest, order.time)

    def apply(self, views, now):
        """An order that was in the future needs a change, even if its source is removed and added again."""
        if not views:
            self.versions = []
        elif not self.versions:
            self.load({key: it for key, it in self.in_topic().items() if it != self.undated.get(key)}, now)

    def erase(self, join_key, party):
        """Each order of the party becomes a deletion, also in the past. So other parties lose it at once."""

        def left(order):
            return None if order and order.belongs_to(join_key, party) else order

        def without(rows):
            return replace(rows, orders={key: order for key, order in rows.orders.items() if left(order)})

        self.records = [(key, left(order)) for key, order in self.records]
        self.keyless = list(filter(left, self.keyless))
        self.versions = list(map(without, self.versions))
        self.reads = [replace(read, rows=without(read.rows)) for read in self.reads]

    def load(self, orders, now):
        dated = {key: order for key, order in orders.items() if order and order.is_dated_for(now)}
        self.undated = {key: it for key, it in (self.undated | orders).items() if it and key not in dated}
        self.versions.append(CurrentRows(now, dated))
        self.newest = max([self.newest, *(it.time for it in dated.values())])
