"""The features over orders, and the edits that a user makes to their views."""

from dataclasses import dataclass, replace

from ..definitions import Feature, edit_entry, original, pick
from .definitions import ORDERS, PARTIES, OrderView


@dataclass(frozen=True)
class OrderFeature(Feature):
    """Aggregates `field` of the orders whose amount is larger than `above`."""

    field: str = "amount"

    def document(self):
        return super().document() | ({} if self.operator == "count" else {self.operator: self.field})


# Each has two forms, between which a change switches. Those of `spend` and `recent` differ only in their window.
FEATURES = {
    "spend": (OrderFeature("sum", "30d", 0), OrderFeature("sum", "lifetime", 0)),
    "recent": (OrderFeature("count", "2h", 0), OrderFeature("count", "24h", 0)),
    "large": (OrderFeature("sum", "7d", 300), OrderFeature("count", "7d", 600)),
    "tips": (OrderFeature("sum", "24h", 0, "tip"), OrderFeature("sum", "30d", 0, "tip")),
}
# The first has the name of its source. The state of the second expires, and it rejects orders with a bad tip.
VIEWS = {
    ORDERS: OrderView("customer", {"rows": OrderFeature("count", "lifetime", 0), "spend": FEATURES["spend"][0]}),
    "sold": OrderView("merchant", {"rows": OrderFeature("count", "24h", 5), "tips": FEATURES["tips"][0]}, False),
}


def edit_feature(views, verb, which):
    def other_form(name, feature):
        return next(it for it in FEATURES[original(name)] if it != feature)

    name = pick(views, which)
    features = dict(views[name].features)
    views[name] = replace(views[name], features=features)
    return edit_entry(features, verb, which // 2, names=FEATURES, create=lambda it: FEATURES[it][0], change=other_form)


def edit_view(views, verb, which):
    def other_filter_or_key(_, view):
        if which // 2 % 2:
            return replace(view, entity=next(it for it in PARTIES if it != view.entity))
        return replace(view, skips_cancelled=not view.skips_cancelled)

    if verb == "remove" and len(views) == 1:
        return None
    return edit_entry(views, verb, which, names=VIEWS, create=VIEWS.get, change=other_filter_or_key)


def edited(views, verb, subject, which):
    """Returns the new views, and the verb that was used: another one if `verb` is impossible."""
    views, edit = dict(views), {"feature": edit_feature, "view": edit_view}[subject]
    return views, next(it for it in (verb, "add", "change") if edit(views, it, which))
