"""Appends records to the topic of the orders, and to the model."""

import json
from dataclasses import replace
from time import sleep

from python_package import import_package

from ..definitions import DAY, HOUR, MINUTE
from ..world import require
from .definitions import ORDERS, PARTIES, RECORDS
from .model import Order

# The last one is ahead of the clock, within `max_skew`.
AGES = (MINUTE, 3 * HOUR, 2 * DAY, 20 * MINUTE, 20 * DAY, 400 * DAY, -2 * MINUTE)
# Far from every noon, so that it does not matter when within a step the order is loaded.
FUTURE_SECONDS = 12 * HOUR
DELETION = json.dumps({"op": "d"})
# What Debezium sends for a large value that an update has not changed.
TOAST_PLACEHOLDER = "__debezium_unavailable_value"
# The timestamps of records are whole milliseconds.
TICK_SECONDS = 0.002


def new_order(world):
    number = world.model.next_number()
    parties = PARTIES["customer"][number % 3], PARTIES["merchant"][number // 2 % 3]
    ages = AGES if world.orders.are_some_ahead else AGES[:-1]
    time = int(world.deployment.now()) - ages[number % len(ages)]
    return Order(*parties, amount=10 + number * 137 % 890, tip=number, time=time)


def changed(world, order, what):
    """An order that does not exist is inserted."""
    new = new_order(world)
    order = order or new
    cells = {
        "all": vars(new),
        "amount": {"amount": new.amount, "tip": new.tip},
        "parties": {"customer": new.customer, "merchant": new.merchant},
        "time": {"time": new.time},
        "status": {"status": "cancelled" if order.status == "open" else "open"},
        "no time": {"time": None},
        "future": {"time": int(world.deployment.now()) + FUTURE_SECONDS},
        "no customer": {"customer": None},
        "bad tip": {"tip": "NA"},
    }
    return replace(order, **cells[what])


def append(world, key, text, may_be_refused):
    """Returns whether any source has taken the record. Without a text, it is a tombstone if that is possible."""
    definitions = world.model.definitions
    if definitions.order_views:
        try:
            world.push_row(ORDERS, key, text)
            return True
        except import_package().InvalidRequest as error:
            require(may_be_refused, "push of an order: refusal is not due", error)
    if definitions.has_order_records:
        world.push_row(RECORDS, key, text or DELETION)
    return definitions.has_order_records


def send(world, key, order, is_tombstone=False, text=None):
    """None deletes the order. The model's time of the version is before the timestamp of any later record."""
    text = text or (order.payload() if order else None if is_tombstone else DELETION)
    is_flawed = bool(order) and not order.is_flawless(world.deployment.now())
    sleep(TICK_SECONDS)
    if append(world, key, text, may_be_refused=is_flawed):
        world.orders.append(key, order, text, world.deployment.now())
        world.counts[f"order that is {'flawed' if is_flawed else 'written' if order else 'deleted'}"] += 1


def send_without_amount(world, key, order):
    """The amount is unchanged, so the record has a placeholder instead. That needs a previous version that was loaded."""
    orders, now = world.orders, world.deployment.now()
    previous = orders.in_topic().get(key)
    if not previous or not previous.is_flawless(now) or key in orders.undated:
        return send(world, key, order)
    world.counts["order with a TOAST placeholder"] += 1
    send(world, key, order, text=replace(order, amount=TOAST_PLACEHOLDER).payload())


def insert(world, keys):
    for key in keys:
        send(world, key, new_order(world))
