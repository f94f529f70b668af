"""The source of the orders, and its views."""

from dataclasses import dataclass

ORDERS = "orders"
# An event source over the same topic. It takes the records that `push` refuses as orders, and those from while there
# is no source of orders. Without Kafka, nothing else can append them.
RECORDS = "records"
MAX_SKEW_SECONDS = SLACK_SECONDS = 300
# The values of each join key.
PARTIES = {"customer": ("c1", "c2", "c3"), "merchant": ("m1", "m2", "m3")}


@dataclass(frozen=True)
class OrderView:
    entity: str
    features: dict
    skips_cancelled: bool = True

    @property
    def has_lifetime(self):
        """Only then is an entity without rows NOT_FOUND. The other views have `missing: empty`."""
        return any(it.window == "lifetime" for it in self.features.values())

    def document(self):
        features = {name: feature.document() for name, feature in self.features.items()}
        where = {"where": 'status != "cancelled"'} if self.skips_cancelled else {}
        missing = {} if self.has_lifetime else {"missing": "empty"}
        return {"entity": self.entity, "source": ORDERS, "features": features} | where | missing


def add_orders(document, definitions):
    """The source comes and goes with its views."""
    topic = {"kafka": {"topic": f"{document['project']}-{ORDERS}"}, "format": "json"}
    key = {"id": {"from": "key"}}
    if definitions.has_order_records:
        arrival = {"from": "record", "path": "timestamp"}
        document["sources"][RECORDS] = topic | {"reading": 2, "fields": key, "event_timestamp": arrival}
    if not definitions.order_views:
        return
    texts = {name: name for name in ("op", "status", *PARTIES)}
    numbers = {name: {"path": name, "type": "int", "on_error": "reject"} for name in ("amount", "tip")}
    rows = {"row_key": ["id"], "delete_if": 'op == "d"', "event_timestamp": "at"}
    document["sources"][ORDERS] = topic | rows | {"fields": key | texts | numbers}
    for name, view in definitions.order_views.items():
        document["entities"][view.entity] = {"join_keys": [view.entity]}
        document["feature_views"][name] = view.document()
