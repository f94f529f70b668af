"""Changes of the source of orders and of its views. They are calls, which cost less than commands."""

import json
from dataclasses import replace

import grpc

from ..definitions import pick
from ..deployment import iso, until
from ..orders.checks import check_order_reads, order_checks
from ..orders.definitions import ORDERS
from ..orders.edits import VIEWS, edited
from ..orders.topic import insert, new_order, send
from ..world import Backfill, Fault, require, said
from .action import Action, choice
from .changes import VERBS
from .table_changes import cancelled_change

# What an action needs if its definitions have a `row_key`.
ROW_KEY = ("tables", "`row_key`")


def apply_orders(world, definitions, *flags, rebuild=()):
    """The only flag is --detach."""
    world.deployment.note("#", "apply", *flags, *(f"--rebuild {it}" for it in rebuild), definitions.order_views)
    request = {"definitions": world.text(definitions), "backfill": True, "rebuild": rebuild}
    try:
        reply = world.despite_crash(lambda: world.deployment.call("Apply", **request))
    except grpc.RpcError as error:
        raise Fault("apply of orders: refusal is not due", error.details()) from error
    if not reply.backfills:
        return world.activate(definitions)
    world.backfill = Backfill(reply.control_index, lambda: world.activate(definitions), is_import=False)
    if not flags:
        require(world.settle() == "switched", "backfill is cancelled", "without a cause")


def with_views(world, views):
    return replace(world.model.definitions, order_views=views)


def provide_topic(world, is_shared=True):
    """Before the source is added. A topic that is shared with an event source has orders for the first load."""
    world.deployment.create_topic(ORDERS)
    if is_shared and not world.orders.reads and not world.model.definitions.has_order_records:
        apply_orders(world, replace(world.model.definitions, has_order_records=True))
    insert(world, "4" if world.orders.records else "1231")


class OrderAction(Action):
    """It adds the source of orders if there is none."""

    concerns_views = False
    concerns_tables = False

    def needs(self):
        return [ROW_KEY]

    def run(self, world, *flags):
        # Another `apply` would cancel the backfill.
        if not world.backfill:
            AddOrders().run(world)
        self.run_on(world, world.model.definitions.order_views, *flags)

    def run_on(self, world, views):
        raise NotImplementedError


class AddOrders(OrderAction):
    views: int = choice(2, 1)
    is_shared: bool = choice(True, True, False)

    @classmethod
    def is_useful_after(cls, steps):
        last = [part for step in steps for part in step.parts() if isinstance(part, OrderAction)][-1:]
        return last in ([], [RemoveOrders(then="nothing")])

    def run(self, world, *flags):
        if not world.model.definitions.order_views:
            provide_topic(world, self.is_shared)
            world.counts[f"source of orders that is {'added again' if world.orders.reads else 'new'}"] += 1
            apply_orders(world, with_views(world, dict(list(VIEWS.items())[: self.views])), *flags)


class RemoveOrders(OrderAction):
    """An order is deleted while the source is gone. `then` that is added again, also after a cancelled attempt."""

    then: str = choice("add", "add", "cancel and add", "nothing")

    def run_on(self, world, views, *flags):
        # A source without any usable record could not be added again.
        insert(world, "5")
        # The model has the versions of only one source.
        if not world.await_recovery:
            for check in order_checks(world, with_history=True):
                check()
        apply_orders(world, with_views(world, {}))
        send(world, "2", None)
        if self.then == "cancel and add" and not world.await_recovery:
            CancelOrderChange().run(world)
        if self.then != "nothing":
            AddOrders().run(world, *flags)


class ChangeOrderViews(OrderAction):
    weight = 2
    verb: str = choice(*VERBS, "change", "remove", "rebuild")
    subject: str = choice("feature", "feature", "view")
    which: int = choice(*range(8))

    def run_on(self, world, views, *flags):
        if self.verb == "rebuild":
            return apply_orders(world, world.model.definitions, *flags, rebuild=[pick(views, self.which)])
        views, verb = edited(views, self.verb, self.subject, self.which)
        world.counts[f"order edit: {verb} a {self.subject}"] += 1
        apply_orders(world, with_views(world, views), *flags)


class CancelOrderChange(OrderAction):
    """Orders change during the backfill of their views, or of their new source. It is cancelled before its switch."""

    which: int = choice(0, 1, 2, 3)
    restarts: bool = choice(False, False, True)

    def run(self, world):
        def is_loaded():
            return any((it.name, it.state) == (ORDERS, "ready") for it in world.deployment.call("ListTables").tables)

        if not (served := world.model.definitions.order_views):
            provide_topic(world)
        views = edited(served, "change", "view", self.which)[0] if served else VIEWS
        with cancelled_change(world, with_views(world, views)) as restart:
            until("the orders are loaded", is_loaded)
            insert(world, "13")
            if self.restarts:
                restart()
            if served:
                check_order_reads(world)
        send(world, "3", None)


class RefusedForOrders(OrderAction):
    """What could make a retraction differ from its addition is refused with a reason, and changes nothing."""

    what: str = choice("--from-now", "row_key", "delete_if", "event_timestamp", "max_skew", "import", "replay", "push")

    def run_on(self, world, views):
        done = world.command(*self.arguments(world, views))
        require(done.returncode == 1, "orders: refusal is missing", said(done))
        reason = "row" if self.what in ("import", "replay", "push") else self.what
        require(reason in done.stderr, "orders: refusal has no reason", said(done))

    def arguments(self, world, views):
        write = world.deployment.write
        match self.what:
            case "replay":
                return "dlq", "replay", "--source", ORDERS
            case "import":
                file = write("export.jsonl", new_order(world).payload())
                return "import", ORDERS, file, "--until", iso(world.model.now)
            case "push":
                return "push", ORDERS, "--events", write("export.jsonl", new_order(world).payload())
            case "--from-now":
                definitions = with_views(world, edited(views, "change", "view", 0)[0])
                return "apply", write("definitions.yaml", world.text(definitions)), "--from-now"
        others = {"row_key": ["id", "merchant"], "delete_if": 'op == "u"', "event_timestamp": "paid", "max_skew": "1m"}
        document = json.loads(world.text())
        document["sources"][ORDERS][self.what] = others[self.what]
        return "apply", write("definitions.yaml", json.dumps(document))
