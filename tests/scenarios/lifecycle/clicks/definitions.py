"""The source of clicks, and its view."""

from dataclasses import dataclass

CLICKS = "clicks"
CLICKED = "clicked"
VISITOR = "visitor"
# By the name of each feature.
CLICK_WINDOWS = {"recent": "2h", "week": "7d"}


@dataclass(frozen=True)
class ClickSource:
    """`timestamp` is one of the two times that each click has: `sent` or `seen`."""

    topic: str
    timestamp: str = "sent"


def add_clicks(document, clicks):
    if not clicks:
        return
    source = {"kafka": {"topic": clicks.topic}, "format": "json", "fields": {VISITOR: VISITOR}}
    features = {name: {"count": True, "window": window} for name, window in CLICK_WINDOWS.items()}
    document["entities"][VISITOR] = {"join_keys": [VISITOR]}
    document["sources"][CLICKS] = source | {"event_timestamp": clicks.timestamp}
    document["feature_views"][CLICKED] = {"entity": VISITOR, "source": CLICKS, "missing": "empty", "features": features}
