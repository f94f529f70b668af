"""Among a year of office hours, labels are flagged during an outage, and only then."""

import random
from datetime import datetime, timedelta, timezone
from typing import Any

import pandas as pd
import pytest

import featuregrid as fg

pytestmark = pytest.mark.filterwarnings("error::featuregrid.DataWarning")

DEFINITIONS = """version: 2
project: shop
entities: { shop: { join_keys: [shop] } }
sources:
  orders: { fields: { shop: shop, kind: kind }, event_timestamp: ts }
feature_views:
  sales:
    entity: shop
    source: orders
    features:
      orders: { count: true, windows: [1d] }
      refunds: { count: true, where: 'kind == "refund"', windows: [1d] }
"""
MONDAY = datetime(2024, 1, 1, tzinfo=timezone.utc)
DAYS = range(1, 360)
FRIDAY = 7 * 20 + 4


def at(day: int, hour: float = 0.0) -> datetime:
    return MONDAY + timedelta(days=day, hours=hour)


def orders(hourly: float, hourly_when_closed: float = 0.0) -> pd.DataFrame:
    """Random arrivals, of which one in fifty is a refund."""
    draw = random.Random(1)
    rows = []
    for day in range(364):
        for hour in range(24):
            rate = hourly if day % 7 < 5 and 9 <= hour < 17 else hourly_when_closed
            passed = 0.0
            while rate > 0 and (passed := passed + draw.expovariate(rate)) < 1:
                kind = "refund" if draw.random() < 0.02 else "sale"
                rows.append({"shop": "a", "kind": kind, "ts": at(day, hour + passed)})
    return pd.DataFrame(rows)


def without(events: pd.DataFrame, start: datetime, end: datetime) -> pd.DataFrame:
    return events[~events.ts.between(start, end)]


def doubtful_days(events: pd.DataFrame, feature: str = "orders", **options: Any) -> list[int]:
    """The days whose label is null or flagged."""
    spine = pd.DataFrame({"shop": "a", "as_of": [at(day) for day in DAYS]})
    labels = {"label": f"sales:{feature}_1d"}
    table = fg.evaluate(DEFINITIONS, {"orders": events}, spine, features=["sales:orders_1d"], labels=labels, **options)
    return [day for day, flags in zip(DAYS, table["flags"], strict=True) if "label" in str(flags)]


def test_outage_on_several_fridays_in_a_row_is_flagged() -> None:
    events = orders(30)
    fridays = [FRIDAY + 7 * week for week in range(4)]
    for day in fridays:
        events = without(events, at(day), at(day + 1))
    with pytest.warns(fg.DataWarning):
        assert set(doubtful_days(events)) >= set(fridays)


def test_outage_of_the_source_flags_a_rare_label() -> None:
    events = without(orders(30), at(FRIDAY, 11), at(FRIDAY, 14))
    with pytest.warns(fg.DataWarning, match="0 instead of about .* in the whole source"):
        assert doubtful_days(events, "refunds") == [FRIDAY]


def test_slow_weekends_are_no_silences() -> None:
    assert doubtful_days(orders(6, hourly_when_closed=0.1)) == []


@pytest.mark.parametrize("hours", [(0, 24), (9, 12)])
def test_confirmed_time_needs_no_confirmation_of_the_nights_beside_it(hours: tuple[int, int]) -> None:
    closed = (at(FRIDAY, hours[0]), at(FRIDAY, hours[1]))
    assert doubtful_days(without(orders(30), *closed), labels_complete={"label": [closed]}) == []
