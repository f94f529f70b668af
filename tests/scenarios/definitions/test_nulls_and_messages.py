"""What surprised a new user: nulls that change, `NA`, null keys, rounding, empty training sets, spines and messages."""

import asyncio
import csv
import json
from datetime import UTC, datetime, timedelta

import numpy as np
import pandas as pd
import pytest

from first_payments import definitions, save
from servers import featuregrid, json_lines, result_of, until

pytestmark = pytest.mark.quick

EVENTS = "user_id,shop_id,amount,ts\nu1,s1,10,2026-01-01T12:00:00Z\nu1,s1,NA,2026-01-01T12:01:00Z\n"
CLEAN = EVENTS.replace("NA", "5")
SPINE = "user_id,as_of\nu1,2026-01-01T12:02:00Z\nu1,2026-01-03T12:00:00Z\n"
COUNT = {"payments": {"count": True, "windows": ["5m"]}}
SALES = {"sales": {"count": True, "windows": ["5m"]}}
WEEK = COUNT | {"spend": {"sum": "amount", "windows": ["7d"]}}
NOON = "2026-01-01T12:02:00Z"
SOON = f"user_id,as_of\nu1,{NOON}\n"  # within an hour of the last event


def train(servers, content, events=CLEAN, spine=SPINE, *flags, known="as-happened"):
    """Returns the rows of the table, and the process."""
    files = ["--events", servers.write("events.csv", events), "--spine", servers.write("spine.csv", spine)]
    done = featuregrid(
        "training-set",
        save(servers, content),
        "--known",
        known,
        *files,
        "-o",
        table := servers.path("table.csv"),
        *flags,
    )
    return list(csv.DictReader(table.read_text().splitlines())), done


def start(servers, content):
    return servers.node("--definitions", save(servers, content), "--ranges", 4).ready()


def test_missing_entity_has_empty_windows_and_defaults(servers):
    features = COUNT | {"mean": {"mean": "amount", "window": "5m", "default": 0}}
    rows, _ = train(servers, definitions(features, missing="empty", derived={"more": "coalesce(payments_5m, 0) + 1"}))
    assert list(rows[1].values())[2:] == ["0", "PRESENT", "0.0", "DEFAULTED", "1", "PRESENT", ""]
    assert train(servers, definitions(features))[0][1]["payments_5m__status"] == "NOT_FOUND"


def test_plan_and_apply_name_the_features_whose_nulls_change(servers):
    short, long = save(servers, definitions(COUNT)), save(servers, definitions(WEEK))
    assert "`payments_5m` change from null (NOT_FOUND) to the value" in featuregrid("plan", short, long).stderr
    node = start(servers, definitions(COUNT))
    assert "from 5m to 7d" in node.command("apply", long).stderr
    assert "such as 0 to null (NOT_FOUND)" in node.command("apply", short, "--from-now").stderr
    safe = [save(servers, definitions(it, missing="empty")) for it in (COUNT, WEEK)]
    assert featuregrid("plan", *safe).stderr == ""
    assert node.json("apply", safe[0])[-1]["changes"] == [
        {"change": "changed", "subject": "missing of view user_spend", "effect": "at_once"}
    ]
    assert node.online_features(["user_spend:payments_5m"], {"user_id": ["nobody"]}) == [[0]]


def test_validate_warns_about_a_default_that_is_never_used(servers):
    features = {"payments": COUNT["payments"] | {"default": 0}}
    assert (
        "never used" in (said := featuregrid("validate", save(servers, definitions(features))).stderr)
        and "`missing: empty`" in said
    )
    assert featuregrid("validate", save(servers, definitions(features, missing="empty"))).stderr == ""


def test_na_is_null_where_the_source_says_it(servers):
    rows, done = train(servers, definitions(), EVENTS)
    assert rows[0]["payments_5m"] == "1"
    assert all(
        it in done.stderr for it in ("all features of the view lose the whole event", "`reading: 2`", "`nulls: [NA]`")
    )
    for reading in (1, 2):
        rows, done = train(servers, definitions(source={"nulls": ["NA"], "reading": reading}), EVENTS, SOON)
        assert (rows[0]["payments_5m"], rows[0]["spend_5m"], rows[0]["flags"], done.stderr) == ("2", "10", "", "")


def test_na_as_a_key_is_no_entity(servers):
    content = definitions(source={"nulls": ["NA"]}, missing="empty")
    rows, done = train(servers, content, CLEAN + "NA,s1,1,2026-01-01T12:01:00Z\n", SPINE + f"NA,{NOON}\n")
    assert [row["payments_5m"] for row in rows] == ["2", "0", ""] and "dead_lettered 1" in done.stdout
    assert start(servers, content).online_features(["user_spend:payments_5m"], {"user_id": ["NA", "na"]}) == [[None, 0]]


def test_table_has_nulls(servers):
    fields = {"user_id": "user_id", "age": {"path": "age", "type": "int"}}
    table = {
        "entity": "user",
        "files": {"connection": "exports", "path": "users.csv"},
        "nulls": ["NA", -1],
        "fields": fields,
    }
    content = {"project": "shop", "entities": {"user": {"join_keys": ["user_id"]}}, "tables": {"users": table}}
    spine = "user_id,as_of\n" + "".join(f"u{number},{NOON}\n" for number in (1, 2, 3))
    rows, done = train(servers, content, "user_id,age\nu1,NA\nu2,-1.0\nu3,40\n", spine)
    assert [row["age__status"] for row in rows] == ["NULL_VALUE", "NULL_VALUE", "PRESENT"] and done.stderr == ""


def test_null_key_gives_nulls_for_its_views_only(servers, package):
    content = definitions(COUNT, shop=SALES, missing="empty")
    content["joined_views"] = {
        "both": {
            "joins": {"user": "user_spend", "shop": "shop_sales"},
            "derived": {"one": "coalesce(shop.sales_5m, 1)"},
        }
    }
    node = start(servers, content)
    event = {"user_id": "u1", "shop_id": "s1", "amount": 1, "ts": datetime.now(UTC)}
    at = event["ts"] + timedelta(seconds=1)
    rows = pd.DataFrame({"user_id": ["u1", "u1", None], "shop_id": [None, "s1", np.nan]})
    expected = [[1, None, None], [1, 1, 1], [None, None, None]]
    with package.Client(node.address, timeout=30) as grid:
        served = grid.get(
            ["user_spend", "shop_sales", "both"], rows, at_least=grid.push("payments", event).token, as_of=at
        )
    assert [list(row.values()) for row in served] == expected and served[0].status["sales_5m"] == "NOT_FOUND"
    trained = package.evaluate(content, [event], served.spine(), features=["user_spend", "shop_sales", "both"])
    assert [[row[name] for name in served[0]] for row in trained] == expected
    keys = {"user_id": ["nobody", None], "shop_id": [None, "none"]}
    assert node.online_features(["user_spend:payments_5m", "shop_sales:sales_5m"], keys) == [[0, None], [None, 0]]
    rows, done = train(servers, content, CLEAN, f"shop_id,as_of\n,{NOON}\ns1,{NOON}\n", "--views", "shop_sales")
    assert [row["sales_5m"] for row in rows] == ["", "2"] and "1 have a null key" in done.stdout


def test_rounding_is_reported_but_not_the_error_of_doubles(servers):
    report = "amount: 2 of 2 values were rounded (2 of them to zero); use decimal(3) to avoid rounding"
    small = EVENTS.replace("NA", "0.004").replace(",10,", ",0.004,")
    content = definitions(shop={"sales": {"sum": "amount", "window": "5m"}})
    assert report in train(servers, content, small)[1].stderr
    files = ["--events", servers.write("events.csv", small), "--spine", servers.write("spine.csv", SPINE)]
    assert report in featuregrid("eval", save(servers, content), *files).stderr
    doubles = EVENTS.replace("NA", repr(0.1 + 0.2)).replace(",10,", f",{100.1 - 100!r},")
    assert train(servers, content, doubles, SOON)[1].stderr == ""
    node = start(servers, content)
    event = json.dumps({"user_id": "u1", "shop_id": "s1", "amount": 0.004, "ts": NOON})
    for _ in range(2):
        assert (
            "amount: 1 of 1 values were rounded (1 of them to zero)" in node.command("push", "payments", event).stderr
        )
    until("the status counts both", lambda: f"payments: {report}" in node.status()["input_problems"])
    assert node.metric("featuregrid_fields_rounded_total") == 2


@pytest.mark.parametrize(
    ("view", "state"), [({}, "is NOT_FOUND for every"), ({"missing": "empty"}, "has no events for any")]
)
def test_empty_training_set_names_its_cause(servers, view, state):
    def warning(events=CLEAN, spine=SPINE, **options):
        said = train(servers, definitions(**view), events, spine, **options)[1].stderr
        assert f"`user_spend` {state} row of the spine" in said
        return said

    loaded = "user_id,amount,ts,offset,applied_at\nu1,10,2026-01-01T12:00:00Z,0,2026-06-01T00:00:00Z\n"
    assert (
        "`applied_at`, 2026-06-01T00:00:00Z" in (said := warning(loaded, known="as-known"))
        and "--known as-happened" in said
    )
    assert "the spine ends at 2025-01-03T12:00:00Z, and the events begin at 2026" in warning(
        spine=SPINE.replace("2026", "2025")
    )
    assert "more than the longest window after the last event" in warning(spine=SPINE.replace("2026", "2027"))
    assert 'the spine has ["U1"], and the events have ["u1"]' in warning(spine=SPINE.replace("u1", "U1"))
    assert "`user_id` is null in all" in warning(spine=SPINE.replace("u1", ""))


def test_summary_has_shares_times_and_the_views_that_were_left_out(servers, package):
    content = definitions(shop=SALES)
    spine = SPINE.replace("user_id,", "shop,user_id,").replace("u1,", "s1,u1,")
    assert train(servers, content, CLEAN, spine)[1].stdout.splitlines()[3:] == [
        "the spine has times from 2026-01-01T12:02:00Z to 2026-01-03T12:00:00Z",
        "user_spend: 1 rows (50.0%) are NOT_FOUND; its events are from 2026-01-01T12:00:00Z to 2026-01-01T12:01:00Z",
        "shop_sales: left out, because the spine has no column shop_id",
    ]
    (report,) = json_lines(train(servers, content, CLEAN, spine, "--report", "json")[1].stdout)
    assert (
        report["left_out"] == [{"view": "shop_sales", "missing_keys": ["shop_id"]}]
        and report["views"][0]["not_found"] == 1
    )
    events = servers.write("events.csv", CLEAN)
    with pytest.warns(package.DataWarning, match="`shop_sales` is left out.*rename `shop`"):
        package.evaluate(content, events, [{"user_id": "u1", "shop": "s1", "as_of": NOON}])
    with pytest.warns(package.DataWarning, match="is NOT_FOUND for every row"):
        package.evaluate(content, events, [{"user_id": "u1", "as_of": NOON.replace("2026", "2025")}])


def test_names_of_columns_are_stable_on_request(servers, package):
    before, after = definitions(COUNT, shop=SALES), definitions(COUNT, shop=SALES | COUNT)
    said = featuregrid("plan", save(servers, before), save(servers, after)).stderr
    assert "`payments_5m` is renamed to `user_spend__payments_5m`" in said
    rows, _ = train(servers, before, CLEAN, SPINE, "--full-names", "--no-status")
    assert rows[0] == {"user_id": "u1", "as_of": NOON, "user_spend__payments_5m": "2"}
    spine = [{"user_id": "u1", "as_of": NOON}]
    assert package.evaluate(before, servers.write("events.csv", CLEAN), spine, full_names=True, status=False) == [
        spine[0] | {"user_spend__payments_5m": 2}
    ]
    with package.Client(start(servers, before).address, timeout=30) as grid:
        assert list(grid.get("user_spend", spine[0], full_names=True)) == ["user_spend__payments_5m"]


@pytest.mark.parametrize("cell", ["2026-01-01 13:02:00", 1767268920, 1767268920000, 1767268920.5])
def test_command_and_python_read_the_times_of_a_spine_alike(servers, package, cell):
    spine = f"user_id,ts\nu1,{cell}\n"
    rows, _ = train(servers, definitions(), CLEAN, spine, "--as-of-column", "ts", "--zone", "Europe/Berlin")
    assert rows[0]["payments_5m"] == "2"
    frame = pd.DataFrame({"user_id": ["u1"], "ts": [pd.Timestamp(cell) if isinstance(cell, str) else cell]})
    for form in (frame, servers.write("spine.csv", spine)):
        table = package.evaluate(
            definitions(), servers.write("events.csv", CLEAN), form, as_of_column="ts", zone="Europe/Berlin"
        )
        assert list(table.columns[:3]) == ["user_id", "ts", "spend_5m"] and table["payments_5m"].tolist() == [2]


def test_messages_suggest_what_was_meant(servers):
    features = {
        "a": {"avg": "amount", "window": "5m"},
        "b": {"std": "amount", "window": "5m"},
        "c": {"count": True, "window": "1w"},
    }
    said = featuregrid("validate", save(servers, definitions(features)), check=False).stderr
    assert all(f"did you mean {it}?" in said for it in ("`mean`", "`stddev`", "7d"))


def test_push_takes_a_series_but_no_frame(servers, package):
    frame = pd.DataFrame({"user_id": ["u1"], "amount": [2.5], "ts": [pd.Timestamp.now("UTC")]})
    with package.Client(start(servers, definitions()).address, timeout=30) as grid:
        assert grid.push("payments", frame.iloc[0], features="user_spend").after["spend_5m"] == 2.5
        with pytest.raises(package.InvalidRequest, match="a push takes one event"):
            grid.push("payments", frame)


def test_dict_takes_values_of_python_and_its_mistakes_name_their_keys(servers, package):
    features = {"top": {"last_n": "amount", "n": np.int64(3), "window": timedelta(minutes=90)}}
    features["p"] = {
        "percentile": "amount",
        "p": np.float32(99.9),
        "windows": [pd.Timedelta("1D"), np.timedelta64(5, "m")],
    }
    text = package.dump(definitions(features), path := servers.path("dumped.yaml"))
    assert (
        '"n": 3, window: 90m' in text and "p: 99.9, windows: [1d, 5m]" in text and result_of("validate", path)["valid"]
    )
    wrong = definitions({"log": {"mean": "log(amount)", "window": "5m"}})
    with pytest.raises(
        package.DefinitionsError, match=r"^feature_views\.user_spend\.features\.log\.mean: this is a float"
    ):
        package.validate(wrong)

    async def apply(address):
        async with package.AsyncClient(address) as grid:
            with pytest.raises(package.DefinitionsError, match=r"^feature_views\.user_spend\.features\.log\.mean: "):
                await grid.apply(wrong)
            with pytest.warns(package.DataWarning, match="`payments_5m` change from null"):
                return await grid.apply(definitions(WEEK))

    applied = asyncio.run(apply(start(servers, definitions(COUNT)).address))
    assert [it["subject"] for it in applied["changes"]] == ["feature user_spend:spend_7d"]


def test_plan_of_two_files_says_that_apply_backfills(servers):
    files = save(servers, definitions(COUNT)), save(servers, definitions(COUNT, shop=SALES))
    planned = featuregrid("plan", *files).stdout
    assert "starts empty" in planned
    assert "`apply` backfills" not in featuregrid("plan", *files, "--from-now").stdout
    assert "`apply` backfills" in planned
