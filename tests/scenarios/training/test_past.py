"""Training sets from a store with an import or with a backlog, and from the replies that it has served."""

import json
import shutil

from explanations import checked, explain
from kafka_topics import Topic
from one_view import start_node
from servers import WAIT, featuregrid, json_lines, until
from stored_history import DAY, StoredHistory, event, replies_between_imports, row, text


def test_backlog_of_the_first_start_is_known_from_its_own_time(servers, kafka):
    topic = Topic(kafka, name="s")
    topic.produce([json.dumps(event(amount, days * DAY)) for amount, days in ((1, 5), (300, 2), (20, 3))])
    history = StoredHistory(servers, "--brokers", kafka.address, definitions=text(allowed_lateness="7d"))
    topic.produce([json.dumps(event(4000, 3.5 * DAY))])
    # `applied_at` may be 100 ms after the first read that has the event.
    until("the events are written", lambda: history.node.status()["history"]["events"] == 4)
    trained = history.train([row(days * DAY) for days in (4, 2.5, 1, 0)])
    assert trained.values() == [1, 21, 321, 4321] and "warning" not in trained.messages


def test_rows_before_the_first_arrival_are_counted_in_a_warning(servers):
    history = StoredHistory(servers)
    history.push(10, age=3 * DAY)
    history.push(100, age=2 * DAY)
    history.import_events([event(1, 5 * DAY)], 4 * DAY)
    spine = [row(4.5 * DAY), row(DAY), row()]
    trained = history.train(spine)
    assert trained.values() == [1, 1, 111]
    assert "1 rows of `v` precede" in trained.messages and "--known as-happened" in trained.messages
    trained = history.train(spine, "--known", "as-happened")
    assert trained.values() == [1, 111, 111] and "warning" not in trained.messages


def test_missing_history_names_the_flag(servers):
    node = start_node(servers, text()).ready()
    files = [servers.write("definitions.yaml", text()), "--spine", servers.write_lines("spine.jsonl", [row()])]
    events = ["--events", f"file://{node.data}/objects"]
    done = featuregrid("training-set", *files, *events, "-o", servers.path("set.csv"), check=False)
    assert done.returncode == 1 and "--store" in done.stderr and "format level" not in done.stderr


def test_replies_are_a_spine_and_the_folder_of_a_store_is_its_history(servers):
    history = StoredHistory(servers)
    replies = []
    for amount in (1, 20):
        history.push(amount)
        replies += history.node.json("get", "v", "user=u1")
    spine, output = servers.write_lines("replies.jsonl", replies), servers.path("set.jsonl")
    files = [history.definitions, "--events", history.store, "--spine", spine, "--compare", spine]
    featuregrid("training-set", *files, "-o", output, *WAIT)
    rows = json_lines(output.read_text())
    assert [(it["user"], it["features"]["spend"], it["served_features"]["spend"]) for it in rows] == [
        ("u1", 1, 1),
        ("u1", 21, 21),
    ]


def test_id_that_returns_counts_as_in_an_import(servers):
    history = StoredHistory(servers, definitions=text(event_id="id"))
    daily = [event(10**days, (days + 1) * DAY, id="a") for days in range(5)]
    others = [event(0, (days + 1.5) * DAY, id=f"b{days}", user="u2") for days in range(4)]
    # An id expires only when a later event arrives.
    for events, spend in ((daily + others, 11_111), (daily, 10_101)):
        history.import_events(events, 60)
        file, output = servers.write("events.json", json.dumps(events)), servers.path("set.jsonl")
        spine = servers.write_lines("spine.jsonl", [row()])
        flags = ["--events", file, "--spine", spine, "--known", "as-happened", "-o", output]
        featuregrid("training-set", history.definitions, *flags)
        assert json_lines(output.read_text())[0]["features"]["spend"] == history.served() == spend


def test_tokens_reproduce_replies_after_imports_or_are_counted(servers):
    history, replies = replies_between_imports(servers)
    served = [it["features"]["spend"] for it in replies]
    trained = history.train(replies, "--compare", servers.write_lines("replies.jsonl", replies))
    assert trained.values() == served and "warning" not in trained.messages
    assert history.train(replies, "--known", "as-happened").values() == served[-1:] * 6
    for reply, value in zip(replies, served, strict=True):
        file = servers.write_lines("reply.json", [reply])
        assert checked(explain(history.node, "v:spend", "user=u1", "--reply", file)) == value

    history.push(0)
    later = history.node.json("get", "v", "user=u1")
    trained = history.train([it | {"control_index": None} for it in replies + later])
    assert trained.values() == served[-1:] * 7 and "6 rows may have been served before" in trained.messages

    earlier = list(history.store.glob("import/*/*"))
    history.import_events([event(9, 6.5 * DAY)], 3 * DAY)
    assert history.train(replies).values() == served
    # As a day later.
    for folder in earlier:
        shutil.rmtree(folder)
    trained = history.train(replies)
    assert trained.values() == [21] + [29] * 5 and "5 rows were served with an import that" in trained.messages


def test_replayed_event_before_an_import_counts_under_any_order_of_sources(servers):
    history = StoredHistory(servers)
    history.push(1, age=3 * DAY)
    history.import_events([event(20, 2.5 * DAY)], 2 * DAY, "--complete")
    history.node.command("push", "s", json.dumps(event(300, 2.25 * DAY)))
    until("the event is a dead letter", lambda: history.node.json("dlq", "ls"))
    history.node.command("dlq", "replay", "--reason", "before_import")
    until("the event counts", lambda: history.served() == 320)
    report = explain(history.node, "v:spend", "user=u1", "--events")
    assert checked(report) == 320 and [it["outcome"] for it in report["events"]] == ["replaced", "counted", "counted"]
    # The history has the time of an arrival only to 100 ms.
    assert history.train([row(-1)]).values() == [320]

    more = json.loads(text())
    more["sources"] = {"a": more["sources"]["s"] | {"kafka": {"topic": "a"}}} | more["sources"]
    history.definitions = servers.write("more.yaml", json.dumps(more))
    assert history.train([row()]).values() == [320]


def test_gap_in_the_control_log_is_named(servers):
    history = StoredHistory(servers)
    history.import_events([event(500, 5 * DAY)], DAY)
    history.push(1)
    assert history.train(spine := [row()]).values() == [501]
    history.node.stop()
    for victim in sorted(history.store.glob("control/*")):
        content = victim.read_bytes()
        victim.unlink()
        trained = history.train(spine)
        assert trained.code == 1 and f"control/{victim.name}" in trained.messages
        victim.write_bytes(content)
