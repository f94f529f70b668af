"""The fake clients, and the tables that results print."""

import asyncio

import pytest
from harness import DEFINITIONS, payment

import featuregrid as fg
from featuregrid.testing import AsyncFake, Fake


def test_fake_equals_a_node_with_the_same_values(grid: fg.Client) -> None:
    entities = [payment(amount=3), payment()]
    fake = Fake(DEFINITIONS)
    fake.set("fraud_v1", entities[0], {"spend_1h": 3, "ratio": 1.0, "sales_1h": 1})
    grid.push("payments", entities[0])
    assert repr(fake.get("fraud_v1", entities)) == repr(grid.get("fraud_v1", entities))
    with pytest.raises(fg.NotFound, match="did you mean `spend_1h`"):
        fake.set("fraud_v1", entities[0], {"spend": 3})


def test_fake_raises_errors_and_records_pushes() -> None:
    fake = AsyncFake(DEFINITIONS)
    fake.set("user_logins", {"user_id": 1}, {"count_1h": 4})
    fake.fail(fg.Unavailable("down"))
    event = {"user": {"id": 1}}
    with pytest.raises(fg.Unavailable):
        asyncio.run(fake.push("logins", event))
    assert asyncio.run(fake.push("logins", event, features="user_logins")).after == {"count_1h": 4}
    assert fake.pushed == [("logins", event)]


def test_fake_returns_and_logs_the_views_that_a_node_omits(grid: fg.Client, caplog: pytest.LogCaptureFixture) -> None:
    fake, event = Fake(DEFINITIONS), payment(merchant_id=None)
    features = ["user_spend:spend_1h", "user_logins", "merchant_sales"]
    omitted = grid.push("payments", event, features=features).omitted_views
    caplog.clear()
    fake.push("payments", event, features=features, all_features=True)
    assert caplog.messages == []
    for _ in range(2):
        assert list(fake.push("payments", event, features=features).after) == ["spend_1h", "count_1h", "sales_1h"]
    assert sorted(message.split("`")[1] for message in caplog.messages) == sorted(omitted) != []


def test_fake_refuses_an_unknown_flag() -> None:
    with pytest.raises(fg.InvalidRequest, match="did you mean `inexact_input`"):
        Fake(DEFINITIONS).set("user_logins", {"user_id": 1}, {"count_1h": 4}, flags=["inexact"])


def test_fake_has_tables_with_vectors() -> None:
    fields = {"user_id": {"from": "key"}, "taste": {"path": "taste", "type": "vector(2)"}}
    table = {"entity": "user", "kafka": {"topic": "tastes"}, "format": "json", "fields": fields}
    fake = AsyncFake({"project": "shop", "entities": {"user": {"join_keys": ["user_id"]}}, "tables": {"t": table}})
    fake.set("t", {"user_id": 1}, {"taste": [0.5, 2]})
    rows = asyncio.run(fake.get("t", [{"user_id": 1}, {"user_id": 2}]))
    assert str(rows.to_numpy().tolist()) == "[[0.5, 2.0], [nan, nan]]"
    assert rows.to_pandas()["taste"][0].dtype == "float32"
    asyncio.run(fake.delete_row("t", "1"))
    asyncio.run(fake.sync_table("t"))
    assert fake.pushed == [("t", None)]
    with pytest.raises(fg.NotFound):
        asyncio.run(fake.sync_table("other"))


def test_fake_of_a_saved_report_needs_no_program(monkeypatch: pytest.MonkeyPatch) -> None:
    report = fg.validate(DEFINITIONS)
    monkeypatch.setenv("FEATUREGRID_PROGRAM", str(DEFINITIONS))
    assert Fake(report).get("user_logins", {"user_id": 1}) == {"count_1h": None}


def test_tables_are_short_escaped_and_mark_statuses() -> None:
    fake = Fake(DEFINITIONS)
    fake.set("user_logins", {"user_id": "<b>"}, {"count_1h": 4}, status=fg.Status.OUTSIDE_MAX_AGE)
    rows = fake.get("user_logins", [{"user_id": "<b>"}] * 100)
    assert repr(rows[0]) == "user_id  count_1h\n<b>      4 (OUTSIDE_MAX_AGE)\n[rows: 1, features: 1]"
    assert rows._repr_html_().count("<td>&lt;b&gt;</td>") == 10
