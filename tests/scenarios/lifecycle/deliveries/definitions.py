"""The two sinks, and the view that they deliver."""

DELIVERED = "delivered"
CACHE = "cache"


def add_deliveries(document, topic, source):
    if not topic:
        return
    total = {"sum": "amount", "window": "lifetime"}
    document["feature_views"][DELIVERED] = {"entity": "user", "source": source, "features": {"total": total}}
    feed = {"trigger": "event", "fields": ["amount"], "kafka": {"topic": topic, "delivery": "exactly_once"}}
    cache = {"trigger": "change", "redis": {"connection": CACHE, "layout": "plain"}}
    sinks = document.setdefault("sinks", {})
    sinks |= {name: sink | {"features": [DELIVERED]} for name, sink in [("feed", feed), (CACHE, cache)]}
