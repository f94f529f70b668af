"""Checkouts, changes of orders around them, and changes of their lookups."""

from dataclasses import replace
from time import sleep

from ..checkouts.definitions import CHECKOUTS, CUSTOMER_VIEW, ORDER_TABLE, PRICED, WAIT_SECONDS, CheckoutLookups
from ..checkouts.model import Checkout
from ..definitions import HOUR
from ..deployment import PATIENCE_SECONDS, REPAIR
from ..orders.definitions import PARTIES, SLACK_SECONDS, OrderView
from ..orders.edits import OrderFeature
from ..orders.topic import TICK_SECONDS, changed, new_order, send, send_without_amount
from .action import choice
from .changes import apply
from .order_changes import AddOrders, OrderAction

# Each has two forms, between which a change switches.
LOOKUPS = {
    "customer": tuple(OrderView("customer", {"amount": OrderFeature("sum", window, 0)}) for window in ("30d", "24h")),
    "order": (("amount",), ("amount", "status")),
}


def apply_checkouts(world, checkouts, *flags):
    world.deployment.note("#", checkouts)
    apply(world, replace(world.model.definitions, checkouts=checkouts), *flags)


def event_time(world, key, age):
    """No record of an order is being appended at that time, so the model knows which rows were current."""
    now, versions = world.deployment.now(), world.orders.versions
    if age == "hours":
        return now - 3 * HOUR
    if age == "now" or not versions:
        return now

    order = versions[-1].orders.get(key)
    time = max((rows.time for rows in versions if rows.orders.get(key) != order), default=versions[0].time)
    # Otherwise the duration of the push would decide whether the checkout is later than the slack.
    return now if SLACK_SECONDS - 2 * PATIENCE_SECONDS < now - time <= SLACK_SECONDS else time


def check_out(world, key, age="now"):
    """Sends a checkout of the order with this id, which need not exist."""
    deployment, checkouts = world.deployment, world.checkouts
    order = world.orders.in_topic().get(key)
    customer = order and order.customer or PARTIES["customer"][0]
    checkout = Checkout(f"o{world.model.next_number()}", customer, key, event_time(world, key, age))
    text = checkout.payload()

    deployment.note("featuregrid", "push", CHECKOUTS, text, "--key", key)
    done = world.despite_crash(lambda: deployment.client.push(CHECKOUTS, text.encode(), key=key))
    checkouts.token |= done.token
    checkout = checkouts.add(checkout, deployment.now())
    world.counts[f"checkout that {'finds' if order else 'misses'} its order"] += 1

    # A fill or a repair may replace the values of the loader before they are read.
    if not world.backfill and deployment.settings[REPAIR] == "off":
        checkouts.live |= {(checkout, name) for name in checkouts.lookups}

    # Whether a later record of the order is in time for the second read must not depend on the speed of the machine.
    if world.model.definitions.checkouts.waits and not order:
        sleep(WAIT_SECONDS + TICK_SECONDS)
        world.despite_crash(lambda: deployment.call("GetDigest", at_log_end=True))


def change_order(world, key, what):
    order = world.orders.in_topic().get(key)
    if what in ("delete_if", "tombstone"):
        send(world, key, None, is_tombstone=what == "tombstone")
    elif what == "TOAST":
        send_without_amount(world, key, changed(world, order, "parties"))
    else:
        send(world, key, changed(world, order, what))


class AddCheckouts(OrderAction):
    """Adds their source with both lookups, or without that of the table."""

    has_table: bool = choice(True, False)
    waits: bool = choice(False, True)
    # Orders that are dated ahead of the clock cause marks, and so hide the values that the loader finds.
    are_orders_ahead: bool = choice(False, True)

    def prepare(self, world):
        world.orders.are_some_ahead = self.are_orders_ahead

    def run_on(self, world, views):
        if not (world.model.definitions.checkouts or world.backfill):
            world.deployment.create_topic(CHECKOUTS)
            order = LOOKUPS["order"][0] if self.has_table else None
            apply_checkouts(world, CheckoutLookups(LOOKUPS["customer"][0], order, self.waits))


class CheckoutAction(OrderAction):
    """It adds the sources of orders and checkouts if they are absent."""

    def run(self, world, *flags):
        if not world.backfill:
            AddOrders().run(world)
            AddCheckouts().run(world)
        if world.model.definitions.checkouts:
            self.run_on(world, world.model.definitions.checkouts, *flags)


class CheckOut(CheckoutAction):
    """A checkout for each digit of `keys`. Its order changes right `before` it, and right `after` it."""

    weight = 5
    keys: str = choice("1", "123", "123", "456", "1212")
    age: str = choice("now", "now", "now", "before the last update", "before the last update", "hours")
    before: str = choice(None, None, "all", "all", "amount", "TOAST", "tombstone")
    after: str = choice("amount", "amount", "all", "status", "parties", "TOAST", "delete_if", "tombstone", None)

    def run_on(self, world, checkouts):
        for key in self.keys:
            if self.before:
                change_order(world, key, self.before)
            check_out(world, key, self.age)
            if self.after:
                change_order(world, key, self.after)


class CheckoutBurst(CheckoutAction):
    """Rounds of checkouts and updates of one order. 70 are more than an entity has raw rows, or a table versions."""

    weight = 2
    shape: tuple = choice((10, 1, 1), (10, 1, 1), (4, 5, 2), (1, 2, 70), (70, 1, 1))
    key: str = choice("1", "2")

    def run_on(self, world, checkouts):
        rounds, events, updates = self.shape
        # A minute ago is in every window.
        send(world, self.key, replace(new_order(world), time=int(world.deployment.now()) - 60))
        for _ in range(rounds):
            for _ in range(events):
                check_out(world, self.key)
            for _ in range(updates):
                change_order(world, self.key, "amount")


class SetCheckoutLookup(CheckoutAction):
    """Adds a lookup with its view or table, or gives these their other form."""

    name: str = choice(*LOOKUPS)

    def run_on(self, world, checkouts, *flags):
        form = next(it for it in LOOKUPS[self.name] if it != getattr(checkouts, self.name))
        apply_checkouts(world, replace(checkouts, **{self.name: form}), *flags)


class RemoveCheckoutLookup(CheckoutAction):
    """A checkout arrives while a lookup and its view or table are absent. Then they are added again."""

    name: str = choice(*LOOKUPS)

    def run_on(self, world, checkouts, *flags):
        apply_checkouts(world, replace(checkouts, **{self.name: None}))
        CheckOut(before="all").run(world)
        apply_checkouts(world, checkouts, *flags)


class RefillCheckouts(CheckoutAction):
    """With the name of a lookup in `rebuilt`, a rebuild of its view or table causes the fill."""

    rebuilt: str = choice(None, None, *LOOKUPS)

    def run_on(self, world, checkouts, *flags):
        if self.rebuilt in world.checkouts.lookups:
            world.checkouts.note_fill([self.rebuilt])
            view = {"customer": CUSTOMER_VIEW, "order": ORDER_TABLE}[self.rebuilt]
            apply_checkouts(world, checkouts, "--rebuild", view, *flags)
        else:
            refill_checkouts(world, *flags)


def refill_checkouts(world, *flags):
    world.checkouts.note_fill(LOOKUPS)
    apply(world, world.model.definitions, "--refill", PRICED, *flags)
