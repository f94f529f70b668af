"""The views of the derived source are right or flagged, and have no flag when no repair is due."""

import itertools
import json
from datetime import UTC, datetime

from ..checks import flags_of, train
from ..definitions import NEVER
from ..deployment import iso
from ..model import USERS
from ..world import require
from .definitions import KINDS, derived_views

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


def check_derived_reads(world):
    """Returns the reply."""
    options = {"as_of": datetime.fromtimestamp(world.model.now, UTC), "at_least": world.model.ends()}
    rows = world.deployment.client.get(list(derived_views(world.lookups)), keys(world), full_names=True, **options)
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
