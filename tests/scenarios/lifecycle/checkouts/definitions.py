"""The source of the checkouts, its derived source, and the view and the table that are looked up."""

from dataclasses import dataclass

from ..orders.definitions import ORDERS

CHECKOUTS, PRICED = "checkouts", "priced"
# Each checkout is an entity of this view, so a feature has the value and the flag of one lookup.
BY_CHECKOUT = "by_checkout"
ORDER_TABLE, CUSTOMER_VIEW = "order_rows", "placed"
# The default `wait` of a lookup in a table from a topic.
WAIT_SECONDS = 2


@dataclass(frozen=True)
class CheckoutLookups:
    """Each lookup is None while it is absent. Its view or table comes and goes with it."""

    # The view of orders that the lookup `customer` reads.
    customer: object = None
    # The fields of the table that the lookup `order` reads.
    order: tuple | None = None
    # Whether `order` has the default `wait`, or none.
    waits: bool = False


def lookups_in_force(definitions):
    """By name. The lookup `customer` also comes and goes with the source of orders."""
    declared = definitions.checkouts or CheckoutLookups()
    lookups = {"customer": definitions.order_views and declared.customer, "order": declared.order}
    return {name: lookup for name, lookup in lookups.items() if lookup}


def add_checkouts(document, definitions):
    if not definitions.checkouts:
        return

    def topic(name):
        return {"kafka": {"topic": f"{document['project']}-{name}"}, "format": "json"}

    fields = {name: name for name in ("checkout", "customer", "order")}
    times = {"event_timestamp": "at", "allowed_lateness": "365d"}
    document["sources"][CHECKOUTS] = topic(CHECKOUTS) | {"reading": 2, "fields": fields} | times
    if not (lookups := lookups_in_force(definitions)):
        return

    source = document["sources"][PRICED] = {"from": CHECKOUTS, "every": "100ms", "with": {}}
    source["fields"] = {f"{name}_amount": f"coalesce({name}_lookup.amount, 0)" for name in lookups}
    document["entities"] |= {name: {"join_keys": [name]} for name in ("checkout", *lookups)}
    # A checkout that is sent again after a crash does not change a maximum.
    features = {name: {"max": f"{name}_amount", "window": "lifetime"} for name in lookups}
    document["feature_views"][BY_CHECKOUT] = {"entity": "checkout", "source": PRICED, "features": features}

    if "customer" in lookups:
        source["with"]["customer_lookup"] = CUSTOMER_VIEW
        document["feature_views"][CUSTOMER_VIEW] = lookups["customer"].document()
    if "order" in lookups:
        wait = {} if definitions.checkouts.waits else {"wait": "0s"}
        source["with"]["order_lookup"] = {"view": ORDER_TABLE} | wait
        types = {"amount": "int", "status": "text"}
        columns = {name: {"path": name, "type": types[name]} for name in lookups["order"]}
        rows = {"entity": "order", "fields": {"order": {"from": "key"}, "op": "op"} | columns, "delete_if": 'op == "d"'}
        document.setdefault("tables", {})[ORDER_TABLE] = topic(ORDERS) | rows
