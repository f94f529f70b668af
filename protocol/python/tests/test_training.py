"""Training sets from frames and files."""

import json
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from harness import DEFINITIONS, payment

import featuregrid as fg

NOON = datetime(2024, 1, 1, 12, tzinfo=timezone.utc)
# Unless they are sorted, the second event is late.
EVENTS = [payment(user_id=1001.0, ts=NOON - timedelta(minutes=minutes)) for minutes in (1, 30)]
SPINE = [{"user_id": key, "as_of": NOON, "amount": 50, "label": [date(2024, 1, 2)]} for key in (7.0, 8.0, 1001.0)]


def evaluate(spine: Any, events: Any = EVENTS, **options: Any) -> Any:
    return fg.evaluate(DEFINITIONS, events, spine, features="user_spend", **options)


@pytest.mark.parametrize(
    "frame",
    [pd.DataFrame, pl.DataFrame, pa.Table.from_pylist, lambda rows: duckdb.from_arrow(pa.Table.from_pylist(rows))],
)
def test_result_has_type_order_and_labels_of_the_spine(frame: Any) -> None:
    result = evaluate(frame(SPINE), frame(EVENTS))
    assert type(result) is type(frame(SPINE))
    table = pa.table(result)
    assert table["ratio"].to_pylist() == [None, None, 2.0]
    assert table["count_1h__status"].to_pylist() == ["NOT_FOUND", "NOT_FOUND", "PRESENT"]
    assert table["label"].to_pylist() == [row["label"] for row in SPINE]


def test_pandas_index_and_categories_are_preserved() -> None:
    spine = pd.DataFrame(SPINE, index=[5, 5, 1]).astype({"user_id": "category"})
    result = evaluate(spine)
    pd.testing.assert_frame_equal(result[spine.columns], spine)
    assert result.loc[1, "count_1h"] == 2
    assert evaluate(spine[:0]).dtypes.equals(result.dtypes)


def test_view_with_a_null_key_has_no_status() -> None:
    spine = pd.DataFrame({"user_id": [None, 1001], "merchant_id": EVENTS[0]["merchant_id"], "as_of": NOON})
    result = fg.evaluate(DEFINITIONS, EVENTS, spine.assign(amount=None), features="fraud_v1")
    assert result["spend_1h__status"].tolist() == [pd.NA, "PRESENT"]


def test_times_without_a_zone_are_utc_with_a_warning() -> None:
    with pytest.warns(fg.DataWarning, match="`as_of` has no time zone") as caught:
        assert evaluate(pd.DataFrame(SPINE).assign(as_of=NOON.replace(tzinfo=None)))["count_1h"][2] == 2
    assert caught[0].filename == __file__
    with pytest.warns(fg.DataWarning, match="`ts` has no time zone"):
        assert evaluate(SPINE, [payment(user_id=7, ts="2024-01-01 11:59:59.5")])[0]["count_1h"] == 1


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"user_id": 1.5}, "row 1, column `user_id`"),
        ({"user_id": True}, "row 1, column `user_id`"),
        ({"as_of": None}, "row 1, column `as_of`"),
        ({"as_of": "noon"}, "row 1, column `as_of`"),
        ({"knownat": NOON}, "did you mean `known_at`"),
        ({"spend_1h": 1}, "`spend_1h` would be overwritten"),
    ],
)
def test_bad_spine_is_refused(change: dict[str, Any], message: str) -> None:
    with pytest.raises(fg.InvalidRequest, match=message):
        evaluate([SPINE[0], SPINE[0] | change])


def test_every_source_needs_events(tmp_path: Path) -> None:
    with pytest.raises(fg.InvalidRequest, match="lacks the source `logins`"):
        fg.evaluate(DEFINITIONS, {"payments": EVENTS}, SPINE)
    logins = tmp_path / "logins.jsonl"
    events = {"payments": EVENTS, "logins": logins}
    with pytest.raises(fg.ProgramFailed, match="logins.jsonl"):
        fg.evaluate(DEFINITIONS, events, SPINE)
    logins.write_text('{"user": {"id": 1001}, "ts": "2024-01-01T11:59:00Z"}\n{"ts": "never"}\n')
    with pytest.warns(fg.DataWarning, match="logins.jsonl:2: event_timestamp"):
        row = fg.evaluate(DEFINITIONS, events, SPINE, prefix="f_")[2]
    assert (row["f_user_spend__count_1h"], row["f_user_logins__count_1h"]) == (2, 1)


def test_flags_use_the_names_of_the_result() -> None:
    with pytest.warns(fg.DataWarning, match="^events-payments, row 0: amount"):
        row = evaluate(SPINE, [EVENTS[0] | {"amount": float("inf")}], prefix="f_")[2]
    assert json.loads(row["f_flags"])["f_spend_1h"] == ["inexact_input"]


def test_flags_that_the_result_hides_give_a_warning() -> None:
    with pytest.warns(fg.DataWarning) as caught:
        evaluate(SPINE, [EVENTS[0] | {"amount": float("inf")}], status=False)
    assert any("status=False hides the flag inexact_input" in str(it.message) for it in caught)


def test_as_known_ignores_events_that_arrived_later() -> None:
    events = [event | {"applied_at": event["ts"] + timedelta(minutes=2)} for event in EVENTS]
    assert fg.training_set(DEFINITIONS, events, SPINE, features="user_spend")[2]["count_1h"] == 1


def test_progress_bar_is_shown_on_request(capsys: pytest.CaptureFixture[str]) -> None:
    evaluate(SPINE)
    assert capsys.readouterr().err == ""
    evaluate(SPINE, progress=True)
    assert "% of rows" in capsys.readouterr().err


@pytest.mark.parametrize("frame", [pd.DataFrame, pl.DataFrame])
def test_typed_request_values_of_a_frame_need_no_python_objects(frame: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    definitions = """project: shop
entities: { user: { join_keys: [user_id] } }
sources: { payments: { kafka: { topic: payments }, format: json, fields: { user_id: user_id }, event_timestamp: ts } }
feature_views:
  asked:
    entity: user
    source: payments
    features: { n: { count: true, window: 1h } }
    request: { at: timestamp, price: decimal(2), tip: decimal(2), items: int }
    derived: { hour: hour_of_day(request.at), total: request.price * request.items + request.tip }
"""
    values = {"at": datetime(2024, 1, 1, 21), "price": 0.1, "tip": Decimal("1.50"), "items": 3}
    rows = [SPINE[2] | values, SPINE[2] | values | {"at": None, "price": None, "tip": None}]
    expected: list[dict[str, Any]] = [{"hour": 12, "total": 1.8}, {"hour": None, "total": None}]
    found = fg.evaluate(definitions, EVENTS, rows, zone="Asia/Tokyo")
    assert [{name: row[name] for name in expected[0]} for row in found] == expected

    monkeypatch.setattr("featuregrid._offline.spine.convert_request", None)
    table = pa.table(fg.evaluate(definitions, EVENTS, frame(rows), zone="Asia/Tokyo"))
    assert table.select(list(expected[0])).to_pylist() == expected
