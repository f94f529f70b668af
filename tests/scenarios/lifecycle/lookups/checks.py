"""The views of the derived source are right or flagged, and have no flag when no repair is due."""

import itertools
import json
from datetime import UTC, datetime
from math import inf

from ..checks import FLAG, MICROS, flags_of, train
from ..definitions import NEVER
from ..deployment import iso
from ..model import USERS
from ..world import require
from .definitions import KINDS, ViewLookup, derived_views

ASKED = dict(zip(USERS, itertools.cycle(KINDS)))


def keys(world):
    return [{"user": user} | {f"{name}_kind": kind for name in world.lookups} for user, kind in ASKED.items()]


def compare(world, place, rows, is_served=False):
    """The rows are those of a training set, in the order of `ASKED`."""
    # Band: the model does not follow a gap through the windows of the lookups.
    has_gap = world.model.gap.allowed > NEVER
    needs_repair = world.derived_summary().needs_repair
    for (user, kind), row in zip(ASKED.items(), rows, strict=True):
        for name, band in world.lookups.expect(world.model, user, kind, is_served).items():
            value, flags = row["features"][name], flags_of(row, name)
            details = f"{name} of {user} or {kind} is {value} {flags}, and the model has {band}"
            if flags:
                is_marked = flags == ["inexact_input"] and needs_repair and name != "by_user__amount"
                require(is_marked or has_gap, f"{place}: flag is not due", details)
            else:
                require(band.least <= value <= band.most, f"{place}: wrong value", details)
            label = "flagged" if flags else "exact" if band.least == band.most else "in a band"
            world.counts[f"derived value that is {label}"] += 1


def listed_lookups(world):
    """Yields each event in the window with the name, value and mark of each of its lookups, as `explain` lists them."""
    events = {(event.time * MICROS, str(event.amount)): event for event, _ in world.model.events()}
    first = min(world.lookups)
    options = {"view": f"by_{first}", "feature": "amount", "as_of_micros": world.model.now * MICROS, "events": True}
    for kind in KINDS:
        for listed in world.deployment.call("Explain", keys={f"{first}_kind": kind}, scan=0, **options).events:
            if listed.outcome == "counted":
                event = events.get((listed.event_micros, listed.value))
                require(event, "derived explain: other event", listed)
                for lookup in listed.lookups:
                    yield event, lookup.name.removesuffix(".value"), json.loads(lookup.value) or 0, lookup.mark


def check_each_lookup(world, rows):
    """An unflagged lookup has a value of the model, and keeps it. A marked one flags its feature in the served `rows`."""
    model, served = world.model, dict(zip(ASKED, rows, strict=True))
    arrivals = dict(model.events())
    for event, name, value, mark in listed_lookups(world):
        recorded, column = world.lookups[name], f"by_user__{name}_value"
        subject = f"`{name}` of {event} is {value} {mark}"
        if mark and event.user in served:
            require(served[event.user].flags[column], "lookup: mark without a flag", subject)
        if mark or any(FLAG in row.flags[column] for row in rows):
            recorded.shown.pop(event, None)
            continue

        values = recorded.values(event, arrivals[event], model)
        rule = "lookup: changes without a fill" if event in recorded.shown else "lookup: wrong value"
        require(value in values or inf in values, rule, f"{subject}, and the model has {values}")
        recorded.shown[event] = value


def check_derived_reads(world):
    """Returns the reply."""
    options = {"as_of": datetime.fromtimestamp(world.model.now, UTC), "at_least": world.model.ends()}
    rows = world.deployment.client.get(list(derived_views(world.lookups)), keys(world), full_names=True, **options)
    check_each_lookup(world, rows)
    compare(world, "derived read", [{"features": row, "flags": row.flags} for row in rows], is_served=True)
    return rows


def check_derived_source(world, with_training):
    world.lookups.follow(world.model, world.tables)
    if not world.lookups:
        return
    served, views = check_derived_reads(world), derived_views(world.lookups)
    if not with_training:
        return
    world.deployment.write_history()
    rows, _ = train(world, "as-happened", [it | {"as_of": iso(world.model.now)} for it in keys(world)], views)
    compare(world, "derived as happened", rows)
    rows, _ = train(world, "as-known", [it | {"tokens": json.loads(it["tokens"])} for it in served.spine()], views)
    if world.lookups.has_erased(world.model):
        compare(world, "derived tokens", rows)
        return
    for row, reply in zip(rows, served, strict=True):
        for name in (it for it in reply if not reply.flags[it]):
            details = f"{name} is {row['features'][name]} {flags_of(row, name)}, and was served as {reply[name]}"
            require(row["features"][name] == reply[name], "derived tokens: other value", details)


def check_derived_refill(world, refill):
    """The function `refill` changes an unflagged lookup only for a record that arrived later with an earlier date."""
    model, before = world.model, dict(world.lookups)
    refill()
    check_derived_source(world, with_training=True)

    arrivals = dict(model.events())
    for name, recorded in before.items():
        kind = "a view of events" if isinstance(recorded.lookup, ViewLookup) else "a dated table"
        for event, value in recorded.shown.items():
            # The event may have been erased, or have left the window. A flag that is not due has failed above.
            if (refilled := world.lookups[name].shown.get(event)) is None:
                continue
            has_late_record = len(recorded.possible(event, arrivals[event], model)) > 1
            details = f"`{name}` of {event} was {value}, and is {refilled}"
            require(refilled == value or has_late_record, "lookup: refill changes it", details)
            outcome = "equal after the refill" if refilled == value else "changed by a record with an earlier date"
            world.counts[f"lookup of {kind}: {outcome}"] += 1
