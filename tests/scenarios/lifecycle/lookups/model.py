"""The value that each event has looked up.

A lookup has one possible value, unless a record with an earlier date has arrived after its event. Such a record counts
if the lookup was computed after it. The first unflagged value that the cluster shows decides that until the next fill.
"""

import contextlib
from dataclasses import dataclass, field, replace
from math import inf

from ..definitions import USER, Feature
from .definitions import KINDS, WINDOW, ViewLookup, derived_views, in_force, looked_up_table


@dataclass(frozen=True)
class Band:
    """The two ends of an unflagged feature differ only for erased records that a rebuild may have dropped."""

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
    # By event, the unflagged value that the cluster has shown since a fill could last change it.
    shown: dict = field(default_factory=dict)

    def values(self, event, arrival, model):
        return {self.shown[event]} if event in self.shown else self.possible(event, arrival, model)

    def possible(self, event, arrival, model):
        return (
            self.of_view(event, arrival, model)
            if isinstance(self.lookup, ViewLookup)
            else self.of_table(event, arrival)
        )

    def of_view(self, event, arrival, model):
        """Earlier events that arrive later count in their order, up to the lookup. An import always counts."""
        feature, user = self.lookup.feature, self.lookup.user or event.user
        start, imported = feature.start(event.time), set(model.imported())
        earlier = {it: at for it, at in model.events() if it.user == user and start <= it.time < event.time}
        certain = [it for it, at in earlier.items() if at < max(arrival, self.filled) or it in imported]
        later = sorted(earlier.keys() - certain, key=earlier.get)
        return {feature.value([it.amount for it in certain + later[:count]]) for count in range(len(later) + 1)}

    def of_table(self, event, arrival):
        """A row that is corrected later counts if a fill computes the lookup again. `inf` stands for any value."""
        _, key = self.lookup.key_for(event)
        states = [loaded for until, loaded in self.tables.items() if until >= arrival]
        if any(key in loaded.doubtful_keys for loaded in states):
            return {0, inf}
        return {(loaded.at(key, event.time) or {}).get("value") or 0 for loaded in states}


@dataclass(frozen=True)
class DerivedRecord:
    """`found` has the values that each lookup may have. Unless it is certain, the views may lack the record."""

    event: object
    found: dict
    is_certain: bool
    is_user_erased: bool = False

    def terms(self, user, kind):
        """What it may add to each feature, by the full name."""
        amount, is_own = self.event.amount, self.event.user == user and not self.is_user_erased
        terms = {"by_user__amount": {amount * is_own}}
        for name, values in self.found.items():
            terms[f"by_user__{name}_value"] = values if is_own else {0}
            terms[f"by_{name}__amount"] = {amount * (KINDS[value > 0] == kind) for value in values}
        return {name: values if self.is_certain else values | {0} for name, values in terms.items()}


def is_erased_by(erasures, event, arrival, model):
    """A derived record also belongs to the keys of the lookups that existed at an erasure."""
    matching = (erasure for lookup, key, erasure in erasures if lookup.key_for(event) == key)
    return any(event.time < it.time if event in model.imported() else arrival < it.arrival for it in matching)


class Lookups(dict):
    """Those in force, by name."""

    def __init__(self):
        # All that have been in force.
        self.used = set()
        # The last ones in force, which a removed source retains, and each with the keys that were erased meanwhile.
        self.last = set()
        self.erasures = []
        # The erased records that the views have until they are rebuilt.
        self.kept = []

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
        self.used |= {it.lookup for it in self.values()}
        self.last = {it.lookup for it in self.values()} or self.last
        if not self:
            self.kept = []
        elif self != before:
            self.may_rebuild()

    def refill(self):
        self.clear()
        self.kept = []

    def may_fill(self, kind=object):
        """An import, or a change of a table, may compute the lookups of this kind again."""
        for recorded in self.values():
            if isinstance(recorded.lookup, kind):
                recorded.shown.clear()

    def may_rebuild(self):
        """Band: the model does not know which views the end of a fill or of a repair rebuilds."""
        self.kept = [replace(it, is_certain=False) for it in self.kept]

    @contextlib.contextmanager
    def erasing(self, model, key):
        """The block erases that key in the model."""
        before = self.records(model) if self else []
        yield
        self.erasures += [(lookup, key, model.erasures[key]) for lookup in self.last]
        self.keep_erased(before, model)
        self.kept = [replace(it, is_user_erased=True) if (USER, it.event.user) == key else it for it in self.kept]

    def keep_erased(self, served, model):
        left = {it.event for it in self.records(model)}
        self.kept += [it for it in served if it.event not in left]

    def records(self, model):
        return [
            DerivedRecord(event, {name: it.values(event, arrival, model) for name, it in self.items()}, is_certain=True)
            for event, arrival in dict(model.events()).items()
            if not is_erased_by(self.erasures, event, arrival, model)
        ]

    def has_erased(self, model):
        """Whether the views may have records that training sets lack."""
        return bool(self.kept)

    def expect(self, model, user, kind, is_served):
        """By the full names of the features."""
        start = Feature("sum", WINDOW, 0).start(model.now)
        records = self.records(model) + self.kept * is_served
        terms = [it.terms(user, kind) for it in records if start <= it.event.time < model.now]
        names = [f"{name}__{feature}" for name, view in derived_views(self).items() for feature in view["features"]]
        return {name: Band.of_sum([it[name] for it in terms if name in it]) for name in names}
