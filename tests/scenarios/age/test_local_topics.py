"""Without Kafka, a change of the definitions gives each table the records of its topic, or says why it does not."""

import json

import pytest

from one_view import AMOUNT, FIELDS, NOON, definitions, start_node
from servers import PROGRAM, WAIT, featuregrid, until

TRIMMING = ["--log-keep", "1s", "--snapshot-interval", "1s"]


def table(topic, fields=None):
    fields = fields or {"user": "user"} | AMOUNT
    return {"entity": "user", "format": "json", "kafka": {"topic": topic}, "fields": fields}


def source(topic, **settings):
    return json.loads(definitions(kafka={"topic": topic}, event_timestamp="at", **settings))["sources"]["s"]


def text(**objects):
    """Beside the event source `s`. Each source has a view `of_NAME` with the total amount."""
    document = json.loads(definitions(event_timestamp="at"))
    features = {"amount": {"sum": "amount", "window": "lifetime"}}
    for name, settings in objects.items():
        if "entity" in settings:
            document.setdefault("tables", {})[name] = settings
        else:
            document["sources"][name] = settings
            document["feature_views"][f"of_{name}"] = {"entity": "user", "source": name, "features": features}
    return json.dumps(document)


def push(node, name, amount=1, user="u1"):
    node.command("push", name, json.dumps({"user": user, "amount": amount, "at": NOON}), "--key", user)


def deleted(node):
    return node.metric("featuregrid_local_log_deleted_records_total")


def push_until_deleted(node, name):
    for amount in (1, 2, 3):
        push(node, name, amount)
    until("records are deleted", lambda: deleted(node))


def apply(servers, node, *flags, **objects):
    return node.command("apply", servers.write("new.yaml", text(**objects)), *flags, *WAIT, input="", check=False)


def test_refused_move_of_a_table_names_the_source_that_shares_its_records(servers):
    node = start_node(servers, text(t=table("x")), *TRIMMING).ready()
    push(node, "t")
    others = {"rows": source("x", row_key=["user"])}
    assert apply(servers, node, t=table("x"), **others).returncode == 0
    others["events"] = source("x")
    assert apply(servers, node, t=table("x"), **others).returncode == 0
    push_until_deleted(node, "events")

    done = apply(servers, node, t=table("z"), **others)
    assert done.returncode == 1 and "source `rows` would no longer share the records of `t`" in done.stderr


@pytest.mark.parametrize("topic, refusal", [("rows", "may lack rows"), ("s", "has deleted records of its topic")])
def test_source_cannot_move_to_a_topic_whose_records_were_deleted(servers, topic, refusal):
    rows = source("rows", row_key=["user"])
    node = start_node(servers, text(rows=rows, other=source("other", row_key=["amount"])), *TRIMMING).ready()
    push_until_deleted(node, topic)

    for flags in ([], ["--from-now"]):
        done = apply(servers, node, *flags, rows=rows, other=source(topic, row_key=["amount"]))
        assert done.returncode == 1 and refusal in done.stderr


def test_field_can_be_added_before_those_of_a_computed_key(servers):
    fields = {"raw": {"path": "user", "type": "text"}, "user": {"expr": "lower(raw)"}}
    node = start_node(servers, text(t=table("t", fields)), *TRIMMING).ready()
    push_until_deleted(node, "t")

    assert apply(servers, node, t=table("t", AMOUNT | fields)).returncode == 0
    assert node.json("get", "t", "user=u1")[0]["features"]["amount"] == 3


def test_table_rows_and_events_of_one_topic_share_all_pushes_also_after_a_restart(servers):
    node = start_node(servers, text(t=table("s"), rows=source("s", row_key=["user"]))).ready()
    for amount in (1, 2):
        for name in ("t", "rows", "s"):
            push(node, name, amount, user=name)
        for name, view in (("t", "t"), ("rows", "of_rows")):
            node.command("tables", "sync", name)
            assert node.online_features([f"{view}:amount"], {"user": ["t", "rows", "s"]}) == [[amount] * 3]
        node.kill()
        node.start().ready()
    assert "do not share" not in node.log()


@pytest.mark.parametrize("has_rows", [True, False])
def test_apply_and_start_warn_only_if_the_records_are_separate(servers, has_rows):
    rows = source("rows", row_key=["user"])
    node = start_node(servers, text(rows=rows)).ready()
    if has_rows:
        push(node, "rows")

    warning = "`rows` and `later` do not share their records"
    done = apply(servers, node, rows=rows, later=source("rows"))
    assert (done.returncode, warning in done.stderr) == (0, has_rows)
    node.kill()
    assert (warning in node.start().ready().log()) == has_rows


@pytest.mark.parametrize("moved", ["a", "b"])
def test_apply_names_the_table_that_loses_shared_records(servers, moved):
    tables = {"a": table("t"), "b": table("t")}
    node = start_node(servers, text(**tables)).ready()
    push(node, "b")

    done = apply(servers, node, **tables | {moved: table("new")})
    assert "table `b` loses the records that it shared with `a`" in done.stderr


@pytest.mark.parametrize("others", [{"b": table("x")}, {}], ids=["in force", "removed"])
def test_rename_warns_if_it_gets_the_records_of_another_table_and_can_be_undone(servers, others):
    node = start_node(servers, text(a=table("x"), b=table("y")), *TRIMMING).ready()
    push_until_deleted(node, "a")
    push(node, "b", 777)
    assert apply(servers, node, a=table("x"), b=table("x")).returncode == 0

    assert "`c` does not get the records stored under `a`" in apply(servers, node, c=table("x"), **others).stderr
    assert apply(servers, node, a=table("x"), **others).returncode == 0
    assert node.json("get", "a", "user=u1")[0]["features"] == {"amount": 3}


@pytest.mark.parametrize(
    "steps, warning",
    [
        ([{}, {"a": "y"}], "`a` gets the records stored under `a`, which may be from the topic `x`"),
        ([{"a": "y"}], "`a` gets the records stored under `a`, which may be from the topic `x`"),
        ([{"a": "y"}, {"a": "y", "b": "x"}], "`b` does not get the records stored under `a`"),
        ([{"a": "x", "b": "y"}, {"a": "y", "b": "x"}], "`b` does not get the records stored under `a`"),
        ([{}, {"a": "x"}, {"b": "x"}], None),
    ],
    ids=["added again", "topic changed", "topic reused", "topics swapped", "plain renames"],
)
def test_apply_warns_if_records_do_not_stay_with_their_topic(servers, steps, warning):
    node = start_node(servers, text(a=table("x"))).ready()
    push(node, "a")
    applied = [apply(servers, node, **{name: table(topic) for name, topic in step.items()}) for step in steps]
    assert all(done.returncode == 0 for done in applied)
    if warning:
        assert warning in applied[-1].stderr
    else:
        assert not any("without Kafka" in done.stderr for done in applied)


def test_source_is_warned_of_the_records_that_a_table_brings_to_its_topic(servers):
    rows = source("s", row_key=["user"])
    node = start_node(servers, text(rows=rows, a=table("y"))).ready()
    push(node, "a")

    assert "`rows` gets the records stored under `a`" in apply(servers, node, rows=rows, a=table("s")).stderr
    assert "it reads the events of `s`" in apply(servers, node, rows=rows, a=table("y")).stderr


def test_event_source_is_warned_that_it_lacks_the_records_of_a_removed_table(servers):
    node = start_node(servers, text(a=table("x"))).ready()
    push(node, "a")
    assert "source `later` does not get the records stored under `a`" in apply(servers, node, later=source("x")).stderr


def test_advice_restores_a_table_that_has_lost_its_records(servers):
    node = start_node(servers, text(a=table("x"), b=table("x"))).ready()
    users = ["u1", "u2", "u3"]
    for user in users:
        push(node, "b", user=user)
    node.command("tables", "sync", "b")
    assert "push every row that it should have" in apply(servers, node, a=table("y"), b=table("x")).stderr

    for user in ["new", *users]:
        push(node, "b", user=user)
    node.command("tables", "sync", "b")
    assert node.online_features(["b:amount"], {"user": ["new", *users]}) == [[1] * 4]


def test_table_that_has_lost_shared_records_skips_no_own_record_after_a_kill(servers):
    node = start_node(servers, text(a=table("x"), b=table("x"))).ready()
    push(node, "a")
    node.command("tables", "sync", "b")
    assert "`b` loses the records" in apply(servers, node, a=table("y"), b=table("x")).stderr
    until("the empty topic is refused", lambda: "the source is refused" in node.log())
    push(node, "b", 2)

    node.kill()
    node.start().ready().command("tables", "sync", "b")
    assert node.json("get", "b", "user=u1")[0]["features"] == {"amount": 2}


def test_table_can_join_the_compacted_topic_of_a_source_with_the_same_key(servers):
    rows = source("rows", row_key=["user"])
    node = start_node(servers, text(rows=rows), *TRIMMING).ready()
    push_until_deleted(node, "rows")

    assert apply(servers, node, rows=rows, t=table("rows", FIELDS)).returncode == 0
    assert node.json("get", "t", "user=u1")[0]["features"] == {"amount": 3}


def test_refusal_names_the_source_that_makes_a_table_share_deleted_events(servers):
    node = start_node(servers, text(t=table("s")), *TRIMMING).ready()
    push_until_deleted(node, "s")
    assert "`rows`: --log-keep" in apply(servers, node, t=table("s"), rows=source("s", row_key=["user"])).stderr


def test_source_whose_records_the_last_release_has_switched_is_compared(servers, released):
    node = start_node(servers, text(t=table("s"), rows=source("s", row_key=["user"])), program=released).ready()
    push(node, "s", 1000)
    node.command("tables", "sync", "rows")
    push(node, "t", 1)

    node.kill()
    node.program = PROGRAM
    node.start().ready().command("tables", "sync", "rows")
    assert node.online_features(["of_rows:amount"], {"user": ["u1"]}) == [[1]]


def test_compacted_table_keeps_its_rows_and_an_old_copy_misses_no_deletion(servers):
    def rows():
        return [node.json("get", "t", f"user=u{key}")[0]["features"]["x"] for key in range(3)]

    def push_rows(version, keys):
        for key in keys:
            node.command("push", "t", json.dumps({"x": version}), "--key", f"u{key}")
        node.command("tables", "sync", "t")

    fields = {"user": {"from": "key"}, "x": {"path": "x", "type": "int"}}
    store, copy = (f"file://{servers.path(name)}" for name in ("store", "copy"))
    node = start_node(servers, text(t=table("t", fields)), "--store", store, *TRIMMING).ready()
    push_rows(1, range(3))
    node.command("snapshot", "wait", *WAIT)
    featuregrid("store", "copy", store, copy)

    push_rows(2, [0, 1])
    node.command("push", "t", "--delete", "--key", "u0")
    # The last record of a partition stays, so each partition gets a later one.
    push_rows(3, [1, *range(3, 15)])
    until("four versions and the tombstone are deleted", lambda: deleted(node) == 5)
    node.kill()
    node.start().ready().command("tables", "sync", "t", "--compare")
    assert rows() == [None, 3, 1]

    node.stop()
    del node.flags[-len(TRIMMING) :]
    node.flags[node.flags.index(store)] = copy
    node.start().ready().command("tables", "sync", "t")
    assert rows() == [None, 3, 1]


def test_each_table_with_another_key_than_the_compaction_needs_its_own_consent(servers):
    def keyed_by(key):
        return table("t", {"user": key} | AMOUNT)

    tables = {"by_buyer": keyed_by("buyer")}
    node = start_node(servers, text(**tables), *TRIMMING).ready()
    for seller in range(5):
        node.command("push", "by_buyer", json.dumps({"buyer": "u1", "seller": seller, "amount": 1}))
    until("the topic is compacted", lambda: deleted(node))
    tables["copy"] = keyed_by("buyer")
    assert apply(servers, node, **tables).returncode == 0

    for key in ({"path": "buyer", "type": "int"}, "seller"):
        assert "table `other` may lack rows" in apply(servers, node, **tables, other=keyed_by(key)).stderr
    tables["other"] = keyed_by("seller")
    assert apply(servers, node, "--allow-gap", **tables).returncode == 0
    assert "table `second` may lack rows" in apply(servers, node, **tables, second=keyed_by("seller")).stderr
    assert (
        apply(servers, node, **tables | {"other": table("t", {"user": "seller", "n": AMOUNT["amount"]})}).returncode
        == 0
    )


def test_table_that_cannot_read_the_last_version_of_a_compacted_row_is_refused(servers):
    texts, numbers = (
        table("t", {"user": {"from": "key"}, "x": {"path": "amount", "type": kind}}) for kind in ("text", "int")
    )
    node = start_node(servers, text(t=texts), *TRIMMING).ready()
    for amount in (1, "many"):
        push(node, "t", amount)
    until("the topic is compacted", lambda: deleted(node))

    refusal = "rejects the last record of at least 1 rows"
    assert refusal in apply(servers, node, t=numbers).stderr
    cells = texts | {"format": {"csv": {"columns": ["amount"]}}}
    assert "whose key has a different" in apply(servers, node, cells=cells).stderr
    assert apply(servers, node, "--allow-gap", t=texts, first=numbers).returncode == 0
    assert refusal in apply(servers, node, t=texts, first=numbers, second=numbers).stderr

    push(node, "t", 2)
    assert apply(servers, node, t=numbers | {"max_rejected": "100%"}).returncode == 0


def test_source_that_would_lack_deleted_events_can_have_its_own_topic(servers):
    node = start_node(servers, text(), *TRIMMING).ready()
    push_until_deleted(node, "s")
    assert "--log-keep has deleted records" in apply(servers, node, rows=source("s", row_key=["user"])).stderr
    assert apply(servers, node, rows=source("rows", row_key=["user"])).returncode == 0


def test_topic_of_both_events_and_rows_keeps_its_records_with_a_warning(servers):
    node = start_node(servers, text(rows=source("s", row_key=["user"])), *TRIMMING).ready()
    for _ in range(3):
        push(node, "s")
    node.command("snapshot", "wait", *WAIT)

    warning = "it is read both as events and as rows"
    passes = node.log().count(warning)
    until("more passes have run", lambda: node.log().count(warning) >= passes + 3)
    assert deleted(node) == 0


def test_first_push_to_a_table_during_a_backfill_does_not_take_the_events_from_a_new_source(servers):
    node = start_node(servers, text(t=table("s")), "--backfill-rate", 1).ready()
    events = [{"user": "event", "amount": 1, "at": NOON}] * 3000
    node.command("push", "s", "--events", "-", input="\n".join(map(json.dumps, events)))
    changed = servers.write("new.yaml", text(t=table("s"), rows=source("s", row_key=["user"])))
    node.command("apply", changed, "--rebuild", "v", "--detach")
    push(node, "t", 2, user="row")
    assert node.status()["backfill"]

    node.kill()
    node.flags[node.flags.index("--backfill-rate") + 1] = 100_000
    node.start().ready().command("apply", changed, *WAIT)
    for name, view in (("t", "t"), ("rows", "of_rows")):
        node.command("tables", "sync", name)
        assert node.online_features([f"{view}:amount"], {"user": ["event", "row"]}) == [[1, 2]]
