"""Seeded payments, and the definitions of a new user who has written them by hand."""

import json
import random
from datetime import UTC, datetime, timedelta

import pandas as pd

END = datetime(2026, 3, 1, tzinfo=UTC)


def payments(count=400, users=12, end=END):
    """They lie within 20 days before `end`, in order of time. One amount in ten is null."""
    draw = random.Random(61)
    rows = [
        {
            "user_id": f"u{draw.randrange(users)}",
            "amount": draw.randrange(1, 2_000_000) / 1000 if draw.random() > 0.1 else None,
            "items": draw.randrange(1, 9),
            "country": draw.choice(["DE", "FR", "Côte d'Ivoire"]),
            "ts": end - timedelta(seconds=draw.randrange(60, 20 * 86_400)),
        }
        for _ in range(count)
    ]
    return pd.DataFrame(sorted(rows, key=lambda row: row["ts"]))


def definitions(features=None, source=None, shop=None, **view):
    """`source` and `view` are further keys. With `shop`, there is a second view with these features."""
    fields = {"user_id": "user_id", "amount": {"path": "amount", "type": "decimal(2)"}}
    features = features or {
        "spend": {"sum": "amount", "windows": ["5m", "24h"]},
        "payments": {"count": True, "windows": ["5m"]},
    }
    result = {
        "project": "shop",
        "entities": {"user": {"join_keys": ["user_id"]}},
        "sources": {
            "payments": {"kafka": {"topic": "payments"}, "format": "json", "fields": fields, "event_timestamp": "ts"}
            | (source or {})
        },
        "feature_views": {"user_spend": {"entity": "user", "source": "payments", "features": features} | view},
    }
    if shop:
        fields["shop_id"] = "shop_id"
        result["entities"]["shop"] = {"join_keys": ["shop_id"]}
        result["feature_views"]["shop_sales"] = {"entity": "shop", "source": "payments", "features": shop} | view
    return result


def save(servers, content):
    return servers.write("definitions.yaml", json.dumps(content, indent=1))
