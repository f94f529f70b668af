"""The definitions of a life cycle, and the edits that a user makes to them."""

import copy
import json
from dataclasses import dataclass, field, replace
from functools import partial

from .checkouts.definitions import CheckoutLookups, add_checkouts
from .clicks.definitions import ClickSource, add_clicks
from .deliveries.definitions import add_deliveries
from .lookups.definitions import add_derived_source
from .orders.definitions import add_orders
from .tables.definitions import ENTITY, KEY

MINUTE, HOUR, DAY = 60, 3600, 86_400
NEVER = float("-inf")
SOURCE = "payments"
USER = "user"
SERVICE, DECISIONS = "scoring", "decisions"
LATENESS = 30 * MINUTE
# The length and the default hop of each window, from docs/reference/windows.md.
WINDOWS = {"2h": (2 * HOUR, MINUTE), "24h": (DAY, 30 * MINUTE), "7d": (7 * DAY, 6 * HOUR), "30d": (30 * DAY, DAY)}


@dataclass(frozen=True)
class Feature:
    """Aggregates the amounts that are larger than `above`."""

    operator: str
    window: str
    above: int

    # What its name is followed by in the name of the result that is compared.
    suffix = ""

    def start(self, time):
        """The oldest event time that counts in a read at `time`."""
        if self.window == "lifetime":
            return NEVER
        length, hop = WINDOWS[self.window]
        return (time - length) // hop * hop

    def value(self, amounts):
        return {"count": len, "sum": sum, "max": lambda it: max(it, default=None)}[self.operator](amounts)

    def document(self):
        where = {"where": f"amount > {self.above}"} if self.above else {}
        return {self.operator: True if self.operator == "count" else "amount", "window": self.window} | where

    def derived(self, name):
        return {}


class ExactCount(Feature):
    def value(self, amounts):
        return len(set(amounts))

    def document(self):
        return super().document() | {"exact_up_to": 1000}


class TopRecords(Feature):
    suffix = "_amount"

    def value(self, amounts):
        return sorted(amounts, reverse=True)[:3]

    def document(self):
        return super().document() | {self.operator: ["amount", "event_time"], "by": "amount", "n": 3}


class SequenceSum(Feature):
    """The sequence has room for all events of a user, so the order of those with equal times does not matter."""

    suffix = "_odd"

    def value(self, amounts):
        return sum(it for it in amounts if it % 2)

    def document(self):
        return super().document() | {self.operator: ["amount", "event_time"], "n": 256}

    def derived(self, name):
        return {name + self.suffix: f"sum({name}.filter(r, r.amount % 2 == 1).map(r, r.amount))"}


# Every view has this feature, so that none is empty.
EVENTS = Feature("count", "7d", 0)
# Each has two forms, between which a change switches. No two have the same `where`, so none shares another's state.
FEATURES = {
    "total": (Feature("sum", "lifetime", 1), Feature("sum", "30d", 101)),
    "largest": (Feature("max", "30d", 2), Feature("max", "24h", 102)),
    "today": (Feature("sum", "24h", 3), Feature("sum", "7d", 103)),
    "recent": (Feature("count", "2h", 4), Feature("count", "lifetime", 104)),
}
LIST_FEATURES = {"top": TopRecords("max_by", "30d", 5), "amounts": ExactCount("distinct_count", "7d", 6)}
SINKS = ("archive",)


@dataclass
class View:
    features: dict = field(default_factory=lambda: {"events": EVENTS, "total": FEATURES["total"][0]})
    above: int = 0
    is_keyless: bool = False

    def document(self):
        features = {name: feature.document() for name, feature in self.features.items()}
        where = {"where": f"amount > {self.above}"} if self.above else {}
        derived = dict(it for name, feature in self.features.items() for it in feature.derived(name).items())
        view = {"entity": "everyone" if self.is_keyless else "user", "source": SOURCE, "missing": "empty"}
        return view | {"features": features} | where | ({"derived": derived} if derived else {})


VIEWS = {"spend": View(), "risk": View()}
# These need format level 4.
LIST_VIEWS = {
    "bought": View({"events": EVENTS, "latest": SequenceSum("last_n", "7d", 7)} | LIST_FEATURES),
    "overall": View({"events": EVENTS} | LIST_FEATURES, is_keyless=True),
}


@dataclass
class Sink:
    view: str
    trigger: str = "event"

    def document(self, files_every):
        return {"trigger": self.trigger, "features": [self.view], "parquet": {"every": files_every}}


@dataclass(frozen=True)
class Column:
    """What a feature computes. It keeps its state for as long as this stays the same, whatever its name is."""

    view: str
    view_above: int
    feature: Feature
    is_keyless: bool

    def takes(self, event, user):
        return (self.is_keyless or event.user == user) and event.amount > max(self.view_above, self.feature.above)


@dataclass
class Definitions:
    views: dict = field(default_factory=lambda: {"spend": View()})
    sinks: dict = field(default_factory=dict)
    tables: dict = field(default_factory=dict)
    lookups: dict = field(default_factory=dict)
    order_views: dict = field(default_factory=dict)
    has_order_records: bool = False
    checkouts: CheckoutLookups | None = None
    clicks: ClickSource | None = None
    # The topic of the exactly-once sink.
    deliveries: str | None = None
    sink_files_every: str = "1m"
    # The view of a service that has a decision log.
    logged_view: str | None = None

    def join_keys(self):
        """Without those that lookups compute."""
        return {USER, *[KEY] * bool(self.tables), *(view.entity for view in self.order_views.values())}

    def columns(self):
        """By the full name of their features, VIEW__FEATURE."""
        return {
            f"{name}__{feature_name}{feature.suffix}": Column(name, view.above, feature, view.is_keyless)
            for name, view in sorted(self.views.items())
            for feature_name, feature in sorted(view.features.items())
        }

    def text(self, topic):
        source = {"kafka": {"topic": topic}, "format": "json", "reading": 2, "allowed_lateness": f"{LATENESS}s"}
        source |= {"fields": {"user": "user", "amount": {"path": "amount", "type": "int"}}}
        document = {
            "project": topic,
            "entities": {"user": {"join_keys": ["user"]}},
            "sources": {SOURCE: source | {"event_timestamp": "at", "event_id": "id"}},
            "feature_views": {name: view.document() for name, view in self.views.items()},
        }
        if any(view.is_keyless for view in self.views.values()):
            document["entities"]["everyone"] = {"join_keys": []}
        if self.tables:
            document["entities"][ENTITY] = {"join_keys": [KEY]}
            document["tables"] = {name: table.document(topic) for name, table in self.tables.items()}
        add_derived_source(document, self, SOURCE)
        add_orders(document, self)
        add_checkouts(document, self)
        add_clicks(document, self.clicks)
        sinks = {name: sink.document(self.sink_files_every) for name, sink in self.sinks.items()}
        if self.logged_view:
            document["feature_services"] = {SERVICE: [self.logged_view]}
            sinks[DECISIONS] = {"trigger": "decision", "service": SERVICE, "parquet": {"every": "1s"}}
        document |= {"sinks": sinks} if sinks else {}
        add_deliveries(document, self.deliveries, SOURCE)
        return json.dumps(document, sort_keys=True)

    def edited(self, verb, subject, which):
        """Returns the new definitions, and the verb that was used: another one if `verb` is impossible."""
        for attempt in (verb, "add", "remove"):
            definitions = copy.deepcopy(self)
            if EDITS[subject](definitions, attempt, which):
                return definitions, attempt
        raise AssertionError(f"no edit of a {subject} is possible")


def pick(items, which):
    items = sorted(items)
    return items[which % len(items)] if items else None


def original(name):
    return name.removesuffix("_b")


def renamed(name):
    return original(name) if name.endswith("_b") else f"{name}_b"


def edit_entry(entries, verb, which, *, names, create, change):
    """Edits one of the entries that `names` lists. Returns its former name, or None if there is no such entry."""
    present = [name for name in entries if original(name) in names]
    name = pick(set(names) - set(map(original, present)) if verb == "add" else present, which)
    match name and verb:
        case "add":
            entries[name] = create(name)
        case "change":
            entries[name] = change(name, entries[name])
        case "rename":
            entries[renamed(name)] = entries.pop(name)
        case "remove":
            del entries[name]
    return name


def edit_feature(definitions, verb, which):
    def other_form(name, feature):
        return next(it for it in FEATURES[original(name)] if it != feature)

    features = definitions.views[pick(definitions.views, which)].features
    return edit_entry(features, verb, which, names=FEATURES, create=lambda name: FEATURES[name][0], change=other_form)


def edit_view(views, definitions, verb, which):
    def create(name):
        return copy.deepcopy(views[name])

    def other_filter(_, view):
        return replace(view, above=0 if view.above else 50)

    if verb == "remove" and views is VIEWS and sum(original(it) in VIEWS for it in definitions.views) == 1:
        return None
    name = edit_entry(definitions.views, verb, which, names=views, create=create, change=other_filter)
    for sink_name, sink in list(definitions.sinks.items()):
        if sink.view == name and verb == "rename":
            sink.view = renamed(name)
        elif sink.view == name and verb == "remove":
            del definitions.sinks[sink_name]
    return name


def edit_sink(definitions, verb, which):
    def other_trigger(_, sink):
        return Sink(sink.view, "change" if sink.trigger == "event" else "event")

    view = pick(definitions.views, which)
    return edit_entry(definitions.sinks, verb, which, names=SINKS, create=lambda _: Sink(view), change=other_trigger)


EDITS = {
    "feature": edit_feature,
    "view": partial(edit_view, VIEWS),
    "view of lists": partial(edit_view, LIST_VIEWS),
    "sink": edit_sink,
}
