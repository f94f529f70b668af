"""`apply --replace` gives a source the values of a cluster that always had its new definition."""

import collections
import json
import random
import re
import shutil
import time

import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic, millis
from list_shop import merged
from past_payments import iso
from servers import WAIT, featuregrid, json_lines, until
from two_topics import (
    DEFINITIONS,
    HISTORY,
    USERS,
    TwoTopics,
    await_count,
    erase,
    is_partial,
    read,
    refusal,
    resume,
    send,
    state_of,
)

CORRECTED = {"sources": {"clicks": {"event_timestamp": "time"}}}
DAY = 86_400
LOOKUPS = """sources:
  compared: { from: clicks, with: { before: clicked }, fields: { earlier: before.n } }
  looking: { from: payments, with: { before: clicked }, fields: { earlier: before.n } }
feature_views:
  again: { entity: user, source: compared, missing: empty, features: { n: { sum: earlier, window: 1d } } }
  seen: { entity: user, source: looking, missing: empty, features: { n: { sum: earlier, window: 1d } } }
"""
SINK = "sinks: { out: { trigger: event, features: [clicked], kafka: { topic: out, delivery: exactly_once } } }"


def click(user, **times):
    """By `ts`, the click is too old for the window. By `time`, it is recent."""
    return {"user": user, "ts": millis(-3 * DAY), "time": millis(-1)} | times


def send_clicks(shop, users=USERS, **times):
    shop.clicks.produce([{"key": user, "value": json.dumps(click(user, **times))} for user in users])


def replace(shop, node, *flags, change=CORRECTED, **options):
    shop.corrected = shop.changed(change)
    return node.command("apply", shop.corrected, "--replace", "clicks", *flags, **options)


def archive(node):
    """A stop waits until the history has all events."""
    node.command("sources", "stop", "clicks")
    resume(node, "clicks")


def time_after_skew():
    """For a source with a `max_skew` of one second."""
    after = millis(1.5)
    until("that time has passed", lambda: millis() > after)
    return iso(after / 1000)


def await_records(node, count):
    until(f"the node has {count} records", lambda: node.total("records") >= count)


def values(node, views):
    keys = [f"user={user}" for user in USERS]
    replies = {view: [node.json("get", view, key)[0] for key in keys[:5]] for view in views}
    return {view: [(it["features"], it.get("flags")) for it in found] for view, found in replies.items()}


@pytest.mark.quick
def test_replaced_source_has_the_values_of_its_new_definition(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    send_clicks(shop, USERS * 2)
    await_records(node, 2 * len(USERS))
    erase(node, "u2")
    assert read(node, "clicked") == 0
    assert "apply --replace clicks" in refusal(node, "apply", shop.changed(CORRECTED))
    assert "source clicks (replaced)" in node.command("plan", shop.changed(CORRECTED), "--replace", "clicks").stdout

    replace(shop, node, *WAIT)
    assert [read(node, "clicked", user=user) for user in ("u1", "u2")] == [2, 0]
    [pushed] = node.json("push", "clicks", json.dumps(click("u1")), "--features", "clicked")
    assert pushed["after"]["n"] == 3
    assert [it["state"] for it in node.json("sources") if it["name"] == "clicks"] == ["removed", "reading"]
    assert "cannot read the settings" not in node.log()

    node.command("sources", "purge", "clicks", "--yes")
    node.kill()
    node.start().ready()
    node.command("apply", shop.corrected, "--rebuild", "clicked", *WAIT)
    assert [read(node, "clicked", user=user) for user in ("u1", "u2")] == [3, 0]

    spine = servers.write_lines("spine.jsonl", [{"user": user, "as_of": millis()} for user in ("u1", "u2")])
    flags = ["--events", f"file://{shop.folder}", "--spine", spine, "--views", "clicked", "-o", servers.path("a.jsonl")]
    featuregrid("training-set", shop.corrected, *flags, *WAIT)
    assert [row["features"]["n"] for row in json_lines(flags[-1].read_text())] == [3, 0]


@pytest.mark.quick
def test_source_without_an_accepted_event_needs_no_flag(servers, kafka):
    shop = TwoTopics(servers, kafka, "sources: { clicks: { event_timestamp: typo } }")
    node = shop.node()
    send(shop.clicks)
    await_records(node, len(USERS))
    file = shop.changed({"sources": {"clicks": {"event_timestamp": "ts"}}})
    assert "(replaced)" in node.command("plan", file).stdout
    node.command("apply", file, *WAIT)
    assert read(node, "clicked") == 1


def test_only_a_served_source_of_events_can_be_replaced(servers, kafka):
    shop = TwoTopics(servers, kafka, LOOKUPS)
    node = shop.node(level=4)
    assert "featuregrid upgrade" in refusal(node, "apply", shop.file, "--replace", "clicks")
    node.command("upgrade")
    assert "did you mean `clicks`" in refusal(node, "apply", shop.file, "--replace", "click")
    assert "replace `clicks`" in refusal(node, "apply", shop.file, "--replace", "compared")
    node.command("sources", "stop", "clicks")
    assert "sources resume clicks" in refusal(node, "apply", shop.file, "--replace", "clicks")

    resume(node, "clicks")
    node.command("apply", shop.changed({"feature_views": {"clicked": {"protected": True}}}), *WAIT)
    assert "is protected" in replace(shop, node, check=False).stderr


def test_old_views_serve_until_the_switch_and_after_a_cancellation(servers, kafka):
    shop = TwoTopics(servers, kafka, LOOKUPS)
    store = servers.slow_s3().url
    cluster = Cluster(servers, *shop.flags(store), *HISTORY)
    balanced(cluster)
    send_clicks(shop, ts=millis(-1), time=millis(-3 * DAY))
    await_count(cluster[0], "clicked", 1)

    replace(shop, cluster[0], "--detach")
    cancelled = cluster[1].command("apply", "--cancel", check=False)
    assert cancelled.returncode == 0, "the switch needs several writes to the slow store"
    [pushed] = cluster[2].json("push", "clicks", json.dumps(click("u1", ts=millis())), "--features", "clicked")
    assert pushed["after"]["n"] == 2
    assert [it["state"] for it in cluster[0].json("sources") if it["name"] == "clicks"] == ["reading"]

    # The cancelled source has the same name, and by its `time` the first clicks are too old for the window.
    spine = servers.write_lines("spine.jsonl", [{"user": user, "as_of": millis()} for user in ("u1", "u2")])
    flags = ["--events", store, "--spine", spine, "--views", "clicked", "-o", servers.path("set.jsonl")]
    featuregrid("training-set", shop.file, *flags, *WAIT)
    assert [row["features"]["n"] for row in json_lines(flags[-1].read_text())] == [2, 1]

    replace(shop, cluster[0], *WAIT)
    assert [read(cluster[1], "clicked", user=user) for user in ("u1", "u2")] == [1, 0]
    erase(cluster[0], "u1")


def test_replayed_dead_letter_counts_once(servers, kafka):
    shop = TwoTopics(servers, kafka, "sources: { clicks: { allowed_lateness: 1m, slack: 1h } }")
    node = shop.node(*HISTORY)
    for ts in (millis(-1), millis(-600)):
        send_clicks(shop, ["u1"], ts=ts)
    await_records(node, 2)
    until("the late click is replayed", lambda: node.command("dlq", "replay") and read(node, "clicked") == 2)

    assert "dlq replay" in replace(shop, node, *WAIT).stderr
    assert read(node, "clicked") == 2
    send_clicks(shop, ["u1"], time=millis(-600))
    until("a later replay counts", lambda: node.command("dlq", "replay") and read(node, "clicked") == 3)
    node.command("apply", shop.corrected, "--rebuild", "clicked", *WAIT)
    assert read(node, "clicked") == 3


def test_events_that_the_topic_has_lost_are_flagged_until_the_old_history_is_imported(servers, kafka):
    shop = TwoTopics(servers, kafka, "sources: { clicks: { max_skew: 1s } }")
    node = shop.node(*HISTORY)
    send_clicks(shop, USERS * 2, ts=millis(-100), time=millis(-100))
    await_count(node, "clicked", 2)
    node.command("snapshot", "wait", *WAIT)
    until("the history has them", lambda: len(list(shop.folder.glob("history/source=clicks/**/*.parquet"))) >= 2)
    shop.clicks.delete_records(1)
    send_clicks(shop, ts=millis(), time=millis())
    await_count(node, "clicked", 3)

    refused = replace(shop, node, check=False).stderr
    assert "--allow-gap" in refused and "history/source=clicks" in refused
    until("the history is complete", lambda: len(list(shop.folder.glob("history/source=clicks/**/*.parquet"))) >= 4)
    limit = time_after_skew()
    replace(shop, node, "--allow-gap", *WAIT)
    assert read(node, "clicked") == 1 and is_partial(node, "clicked")
    spine = servers.write("spine.jsonl", json.dumps({"user": "u1", "as_of": iso(time.time())}))
    inputs = ["--events", shop.folder, "--spine", spine, "--features", "clicked", "--wait", "5m"]
    trained = featuregrid("training-set", shop.corrected, *inputs, "--no-status", "-o", servers.path("table.csv"))
    assert "--no-status hides the flag partial_coverage of 1 values, for example in `n`" in trained.stderr

    history = shop.folder / "history/source=clicks"
    node.command("import", "clicks", history, "--until", limit, "--complete", *WAIT)
    assert read(node, "clicked") == 3 and not is_partial(node, "clicked")
    assert "earlier imports" in replace(shop, node, check=False).stderr


def test_histories_of_several_old_sources_are_imported_as_advised(servers, kafka):
    shop = TwoTopics(servers, kafka, "sources: { clicks: { max_skew: 1s } }")
    node = shop.node(*HISTORY)

    def send_and_archive(count):
        """Returns a time after the clicks and their `max_skew`."""
        send_clicks(shop, ts=millis(), time=millis())
        await_count(node, "clicked", count)
        archive(node)
        return time_after_skew()

    # Each source shares one click of a user with the next.
    send_and_archive(1)
    limits = []
    for field in ("time", "ts"):
        shop.clicks.delete_records(1)
        limits.append(send_and_archive(2))
        change = {"sources": {"clicks": {"event_timestamp": field}}}
        advice = replace(shop, node, "--allow-gap", *WAIT, change=change).stderr
        archive(node)
    oldest, newer = re.search(r"(history/source=clicks), and with --append (history/source=\S+)", advice).groups()

    first_import = ["import", "clicks", shop.folder / oldest, "--complete", "--allow-gap", "--until"]
    both = [shop.folder / oldest, shop.folder / newer]
    assert "--append" in refusal(node, "import", "clicks", *both, "--until", limits[1])
    assert "lacks events from" in node.command(*first_import, limits[1], *WAIT).stderr, "the folder ends before"
    assert "lacks events" not in node.command(*first_import, limits[0], *WAIT).stderr
    assert read(node, "clicked") == 3 and is_partial(node, "clicked")
    node.command("import", "clicks", shop.folder / newer, "--until", limits[1], "--append", *WAIT)
    assert read(node, "clicked") == 3 and not is_partial(node, "clicked")


@pytest.mark.parametrize("cause", ["resume", "first file", "last file"])
def test_gap_of_an_imported_history_is_flagged_until_other_files_close_it(servers, kafka, cause):
    shop = TwoTopics(servers, kafka, "sources: { clicks: { max_skew: 1s } }")
    node = shop.node(*HISTORY)
    history = shop.folder / "history/source=clicks"
    send_clicks(shop, ts=millis(), time=millis())
    node.command("sources", "stop", "clicks")
    if cause == "resume":
        send_clicks(shop, ts=millis(), time=millis())
    shop.clicks.delete_records(1)
    resume(node, "clicks", "--allow-gap")
    send_clicks(shop, ts=millis(), time=millis())
    archive(node)
    limit = time_after_skew()
    replace(shop, node, "--allow-gap", *WAIT)
    if cause != "resume":
        sorted(history.glob("**/00000-*.parquet"))[0 if cause == "first file" else -1].unlink()

    done = node.command("import", "clicks", history, "--until", limit, "--complete", *WAIT)
    assert "an event history that lacks events" in done.stderr and is_partial(node, "clicked")

    export = servers.write("export.jsonl", "\n".join(json.dumps(click("u1", time=millis(ago))) for ago in (-600, 0)))
    interval = ["--from", iso(time.time() - 3600), "--until", limit]
    node.command("import", "clicks", export, *interval, "--complete", *WAIT)
    assert not is_partial(node, "clicked")


@pytest.mark.parametrize("missing", ["first file", "middle file", "last file", "partition"])
def test_history_of_another_cluster_and_its_copies_are_checked(servers, kafka, missing):
    shop = TwoTopics(servers, kafka, "sources: { clicks: { max_skew: 1s } }")
    old = shop.node(*HISTORY)
    for count in (1, 2, 3):
        send(shop.clicks)
        await_count(old, "clicked", count)
        archive(old)
    shop.clicks.delete_records(1)
    send(shop.clicks)
    limit = time_after_skew()
    archive(old)
    old.stop()
    node = servers.node(*shop.flags(f"file://{servers.path('new')}"), *HISTORY).ready()
    history = shop.folder / "history/source=clicks"

    def is_flagged_after(folder):
        node.command("import", "clicks", folder, "--until", limit, "--complete", "--allow-gap", *WAIT)
        return all(is_partial(node, "clicked", user=user) for user in USERS[:4])

    assert not is_flagged_after(history) and read(node, "clicked") == 4
    copy = shutil.copytree(history, servers.path("copy"))
    assert "count twice" in refusal(node, "import", "clicks", history, copy, "--until", limit)
    assert is_flagged_after(copy), "the same rows do not show that the quiet partitions are complete"
    node.command("import", "clicks", history, "--until", limit, "--complete", *WAIT)
    assert not is_partial(node, "clicked")

    (renamed := servers.path("renamed")).mkdir()
    for number, file in enumerate(history.glob("**/*.parquet")):
        shutil.copy(file, renamed / f"part{number}.parquet")
    assert is_flagged_after(renamed)

    for folder in (history, copy):
        files = sorted(folder.glob("**/00001-*.parquet"))
        lost = {"first file": files[:1], "middle file": files[1:2], "last file": files[-2:], "partition": files}
        for file in lost[missing]:
            file.unlink()
        assert is_flagged_after(folder)


def test_other_topic_has_a_gap_that_later_replacements_keep(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    send(shop.clicks, USERS * 3)
    await_count(node, "clicked", 3)
    taps = Topic(kafka, 3, name="taps")
    taps.produce([{"value": json.dumps(click("old")), "timestamp": millis(-3 * DAY)}])
    send(taps)
    change = {"sources": {"clicks": {"kafka": {"topic": "taps"}}}}
    assert "--allow-gap" in replace(shop, node, change=change, check=False).stderr
    node.command("sources", "stop", "clicks")
    assert "sources resume clicks" in replace(shop, node, "--allow-gap", change=change, check=False).stderr
    resume(node, "clicks")

    done = replace(shop, node, "--allow-gap", *WAIT, change=change)
    assert "only the events from topic `taps`" in done.stderr
    assert read(node, "clicked") == 1 and is_partial(node, "clicked")
    replace(shop, node, *WAIT, change=change)
    assert read(node, "clicked") == 1 and is_partial(node, "clicked")
    shop.clicks.delete()
    node.kill()
    node.start().ready()
    assert state_of(node, "clicks")["topic"] == "taps" and read(node, "clicked", "--max-staleness", "5s") == 1


def test_replacement_ends_although_the_old_topic_is_deleted(servers, kafka):
    shop = TwoTopics(servers, kafka, LOOKUPS)
    cluster = Cluster(servers, *shop.flags(servers.slow_s3().url), *HISTORY)
    balanced(cluster)
    send(shop.clicks)
    await_count(cluster[0], "clicked", 1)
    send(Topic(kafka, 2, name="taps"))
    replace(shop, cluster[0], "--allow-gap", "--detach", change={"sources": {"clicks": {"kafka": {"topic": "taps"}}}})
    shop.clicks.delete()
    until("the backfill has ended", lambda: all(it["state"] != "pending" for it in cluster[0].json("sources")))


def resume_on_a_new_topic(servers, kafka, flag):
    """The old topic had one click of each user."""
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    send(shop.clicks)
    await_count(node, "clicked", 1)
    node.command("sources", "stop", "clicks")
    shop.clicks.delete()
    shop.clicks = Topic(kafka, 2, name="clicks")
    resume(node, "clicks", flag)
    return shop, node


def test_features_with_partial_coverage_lose_no_events_unasked(servers, kafka):
    shop, node = resume_on_a_new_topic(servers, kafka, "--allow-gap")
    assert is_partial(node, "clicked") and "--allow-gap" in replace(shop, node, check=False).stderr


def test_resumed_source_can_be_replaced(servers, kafka):
    shop, node = resume_on_a_new_topic(servers, kafka, "--complete")
    send_clicks(shop, USERS * 2, ts=millis())
    await_count(node, "clicked", 3)

    replace(shop, node, "--allow-gap", *WAIT)
    assert read(node, "clicked") == 2 and is_partial(node, "clicked")
    node.kill()
    node.start().ready()
    send_clicks(shop)
    await_count(node, "clicked", 3)


@pytest.mark.quick
def test_node_without_kafka_reads_its_own_log_again(servers):
    text = """project: shop
entities: { user: { join_keys: [user] } }
sources: { clicks: { kafka: { topic: clicks }, format: json, fields: { user: user }, event_timestamp: ts } }
feature_views:
  clicked: { entity: user, source: clicks, missing: empty, features: { n: { count: true, window: 1d } } }
"""
    node = servers.node("--definitions", servers.write("old.yaml", text), "--ranges", 2).ready()
    for user in ("u1", "u1", "secret"):
        node.command("push", "clicks", json.dumps(click(user)))
    node.command("apply", servers.write("new.yaml", text.replace(": ts", ": time")), "--replace", "clicks", *WAIT)
    [pushed] = node.json("push", "clicks", json.dumps(click("u1")), "--features", "clicked")
    assert pushed["after"]["n"] == 3

    node.command("push", "clicks", json.dumps(click("secret")))
    node.command("sources", "purge", "clicks", "--yes")
    erase(node, "secret")
    node.kill()
    assert b"secret" not in (node.data / "log.redb").read_bytes()
    node.start().ready()
    assert [read(node, "clicked", user=user) for user in ("u1", "secret")] == [3, 0]


@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 10), marks=pytest.mark.soak)], ids=["two", "eight"])
def test_replacement_outlasts_a_crash_at_any_moment(servers, kafka, seeds):
    shop = TwoTopics(servers, kafka, LOOKUPS, SINK)
    output = Topic(kafka, name="out")
    cluster = Cluster(servers, *shop.flags(servers.slow_s3().url), *HISTORY)
    balanced(cluster)
    # These count by `ts`, and not by `time`.
    send_clicks(shop, ts=millis(-2), time=millis(-3 * DAY))
    await_count(cluster[0], "clicked", 1)
    clicks = 1

    def send_both():
        nonlocal clicks
        # No click is dated before an earlier payment, whose live lookup would lack it.
        send_clicks(shop, ts=millis(-0.5), time=millis())
        send(shop.payments)
        clicks += 1

    for seed in seeds:
        moment = random.Random(seed)
        change = {"sources": {"clicks": {"event_timestamp": "ts" if seed % 2 else "time"}}}
        send_both()
        replace(shop, cluster[0], "--detach", change=change)
        for _ in range(moment.randrange(12)):
            send_both()
            time.sleep(moment.random() / 2)
        victims = moment.sample(list(cluster), moment.choice([1, 1, 3]))
        for node in victims:
            node.kill()
        send_both()
        for node in victims:
            node.start()
        cluster.complete()
        # Without the flag, this waits for the running backfill, or finds the definitions in force.
        cluster[0].command("apply", shop.corrected, *WAIT)
        assert sum(it["name"] == "clicks" for it in cluster[0].json("sources")) == seed - seeds.start + 2
        for node in cluster:
            await_count(node, "clicked", clicks if seed % 2 else clicks - 1)

    def sent():
        return collections.Counter(json.loads(record.value())["user"] for record in output.records())

    until("the sink has sent each click", lambda: sent().total() >= clicks * len(USERS))
    assert sent() == dict.fromkeys(USERS, clicks)

    file = servers.write("always.yaml", merged(DEFINITIONS, LOOKUPS, change))
    always = servers.node("--definitions", file, "--brokers", kafka.address).ready()
    await_count(always, "clicked", clicks)
    views = ["clicked", "again", "seen"]
    until("both have equal values", lambda: values(cluster[1], views) == values(always, views))
