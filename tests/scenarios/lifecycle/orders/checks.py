"""The views of orders have the values of the current rows: in reads, in `explain` and in training sets."""

import itertools
import json
from datetime import UTC, datetime

from ..checks import MICROS, train
from ..definitions import pick
from ..deployment import iso
from ..world import require
from .definitions import ORDERS, PARTIES
from .model import OrderRead

UNMATCHED = "featuregrid_retractions_unmatched_total"
ASKED = [dict(zip(PARTIES, values, strict=True)) for values in zip(*PARTIES.values(), strict=True)]


def compare(place, name, view, keys, rows, found):
    """`found` is like a row of a training set."""
    party = keys[view.entity]
    for feature_name, feature in view.features.items():
        column, expected = f"{name}__{feature_name}", rows.value(view, party, feature)
        value, status = found["features"][column], found["status"].get(column, "PRESENT")
        flags = found.get("flags", {}).get(column, [])
        details = f"{column} of {party} at {iso(rows.time)} is {value} {status} {flags}, and the model has {expected}"
        require(value == expected, f"{place}: wrong value", details)
        require(status == ("NOT_FOUND" if expected is None else "PRESENT"), f"{place}: other status", details)
        require(not flags, f"{place}: flag is not due", details)


def check_order_reads(world):
    """One read of all features of all parties. Its token is kept for later checks."""
    deployment, orders, views = world.deployment, world.orders, world.model.definitions.order_views
    deployment.call("SyncTable", table=ORDERS)
    as_of = datetime.fromtimestamp(orders.newest + 1, UTC) if orders.newest >= deployment.now() else None
    replies = deployment.client.get(list(views), ASKED, full_names=True, as_of=as_of)
    for keys, reply, spine in zip(ASKED, replies, replies.spine(), strict=True):
        found = {"features": reply, "flags": reply.flags, "status": {it: reply.status[it].name for it in reply}}
        for name, token in json.loads(spine["tokens"]).items():
            rows = orders.current(datetime.fromisoformat(token["as_of"]).timestamp())
            compare("order read", name, views[name], keys, rows, found)
    orders.reads.append(OrderRead(rows, token["offsets"]))


def check_retractions(world):
    """The counter begins again with each process, so every step needs this."""
    for node in world.deployment.nodes:
        series = [line for line in node.http("/metrics")[1].splitlines() if line.startswith(UNMATCHED)]
        require({float(line.split()[-1]) for line in series} == {0}, "unmatched retractions", series)


def check_order_explain(world):
    """It lists the current rows behind one value of the last read."""
    views, reads = world.model.definitions.order_views, world.orders.reads
    cases = [(name, *it) for name in views for it in itertools.product(views[name].features, range(len(ASKED)))]
    name, feature, asked = pick(cases, len(reads) * 7919)
    view, rows = views[name], reads[-1].rows
    party = ASKED[asked][view.entity]
    options = {"keys": {view.entity: party}, "as_of_micros": round(rows.time * MICROS), "events": True, "scan": 0}
    found = world.deployment.call("Explain", view=name, feature=feature, **options)
    counted = sorted((*it.row_key, it.event_micros // MICROS) for it in found.events if it.outcome == "counted")
    expected = sorted((key, it.time) for key, it in rows.counted(view, party, view.features[feature]).items())
    subject = f"explain {name}:{feature} {view.entity}={party} --as-of {iso(rows.time)} --events"
    require(counted == expected, "order explain: other rows", f"{subject} counts {counted}, and the model {expected}")
    require(found.check.verdict == "equal", "order explain: not equal", f"{subject}: {found.check}")


def check_training(world, known, cases):
    """Each case has the expected rows, and further columns of the spine."""
    views, asked = world.model.definitions.order_views, list(itertools.product(cases, ASKED))
    spine = [keys | {"as_of": iso(rows.time)} | columns for (rows, columns), keys in asked]
    for ((rows, _), keys), found in zip(asked, train(world, known, spine, views)[0], strict=True):
        for name, view in views.items():
            compare(f"orders {known}", name, view, keys, rows, found)


def check_orders_as_happened(world):
    """At the time of each version."""
    if world.orders.versions:
        check_training(world, "as-happened", [(rows, {}) for rows in world.orders.versions])


def check_order_tokens(world):
    """With the token of each read so far, the present views have the rows of that read."""

    def tokens(read):
        token = {"as_of": iso(read.rows.time), "offsets": read.offsets}
        return {"tokens": dict.fromkeys(world.model.definitions.order_views, token)}

    check_training(world, "as-known", [(read.rows, tokens(read)) for read in world.orders.reads])


def order_checks(world, with_history):
    """Those of the history cover all earlier steps too, so few steps need them."""
    if not world.model.definitions.order_views:
        return []
    of_history = [
        world.deployment.write_history,
        lambda: check_order_explain(world),
        lambda: check_orders_as_happened(world),
        lambda: check_order_tokens(world),
    ]
    return [lambda: check_order_reads(world), lambda: check_retractions(world), *(of_history if with_history else [])]
