"""The lookups of the derived source, and the views that use them."""

from dataclasses import dataclass

from ..tables.definitions import KEY

DERIVED = "enriched"
# The values of the join key that each lookup gives an event: whether it has found more than 0.
KINDS = ("none", "some")
WINDOW = "30d"


@dataclass(frozen=True)
class ViewLookup:
    """Reads a view of its own, for the user of the event or always for `user`."""

    feature: object
    user: str | None = None

    def key_for(self, event):
        return "user", self.user or event.user

    def document(self, name, table):
        return {"view": f"past_{name}"} | ({"key": {"user": f'"{self.user}"'}} if self.user else {})

    def views(self, name, parent):
        return {f"past_{name}": {"entity": "user", "source": parent, "features": {"value": self.feature.document()}}}


@dataclass(frozen=True)
class TableLookup:
    """Reads the first dated table, with one key for even amounts and one for odd ones."""

    even: str
    odd: str

    def key_for(self, event):
        return KEY, self.odd if event.amount % 2 else self.even

    def document(self, name, table):
        return {"view": table, "key": {KEY: f'amount % 2 == 0 ? "{self.even}" : "{self.odd}"'}}

    def views(self, name, parent):
        return {}


def looked_up_table(definitions):
    return min((name for name, table in definitions.tables.items() if table.is_dated), default=None)


def in_force(definitions):
    """A lookup of a table comes, changes and goes with the tables."""
    has_table = looked_up_table(definitions)
    return {name: it for name, it in definitions.lookups.items() if has_table or isinstance(it, ViewLookup)}


def derived_views(lookups):
    """One has the amounts and each lookup by user. The others have the amounts by the kind of one lookup."""

    def view(entity, fields):
        features = {field: {"sum": field, "window": WINDOW} for field in fields}
        return {"entity": entity, "source": DERIVED, "missing": "empty", "features": features}

    by_user = view("user", ["amount", *(f"{name}_value" for name in lookups)])
    return {"by_user": by_user} | {f"by_{name}": view(f"{name}_kind", ["amount"]) for name in lookups}


def add_derived_source(document, definitions, parent):
    if not (lookups := in_force(definitions)):
        return
    source = document["sources"][DERIVED] = {"from": parent, "every": "100ms", "with": {}, "fields": {}}
    for name, lookup in lookups.items():
        source["with"][name] = lookup.document(name, looked_up_table(definitions))
        source["fields"][f"{name}_value"] = f"coalesce({name}.value, 0)"
        source["fields"][f"{name}_kind"] = f'{name}.value > 0 ? "{KINDS[True]}" : "{KINDS[False]}"'
        document["entities"][f"{name}_kind"] = {"join_keys": [f"{name}_kind"]}
        document["feature_views"] |= lookup.views(name, parent)
    document["feature_views"] |= derived_views(lookups)
