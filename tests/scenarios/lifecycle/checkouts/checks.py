"""Each lookup of each checkout has the value of the model, or a flag that is due."""

import json
from math import inf

from servers import json_lines

from ..checks import flags_of, train
from ..deployment import iso
from ..orders.definitions import ORDERS
from ..world import require, said
from .definitions import BY_CHECKOUT, CHECKOUTS, ORDER_TABLE, PRICED

KINDS = {"customer": "changing rows", "order": "a table from a topic"}


def compare(world, place, rows):
    """The rows are like those of a training set. Returns the unflagged values, by checkout and lookup."""
    checkouts, unflagged = world.checkouts, {}
    needs_repair = world.derived_summary(PRICED).needs_repair
    for checkout, row in zip(checkouts.sent, rows, strict=True):
        for name in checkouts.lookups:
            column, expected = f"{BY_CHECKOUT}__{name}", checkouts.expect(checkout, name, world.orders)
            value, flags = row["features"][column], flags_of(row, column)
            details = f"the lookup is {value} {flags} for {checkout}, and the model has {expected}"
            if flags:
                is_due = flags == ["inexact_input"] and (needs_repair or expected.is_flag_allowed)
                require(is_due, f"{name} lookup {place}: flag is not due", details)
            else:
                require(expected.value is not None, f"{name} lookup {place}: flag is missing", details)
                require(value == expected.value, f"{name} lookup {place}: wrong value", details)
                unflagged[checkout, name] = value
    return unflagged


def spine_of(world):
    as_of = iso(max(checkout.time for checkout in world.checkouts.sent) + 0.001)
    return [{"checkout": checkout.id, "as_of": as_of} for checkout in world.checkouts.sent]


def check_checkouts(world, with_training):
    """Returns the unflagged values that are served."""
    checkouts, deployment = world.checkouts, world.deployment
    if not (checkouts.lookups and checkouts.sent):
        return {}

    keys = [{"checkout": checkout.id} for checkout in checkouts.sent]
    rows = deployment.client.get(BY_CHECKOUT, keys, full_names=True, at_least=checkouts.token)
    served = compare(world, "in a read", [{"features": row, "flags": row.flags} for row in rows])
    for _, name in checkouts.live - served.keys():
        world.counts[f"lookup of {KINDS[name]}: flagged by the loader"] += 1
    checkouts.live &= served.keys()

    if with_training:
        deployment.write_history()
        trained = compare(world, "as happened", train(world, "as-happened", spine_of(world), [BY_CHECKOUT])[0])
        require(
            trained.keys() >= served.keys(), "checkouts as happened: flag that was not served", served.keys() - trained
        )
    return served


def log_file(world, records):
    """Each record has a key, a payload and a log timestamp."""
    lines = (
        json.dumps({"offset": offset, "key": key, "payload": text, "log_timestamp": iso(time)}) + "\n"
        for offset, (key, text, time) in enumerate(records)
    )
    return world.deployment.write("records.jsonl", "".join(lines))


def evaluate(world, events):
    deployment = world.deployment
    file = deployment.write("definitions.yaml", world.text())
    spine = deployment.write("spine.jsonl", "".join(json.dumps(row) + "\n" for row in spine_of(world)))
    inputs = [word for it in events for word in ("--events", it)]
    done = deployment.offline("eval", file, *inputs, "--spine", spine, "--features", BY_CHECKOUT, "--full-names")
    require(done.returncode == 0, "eval: fails", said(done))
    return json_lines(done.stdout)


def check_checkout_files(world, served):
    """`eval` and a training set compute the served lookups from copies of the topics."""
    checkouts, orders = world.checkouts, world.orders
    of_orders = log_file(world, ((key, *sent) for (key, _), sent in zip(orders.records, orders.sent, strict=True)))
    of_checkouts = log_file(world, ((it.order, it.payload(), it.arrival) for it in checkouts.sent))
    sources = {"customer": ORDERS, "order": ORDER_TABLE}
    events = [f"{CHECKOUTS}={of_checkouts}", *(f"{sources[name]}={of_orders}" for name in checkouts.lookups)]

    trained, _ = train(world, "as-happened", spine_of(world), [BY_CHECKOUT], events)
    for place, rows in {"a training set from files": trained, "eval": evaluate(world, events)}.items():
        by_checkout = dict(zip(checkouts.sent, rows, strict=True))
        for (checkout, name), value in served.items():
            row, column = by_checkout[checkout], f"{BY_CHECKOUT}__{name}"
            found = row["features"][column], flags_of(row, column)
            details = f"it is {found} for {checkout}, and is served as {value}"
            require(found == (value, []), f"{name} lookup in {place}: other value", details)
            world.counts[f"lookup of {KINDS[name]}: equal in {place}"] += 1


def check_checkout_refill(world, refill):
    """The function `refill` changes no unflagged value. The counts tell which cases that has covered."""
    checkouts = world.checkouts
    before, live = check_checkouts(world, with_training=False), checkouts.live
    summary = world.derived_summary(PRICED)
    world.counts.update(
        {f"checkout lookup with the mark {it}": getattr(summary, it) for it in ("later", "rounded", "unfilled")}
    )
    refill()
    after = check_checkouts(world, with_training=True)
    if after:
        check_checkout_files(world, after)

    for (checkout, name), value in before.items():
        refilled = after.get((checkout, name), "flagged")
        require(refilled == value, f"{name} lookup: refill changes it", f"from {value} to {refilled} for {checkout}")
        is_outdated = checkouts.expect(checkout, name, world.orders, cutoff=inf).value != value
        cases = {
            "": True,
            ", from the loader": (checkout, name) in live,
            ", from the loader, of rows that changed later": (checkout, name) in live and is_outdated,
            ", of rows that changed later": is_outdated,
            ", of an event that is later than the slack": checkout.is_late,
        }
        world.counts.update(f"lookup of {KINDS[name]}: equal after the refill{it}" for it in cases if cases[it])
    for checkout in checkouts.sent:
        for name in checkouts.lookups:
            world.counts[f"lookup of {KINDS[name]}: flagged before the refill"] += (checkout, name) not in before
