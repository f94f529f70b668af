"""Changes of the lookups of the derived source, and refills."""

from dataclasses import replace

from ..definitions import Feature, pick
from ..lookups.definitions import DERIVED, TableLookup, ViewLookup, looked_up_table
from ..tables.definitions import Table
from .action import ViewAction, choice
from .changes import apply
from .table_changes import apply_table

# Each has two forms, between which a change switches.
LOOKUPS = {
    "before": (ViewLookup(Feature("sum", "7d", 0)), ViewLookup(Feature("count", "2h", 0))),
    "other": (ViewLookup(Feature("sum", "24h", 0), "ann"), ViewLookup(Feature("sum", "24h", 0), "bob")),
    "row": (TableLookup("k1", "k4"), TableLookup("k2", "unknown")),
}


def apply_lookups(world, lookups, *flags):
    world.deployment.note("#", "lookups", *(f"{name}={it}" for name, it in lookups.items()))
    apply(world, replace(world.model.definitions, lookups=lookups), *flags, filled=world.model.next_number())


class LookupAction(ViewAction):
    def needs(self):
        return [("apply", "--refill")]


class SetLookup(LookupAction):
    """Adds a lookup, or gives it its other form. The first one adds the derived source."""

    weight = 2
    name: str = choice("before", *LOOKUPS)

    def run(self, world, *flags):
        if world.model.history_starts:
            return
        if self.name == "row" and not looked_up_table(world.model.definitions):
            apply_table(world, "daily", Table("daily"))
        lookups = world.model.definitions.lookups
        world.counts[f"edit: {'change' if self.name in lookups else 'add'} a lookup"] += 1
        form = next(it for it in LOOKUPS[self.name] if it != lookups.get(self.name))
        apply_lookups(world, lookups | {self.name: form}, *flags)


class RemoveLookup(LookupAction):
    """The last one takes the derived source with it."""

    which: int = choice(0, 1, 2)

    def run(self, world):
        lookups = world.model.definitions.lookups
        apply_lookups(world, {name: it for name, it in lookups.items() if name != pick(lookups, self.which)})


class Refill(LookupAction):
    def run(self, world, *flags):
        if not world.lookups:
            return SetLookup().run(world, *flags)
        effects = {"filled": world.model.next_number(), "is_refill": True}
        apply(world, world.model.definitions, "--refill", DERIVED, *flags, **effects)
