"""Generates a feature service from a seed, with its definitions, the rows of its table, and events."""

import random
from dataclasses import dataclass
from decimal import Decimal

JOIN_KEYS = {"user": ["user_id"], "item": ["item_id"], "pair": ["user_id", "item_id"], "everyone": []}
SHARED_DEFINITIONS = {"project": "parity", "entities": {name: {"join_keys": keys} for name, keys in JOIN_KEYS.items()}}
FIELD_TYPES = {
    "id": "text",
    "user_id": "text",
    "item_id": "int",
    "kind": "text",
    "amount": "decimal(2)",
    "agent": "text",
}
# `item_id` is also a join key, and no source has the field `bonus`.
REQUEST_TYPES = {"item_id": "int", "amount": "decimal(2)", "agent": "text", "bonus": "int"}
# The last filter cannot be evaluated for an amount of 0.
FILTERS = [None, None, 'kind == "buy"', "amount > 20", "100 / amount > 2"]
AGGREGATES = {
    "count": {"count": True},
    "total": {"sum": "amount"},
    "mean": {"mean": "amount"},
    "largest": {"max": "amount", "default": -1},
    "has_buy": {"any": 'kind == "buy"'},
    "kinds": {"last_n": "kind", "n": 3},
    "last_agent": {"last": "agent"},
    "agents": {"distinct_count": "agent"},
}
# Each derived feature has its expression, and the aggregate and the request value that it needs.
DERIVED = {
    "share": ("request.amount / {}", "total", "amount"),
    "same_agent": ("request.agent == {}", "last_agent", "agent"),
    "with_bonus": ("request.bonus + {}", "count", "bonus"),
    "sent_item": ("request.item_id", None, "item_id"),
    "sent_amount": ("request.amount", None, "amount"),
    "short_agent": ("truncate(request.agent, 21)", None, "agent"),
}
# The default limit of texts is 128 bytes, and that of `version: 2` is 2,048.
BROWSER = "Mozilla/5.0 (iPhone; größer 🙂) " * 6
AGENTS = [None, "curl/8", BROWSER, BROWSER, "ü" * 1024, "ü" * 1024 + "!"]
INVALID_AMOUNT = "much"
AMOUNTS = [None, INVALID_AMOUNT, 0, 0.1, 12.5, 12.5, 30, 99.99]
# Item 3 has no row.
TABLE_ROWS = [{"item_id": 1, "category": "tea", "weight": 0.1}, {"item_id": 2, "category": None, "weight": 2.5}]


@dataclass(frozen=True)
class Feature:
    view: str
    name: str
    keys: tuple
    request: str | None = None
    """The request value that it needs."""
    flags_of: str | None = None
    """For `flags(x)`, the full name of x."""

    @property
    def full_name(self):
        return f"{self.view}:{self.name}"

    def has_keys_in(self, keys):
        return all(keys[key] is not None for key in self.keys)


@dataclass(frozen=True)
class Event:
    source: str
    fields: dict
    sent: dict
    """The request values that its push sends."""


class GeneratedService:
    """The names of all objects begin with `name`, so that one node can serve many seeds."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.name = f"s{seed}"
        self.version = 1 if seed % 4 == 3 else 2
        self.table = f"{self.name}_items"
        self.sources = {f"{self.name}_source{number}": self._fields() for number in range(self.random.randint(2, 3))}
        self.definitions = {"version": 2} if self.version == 2 else {}
        self.definitions |= {part: {} for part in ("sources", "tables", "feature_views", "joined_views", "sinks")}
        self._event_count = 0

        views = []
        for source in self.sources:
            self._add_source(source)
            views += [self._add_view(source, number) for number in range(self.random.randint(1, 2))]
        views += [self._add_table(), self._add_joined_view()]
        self.features = self._select(views)
        self.names = [feature.full_name for feature in self.features]
        self.keys = sorted({key for feature in self.features for key in feature.keys})
        self.request = sorted({feature.request for feature in self.features if feature.request})

        self.definitions["feature_services"] = {self.name: self.names}
        for source in self.sources:
            self._add_sink(source)

    def next_event(self):
        choose = self.random.choice
        source = choose(list(self.sources))
        self._event_count += 1
        fields = {
            "id": f"{self.name}-{self._event_count}",
            "user_id": choose(["u1", "u1", "u2"]),
            "item_id": choose([1, 1, 1, 2, 2, 3, None]),
            "kind": choose(["buy", "buy", "look", None]),
            "amount": choose(AMOUNTS),
            "agent": choose(AGENTS),
        }
        sent = choose([{}, {}, {}, {"bonus": 5}, {"bonus": 5, "amount": Decimal("7.25")}, {"amount": None}])
        return Event(source, fields, {name: value for name, value in sent.items() if name in self.request})

    def keys_of(self, event):
        return {key: None if event.fields[key] is None else str(event.fields[key]) for key in self.keys}

    def request_of(self, event):
        """What a read must send besides its keys, to get the request values of the event's push."""
        fields = {name: event.fields[name] for name in self.sources[event.source]}
        fields["amount"] = None if fields["amount"] in (None, INVALID_AMOUNT) else Decimal(str(fields["amount"]))
        return {name: fields[name] for name in self.request if name in fields and name not in self.keys} | event.sent

    def unusable_fields(self, event):
        """The request values that the event's push takes from a field that does not fit their type."""
        is_taken = "amount" in self.request and "amount" not in event.sent
        return ["amount"] if is_taken and event.fields["amount"] == INVALID_AMOUNT else []

    def _fields(self):
        """A source may ignore the agent in its events."""
        return [name for name in FIELD_TYPES if name != "agent" or self.random.random() < 0.75]

    def _add_source(self, source):
        fields = {name: {"path": name, "type": FIELD_TYPES[name]} for name in self.sources[source]}
        self.definitions["sources"][source] = json_topic(source, fields) | {"event_timestamp": "ts"}
        if self.version == 1:
            self.definitions["sources"][source]["reading"] = 2
        # This view accepts every event, so it can trigger the sink. It is also joined.
        features = {"seen": {"count": True}, "spent": {"sum": "amount"}, "last_item": {"last": "item_id"}}
        features = {name: feature | {"window": "24h"} for name, feature in features.items()}
        self.definitions["feature_views"][f"{source}_all"] = {"entity": "user", "source": source, "features": features}

    def _add_view(self, source, number):
        """Returns its features in groups that are selected together."""
        name, entity = f"{source}_view{number}", self.random.choice(["user", "user", "item", "pair", "everyone"])
        view = {"entity": entity, "source": source, "features": {}, "derived": {}}
        if where := self.random.choice(FILTERS):
            view["where"] = where
        # The features of a service need different names.
        suffix = f"_{len(self.definitions['feature_views'])}"
        keys, groups = tuple(JOIN_KEYS[entity]), []

        available = [it for it in AGGREGATES if "agent" not in it or "agent" in self.sources[source]]
        aggregates = self.random.sample(available, self.random.randint(3, 5))
        for aggregate in aggregates:
            feature, flags = aggregate + suffix, f"{aggregate}{suffix}_flags"
            view["features"][feature] = AGGREGATES[aggregate] | {"window": self.random.choice(["24h", "lifetime"])}
            view["derived"][flags] = f"flags({feature})"
            groups.append([Feature(name, feature, keys), Feature(name, flags, keys, flags_of=f"{name}:{feature}")])

        for derived, (expression, aggregate, request) in DERIVED.items():
            if aggregate in (None, *aggregates) and request not in keys and self.random.random() < 0.5:
                view.setdefault("request", {})[request] = REQUEST_TYPES[request]
                view["derived"][derived + suffix] = expression.format(f"{aggregate}{suffix}")
                groups.append([Feature(name, derived + suffix, keys, request)])
        self.definitions["feature_views"][name] = view
        return groups

    def _add_table(self):
        types = {"item_id": "int", "category": "text", "weight": "float"}
        fields = {name: {"path": name, "type": of} for name, of in types.items()}
        self.definitions["tables"][self.table] = {"entity": "item"} | json_topic(self.table, fields)
        return [[Feature(self.table, name, ("item_id",))] for name in ("category", "weight")]

    def _add_joined_view(self):
        name = f"{self.name}_joined"
        joins = {
            "user": f"{self.random.choice(list(self.sources))}_all",
            "last": {"view": self.table, "key": {"item_id": "user.last_item"}},
        }
        derived = {
            "last_category": ("last.category", None),
            "is_repeated": ("request.item_id == user.last_item", "item_id"),
            "with_this": ("user.spent + request.amount", "amount"),
        }
        keys = ("user_id",)
        if self.random.random() < 0.5:
            joins["item"] = self.table
            derived["load"] = ("user.seen * item.weight", None)
            keys = ("user_id", "item_id")
        self.definitions["joined_views"][name] = {
            "joins": joins,
            "request": {request: REQUEST_TYPES[request] for request in ("item_id", "amount")},
            "derived": {feature: expression for feature, (expression, _) in derived.items()},
        }
        return [[Feature(name, feature, keys, request)] for feature, (_, request) in derived.items()]

    def _select(self, views):
        """Some features of each view but perhaps the table, either by view or in any order."""
        views = [it for it in views if it[0][0].view != self.table or self.random.random() < 0.7]
        self.random.shuffle(views)
        groups = [group for view in views for group in self.random.sample(view, self.random.randint(2, len(view)))]
        features = [feature for group in groups for feature in group]
        if self.random.random() < 0.5:
            self.random.shuffle(features)
        return features

    def _add_sink(self, source):
        self.definitions["sinks"][f"{source}_sink"] = {
            "trigger": "event",
            "fields": ["id"],
            "features": [f"{source}_all:seen", *self.names],
            "http": {"connection": "web", "path": "/records"},
        }


def json_topic(topic, fields):
    return {"kafka": {"topic": topic}, "format": "json", "fields": fields}
