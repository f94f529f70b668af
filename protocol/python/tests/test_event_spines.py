"""Spines that are made from events equal what pushes return, and labels equal those of DuckDB."""

import json
import os
import random
import subprocess
from contextlib import ExitStack
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any, Literal, cast

import duckdb
import pandas as pd
import polars as pl
import pytest
from harness import PATIENCE, wait_until

import featuregrid as fg

pytestmark = pytest.mark.filterwarnings("error::featuregrid.DataWarning")

DEFINITIONS = """version: 2
project: shop
entities: { card: { join_keys: [card] }, shop: { join_keys: [shop] } }
sources:
  payments:
    fields: { card: { path: card, type: int }, shop: shop, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
    event_id: id
    allowed_lateness: 1m
  chargebacks: { fields: { card: card }, event_timestamp: ts, allowed_lateness: 1m }
feature_views:
  spend:
    entity: card
    source: payments
    request: { amount: decimal(2) }
    features:
      paid: { sum: amount, windows: [10m, 24h] }
      recent: { count: true, window: 90s, hop: exact }
      previous: { last: amount, window: 1h }
      idle: { time_since_last: true, window: 1h }
    derived: { excess: request.amount - paid_10m }
  sales: { entity: shop, source: payments, features: { largest: { max: amount, window: 5m } } }
  disputes: { entity: card, source: chargebacks, features: { count: { count: true, windows: [2h] } } }
feature_services:
  fraud: [spend, sales]
"""
START = datetime(2024, 1, 1, tzinfo=timezone.utc)
FRAUD = {"fraud": "disputes:count_2h"}


def payments(count: int, seed: int = 1, start: datetime = START) -> pd.DataFrame:
    """In order of time. A third of them have the time of the one before."""
    draw = random.Random(seed)
    rows, time = [], start
    for number in range(count):
        time += timedelta(seconds=draw.choice([0, 5, draw.uniform(0, 40)]))
        card, shop, amount = draw.randrange(6), draw.choice("ab"), draw.randrange(1, 9999) / 100
        rows.append({"id": f"p{number}", "card": card, "shop": shop, "amount": amount, "ts": time})
    return pd.DataFrame(rows)


def events(count: int, seed: int = 1) -> dict[str, pd.DataFrame]:
    """Some chargebacks lie exactly on either edge of a payment's label."""
    paid = payments(count, seed)
    disputed = paid.sample(frac=0.05, random_state=seed)[["card", "ts"]]
    delays = random.Random(seed).choices([0, 1, 3600, 7199, 7200], k=len(disputed))
    return {"payments": paid, "chargebacks": disputed.assign(ts=disputed.ts + pd.to_timedelta(delays, unit="s"))}


def values(frame: pd.DataFrame, names: list[str]) -> list[dict[Any, Any]]:
    return list(frame[names].astype(object).where(frame[names].notna(), None).to_dict("records"))


def test_rows_equal_before_and_after_of_each_push() -> None:
    pushed = payments(2000, start=datetime.now(timezone.utc) - timedelta(hours=6))
    assert pushed.duplicated(["card", "ts"]).sum() > 100
    with fg.LocalNode(DEFINITIONS, timeout=PATIENCE) as grid:
        replies = [grid.push("payments", event, service="fraud") for event in values(pushed, list(pushed))]
        served: dict[Literal["exclude", "include"], list[dict[str, Any]]] = {
            "exclude": [dict(reply.before) for reply in replies],
            "include": [dict(reply.after) for reply in replies],
        }
        for own_event, expected in served.items():
            for source in (grid.store, {"payments": pushed}):
                table = fg.training_set(
                    grid, source, spine_from="payments", own_event=own_event, service="fraud", wait=PATIENCE
                )
                assert table["event_id"].tolist() == pushed["id"].tolist()
                assert values(table, list(expected[0])) == expected


@pytest.mark.parametrize("seed", [1, 2])
def test_labels_equal_those_of_duckdb(seed: int) -> None:
    given = events(2000, seed)
    labels = FRAUD | {"next": "spend:paid_10m"}
    table = fg.training_set(DEFINITIONS, given, spine_from="payments", service="fraud", labels=labels)

    database = duckdb.connect()
    for name, frame in given.items():
        database.register(name, frame.assign(ts=frame.ts.dt.tz_localize(None)))
    expected = database.sql("""
        select
          case when p.ts + interval 121 minute <= (select max(ts) from chargebacks) then
            (select count(*) from chargebacks c
             where c.card = p.card and c.ts >= p.ts and c.ts < p.ts + interval 2 hour)
          end as fraud,
          case when p.ts + interval 11 minute < (select max(ts) from payments) then
            (select coalesce(sum(n.amount::decimal(9, 2)), 0)::varchar::double from payments n
             where n.card = p.card and n.ts > p.ts and n.ts <= p.ts + interval 10 minute)
          end as next
        from payments p order by p.id[2:]::int""").df()
    assert values(table, list(labels)) == values(expected, list(labels))
    assert table["next"].isna().any() and table["fraud"].isna().any() and table["fraud"].max() > 1


def test_label_works_with_any_spine_and_is_null_until_its_window_is_complete() -> None:
    given = {"chargebacks": [{"card": 1, "ts": START + timedelta(hours=it)} for it in (-1, 3)]}
    spine = pd.DataFrame({"card": 1, "as_of": [START + timedelta(minutes=it) for it in (0, 60, 61)]})

    def fraud(**options: Any) -> list[dict[Any, Any]]:
        return values(fg.evaluate(DEFINITIONS, given, spine, features=["disputes"], labels=FRAUD, **options), ["fraud"])

    assert fraud() == [{"fraud": 0}, {"fraud": None}, {"fraud": None}]
    assert fraud(labels_until=START + timedelta(hours=4)) == [{"fraud": 0}, {"fraud": 0}, {"fraud": 1}]


def test_label_warns_if_a_spine_may_be_its_events() -> None:
    paid = payments(50).drop_duplicates("ts")
    options: dict[str, Any] = {"features": ["sales"], "labels": {"next": "spend:recent"}}
    with pytest.warns(fg.DataWarning, match=f"in {len(paid)} rows, the label `next` includes an event.*`spine_from`"):
        fg.evaluate(DEFINITIONS, paid, paid.assign(as_of=paid.ts), **options)
    assert fg.evaluate(DEFINITIONS, paid, spine_from="payments", **options)["next"].min() == 0


def test_logged_push_has_the_label_of_its_event() -> None:
    sink = "sinks: { decisions: { trigger: decision, service: fraud, parquet: { every: 1s } } }"
    paid = payments(40, start=datetime.now(timezone.utc) - timedelta(hours=5)).drop_duplicates("ts")
    options: dict[str, Any] = {"service": "fraud", "labels": {"next": "spend:recent"}, "wait": PATIENCE}
    with fg.LocalNode(DEFINITIONS + sink, timeout=PATIENCE) as grid:
        for event in paid.to_dict("records"):
            grid.push("payments", cast("dict[str, Any]", event), service="fraud", decision_id=event["id"])
        folder = Path(grid.store.removeprefix("file://"), "sinks", "decisions")
        wait_until(lambda: folder.exists() and len(pd.read_parquet(folder)) == len(paid))
        logged = fg.training_set(grid, grid.store, pd.read_parquet(folder).sort_values("as_of"), **options)
        expected = fg.training_set(grid, grid.store, spine_from="payments", **options)
    assert logged["next"].tolist() == expected["next"].tolist() and expected["next"].min() == 0


@pytest.mark.parametrize("has_later_event", [False, True])
def test_label_is_null_in_a_long_silence_after_an_import(has_later_event: bool) -> None:
    start = datetime.now(timezone.utc) - timedelta(hours=6)
    paid = payments(100, start=start)
    options: dict[str, Any] = {"spine_from": "payments", "features": ["sales"], "labels": {"next": "spend:recent"}}
    expected = values(fg.training_set(DEFINITIONS, paid, **options), ["next"])
    options |= {"until": start + timedelta(hours=3), "wait": PATIENCE}
    with fg.LocalNode(DEFINITIONS, timeout=PATIENCE) as grid:
        grid.import_events("payments", paid, complete=True)
        if has_later_event:
            grid.push("payments", {"id": "now", "card": 1, "shop": "a", "amount": 1, "ts": datetime.now(timezone.utc)})
        with pytest.warns(fg.DataWarning, match="overlaps a long period without events.*`labels_complete`"):
            assert values(fg.training_set(grid, grid.store, **options), ["next"]) == expected
        end = start + timedelta(hours=3)
        options |= {"labels_complete": {"next": [(start, end)]}} if has_later_event else {"labels_until": end}
        confirmed = fg.training_set(grid, grid.store, **options)
    assert {"next": None} in expected and confirmed["next"].notna().all()


@pytest.mark.parametrize("origin", ["frames", "imports", "two imports", "topic"])
def test_label_is_null_in_a_hole_among_the_events(origin: str) -> None:
    start = datetime.now(timezone.utc) - timedelta(days=4)
    before, after = payments(200, start=start), payments(200, seed=2, start=start + timedelta(days=3))
    paid = pd.concat([before, after.assign(id="later " + after.id)], ignore_index=True)
    options: dict[str, Any] = {"spine_from": "payments", "features": ["sales"], "labels": {"next": "spend:recent"}}
    with ExitStack() as stack:
        inputs: tuple[Any, Any] = (DEFINITIONS, paid)
        if origin != "frames":
            grid = stack.enter_context(fg.LocalNode(DEFINITIONS, timeout=PATIENCE))
            inputs = (grid, grid.store)
            options |= {"until": after.ts[100].to_pydatetime(), "wait": PATIENCE, "known": "as-happened"}
        if origin == "imports":
            with pytest.warns(fg.DataWarning, match="no events between"):
                grid.import_events("payments", paid, complete=True)
        elif origin == "two imports":
            with pytest.warns(fg.DataWarning, match="no events between"):
                grid.import_events("payments", before, until=after.ts[0].to_pydatetime(), complete=True)
            grid.import_events("payments", paid[200:], append=True, until=start + timedelta(days=3, hours=1))
        elif origin == "topic":
            grid.push_many("payments", values(paid, list(paid)))
        gap = f"overlaps a long period without events.*from {before.ts.max():%Y-%m-%dT%H:%M}"
        with pytest.warns(fg.DataWarning, match=gap):
            labels = fg.training_set(*inputs, **options)["next"]

        # The events before the hole are too old to be read for this row.
        at_end_of_hole = pd.DataFrame({"card": [1], "as_of": [after.ts[0] - timedelta(minutes=1)]})
        options = {name: value for name, value in options.items() if name not in ("spine_from", "until")}
        options.update(features=["spend:recent"], known="as-happened")
        with pytest.warns(fg.DataWarning) as caught:
            late = fg.training_set(*inputs, at_end_of_hole, **options)
        assert late["next"].isna().all()
        assert any("overlaps a long period without events" in str(it.message) for it in caught)

    # The window is 90 seconds long, and events may be a minute late.
    reaches_hole = before.ts + timedelta(seconds=150) >= before.ts.max()
    assert labels[:200].isna().tolist() == reaches_hole.tolist() and labels[200:250].notna().all()


def label_of_days(hours: list[float], days: list[int], **options: Any) -> list[Any]:
    """The label of one card at the start of these days, if it has a chargeback after each of these hours."""
    chargebacks = pd.DataFrame({"card": 0, "ts": [START + timedelta(hours=hour) for hour in hours]})
    spine = pd.DataFrame({"card": 0, "as_of": [START + timedelta(days=day) for day in days]})
    events = {"chargebacks": chargebacks}
    table = fg.evaluate(DEFINITIONS, events, spine, features=["disputes"], labels=FRAUD, **options)
    return [row["fraud"] for row in values(table, ["fraud"])]


def complete_days(first: int, end: int) -> dict[str, list[tuple[datetime, datetime]]]:
    return {"fraud": [(START + timedelta(days=first), START + timedelta(days=end))]}


def test_label_warns_of_an_outage_with_stray_events() -> None:
    hours = [number / 10 + 0.05 for number in range(1, 2400) if not 960 <= number < 1440 or number % 15 == 5]
    with pytest.warns(fg.DataWarning, match="too low in 1 rows whose window overlaps a dip.*16 instead of about 240"):
        assert label_of_days(hours, [2, 5, 8]) == [20, 1, 20]
    assert label_of_days(hours, [2, 8]) == [20, 20]
    assert label_of_days(hours, [2, 5, 8], labels_complete=complete_days(4, 6)) == [20, 1, 20]


def test_label_warns_of_a_short_outage_in_a_steady_source() -> None:
    hours = [number / 10 + 0.05 for number in range(-240, 4800) if not 2400 <= number < 2440]
    with pytest.warns(fg.DataWarning, match="too low in 1 rows.*0 instead of about 3. from 2024-01-10T23:57"):
        assert label_of_days(hours, [2, 10]) == [20, 0]


@pytest.mark.parametrize("outage_hours", [1.5, 5])
def test_label_warns_of_a_short_outage_among_years_of_events(outage_hours: float) -> None:
    start = 400 * 24
    every_two_minutes = (number / 30 + 0.01 for number in range(-720, 800 * 720))
    hours = [hour for hour in every_two_minutes if not start <= hour < start + outage_hours]
    with pytest.warns(fg.DataWarning, match="too low in 1 rows.*0 instead of about .* from 2025-02-03T23:58"):
        assert label_of_days(hours, [2, 400, 790])[::2] == [60, 60]


def test_stray_event_hides_no_outage_and_its_rows_are_flagged() -> None:
    hours = [number / 10 + 0.05 for number in range(-240, 4800) if not 480 <= number < 520]
    chargebacks = pd.DataFrame({"card": 0, "ts": [START + timedelta(hours=hour) for hour in (-200_000, *hours)]})
    spine = pd.DataFrame({"card": 0, "as_of": [START + timedelta(days=day) for day in (2, 10)]})
    events = {"chargebacks": chargebacks}
    with pytest.warns(fg.DataWarning, match="too low in 1 rows.*from 2024-01-02T23:57"):
        table = fg.evaluate(DEFINITIONS, events, spine, features=["disputes"], labels=FRAUD)
    assert list(table["fraud"]) == [0, 20]
    assert ["partial_coverage" in str(flags) for flags in table["flags"]] == [True, False]


def test_label_warns_of_too_few_events_to_show_a_hole() -> None:
    hours = [24.0 * day + hour for day in range(100, 107) for hour in (-1, 1)]
    with pytest.warns(fg.DataWarning, match="fewer than 20 events"):
        assert label_of_days(hours, [0, 105]) == [0, 1]
    assert label_of_days(hours, [0, 105], labels_complete=complete_days(0, 110)) == [0, 1]


def test_label_warning_names_the_longest_silence_first() -> None:
    hours = [hour / 10 + 0.05 for hour in range(4800) if not (960 <= hour < 1200 or 2400 <= hour < 3360)]
    with pytest.warns(fg.DataWarning, match="null in 2 rows.*: from 2024-01-10T23:57.*, from 2024-01-04T23:57"):
        assert label_of_days(hours, [2, 4, 12]) == [20, None, None]


def test_confirmed_holiday_hides_no_later_outage() -> None:
    hours = [hour / 10 + 0.05 for hour in range(4800) if not (960 <= hour < 1200 or 2400 <= hour < 3360)]
    with pytest.warns(fg.DataWarning, match="null in 1 rows.*: from 2024-01-10T23:57[^,]*;"):
        assert label_of_days(hours, [2, 4, 12], labels_complete=complete_days(4, 5)) == [20, 0, None]


def test_stated_end_of_the_events_hides_no_outage() -> None:
    hours = [hour / 10 + 0.05 for hour in range(4800) if not 2400 <= hour < 3360]
    with pytest.warns(fg.DataWarning, match="null in 1 rows whose window overlaps a long period without events"):
        assert label_of_days(hours, [2, 12, 20], labels_until=START + timedelta(days=22)) == [20, None, 0]


def paid_label(view: str, feature: str, paid: list[dict[str, Any]]) -> pd.DataFrame:
    """The label of the cards 0 and 1 over the first hour. The payments are a minute apart, and two precede the rows."""
    definitions = f"""version: 2
project: shop
entities: {{ card: {{ join_keys: [card] }} }}
sources:
  payments:
    fields: {{ card: card, shop: {{ path: shop, type: text }}, amount: {{ path: amount, type: int }} }}
    event_timestamp: ts
    event_id: id
feature_views:
  next: {{ entity: card, source: payments, {view} features: {{ paid: {{ {feature}, window: 1h }} }} }}
"""
    usual = {"card": 0, "shop": "a", "amount": 1}
    numbered = enumerate([{}, {"card": 1}, *paid], start=-2)
    rows = [usual | {"id": f"p{at}", "ts": START + timedelta(minutes=at, seconds=1)} | own for at, own in numbered]
    spine = pd.DataFrame({"card": [0, 1], "as_of": START})
    options: dict[str, Any] = {"labels": {"label": "next:paid"}, "labels_until": START + timedelta(hours=2)}
    return fg.evaluate(definitions, rows, spine, **options)


@pytest.mark.parametrize(
    ("view", "feature", "field"),
    [
        ("", "sum: amount", "amount"),
        ("", "count: true, where: amount > 0", "amount"),
        ("", "sum: amount, where: shop == 'a'", "shop"),
        ("", "sum: \"shop == 'a' ? amount : 0\"", "shop"),
        ("where: shop == 'a',", "sum: amount", "shop"),
        ("where: shop == 'a',", "count: true", "shop"),
    ],
)
def test_label_is_flagged_if_an_event_of_its_window_lacks_a_field(view: str, feature: str, field: str) -> None:
    paid: list[dict[str, Any]] = [{}, {field: None}, {}, {"card": 1}]
    with pytest.warns(fg.DataWarning, match=f"wrong in 1 rows with the flag `inexact_input`.*`{field}`"):
        table = paid_label(view, feature, paid)
    assert table["label"].tolist() == [2, 1]
    assert ["inexact_input" in str(flags) for flags in table["flags"]] == [True, False]

    condition = f"!is_null({field})" + "".join(f" && {it}" for it in feature.split(", where: ")[1:])
    assert paid_label(view, f'{feature.split(",")[0]}, where: "{condition}"', paid)["label"].tolist() == [2, 1]


def test_label_ignores_the_nulls_of_events_that_it_does_not_count() -> None:
    paid: list[dict[str, Any]] = [{}, {"shop": "b", "amount": None}, {"card": 1}]
    assert paid_label("", "sum: amount, where: shop == 'a'", paid)["label"].tolist() == [1, 1]

    paid = [{}, {"shop": None, "card": None}, {"card": 1}]
    assert paid_label("where: shop == 'a',", "sum: amount", paid)["label"].tolist() == [1, 1]


def test_label_ignores_a_null_in_a_branch_that_is_not_taken() -> None:
    paid: list[dict[str, Any]] = [{}, {"shop": "b", "amount": None}, {"card": 1}]
    feature = "sum: \"shop == 'a' ? (amount > 0 ? 1 : 0) : 0\""
    assert paid_label("", feature, paid)["label"].tolist() == [1, 1]


def test_label_can_be_a_text() -> None:
    assert paid_label("", "last: shop", [{"shop": "b"}, {"card": 1}])["label"].tolist() == ["b", "a"]


@pytest.mark.parametrize("feature", ["distinct_count: amount", "median: amount"])
def test_label_warns_if_it_may_be_an_estimate(feature: str) -> None:
    paid = [{"amount": number, "ts": START + timedelta(seconds=number)} for number in range(1, 301)]
    paid_label("", feature, paid[:50])
    with pytest.warns(fg.DataWarning, match="is an estimate"):
        paid_label("", feature, paid)


def test_label_counts_the_corrected_copy_of_an_event_that_its_view_has_not_matched() -> None:
    paid: list[dict[str, Any]] = [{"id": "same", "shop": None}, {"id": "same", "amount": 5}, {"card": 1}]
    with pytest.warns(fg.DataWarning, match="`inexact_input`"):
        assert paid_label("where: shop == 'a',", "sum: amount", paid)["label"].tolist() == [5, 1]


@pytest.mark.parametrize(
    ("view", "feature"),
    [
        ("where: card == 0,", "count: true"),
        ("", "count: true, where: card == 0"),
        ("", "any: card == 0"),
        ("", "sum: 'card == 0 ? 1 : 0'"),
    ],
)
def test_label_warns_of_a_gap_in_the_events_that_its_condition_takes(view: str, feature: str) -> None:
    definitions = DEFINITIONS.replace("fields: { card: card }", "fields: { card: { path: card, type: int } }").replace(
        "chargebacks, features: { count: { count: true", f"chargebacks, {view} features: {{ count: {{ {feature}"
    )
    times = [START + timedelta(minutes=10 * number + 1) for number in range(3000)]
    chargebacks = pd.DataFrame({"card": [int(5 <= (it - START).days < 10) for it in times], "ts": times})
    spine = pd.DataFrame({"card": 0, "as_of": [START + timedelta(days=day) for day in (2, 7)]})
    with pytest.warns(fg.DataWarning, match="too low in 1 rows.*none from 2024-01-05T23:51"):
        fg.evaluate(definitions, {"chargebacks": chargebacks}, spine, features=["disputes"], labels=FRAUD)


def test_label_warns_if_its_kind_of_events_resumes_hours_after_an_outage() -> None:
    definitions = DEFINITIONS.replace("fields: { card: card }", "fields: { card: { path: card, type: int } }").replace(
        "count: { count: true,", "count: { count: true, where: card == 0,"
    )
    hours = [number / 10 + 0.05 for number in range(-240, 7200) if not 2400 <= number < 2880]
    chargebacks = [{"card": int(288 <= hour < 292), "ts": START + timedelta(hours=hour)} for hour in hours]
    spine = pd.DataFrame({"card": 0, "as_of": [START + timedelta(hours=hour) for hour in (48, 289)]})
    with pytest.warns(fg.DataWarning, match="too low in 1 rows.*from 2024-01-13T00:03"):
        fg.evaluate(definitions, {"chargebacks": chargebacks}, spine, features=["disputes"], labels=FRAUD)


def test_label_warns_of_late_outcomes_until_they_are_replayed() -> None:
    start = datetime.now(timezone.utc) - timedelta(hours=2)
    paid = payments(100, start=start)
    late = paid[:10].assign(id="late " + paid.id[:10], ts=paid.ts[:10] + timedelta(milliseconds=1))
    options: dict[str, Any] = {"features": ["spend:recent"], "labels": {"next": "spend:recent"}, "wait": PATIENCE}
    spine = pd.DataFrame({"card": range(6), "as_of": paid.ts[5] + timedelta(microseconds=1)})
    with fg.LocalNode(DEFINITIONS, timeout=PATIENCE) as grid:

        def total() -> int:
            # A row of the present makes the training set wait for the newest records.
            rows = pd.concat([spine, spine[:1].assign(as_of=datetime.now(timezone.utc))])
            return int(fg.training_set(grid, grid.store, rows, known="as-happened", **options)["next"][:6].sum())

        grid.push_many("payments", values(paid, list(paid)))
        assert grid.push_many("payments", values(late, list(late))).late == 10
        with pytest.warns(fg.DataWarning, match="10 records of `payments` were late"):
            before = total()
        replay = ["dlq", "replay", "--reason", "late", "--address", grid.address]
        subprocess.run([os.environ["FEATUREGRID_PROGRAM"], *replay], check=True)
        assert total() > before


def two_partitions(folder: Path, missing: range) -> Path:
    """A chargeback every ten minutes, in turn for two partitions. The first lacks those with these numbers."""

    def record(number: int) -> str:
        payload = {"card": number % 2, "ts": (START + timedelta(minutes=10 * number)).isoformat()}
        return json.dumps({"partition": number % 2, "offset": number, "payload": payload}) + "\n"

    file = folder / "chargebacks.jsonl"
    file.write_text("".join(record(number) for number in range(1000) if number % 2 or number not in missing))
    return file


def test_label_warns_of_a_partition_that_stays_quiet(tmp_path: Path) -> None:
    file = two_partitions(tmp_path, missing=range(300, 1000))
    spine = pd.DataFrame({"card": 0, "as_of": [START + timedelta(days=day, minutes=1) for day in (1, 3)]})
    with pytest.warns(fg.DataWarning, match="too low in 1 rows.*none in partition 0 from 2024-01-03"):
        fg.evaluate(DEFINITIONS, {"chargebacks": file}, spine, features=["disputes"], labels=FRAUD)


def test_label_is_null_in_a_hole_of_one_partition(tmp_path: Path) -> None:
    file = two_partitions(tmp_path, missing=range(301, 600))
    spine = pd.DataFrame({"card": 0, "as_of": [START + timedelta(days=day, minutes=1) for day in (1, 3, 5)]})
    with pytest.warns(fg.DataWarning, match="null in 1 rows whose window overlaps a long period without events"):
        table = fg.evaluate(DEFINITIONS, {"chargebacks": file}, spine, features=["disputes"], labels=FRAUD)
    assert values(table, ["fraud"]) == [{"fraud": 6}, {"fraud": None}, {"fraud": 6}]


def test_label_counts_a_copy_in_another_partition_once(tmp_path: Path) -> None:
    def record(partition: int, number: int) -> str:
        payload = {"id": number, "card": 0, "ts": (START + timedelta(minutes=10 * number)).isoformat()}
        return json.dumps({"partition": partition, "offset": number + 1, "payload": payload}) + "\n"

    file = tmp_path / "chargebacks.jsonl"
    file.write_text("".join(record(partition, number) for number in range(-1, 18) for partition in (0, 1)))
    definitions = DEFINITIONS.replace("fields: { card: card },", "fields: { card: card }, event_id: id,")
    spine = pd.DataFrame({"card": [0], "as_of": START + timedelta(minutes=1)})
    table = fg.evaluate(definitions, {"chargebacks": file}, spine, features=["disputes"], labels=FRAUD)
    assert table["fraud"].tolist() == [12]


def test_label_of_changing_rows_is_refused_with_its_cause() -> None:
    of_events = "fields: { card: card }, event_timestamp: ts, allowed_lateness: 1m"
    definitions = DEFINITIONS.replace(of_events, "fields: { card: card }, event_timestamp: ts, row_key: [card]")
    with pytest.raises(fg.Error, match="a label needs a source of events"):
        fg.evaluate(definitions, events(100), spine_from="payments", labels=FRAUD)


def test_frame_becomes_a_labelled_training_set_in_one_call() -> None:
    given = {name: pl.from_pandas(frame) for name, frame in events(2000).items()}
    table = fg.training_set(DEFINITIONS, given, spine_from="payments", service="fraud", labels=FRAUD)
    assert isinstance(table, pl.DataFrame) and table["card"].to_list() == given["payments"]["card"].to_list()
    assert 0 < len(table.drop_nulls("fraud")) < len(table)


def test_selected_rows_keep_their_values_and_copies_have_no_row() -> None:
    paid = payments(300)
    whole = fg.evaluate(DEFINITIONS, paid, spine_from="payments", service="fraud", status=False)
    start, until = paid.ts[100], paid.ts[200]
    part = fg.evaluate(
        DEFINITIONS,
        pd.concat([paid, paid[::7]]),
        spine_from="payments",
        service="fraud",
        status=False,
        start=start,
        until=until,
        where="amount > 50 && shop == 'a'",
    )
    expected = whole[(paid.ts >= start) & (paid.ts < until) & (paid.amount > 50) & (paid.shop == "a")]
    names = [name for name in whole if name != "offset"]
    assert len(part) > 10 and values(part, names) == values(expected, names)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"spine_from": None}, "pass either `spine`"),
        ({"spine_from": "payment"}, "payments"),
        ({"where": "amount"}, "write a condition"),
        ({"where": "amout > 1"}, "amount"),
        ({"start": START, "until": START}, "is not before"),
        ({"own_event": True}, 'use "exclude" or "include"'),
        ({"labels": ["disputes:count_2h"]}, "must be a dict"),
        ({"labels": {"fraud": "disputes"}}, "VIEW:FEATURE"),
        ({"labels": {"amount": "disputes:count_2h"}}, "choose a new"),
        ({"labels": {"fraud": "spend:excess"}}, "must be an aggregate"),
        ({"labels_complete": complete_days(0, 1)}, "need `labels`"),
        ({"labels": FRAUD, "labels_complete": {"fraud": (START, START)}}, "must be a dict"),
        ({"labels": FRAUD, "labels_complete": complete_days(1, 0)}, "is not before"),
        ({"labels": FRAUD, "labels_complete": complete_days(0, 70_000)}, "is in the future"),
        ({"labels": FRAUD, "labels_until": START + timedelta(days=70_000)}, "is in the future"),
        ({"labels": {"other": "disputes:count_2h"}, "labels_complete": complete_days(0, 1)}, "the labels are: other"),
    ],
)
def test_mistake_says_what_to_do(options: dict[str, Any], words: str) -> None:
    options = {"spine_from": "payments", "service": "fraud", **options}
    with pytest.raises(fg.Error, match=words):
        fg.evaluate(DEFINITIONS, events(100), **options)
