"""The janitor deletes what is due, in batches and beside the loaders, and nothing else."""

import json
import os
import time

import pytest

from aged_store import DAY_SECONDS, AgedStore
from daily_history import DailyHistory, await_sweeps
from derived_shop import DAY, WHOLE, DerivedShop
from kafka_topics import DEFINITIONS, Topic
from past_payments import iso, write_history
from servers import PUSH, WAIT, featuregrid, until
from slow_s3 import UNANSWERED, round_trips

TABLE = """tables:
  profiles:
    entity: user
    kafka: { topic: profiles }
    format: json
    fields: { user_id: { from: key }, state: { path: state, type: text } }
"""
SEGMENTS = 3600


@pytest.mark.parametrize("fate", ["stays", "removed"])
def test_an_hour_of_segments_is_deleted_in_batches_while_the_table_loads(servers, kafka, fate):
    s3 = servers.slow_s3(in_memory=True)
    store = AgedStore(s3)
    profiles = Topic(kafka, 1, {"cleanup.policy": "compact"}, "profiles")
    profiles.produce({"key": f"u{number}", "value": '{"state": "new"}'} for number in range(SEGMENTS + 1))
    views = DEFINITIONS.format(topic=Topic(kafka).name, more="")
    flags = ["--brokers", kafka.address, "--store", store.url, "--ranges", 2, "--garbage-age", "5s"]
    node = servers.node("--definitions", servers.write("a.yaml", views + TABLE), *flags).ready()

    def change_row(state):
        profiles.produce([{"key": "u1", "value": json.dumps({"state": state})}])
        until("the row is served", lambda: state in node.command("get", "profiles", "user_id=u1", check=False).stdout)

    change_row("active")
    change_row("checked")
    write_history([node])
    if fate == "removed":
        node.command("apply", servers.write("b.yaml", views), "--yes", *WAIT)
        node.stop()
        node.start().ready()
    else:
        s3.leave_unanswered("DELETE.*", "/table/", is_applied=True)
    store.add_old_segments(SEGMENTS)
    until("the cleanup has begun", lambda: len(store.keys("table/")) < SEGMENTS)

    if fate == "stays":
        change_row("blocked")
        node.command("ranges", "split", "--to", 4, *WAIT)
    until("only the last segments are left", lambda: len(store.keys("table/")) <= 3)

    def logged_deletions():
        return {key for request in s3.requests("DELETE.*", "/table/") for key in request.keys}

    # The proxy deletes at once, but logs a request only with its delayed reply.
    until("the last deletion is logged", lambda: len(logged_deletions()) >= SEGMENTS - 3)
    batches = [request for request in s3.requests("DELETE_BATCH", "/table/") if request.status != UNANSWERED]
    assert 3 <= len(batches) <= 5 and len(s3.requests("DELETE", "/table/")) <= (1000 if fate == "stays" else 0)
    featuregrid("snapshot", "verify", "--store", store.url)


def test_backfill_and_events_begin_after_the_segments_that_were_just_deleted(servers):
    store = AgedStore(servers.slow_s3(in_memory=True))
    file = servers.write("a.yaml", DEFINITIONS.format(topic="payments", more="") + TABLE)
    node = servers.node("--definitions", file, "--store", store.url, "--ranges", 2, "--garbage-age", "5s").ready()

    def replace_all_segments(state):
        for number in range(4):
            node.command("push", "profiles", json.dumps({"state": state}), "--key", f"u{number}")
            node.command("tables", "sync", "profiles")
        write_history([node])
        store.s3.backdate("cluster/table/", DAY_SECONDS)
        until("only the last segment is left", lambda: len(store.keys("table/")) == 1)

    replace_all_segments("new")
    assert "u3" in node.command("events", "profiles").stdout
    replace_all_segments("active")
    node.command("apply", file, "--rebuild", "profiles", "--yes", *WAIT)
    assert node.json("get", "profiles", "user_id=u0")[0]["features"] == {"state": "active"}


def test_history_writer_and_janitor_take_many_derived_segments_at_a_time(servers, kafka):
    s3 = servers.slow_s3(in_memory=True, read_ms=0, write_ms=0)
    store, topic = AgedStore(s3), Topic(kafka, 2)
    derived = (
        "  enriched: { from: payments, every: 200ms, with: { past: spend }, fields: { total: past.spend_lifetime } }"
    )
    text = DEFINITIONS.format(topic=topic.name, more="\n" + derived)
    text += "  totals: { entity: user, source: enriched, features: { most: { max: total, window: 1d } } }\n"
    flags = ["--brokers", kafka.address, "--store", store.url, "--ranges", 2, "--garbage-age", "5s"]
    node = servers.node("--definitions", servers.write("a.yaml", text), *flags, "--history-every", "1h").ready()

    def has_many_segments():
        value = json.dumps({"user_id": "u", "amount": 1, "ts": int(time.time() * 1000)})
        topic.produce({"value": value, "partition": partition} for partition in range(2))
        return len(store.keys("derived/")) >= 100

    until("there are many segments", has_many_segments)
    node.command("snapshot", "wait", *WAIT)
    s3.backdate("cluster/derived/", DAY_SECONDS)
    await_sweeps(node, "segments")
    assert len(store.keys("derived/")) >= 100, "the history has not passed them"

    # A new process has no bundles in memory.
    node.kill()
    node.start().ready()
    with s3.lockstep("GET", "/derived/") as reads:
        write_history([node])
    assert round_trips(request for request in reads if request.status != 404) <= 25
    until("only the last segments are left", lambda: len(store.keys("derived/")) == 2)
    assert len(s3.requests("DELETE.*", "/derived/")) <= 4


def test_history_keep_deletes_in_batches_and_lists_no_recent_day(servers, kafka):
    history = DailyHistory(servers, kafka, partitions=4, window="60h")
    node, s3 = history.node, history.s3
    history.add_days(range(19, -1, -1))
    before = history.files()
    node.stop()

    since = s3.mark()
    node.flags += ["--history-keep", "10d"]
    await_sweeps(node.start().ready(), "history")
    assert history.files() in (before[-44:], before[-40:])
    assert len(s3.requests("DELETE.*", "/history/", since)) <= 10
    assert not s3.requests("LIST", before[-20].rsplit("/", 1)[0], since)
    assert history.train({"user_id": "all"}) == [12]
    featuregrid("snapshot", "verify", "--store", history.url)


def test_files_and_dead_letters_of_sinks_stay_unless_a_retention_is_set(servers):
    s3 = servers.slow_s3()

    def objects(days_ago):
        written = int(time.time()) - days_ago * DAY_SECONDS
        return [f"sink-dead/log/{written * 10**6:020}-1-1", f"sinks/log/day={iso(written)[:10]}/1-1.parquet"]

    old, young = objects(9), [*objects(6), "sinks/log/notes.txt"]
    s3.write(dict.fromkeys([*old, *young], b"x"))
    node = servers.node("--definitions", PUSH, "--store", s3.url, "--ranges", 2, "--garbage-age", "5s").ready()
    await_sweeps(node, "sink_files", "sink_dead_letters")
    assert s3.keys("sink-dead/") + s3.keys("sinks/") == sorted(old + young)

    node.stop()
    node.flags += ["--sink-keep-files", "7d", "--sink-keep-dead-letters", "7d"]
    await_sweeps(node.start().ready(), "sink_files", "sink_dead_letters")
    assert s3.keys("sink-dead/") + s3.keys("sinks/") == young
    assert not s3.requests("DELETE", "^sink"), "the server has accepted the batches"


def test_replaced_imports_and_fills_go_a_day_later_also_after_a_restart(servers):
    s3 = servers.slow_s3(in_memory=True, read_ms=0, write_ms=0)
    store, shop = AgedStore(s3), DerivedShop(servers)
    shop.store = store.url
    os.environ["FEATUREGRID_BACKFILL__REPAIR"] = "off"
    node = shop.start("--garbage-age", "5s")

    def stored_after(hours):
        for folder in ("control", "import", "lookups"):
            s3.backdate(f"cluster/{folder}/", hours * 3600)
        await_sweeps(node, "imports", "fills")
        return {*store.keys("import/"), *store.keys("lookups/")}

    events = shop.past(50, 20 * DAY, 2 * DAY)
    shop.import_until(DAY, events[:25])
    first = stored_after(100)
    shop.import_until(DAY, events, "--yes")
    both = stored_after(23)
    assert first < both

    node.stop()
    node.start().ready()
    assert stored_after(2) == both - first
    featuregrid("snapshot", "verify", "--store", store.url)
    shop.apply(WHOLE, "--refill", "enriched")
    assert shop.served() == shop.expected()
