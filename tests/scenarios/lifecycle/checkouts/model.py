"""The value of each lookup of each checkout. It depends only on the records of the topics and their times.

So the model does not know whether the loader, a fill or a repair has computed a value. No record is dated before it is
sent, so the exception for records that arrive after a lookup with an earlier date never applies.
"""

import json
from dataclasses import dataclass, field, replace

from ..deployment import iso
from ..orders.definitions import SLACK_SECONDS
from .definitions import lookups_in_force


@dataclass(frozen=True)
class Checkout:
    """No record of an order is between the log timestamp of the checkout and `arrival`."""

    id: str
    customer: str
    order: str
    time: float
    arrival: float | None = None
    # Whether the table had been removed at the arrival. The lookup `order` may then be flagged for ever.
    is_table_removed: bool = False

    def payload(self):
        return json.dumps({"checkout": self.id, "customer": self.customer, "order": self.order, "at": iso(self.time)})

    @property
    def is_late(self):
        return self.arrival - self.time > SLACK_SECONDS


@dataclass(frozen=True)
class Expected:
    """`value` is None if the flag is due."""

    value: int | None
    is_flag_allowed: bool = False


def customer_amount(checkout, view, orders, cutoff):
    """The window at the time of the checkout, over the rows at `cutoff`. There are none before the first load."""
    if not (versions := [rows for rows in orders.versions if rows.time <= cutoff]):
        return Expected(None, is_flag_allowed=True)
    return Expected(replace(versions[-1], time=checkout.time).value(view, checkout.customer, view.features["amount"]))


def order_amount(checkout, orders, cutoff):
    order = orders.in_topic(cutoff).get(checkout.order)
    return Expected(order.amount if order else 0, is_flag_allowed=checkout.is_table_removed)


@dataclass
class Checkouts:
    sent: list = field(default_factory=list)
    # A read with this token includes all that were sent.
    token: dict = field(default_factory=dict)
    # Those in force, by name.
    lookups: dict = field(default_factory=dict)
    had_table: bool = False
    # The pairs of a checkout and the name of a lookup whose value the loader has found, and no flag has doubted.
    live: set = field(default_factory=set)

    def apply(self, definitions):
        before, self.lookups = self.lookups, lookups_in_force(definitions)
        self.had_table |= "order" in self.lookups
        self.note_fill(name for name in before if before[name] != self.lookups.get(name))

    def note_fill(self, names):
        names = set(names)
        self.live = {(checkout, name) for checkout, name in self.live if name not in names}

    def add(self, checkout, arrival):
        is_table_removed = self.had_table and "order" not in self.lookups
        self.sent.append(replace(checkout, arrival=arrival, is_table_removed=is_table_removed))
        return self.sent[-1]

    def expect(self, checkout, name, orders, cutoff=None):
        """With `cutoff`, the result is that of a wrong lookup, which has seen the records up to then."""
        if name == "order":
            return order_amount(checkout, orders, cutoff or checkout.arrival)
        cutoff = cutoff or (checkout.time if checkout.is_late else checkout.arrival)
        return customer_amount(checkout, self.lookups[name], orders, cutoff)
