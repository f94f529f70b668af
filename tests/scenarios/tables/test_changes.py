"""A change of a table is checked, then loaded, then served."""

import json

import pytest

from file_tables import HEAD, VALUE, FileTable, hours, table
from servers import PROGRAM, WAIT, until

KINDS = pytest.mark.parametrize("settings", [[], ["timestamp: ts"]], ids=["undated", "dated"])
THEN = hours(-30)


def csv(header, *rows):
    return f"ts,{header}\n" + "".join(f"{THEN},{row}\n" for row in rows)


@pytest.mark.quick
def test_change_that_the_file_does_not_fit_is_refused(servers):
    t = FileTable(servers, {"t": csv("k,v,speed", "u1,55,NA", "u2,20,NA", "u3,7,90")})
    t.sync()
    for field, message in [
        ("speed: { path: speed, type: int }", "2 of the 3 rows are rejected"),
        ("year: { path: yaer, type: int }", "column `yaer` is missing"),
    ]:
        done = t.apply(table(fields=f"{VALUE}, {field}"), check=False)
        assert done.returncode == 1 and message in done.stderr
        assert t.served(["u1"]) == [55]
    t.sync(files={"t": csv("k,v", "u1,56", "u2,20")})
    assert t.served(["u1", "u3"]) == [56, None]


def test_change_that_the_topic_does_not_fit_is_refused(servers):
    def of_topic(fields):
        return (
            HEAD
            + f"tables: {{ t: {{ entity: e, kafka: {{ topic: t }}, format: json, fields: {{ k: k, {fields} }} }} }}"
        )

    t = FileTable(servers, {"t": "k,v\n"})
    t.apply(of_topic(VALUE))
    t.node.command("push", "t", json.dumps({"k": "u1", "v": 55, "speed": "NA"}))
    assert t.sync()["last_load"]["loaded"] == 1
    assert "1 of the 1 rows" in t.apply(of_topic(VALUE + ", s: { path: speed, type: int }"), check=False).stderr
    assert t.served(["u1"]) == [55]


@KINDS
def test_every_read_during_a_change_has_the_old_or_the_new_row(servers, settings):
    renamed = csv("k,capacity", "u1,2", "u3,x").replace("ts,", "at,")
    t = FileTable(servers, {"t": csv("k,v", "u1,1", "u2,1"), "next": renamed}, *settings)
    t.sync()
    text = table(*["timestamp: at" for _ in settings], path="next", fields="v: { path: capacity, type: int }")
    t.path, t.definitions = "next", servers.write("next.yaml", text)
    apply = servers.spawn(PROGRAM, "apply", t.definitions, *WAIT, "--address", t.node.address)
    while apply.poll() is None:
        assert t.served(["u1"]) in ([1], [2])
    assert apply.returncode == 0
    t.assert_rows({"u1": 2, "u2": None})
    t.sync()
    assert "capacity" in t.node.command("dlq", "ls").stdout


@KINDS
def test_rows_of_a_cancelled_change_never_count(servers, settings):
    files = {"t": csv("k,v", "u1,1", "u2,1"), "next": csv("k,v", "u1,2", "u3,2"), "unfinished/a": csv("k,v")}
    t = FileTable(servers, files, *settings)
    end = t.sync()["log_end"]
    waiting = f"  w: {{ entity: e, files: {{ connection: exports, path: unfinished }}, fields: {{ k: k, {VALUE} }} }}\n"
    t.node.command("apply", servers.write("next.yaml", table(*settings, path="next") + waiting), "--detach")
    until("the rows are staged", lambda: t.node.json("tables")[0]["tables"][0]["log_end"] > end)
    t.node.kill()
    t.node.start().ready()
    wanted = {"u1": 1, "u2": 1, "u3": None}
    t.assert_rows(wanted)
    t.node.command("apply", "--cancel")
    assert t.sync()["stale_rows"] == 0
    t.node.command("apply", t.definitions, "--rebuild", "t", *WAIT)
    t.assert_rows(wanted)


@KINDS
def test_table_that_is_added_again_has_what_its_source_has(servers, settings):
    files = {"t/a": csv("k,v", "u1,1"), "t/wrong": csv("k,v", "u1,9", "u2,9", "u3,9"), "t/_SUCCESS": ""}
    t = FileTable(servers, files, *settings)
    t.sync()
    t.apply(HEAD)
    t.write({"t/wrong": None})
    t.apply(table(*settings))
    t.assert_rows({"u1": 1, "u2": None, "u3": None})


def test_table_of_release_0_2_keeps_its_rows_and_can_be_pruned_after_the_upgrade(servers, release_0_2):
    files = {"t/a": csv("k,v", "u1,1"), "t/gone": csv("k,v", "u2,2")}
    t = FileTable(servers, files, "timestamp: ts", program=release_0_2)
    t.sync()
    t.sync(files={"t/gone": None})
    for value, program in [(3, PROGRAM), (30, release_0_2), (300, PROGRAM)]:
        t.node.stop()
        t.node.program = program
        t.node.start().ready()
        t.sync(files={"t/b": csv("k,v", f"u3,{value}")})
        assert t.served(["u1", "u2", "u3"]) == [1, 2, value]
    assert "featuregrid upgrade" in t.refusal("--prune")
    assert "featuregrid upgrade" in t.apply(table("timestamp: ts", "max_missing: 1"), check=False).stderr
    t.node.command("upgrade")
    assert t.sync()["stale_rows"] == 1 and t.served(["u2"]) == [2]
    t.sync("--prune", files={"t/b": csv("k,v", "u4,4")})
    t.assert_rows({"u1": 1, "u2": None, "u3": None, "u4": 4})
