"""After `apply` has loaded a table again, training sets and sinks have the right rows, or say that they may not."""

import json
from datetime import UTC, datetime

from file_tables import HEAD, VALUE, FileTable, hours, table
from kafka_topics import Topic
from servers import WAIT, until

WAITING = f"  w: {{ entity: e, files: {{ connection: exports, path: unfinished }}, fields: {{ k: k, {VALUE} }} }}\n"


def staged_table(servers):
    """The table serves 1 and has staged 2. The switch waits for the marker of another table."""
    t = FileTable(servers, {"t": "k,v\nu1,1\n", "next": "k,v\nu1,2\n", "unfinished/a": "k,v\nu1,0\n"})
    end = t.sync()["log_end"]
    t.node.command("apply", servers.write("next.yaml", table(path="next") + WAITING), "--detach")
    until("the rows are staged", lambda: max(t.node.json("get", "t", "k=u1")[0]["token"].values()) > end)
    return t


def test_history_files_with_a_cancelled_change_give_a_warning(servers):
    t = staged_table(servers)
    t.node.command("apply", "--cancel")
    t.sync()
    assert t.train(["u1"], history=True).rows == [{"v": 1}]
    t.path = t.store / "history/source=t"
    done = t.train(["u1"])
    assert "even if it was cancelled" in done.stderr, done.rows


def test_reply_from_before_the_switch_is_reproduced_or_gives_a_warning(servers):
    t = staged_table(servers)
    (reply,) = t.node.json("get", "t", "k=u1")
    assert reply["features"] == {"v": 1}
    t.write({"unfinished/_SUCCESS": ""})
    until("the change is served", lambda: t.served(["u1"]) == [2])
    done = t.training_set([reply], True, "as-known")
    assert done.rows == [{"v": 1}] or "while `apply` was loading" in done.stderr, (done.rows, done.stderr, reply)


def test_rebuild_remembers_that_expired_rows_were_not_loaded(servers):
    files = {"t/old": f"k,ts,v\nu1,{hours(-200)},1\n", "t/new": f"k,ts,v\nu1,{hours(-1)},2\n"}
    t = FileTable(servers, files, "timestamp: ts", "ttl: 1d")

    def train():
        return t.training_set([{"k": "u1", "as_of": hours(-190)}], True, "as-happened", check=False)

    t.sync()
    t.sync(files={"t/old": None})
    assert "past their `ttl`" in train().stderr
    t.node.command("apply", t.definitions, "--rebuild", "t", *WAIT)
    assert "past their `ttl`" in train().stderr


def test_longer_delay_with_a_shorter_lifetime_needs_no_skipped_rows(servers):
    rows = f"k,ts,v\nu1,{hours(-200)},1\nu1,{hours(-2)},2\n"
    t = FileTable(servers, {"t/a": rows}, "timestamp: ts", "ttl: 2d")
    t.sync()
    assert "has never loaded" not in t.apply(table("timestamp: ts", "ttl: 1d", "delay: 1h")).stderr
    assert "has never loaded" in t.apply(table("timestamp: ts", "ttl: 1d", "delay: 2d")).stderr


def test_change_remembers_expired_rows_until_a_prune(servers):
    files = {"t/old": f"k,ts,v,w\nu1,{hours(-200)},1,1\n", "t/new": f"k,ts,v,w\nu1,{hours(-1)},2,2\n"}
    t = FileTable(servers, files, "timestamp: ts", "ttl: 1d")
    fields = VALUE + ", w: { path: w, type: int }"

    def train():
        return t.training_set([{"k": "u1", "as_of": hours(-190)}], True, "as-happened", check=False)

    t.sync()
    t.sync(files={"t/old": None})
    for ttl in ("ttl: 1d", "ttl: 30d"):
        applied = t.apply(table("timestamp: ts", ttl, fields=fields))
        assert ("has never loaded some rows" in applied.stderr) == (ttl == "ttl: 30d")
        assert "past their `ttl`" in train().stderr
        later = t.training_set([{"k": "u1", "as_of": hours(-100)}], True, "as-happened")
        assert ("skipped under a shorter `ttl`" in later.stderr) == (ttl == "ttl: 30d")
    t.sync("--prune", files=files)
    assert train().rows == [{"v": 1, "w": 1}]


def test_sink_waits_for_the_new_topic_of_a_table(servers, kafka):
    def definitions(topic):
        rows = f"entity: e, kafka: {{ topic: {topic.name} }}, format: json, fields: {{ k: k, {VALUE} }}"
        sink = "trigger: event, features: [seen, t], kafka: { topic: enriched }"
        return servers.write("next.yaml", f"{HEAD}tables: {{ t: {{ {rows} }} }}\nsinks: {{ enrich: {{ {sink} }} }}\n")

    events, first, second, enriched = (Topic(kafka, name=name) for name in ("s", "first", "second", "enriched"))
    node = servers.node("--definitions", definitions(first), "--brokers", kafka.address, "--ranges", 2).ready()
    node.command("tables", "sync", "t", *WAIT)
    for value, topic in enumerate([first, first, second, second]):
        node.command("apply", definitions(topic), *WAIT)
        topic.produce([json.dumps({"k": "u1", "v": value})])
        events.produce([json.dumps({"k": "u1", "ts": datetime.now(UTC).isoformat()})])
        until("the event is sent", lambda count=value: len(enriched.records()) > count)
    assert [json.loads(record.value())["v"] for record in enriched.records()] == [0, 1, 2, 3]
