"""The same files give the same rows in a running node, a new node and a training set, however they have arrived."""

import os
import pty
import subprocess

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from file_tables import BY_DAY, VALUE, FileTable, hours, table
from servers import PROGRAM, WAIT, until
from shop_tables import day, embedding


def counts(summary):
    return [summary["last_load"][name] for name in ("loaded", "changed", "deleted", "rejected")]


@pytest.mark.parametrize("settings", [[], ["timestamp: ts"]], ids=["undated", "dated"])
def test_ties_follow_the_names_and_not_the_uploads(servers, settings):
    rows = f"k,ts,v\nu1,{hours(-1)},"
    t = FileTable(servers, {"t/part-10.csv": rows + "10\n", "t/_SUCCESS": ""}, *settings)
    t.sync()
    tied = t.sync(files={"t/part-2.csv": rows + "20\n"})
    for warning in (tied["warnings"][0], t.train(["u1"]).stderr):
        assert "t/part-2.csv and " in warning and "t/part-10.csv have different rows" in warning
    assert t.sync(files={"t/part-2.csv": rows + "20\n"})["log_end"] == tied["log_end"]
    t.assert_rows({"u1": 10})
    # The same size and time.
    t.sync(files={"t/part-10.csv": rows + "99\n"})
    assert t.served(["u1"]) == [99]


def test_created_timestamp_decides_ties(servers):
    ts, early, late = hours(-5), hours(-4), hours(-3)
    first = f"k,ts,made,v\nu1,{ts},{late},11\nu2,{ts},{late},21\nu2,{ts},{early},20\n"
    t = FileTable(servers, {"t/a.csv": first}, "timestamp: ts", "created_timestamp: made")
    t.sync()
    assert "different rows" not in str(t.sync(files={"t/b.csv": f"k,ts,made,v\nu1,{ts},{early},10\n"}))
    t.assert_rows({"u1": 11, "u2": 21})


@pytest.mark.quick
def test_day_that_is_exported_again_withdraws_its_rows(servers):
    old, new = (f"t/day={day(ago)}" for ago in (1, 0))
    t = FileTable(servers, {f"{old}/a.csv": "k,v\nu1,1\nu3,3\n", f"{new}/a.csv": "k,v\nu1,10\nu3,30\nu4,40\n"}, BY_DAY)
    t.sync()
    reply = t.node.json("get", "t", "k=u3")[0]
    assert counts(t.sync(files={f"{new}/a.csv": None, f"{new}/b.csv": "k,v\nu1,12\n"})) == [1, 1, 2, 0]
    t.node.kill()
    t.node.start().ready()
    t.assert_rows({"u1": 12, "u3": 3, "u4": None})
    assert t.train_reply(reply) == {"v": 30}


def test_rows_are_withdrawn_after_their_segments_are_deleted(servers):
    files = [f"t/day={day(ago)}/a.csv" for ago in (2, 1, 0)]
    t = FileTable(servers, {files[0]: "k,v\nu1,1\n", files[1]: "k,v\nu1,2\n"}, BY_DAY)
    t.sync()
    t.sync(files={files[0]: None, files[2]: "k,v\nu2,3\n"})
    t.train(["u1"], history=True)
    t.node.command("snapshot", "wait")
    t.node.stop()
    min(file for file in (t.store / "table").rglob("*") if file.is_file()).unlink()
    t.node.start().ready()
    assert "cannot be withdrawn" not in str(t.sync(files={files[1]: "k,v\nu3,2\n"}))
    assert t.served(["u1", "u2", "u3"]) == [1, 3, 2]


def test_rows_of_a_deleted_file_stay_until_a_person_prunes_them(servers, package):
    files = {"t/right.csv": f"k,ts,v\nu1,{hours(-50)},1\n", "t/wrong.csv": f"k,ts,v\nu1,{hours(-10)},999\n"}
    t = FileTable(servers, files, "timestamp: ts")
    t.sync()
    assert t.sync("--accept", files={"t/wrong.csv": None})["stale_rows"] == 1
    assert "1 stale rows" in t.node.command("tables").stdout
    for answer, value, said in [(b"n\n", 999, ""), (b"y\n", 1, "1 rows were withdrawn")]:
        person, terminal = pty.openpty()
        os.write(person, answer)
        command = [PROGRAM, "tables", "sync", "t", "--prune", *WAIT, "--address", t.node.address]
        done = subprocess.run(command, stdin=terminal, stderr=terminal, stdout=subprocess.PIPE, text=True)
        assert b"1 rows of `t`" in os.read(person, 4096) and said in done.stdout
        assert t.served(["u1"]) == [value]
    t.assert_rows({"u1": 1})
    t.write({"t/right.csv": None})
    with package.Client(t.node.address) as client:
        assert client.sync_table("t", prune=True, timeout=300).deleted == 1
    assert t.served(["u1"]) == [None]


@pytest.mark.quick
def test_cut_or_mostly_rejected_file_is_refused_and_a_load_says_what_it_did(servers):
    whole = "k,v\n" + "".join(f"u{number},{number}5000\n" for number in range(1, 10))
    t = FileTable(servers, {"t.csv": "k,v\n"}, "max_rejected: 20%", path="t.csv")
    assert t.sync()["warnings"] == ["exports/t.csv has no rows"]
    assert counts(t.sync(files={"t.csv": whole})) == [9, 9, 0, 0]
    for content, message in [
        (whole.replace("5000", "#DIV/0!", 2), "2 of the 9 rows are rejected, and `max_rejected` is 0.2"),
        (whole.replace("u6,65000\n", "\0" * 9), "NUL"),
        (whole[: whole.index(",65000")], "exports/t.csv:7"),
        (whole[: whole.index("65000") + 2], "exports/t.csv: the last line has no line end"),
    ]:
        assert message in t.refusal(files={"t.csv": content})
        assert t.served(["u6", "u9"]) == [65000, 95000]
    assert counts(t.sync("--accept")) == [6, 1, 3, 0]
    summary = t.sync(files={"t.csv": whole.replace("15000", "x")})
    assert (summary["state"], summary["stale_rows"], counts(summary)) == ("ready", 1, [8, 4, 0, 1])
    assert "warning: 1 of 9 rows are rejected" in t.node.command("tables").stdout
    until("the metric has it", lambda: 'load_rows{table="t",outcome="rejected"} 1' in t.node.http("/metrics")[1])


def test_file_without_the_line_end_of_its_neighbours_holds_up_no_other(servers):
    t = FileTable(servers, {f"t/day={day(1)}/a.csv": "k,v\nu1,1\n", f"t/day={day(0)}/a.csv": "k,v\nu1,12"}, BY_DAY)
    for message in (t.refusal(), t.train(["u1"], check=False).stderr):
        assert f"day={day(0)}/a.csv: the last line has no line end" in message
    assert t.served(["u1"]) == [1]


def test_column_comes_and_must_not_go(servers):
    old, new, newer = (f"t/day={day(ago)}/part" for ago in (2, 1, 0))
    t = FileTable(servers, {old: "k,v\nu1,1\nu2,2\n", new: "k,v,risk\nu1,10,0.5\n"}, BY_DAY)
    t.apply(table(BY_DAY, fields=VALUE + ", risk: { path: risk, type: float }"))
    assert t.sync()["last_load"]["incomplete"] == 2
    for message in (t.refusal(files={newer: "k,v\nu1,7\n"}), t.train(["u1"], check=False).stderr):
        assert f"{newer}: column `risk` is missing" in message and f"{new} has" in message
    assert t.sync(files={newer: '{"K": "u3", "V": 3}\n'})["last_load"]["incomplete"] == 1
    t.assert_rows({"u1": 0.5, "u2": None, "u3": None}, "risk")
    assert t.served(["u1", "u2", "u3"]) == [10, 2, 3]


def test_rows_ahead_come_into_force_and_hide_no_present_row(servers):
    rows = "".join(f"u1,{hours(hour - 0.5)},{hour}\n" for hour in range(200))
    t = FileTable(servers, {"t/a.csv": "k,ts,v\n" + rows}, "timestamp: ts")
    t.sync()
    t.node.stop()
    t.node.start().ready()
    t.assert_rows({"u1": 0})
    assert t.train_reply(t.node.json("get", "t", "k=u1")[0]) == {"v": 0}
    assert t.node.json("get", "t", "k=u1", "--as-of", hours(100))[0]["features"] == {"v": 100}


def test_table_states_its_notation(servers):
    fields = "v: { path: v, type: float }, d: { path: d, type: timestamp, zone: UTC }"
    t = FileTable(servers, {"t.csv": "k\tv\td\nu1\t1,250\t03/04/2019\n"}, path="t.csv", fields=fields)
    assert "decimal_mark" in t.refusal()
    for mark, order, value, date in [("point", "day-first", 1250, "04-03"), ("comma", "month-first", 1.25, "03-04")]:
        t.apply(table(f"decimal_mark: {mark}", f"date_order: {order}", path="t.csv", fields=fields))
        t.sync()
        wanted = {"v": value, "d": f"2019-{date}T00:00:00Z"}
        assert [t.node.json("get", "t", "k=u1")[0]["features"], *t.train(["u1"]).rows] == [wanted] * 2


@pytest.mark.parametrize("item", [pa.float32(), pa.float64()], ids=str)
def test_binary_vector_survives_a_rebuild_and_the_history(servers, item):
    vector = embedding(1, 8)
    columns = {"k": ["u1", "u2"], "v": pa.array([vector, None], pa.list_(item))}
    pq.write_table(pa.table(columns), stream := pa.BufferOutputStream())
    t = FileTable(servers, {"t": stream.getvalue().to_pybytes()}, fields='v: { path: v, type: "vector(8)" }')
    t.sync()
    trained = [t.train(["u1", "u2"], history=history).rows for history in (False, True)]
    t.node.command("apply", t.definitions, "--rebuild", "t", *WAIT)
    for found in (t.served(["u1", "u2"]), *([row["v"] for row in rows] for rows in trained)):
        assert pa.array(found, pa.list_(pa.float32())).to_pylist() == [vector, None]
