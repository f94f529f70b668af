"""The same local times in CSV, JSON, Parquet and data frames give equal values in every command that takes them."""

import json
import warnings
from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from file_tables import FileTable
from servers import WAIT, featuregrid, json_lines

# The days on which each zone's clocks went forward and back. Lord Howe changes by half an hour.
CHANGES = {
    "America/New_York": ["2025-03-09", "2025-11-02"],
    "Europe/Berlin": ["2025-03-30", "2025-10-26"],
    "Australia/Lord_Howe": ["2025-04-06", "2025-10-05"],
}
FILES = ["csv", "jsonl", "parquet"]
FRAMES = {"pandas": pd.DataFrame, "polars": pl.DataFrame}
LATER = "2026-01-01T00:00:00Z"
NEW_YORK = "America/New_York"
TEN = datetime(2025, 3, 5, 10)
TEN_IN_UTC, TEN_IN_NEW_YORK = "2025-03-05T10:00:00Z", "2025-03-05T15:00:00Z"

pytestmark = pytest.mark.filterwarnings("ignore:.*more than an hour after the last event")

DEFINITIONS = """project: shop
entities: { user: { join_keys: [user] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    allowed_lateness: 3650d
    fields: { user: user, due: { path: due, type: timestamp ZONE } }
    event_timestamp: { path: at ZONE }
feature_views:
  paid: { entity: user, source: payments, features: { paid: { last_n: [event_time, due], n: 1, window: lifetime } } }
"""


def definitions(servers, zone=None, text=DEFINITIONS):
    return servers.write("definitions.yaml", text.replace(" ZONE", f", zone: {zone}" if zone else ""))


def local_times(zone):
    """Each quarter of an hour around both changes, including the times that are skipped or repeated."""
    return [datetime.fromisoformat(day) + timedelta(minutes=15 * at) for day in CHANGES[zone] for at in range(2, 15)]


def instant(time, zone):
    return time.replace(tzinfo=ZoneInfo(zone)).astimezone(UTC).isoformat().replace("+00:00", "Z")


def events_of(times, prefix="u"):
    return [{"user": f"{prefix}{number}", "at": time, "due": time} for number, time in enumerate(times)]


def features_at(time):
    return {"paid_event_time": [time], "paid_due": [time]}


def write(servers, form, rows, **options):
    """A file or a frame."""
    if form in FRAMES:
        return FRAMES[form](rows)
    path = servers.path(f"rows.{form}")
    if form == "parquet":
        pq.write_table(pa.Table.from_pylist(rows), path, **options)
    elif form == "csv":
        pd.DataFrame(rows).to_csv(path, index=False)
    else:
        path.write_text("".join(json.dumps(row, default=str) + "\n" for row in rows))
    return path


def spine_of(events):
    return [{"user": event["user"], "as_of": LATER} for event in events]


def evaluate(servers, file, events, *flags, spine=({"user": "u0", "as_of": LATER},), form="jsonl", **options):
    inputs = [word for path in events for word in ("--events", path)]
    done = featuregrid("eval", file, *inputs, "--spine", write(servers, form, list(spine)), *flags, **options)
    done.rows = [row["features"] for row in json_lines(done.stdout)]
    return done


def as_texts(rows):
    """The features in the rows of the Python package, as the program prints them."""
    names = features_at(None)
    return [{name: [it.isoformat().replace("+00:00", "Z") for it in row[name]] for name in names} for row in rows]


@pytest.mark.parametrize("zone", CHANGES)
def test_training_has_equal_values_from_each_form(servers, package, zone):
    file, events = definitions(servers, zone), events_of(local_times(zone))
    spine, output = servers.write_lines("spine.jsonl", spine_of(events)), servers.path("out.jsonl")

    found = {}
    for form in [*FILES, *FRAMES]:
        rows = write(servers, form, events)
        # The zone of the field takes precedence.
        found["python", form] = as_texts(package.evaluate(file, rows, spine_of(events), zone="Asia/Tokyo"))
        if form in FILES:
            found["eval", form] = evaluate(servers, file, [rows], spine=spine_of(events)).rows
            flags = ["--events", rows, "--spine", spine, "--known", "as-happened", "--zone", "Asia/Tokyo"]
            featuregrid("training-set", file, *flags, "-o", output)
            found["training-set", form] = [row["features"] for row in json_lines(output.read_text())]
    assert found == dict.fromkeys(found, [features_at(instant(event["at"], zone)) for event in events])


@pytest.mark.parametrize("command", ["import", "push"])
@pytest.mark.parametrize("zone", CHANGES)
def test_node_has_equal_values_from_each_form(servers, package, zone, command):
    node = servers.node("--definitions", definitions(servers, zone), "--ranges", 2).ready()
    found = {}
    with package.Client(node.address, timeout=120) as client:
        for form in [*FILES, *FRAMES]:
            rows = write(servers, form, events := events_of(local_times(zone), form))
            if form in FILES and command == "import":
                node.command("import", "payments", rows, "--until", LATER, "--complete")
            elif form in FILES:
                node.command("push", "payments", "--events", rows)
            elif command == "import":
                with warnings.catch_warnings(action="ignore"):
                    client.import_events("payments", rows, until=LATER, complete=True)
            else:
                client.push_many("payments", rows)
            node.digest()
            found[form] = as_texts(client.get("paid", [{"user": event["user"]} for event in events]))
    assert found == dict.fromkeys(found, [features_at(instant(time, zone)) for time in local_times(zone)])


@pytest.mark.parametrize("zone", CHANGES)
def test_table_has_equal_values_from_each_form(servers, package, zone):
    def rows_of(form):
        return [{"k": f"{form}{number}", "v": time} for number, time in enumerate(local_times(zone))]

    files = {f"t/rows.{form}": write(servers, form, rows_of(form)).read_bytes() for form in FILES}
    table = FileTable(servers, files, fields=f"v: {{ path: v, zone: {zone} }}")
    table.sync(files={"t/_SUCCESS": ""})
    expected = {row["k"]: instant(row["v"], zone) for form in FILES for row in rows_of(form)}
    assert table.served(list(expected)) == list(map(datetime.fromisoformat, expected.values()))
    for history in (False, True):
        assert [row["v"] for row in table.train(expected, history=history).rows] == list(expected.values())

    for form in FRAMES:
        spine = [{"k": row["k"], "as_of": LATER} for row in rows_of(form)]
        found = package.evaluate(table.definitions, {"t": write(servers, form, rows_of(form))}, spine, features="t")
        assert [row["v"] for row in found] == [datetime.fromisoformat(instant(it, zone)) for it in local_times(zone)]


def test_table_reads_parquet_as_utc_until_the_upgrade_to_level_five(servers):
    rows = write(servers, "parquet", [{"k": "a", "v": TEN}]).read_bytes()
    table = FileTable(servers, {"t": rows}, fields=f"v: {{ path: v, zone: {NEW_YORK} }}", level=4)
    table.sync()
    assert table.served(["a"]) == [TEN.replace(tzinfo=UTC)]

    upgrade(table)
    assert table.served(["a"]) == [datetime.fromisoformat(TEN_IN_NEW_YORK)]


def test_upgrade_moves_the_rows_of_a_dated_table_to_their_zone(servers):
    rows = [{"k": "a", "v": day, "at": TEN + timedelta(days=day)} for day in range(2)]
    files = {"t/rows.parquet": write(servers, "parquet", rows).read_bytes()}
    table = FileTable(servers, files, f"timestamp: {{ path: at, zone: {NEW_YORK} }}", level=4)
    table.sync()

    upgrade(table)
    # Noon in UTC is between the old and the new time of each row.
    spine = [{"k": "a", "as_of": f"2025-03-0{day}T12:00:00Z"} for day in (5, 6, 7)]
    for history in (False, True):
        assert [row["v"] for row in table.training_set(spine, history, "as-happened").rows] == [None, 0, 1]
    assert table.served(["a"]) == [1]


def upgrade(table):
    assert "table `t` reads its files again" in table.node.command("upgrade").stderr
    assert table.sync()["warnings"] == []


@pytest.mark.quick
def test_local_spine_does_not_see_the_future_of_local_events(servers):
    text = DEFINITIONS.replace("last_n: [event_time, due], n: 1, window: lifetime", "count: true, window: 24h")
    events = [{"user": "u0", "at": TEN + timedelta(hours=hours), "due": TEN} for hours in range(3)]
    spine = [{"user": "u0", "as_of": event["at"]} for event in events[1:]]
    file, rows = definitions(servers, NEW_YORK, text), write(servers, "parquet", events)
    assert evaluate(servers, file, [rows], "--zone", NEW_YORK, spine=spine, form="parquet").rows == [
        {"paid": 1},
        {"paid": 2},
    ]


def test_flag_applies_to_parquet_unless_it_may_be_meant_for_other_input(servers):
    file, parquet = definitions(servers), write(servers, "parquet", events_of([TEN]))
    for form in ("jsonl", "csv"):
        done = evaluate(servers, file, [parquet], "--zone", NEW_YORK, form=form)
        assert done.rows == [features_at(TEN_IN_NEW_YORK)] and "UTC" not in done.stderr

    local = [{"user": "u0", "as_of": TEN + timedelta(days=1)}]
    runs = [evaluate(servers, file, [parquet], "--zone", NEW_YORK, spine=local, form=form) for form in FILES]
    runs.append(evaluate(servers, file, [parquet, write(servers, "csv", events_of([TEN], "c"))], "--zone", NEW_YORK))
    for done in runs:
        assert done.rows == [features_at(TEN_IN_UTC)]
        assert "column `at` has times without a zone, which are read as UTC" in done.stderr


def test_flag_of_an_import_applies_to_parquet_unless_it_also_has_csv(servers):
    node = servers.node("--definitions", definitions(servers), "--ranges", 2).ready()
    parquet, csv = write(servers, "parquet", events_of([TEN])), write(servers, "csv", events_of([TEN], "c"))
    for files, time in [([parquet], TEN_IN_NEW_YORK), ([parquet, csv], TEN_IN_UTC)]:
        done = node.command("import", "payments", *files, "--zone", NEW_YORK, "--until", LATER, "--complete", *WAIT)
        assert node.json("get", "paid", "user=u0")[0]["features"] == features_at(time)
        assert ("read as UTC" in done.stderr) == (time == TEN_IN_UTC)


def test_zone_of_a_python_call_applies_to_frames_and_to_parquet_alone(servers, package):
    file, events = (
        definitions(servers, text=DEFINITIONS.replace("at ZONE", "at, type: timestamp(ms)")),
        events_of([TEN]),
    )
    parquet, local = write(servers, "parquet", events), [{"user": "u0", "as_of": TEN + timedelta(days=1)}]
    for rows, spine in [(pd.DataFrame(events), local), (parquet, spine_of(events))]:
        assert as_texts(package.evaluate(file, rows, spine, zone=NEW_YORK)) == [features_at(TEN_IN_NEW_YORK)]
    with pytest.warns(package.DataWarning, match="`zone` may be meant only for other input"):
        assert as_texts(package.evaluate(file, parquet, local, zone=NEW_YORK)) == [features_at(TEN_IN_UTC)]


def test_objects_with_and_without_an_offset_keep_their_meanings(servers, package):
    events = events_of([TEN, TEN.replace(tzinfo=UTC)])
    found = package.evaluate(definitions(servers, NEW_YORK), events, spine_of(events))
    assert as_texts(found) == [features_at(TEN_IN_NEW_YORK), features_at(TEN_IN_UTC)]


def test_int96_and_times_with_a_zone_are_not_shifted(servers):
    int96 = write(servers, "parquet", events_of([TEN]), use_deprecated_int96_timestamps=True)
    for rows in (int96, write(servers, "parquet", events_of([TEN.replace(tzinfo=UTC)]))):
        assert evaluate(servers, definitions(servers, NEW_YORK), [rows]).rows == [features_at(TEN_IN_UTC)]
        done = evaluate(servers, definitions(servers), [rows], "--zone", NEW_YORK)
        assert done.rows == [features_at(TEN_IN_UTC)] and ("INT96" in done.stderr) == (rows == int96)


@pytest.mark.parametrize("form", FILES)
def test_date_begins_at_midnight_in_its_zone_and_stays_a_key(servers, form):
    day = date(2025, 3, 5)
    file = definitions(servers, NEW_YORK, DEFINITIONS.replace("user: user,", "user: at,"))
    rows = write(servers, form, [{"at": day, "due": day}])
    done = evaluate(servers, file, [rows], spine=[{"user": str(day), "as_of": LATER}])
    assert done.rows == [features_at("2025-03-05T05:00:00Z")]


@pytest.mark.parametrize("shape", ["struct", "exploded", "map"])
def test_zone_applies_inside_a_nested_column(servers, shape):
    text = DEFINITIONS.replace("path: at", "path: order.at").replace("path: due", "path: order.due")
    order = pa.array([{"at": TEN, "due": TEN}], pa.map_(pa.string(), pa.timestamp("ms")) if shape == "map" else None)
    if shape == "exploded":
        text, order = text.replace("    fields:", "    explode: order\n    fields:"), pa.array([order.to_pylist()])
    pq.write_table(pa.table({"user": ["u0"], "order": order}), rows := servers.path("rows.parquet"))
    assert evaluate(servers, definitions(servers, NEW_YORK, text), [rows]).rows == [features_at(TEN_IN_NEW_YORK)]


def test_column_with_two_declared_zones_is_refused(servers):
    file = definitions(servers, NEW_YORK, DEFINITIONS.replace("due, type: timestamp ZONE", "at, zone: Asia/Tokyo"))
    done = evaluate(servers, file, [write(servers, "parquet", events_of([TEN]))], check=False)
    assert done.returncode == 1 and "differ in `zone`" in done.stderr


def test_arrivals_that_stay_in_utc_beside_local_events_give_a_warning(servers):
    rows = write(servers, "parquet", [events_of([TEN])[0] | {"applied_at": TEN}])
    spine = servers.write_lines("spine.jsonl", [{"user": "u0", "as_of": LATER}])
    command = ["training-set", definitions(servers, NEW_YORK), "--events", rows, "--spine", spine]
    command += ["-o", servers.path("out.jsonl")]
    assert "`applied_at` has times without a zone" in featuregrid(*command).stderr
    assert "without a zone" not in featuregrid(*command, "--zone", NEW_YORK).stderr
