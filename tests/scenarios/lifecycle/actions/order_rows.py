"""Changes of orders. Each digit of `keys` is the id of one, so a repeated digit changes it twice within a segment."""

from ..orders.definitions import ORDERS
from ..orders.topic import append, changed, new_order, send
from .action import choice
from .order_changes import OrderAction

KEY_SETS = ("1", "123456", "123456", "1212", "345", "266")


def load(world, **flags):
    if world.model.definitions.order_views:
        world.deployment.note("featuregrid", "tables", "sync", ORDERS, *(f"--{it}" for it in flags))
        return world.despite_crash(lambda: world.deployment.call("SyncTable", table=ORDERS, **flags))


class WriteOrders(OrderAction):
    """Inserts orders, or changes a part of them."""

    weight = 3
    keys: str = choice(*KEY_SETS)
    what: str = choice("all", "all", "amount", "parties", "time", "status")

    def run_on(self, world, views):
        for key in self.keys:
            send(world, key, changed(world, world.orders.in_topic().get(key), self.what))
        load(world)


class SpoilOrders(WriteOrders):
    """They replace their previous versions, but count in no view or only in some. A record without a key follows."""

    weight = 1
    keys: str = choice("1", "23", "456")
    what: str = choice("no time", "future", "future", "no customer", "bad tip", "bad tip")

    def run_on(self, world, views):
        super().run_on(world, views)
        order = new_order(world)
        if append(world, None, order.payload(), may_be_refused=True):
            world.orders.keyless.append(order)


class DeleteOrders(OrderAction):
    """By `delete_if`, by a tombstone, or by both as Debezium does. The orders need not exist."""

    keys: str = choice(*KEY_SETS)
    by: str = choice("both", "delete_if", "tombstone")

    def run_on(self, world, views):
        for key in self.keys:
            for is_tombstone in {"both": (False, True), "delete_if": (False,), "tombstone": (True,)}[self.by]:
                send(world, key, None, is_tombstone)
        load(world)


class RepeatOrders(OrderAction):
    """A connector sends its `last` records again, or else a snapshot."""

    last: int = choice(None, None, 1, 8)

    def run_on(self, world, views):
        for key, order in world.orders.records[-self.last :] if self.last else world.orders.in_topic().items():
            send(world, key, order)
        load(world)


class CompareOrders(OrderAction):
    """A comparison finds no difference. With `keys`, it meets records that the loader may not have read yet."""

    flag: str = choice("compare", "accept")
    keys: str = choice("", "", "121")

    def run_on(self, world, views):
        load(world)
        for key in self.keys:
            send(world, key, new_order(world))
        if (summary := load(world, **{self.flag: True})) and not self.keys:
            is_equal = summary.last_load.changed == summary.last_load.deleted == 0
            world.expect(is_equal, "orders: comparison differs", summary)


class CompleteOrders(OrderAction):
    """A snapshot, and `tables sync --accept --complete`. The topic has lost no record, so no value or flag changes."""

    def needs(self):
        return [("tables sync", "--complete")]

    def run_on(self, world, views):
        RepeatOrders().run_on(world, views)
        load(world, accept=True, complete=True)
