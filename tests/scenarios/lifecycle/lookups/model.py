"""The values that each event may have looked up. Right after a fill, it has only one."""

from dataclasses import dataclass, field
from math import inf

from ..definitions import Feature
from .definitions import KINDS, WINDOW, ViewLookup, in_force, looked_up_table


@dataclass(frozen=True)
class Band:
    least: float
    most: float

    @classmethod
    def of_sum(cls, choices):
        """Each term is one of several values."""
        return cls(sum(map(min, choices)), sum(map(max, choices)))


@dataclass
class Recorded:
    """A lookup since all its values were last computed, which was after the arrival `filled`."""

    lookup: object
    # That of the table.
    column: str | None
    filled: int
    # The states of the table since then, by the last arrival at which each may have been in force.
    tables: dict = field(default_factory=dict)

    def values(self, event, arrival, model):
        return (
            self.of_view(event, arrival, model)
            if isinstance(self.lookup, ViewLookup)
            else self.of_table(event, arrival)
        )

    def of_view(self, event, arrival, model):
        """Band: an earlier event that arrives later counts if the loader or a fill comes after it. An import always does."""
        feature, user = self.lookup.feature, self.lookup.user or event.user
        start, imported = feature.start(event.time), set(model.imported())
        earlier = {it: at for it, at in model.events() if it.user == user and start <= it.time < event.time}
        certain = [it for it, at in earlier.items() if at < max(arrival, self.filled) or it in imported]
        return {feature.value([it.amount for it in events]) for events in (certain, earlier)}

    def of_table(self, event, arrival):
        """Band: a row that is corrected later counts if a fill computes the lookup again."""
        key = self.lookup.odd if event.amount % 2 else self.lookup.even
        states = [loaded for until, loaded in self.tables.items() if until >= arrival]
        if any(key in loaded.doubtful_keys for loaded in states):
            return {0, inf}
        return {(loaded.at(key, event.time) or {}).get("value") or 0 for loaded in states}


class Lookups(dict):
    """Those in force, by name."""

    def follow(self, model, tables, filled=0):
        """Notes the present definitions and rows. The fill of a new lookup has seen the arrivals before `filled`."""
        loaded, before = tables.loaded.get(looked_up_table(model.definitions)), dict(self)
        self.clear()
        for name, lookup in in_force(model.definitions).items():
            column = None if isinstance(lookup, ViewLookup) else loaded.table.column
            is_same = name in before and (before[name].lookup, before[name].column) == (lookup, column)
            self[name] = before[name] if is_same else Recorded(lookup, column, filled)
            states = self[name].tables
            if column and states.setdefault(inf, loaded) != loaded:
                states[model.next_number()], states[inf] = states[inf], loaded

    def expect(self, model, user, kind):
        """By the full names of the features."""
        start = Feature("sum", WINDOW, 0).start(model.now)
        events = {event: arrival for event, arrival in model.events() if start <= event.time < model.now}
        bands = {"by_user__amount": Band.of_sum([[it.amount] for it in events if it.user == user])}
        for name, recorded in self.items():
            found = {event: recorded.values(event, arrival, model) for event, arrival in events.items()}
            amounts = [[it.amount * (KINDS[value > 0] == kind) for value in found[it]] for it in events]
            bands[f"by_user__{name}_value"] = Band.of_sum([found[it] for it in events if it.user == user])
            bands[f"by_{name}__amount"] = Band.of_sum(amounts)
        return bands
