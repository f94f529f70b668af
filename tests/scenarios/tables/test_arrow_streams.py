"""Arrow streams are imported and exported without being held in memory, and tables load the exports."""

import os
import signal
import sys
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from file_tables import BY_DAY, HEAD, FileTable, table
from forms import sizes
from python_package import import_package
from servers import PROGRAM, WAIT, run
from shop_tables import column, day

ROWS = "featuregrid-export.parquet"
ROW_BYTES = 50_000
# Each batch has memory of its own. Its padding compresses well, which keeps the files small.
STREAM = f"""
import os, re, sys
from datetime import UTC, datetime, timedelta
import featuregrid as fg, pyarrow as pa

count = int(sys.argv[1])
START = datetime(2026, 1, 1, tzinfo=UTC)
UNTIL = START + timedelta(days=1)

def batch(numbers):
    times = [START + timedelta(seconds=it * 7919 % count) for it in numbers]
    padding = [str(it).ljust({ROW_BYTES}, "x") for it in numbers]
    return pa.record_batch({{"k": ["u1"] * len(times), "ts": times, "applied_at": times, "v": numbers, "padding": padding}})

def peak():
    return int(re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1]) >> 10

batches = (batch(range(first, first + 100)) for first in range(0, count, 100))
stream = pa.RecordBatchReader.from_batches(batch([0]).schema, batches)
"""
COUNTED = HEAD.replace("window: 1d", "window: lifetime")


def python(code, *arguments, **options):
    variables = {"PYTHONPATH": str(Path(import_package().__file__).parents[1]), "FEATUREGRID_PROGRAM": PROGRAM}
    return run(sys.executable, "-c", code, *arguments, env=variables, **options)


def rows_and_peak(expression, megabytes, *arguments):
    """The peak is the resident memory of Python in MiB."""
    printed = python(f"{STREAM}\nprint({expression}, peak())", rows_in(megabytes), *arguments).stdout
    return tuple(map(int, printed.split()))


def rows_in(megabytes):
    return megabytes * 10**6 // ROW_BYTES


# The small stream alone exceeds its limit.
@sizes("megabytes,limit", (400, 350), soak=(2000, 500))
def test_import_does_not_hold_the_stream(servers, report, megabytes, limit):
    node = servers.node("--definitions", servers.write("definitions.yaml", COUNTED), "--ranges", 2).ready()
    call = "fg.Client(sys.argv[2], timeout=60).import_events('s', stream, until=UNTIL)['imported']"
    rows, peak = rows_and_peak(call, megabytes, node.address)
    report(peak_mib=peak)
    assert [rows] == column(node, "seen:n", "k", ["u1"]) == [rows_in(megabytes)]
    assert peak < limit


@sizes("megabytes", 600, soak=2000)
def test_export_does_not_hold_the_stream(servers, report, megabytes):
    rows, peak = rows_and_peak("fg.export_table(stream, sys.argv[2])", megabytes, servers.path("export"))
    report(peak_mib=peak)
    assert rows == rows_in(megabytes) and peak < 500


@sizes("megabytes", 600, soak=2000)
def test_training_set_sorts_the_stream_without_holding_it(servers, report, megabytes):
    definitions = servers.write("definitions.yaml", COUNTED.replace("{ k: k }", "{ k: k, padding: padding }"))
    call = "fg.training_set(sys.argv[2], stream, [{'k': 'u1', 'as_of': UNTIL}])[0]['n']"
    rows, peak = rows_and_peak(call, megabytes, definitions)
    report(peak_mib=peak)
    assert rows == rows_in(megabytes) and peak < 500


def rows(**values):
    return pa.table({"k": list(values), "v": pa.array(values.values(), pa.int64())}).to_reader()


@pytest.mark.quick
def test_table_loads_the_types_of_an_export(servers, package):
    fields = (
        "v: { path: v, type: decimal(2) }, text: { path: text, type: text }, at: { path: at, type: timestamp }, "
        "local: { path: local, type: timestamp }, taste: { path: taste, type: vector(2) }"
    )
    t = FileTable(servers, {}, fields=fields)
    noon = datetime(2026, 1, 14, 12, tzinfo=UTC)
    columns = {
        "k": pa.array(["u1", "u2"]).dictionary_encode(),
        "v": pa.array([Decimal("12.34"), None], pa.decimal256(50, 2)),
        "text": pa.array(["longer than twelve bytes", None], pa.string_view()),
        "at": pa.array([noon, None], pa.timestamp("ns", "Asia/Kolkata")),
        "local": pa.array([datetime(2026, 1, 14, 13), None], pa.timestamp("s")),
        "taste": pa.array([[0.5, 2], None], pa.list_(pa.float32(), 2)),
    }
    assert package.export_table(pa.table(columns).to_reader(1), t.folder / "t", zone="Europe/Berlin") == 2
    t.sync()
    wanted = {"v": 12.34, "text": "longer than twelve bytes", "at": noon, "local": noon, "taste": [0.5, 2]}
    assert {name: t.served(["u1", "u2"], feature=name) for name in wanted} == {
        name: [it, None] for name, it in wanted.items()
    }


def test_rows_may_have_the_day_of_their_folder_as_a_date(servers, package):
    t = FileTable(servers, {}, BY_DAY)
    package.export_table([{"k": "u1", "v": 1, "day": date.fromisoformat(day(0))}], t.folder / f"t/day={day(0)}")
    t.sync()
    t.assert_rows({"u1": 1})


KILLED = """
import os, signal, sys
import featuregrid as fg, pyarrow as pa

def batches():
    yield pa.table({"k": [f"u{it}" for it in range(300_000)], "v": [7] * 300_000})
    os.kill(os.getpid(), signal.SIGKILL)

fg.export_table(batches(), sys.argv[1])
"""


def failing():
    yield pa.table({"k": [f"u{it}" for it in range(300_000)], "v": [7] * 300_000})
    raise ConnectionError("the warehouse is gone")


@pytest.mark.parametrize("dated", [False, True], ids=["undated", "dated"])
def test_export_that_fails_or_is_killed_leaves_the_last_one(servers, package, dated):
    t = FileTable(servers, {}, *([BY_DAY, "max_missing: 1"] if dated else ["max_missing: 1"]))
    folder = t.folder / (f"t/day={day(0)}" if dated else "t")
    package.export_table(rows(u1=1, u2=2), folder)
    with pytest.raises(ConnectionError):
        package.export_table(failing(), folder)
    assert python(KILLED, folder, check=False).returncode == -signal.SIGKILL
    assert len(os.listdir(folder)) == 3
    t.sync()
    t.assert_rows({"u1": 1, "u2": 2, "u3": None})

    package.export_table(rows(u1=10, u3=30), folder)
    assert sorted(os.listdir(folder)) == ["_SUCCESS", ROWS]
    t.sync()
    t.assert_rows({"u1": 10, "u2": None, "u3": 30})

    with pytest.warns(package.DataWarning, match="no rows"):
        package.export_table(rows(), folder)
    t.sync()
    assert t.served(["u1", "u3"]) == [None, None]


def test_export_to_a_bucket_replaces_only_its_own_files(servers, s3, package, monkeypatch):
    os.environ["FEATUREGRID_CONNECTIONS__EXPORTS__URL"] = f"{s3.url}/exports"
    url = f"{s3.url}/exports/t"
    package.export_table(rows(u1=1, u2=2), url)
    with pytest.raises(ConnectionError):
        package.export_table(failing(), url)
    assert python(KILLED, url, check=False).returncode == -signal.SIGKILL
    node = servers.node("--definitions", servers.write("definitions.yaml", table()), "--ranges", 2).ready()

    def served():
        node.command("tables", "sync", "t", *WAIT)
        return column(node, "t:v", "k", ["u1", "u2"])

    assert served() == [1, 2]
    package.export_table(rows(u1=10), url.replace("s3:", "s3a:") + "/")
    assert served() == [10, "NOT_FOUND"]
    # Like an export that is too large for a copy within the bucket.
    monkeypatch.setattr("featuregrid._offline.export_folder._COPIED_BYTES", 0)
    package.export_table(rows(u1=11, u2=22), url)
    assert served() == [11, 22]
    assert sorted(os.listdir(s3.files / "exports/t")) == ["_SUCCESS", ROWS]

    (s3.files / "exports/t/part-0.parquet").touch()
    for folder, name in ((url, "part-0.parquet"), (f"{s3.url}/exports", "t")):
        with pytest.raises(package.InvalidRequest, match=f"has `{name}`"):
            package.export_table(rows(u1=0), folder)
    assert len(os.listdir(s3.files / "exports/t")) == 3


def test_repeated_and_large_exports_to_a_bucket_succeed(s3, package):
    """With checksums at the end of its requests, about every fourth upload to this server fails."""
    for number in range(20):
        package.export_table(rows(u1=number), f"{s3.url}/t")
    noise = [os.urandom(1 << 20) for _ in range(25)]
    package.export_table(pa.table({"v": noise}).to_reader(1), f"{s3.url}/t")
    assert pq.read_table(s3.files / "t" / ROWS)["v"].to_pylist() == noise


@pytest.mark.parametrize("scheme", ["s3", "s3a"])
def test_events_tables_and_spines_may_be_urls(servers, s3, package, scheme):
    os.environ["FEATUREGRID_PROGRAM"] = PROGRAM
    url = s3.url.replace("s3", scheme, 1)
    times = [datetime(2026, 1, 1, hour, tzinfo=UTC) for hour in (1, 2, 3)]
    package.export_table(pa.table({"k": ["u1"] * 2, "ts": times[:2]}), f"{url}/events")
    package.export_table(pa.table({"k": ["u1"], "as_of": times[2:]}), f"{url}/spine")
    package.export_table(rows(u1=5), f"{url}/t")
    found = package.evaluate(table(), {"s": f"{url}/events", "t": f"{url}/t"}, f"{url}/spine")
    assert (found["n"][0], found["v"][0]) == (2, 5)
    node = servers.node("--definitions", servers.write("definitions.yaml", COUNTED), "--ranges", 2).ready()
    with package.Client(node.address, timeout=60) as grid, pytest.warns(package.DataWarning):
        assert grid.import_events("s", f"{url}/events", until=times[2])["imported"] == 2


def test_stream_replaces_the_history_of_a_table(servers, package):
    os.environ["FEATUREGRID_PROGRAM"] = PROGRAM
    t = FileTable(servers, {"t/a.csv": "k,v\nu1,1\n", "t/_SUCCESS": ""})
    t.sync()
    t.train(["u1"], history=True)
    events = [f"file://{t.store}", {"t": rows(u1=5)}]
    spine = [{"k": "u1", "as_of": datetime.now(UTC)}]
    assert package.evaluate(t.definitions, events, spine, features="t", wait=300)[0]["v"] == 5
