"""Sources that are stopped or halted, and continue in the same topic or in another one."""

import json
import shutil
import time

import pytest
from confluent_kafka import Producer, TopicPartition

from clusters import Cluster, balanced
from kafka_topics import Topic, halted, millis
from past_payments import iso
from priced_payments import grow
from servers import WAIT, featuregrid, until
from two_topics import (
    HISTORY,
    USERS,
    TwoTopics,
    await_count,
    await_fault,
    await_state,
    erase,
    is_partial,
    read,
    refusal,
    resume,
    send,
    state_of,
)

SHORT = """sources: { clicks: { max_skew: 5s } }
feature_views: { clicked: { features: { recent: { count: true, window: 10s } } } }
"""
DERIVED = """sources: { compared: { from: clicks, with: { before: paid }, fields: { earlier: before.n } } }
feature_views:
  again: { entity: user, source: compared, missing: empty, features: { n: { count: true, window: 1d } } }
"""


def copy(records, topic):
    """Writes the records as a mirror does: to the same partitions, with their timestamps."""
    described = ({"key": it.key(), "value": it.value(), "partition": it.partition()} for it in records)
    topic.produce(it | {"timestamp": record.timestamp()[1]} for it, record in zip(described, records, strict=True))


def shifted_topic(kafka, name):
    """An empty topic whose offsets do not begin at 0."""
    topic = Topic(kafka, 2, name=name)
    topic.produce([{"value": "{}", "partition": 0}] * 1000 + [{"value": "{}", "partition": 1}] * 3)
    topic.delete_records(1)
    return topic


def add_click(topic, partition):
    topic.produce([{"value": json.dumps({"user": "u1", "ts": millis()}), "partition": partition}])


def delete_first(topic, partition):
    admin = topic.admin()
    [deleted] = admin.delete_records([TopicPartition(topic.name, partition, 1)]).values()
    deleted.result()


def move(shop, node, topic):
    file = shop.changed({"sources": {"clicks": {"kafka": {"topic": topic.name}}}})
    node.command("apply", file, *WAIT)
    return file


@pytest.mark.quick
def test_source_moves_to_a_mirror(servers, kafka):
    shop = TwoTopics(servers, kafka, DERIVED)
    node = shop.node(*HISTORY)
    mirror = shifted_topic(kafka, "clicks_v2")
    send(shop.clicks)
    send(shop.clicks)
    erase(node, "u9")
    assert "sources stop" in refusal(node, "apply", shop.changed({"sources": {"clicks": {"kafka": {"topic": "x"}}}}))

    assert "could not reach" not in node.command("sources", "stop", "clicks").stderr
    assert node.command("status", check=False).returncode == 1
    assert "stopped" in refusal(node, "push", "clicks", json.dumps({"user": "u1", "ts": millis()}))
    send(shop.clicks)
    send(shop.payments)
    await_count(node, "paid", 1)
    assert read(node, "clicked") == 2

    file = move(shop, node, mirror)
    assert "--allow-gap" in refusal(node, "sources", "resume", "clicks")
    copy(shop.clicks.records(), mirror)
    shop.clicks.delete()
    assert resume(node, "clicks", "--dry-run") == {"mirror"} and state_of(node, "clicks")["state"] == "stopped"
    assert resume(node, "clicks", "--trust-mirror") == {"mirror"} and resume(node, "clicks") == set()

    send(mirror)
    await_count(node, "again", 4)
    node.kill()
    node.start().ready()
    node.command("apply", file, "--rebuild", "clicked", *WAIT)
    for view in ("clicked", "again"):
        assert [read(node, view, user=user) for user in ("u1", "u9")] == [4, 2] and not is_partial(node, view)
    node.command("status")


def test_stopped_source_survives_a_crash_and_continues_in_its_topic(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    send(shop.clicks)
    node.command("sources", "stop", "--all")
    send(shop.clicks)
    node.kill()
    node.start().ready()
    assert read(node, "clicked") == 1
    erase(node, "u9")

    assert resume(node, "--all") == {"same_log"}
    await_count(node, "clicked", 2, "--max-staleness", "2s")
    assert read(node, "clicked", user="u9") == 0 and not is_partial(node, "clicked")


def test_source_continues_in_the_successor_of_its_topic(servers, kafka):
    shop = TwoTopics(servers, kafka, DERIVED)
    node = shop.node(*HISTORY)
    send(shop.clicks)
    node.command("sources", "stop", "clicks")
    successor = Topic(kafka, 3, name="clicks_v2")
    send(successor)
    file = move(shop, node, successor)
    assert "--complete" in refusal(node, "sources", "resume", "clicks")
    assert resume(node, "clicks", "--complete") == {"successor"}

    node.command("push", "clicks", json.dumps({"user": "u9", "ts": millis()}))
    for view in ("clicked", "again"):
        await_count(node, view, 2)
        assert not is_partial(node, view)
    node.command("apply", file, "--rebuild", "clicked", *WAIT)
    assert [read(node, "clicked", user=user) for user in ("u1", "u9")] == [2, 3] and not is_partial(node, "clicked")


def test_complete_is_refused_if_the_brokers_show_that_it_is_wrong(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    send(shop.clicks)
    producer = Producer(shop.clicks.client | {"transactional.id": "open"})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("clicks", json.dumps({"user": "u1", "ts": millis(-1)}), partition=0)
    producer.flush()
    assert "could not be read to its end" in node.command("sources", "stop", "clicks").stderr
    successor = Topic(kafka, 2)
    move(shop, node, successor)
    assert "open transaction" in refusal(node, "sources", "resume", "clicks", "--complete")

    producer.commit_transaction()
    move(shop, node, shop.clicks)
    resume(node, "clicks")
    until("the transaction counts", lambda: read(node, "clicked") == 2)
    node.command("sources", "stop", "clicks")
    move(shop, node, successor)
    assert resume(node, "clicks", "--complete") == {"successor"}

    send(successor)
    node.command("sources", "stop", "clicks")
    move(shop, node, shop.clicks)
    assert "has read `clicks` before" in refusal(node, "sources", "resume", "clicks", "--complete", "--at=earliest")


@pytest.mark.parametrize("old_topic", ["has ended", "has more", "has another partition", "is deleted"])
def test_mirror_is_trusted_only_if_the_old_topic_is_seen_to_end_at_the_stop(servers, kafka, old_topic):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    mirror = shifted_topic(kafka, "clicks_v2")
    send(shop.clicks)
    node.command("sources", "stop", "clicks")
    copy(shop.clicks.records(), mirror)
    move(shop, node, mirror)
    if old_topic == "has ended":
        assert "keep the mirror running" in node.command("sources", "resume", "clicks").stderr
        assert not is_partial(node, "clicked")
        return

    # The mirror never gets these.
    if old_topic == "has another partition":
        grow(shop.clicks, 3)
        add_click(shop.clicks, 2)
    else:
        send(shop.clicks)
    if old_topic == "is deleted":
        shop.clicks.delete()
    else:
        assert "has unread records" in refusal(node, "sources", "resume", "clicks", "--complete")
    assert "--trust-mirror" in refusal(node, "sources", "resume", "clicks")
    assert resume(node, "clicks", "--allow-gap") == {"mirror"} and is_partial(node, "clicked")


def test_source_that_has_read_nothing_moves_to_a_mirror(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    mirror = shifted_topic(kafka, "clicks_v2")
    node.command("sources", "stop", "clicks")
    send(shop.clicks)
    copy(shop.clicks.records(), mirror)
    move(shop, node, mirror)
    assert "has unread records" in refusal(node, "sources", "resume", "clicks", "--complete")
    assert "--trust-mirror" in refusal(node, "sources", "resume", "clicks")
    resume(node, "clicks", "--trust-mirror")
    await_count(node, "clicked", 1)


@pytest.mark.parametrize("absence", ["stop", "kill"])
def test_added_partition_that_has_lost_records_needs_a_gap(servers, kafka, absence):
    shop = TwoTopics(servers, kafka, DERIVED)
    node = shop.node(*HISTORY)
    send(shop.clicks)
    node.command("sources", "stop", "clicks")
    if absence == "kill":
        resume(node, "clicks")
        node.kill()
    grow(shop.clicks, 3)
    add_click(shop.clicks, 2)
    delete_first(shop.clicks, 2)
    add_click(shop.clicks, 2)
    if absence == "kill":
        node.start().ready()
    else:
        resume(node, "clicks")

    await_state(node, "clicks", "halted")
    assert "expired" in resume(node, "clicks", "--allow-gap")
    until("the other click counts", lambda: all(read(node, view, user="u1") == 2 for view in ("clicked", "again")))
    assert is_partial(node, "clicked") and is_partial(node, "again")


def test_added_partition_starts_at_its_earliest_record_below_level_5(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY, level=4)
    node.kill()
    grow(shop.clicks, 3)
    add_click(shop.clicks, 2)
    delete_first(shop.clicks, 2)
    add_click(shop.clicks, 2)
    for _ in range(2):
        node.start().ready()
        until("the other click counts", lambda: read(node, "clicked", user="u1") == 1)
        assert "first 1 records of the added partition 2" in node.command("status").stdout
        node.kill()

    node.start().ready().command("upgrade")
    [warning] = node.status()["warnings"]
    assert "--replace clicks --allow-gap" in warning and "upgrade" not in warning
    until("the click is archived", lambda: list(shop.folder.glob("history/source=clicks/*/00002-*.parquet")))
    node.command("apply", shop.file, "--replace", "clicks", "--allow-gap", *WAIT)
    assert is_partial(node, "clicked") and not node.status()["warnings"]

    # The old history lacks the lost click too.
    history = shop.folder / "history/source=clicks"
    node.command("import", "clicks", history, "--until", iso(time.time()), "--complete", "--allow-gap", *WAIT)
    assert is_partial(node, "clicked")


@pytest.mark.parametrize("flaw", ["has fewer partitions", "has deleted the copy"])
def test_mirror_that_is_seen_to_lack_records_is_not_trusted(servers, kafka, flaw):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    mirror = Topic(kafka, 2, name="clicks_v2")
    add_click(shop.clicks, 0)
    node.command("sources", "stop", "clicks")
    if flaw == "has fewer partitions":
        copy(shop.clicks.records(), mirror)
        grow(shop.clicks, 3)
        add_click(shop.clicks, 2)
    else:
        add_click(shop.clicks, 1)
        copy(shop.clicks.records(), mirror)
        delete_first(mirror, 1)
    move(shop, node, mirror)
    assert "lacks the first unread record" in refusal(node, "sources", "resume", "clicks", "--trust-mirror")
    resume(node, "clicks", "--trust-mirror", "--allow-gap")
    assert is_partial(node, "clicked")


def test_partition_that_is_quiet_since_a_move_follows_a_mirror(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    send(shop.clicks)
    node.command("sources", "stop", "clicks")
    move(shop, node, successor := Topic(kafka, 2, name="clicks_v2"))
    resume(node, "clicks", "--complete")
    add_click(successor, 0)
    node.command("sources", "stop", "clicks")
    copy(successor.records(), mirror := Topic(kafka, 2, name="clicks_v3"))
    move(shop, node, mirror)
    assert resume(node, "clicks", "--trust-mirror") == {"mirror", "successor"}
    add_click(mirror, 1)
    until("all clicks count", lambda: read(node, "clicked", user="u1") == 3)
    assert not is_partial(node, "clicked")


def test_move_erases_no_event_that_was_counted_after_an_erasure(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    before = millis(-5)
    erase(node, "u1")
    send(shop.clicks, timestamp=before)
    node.command("sources", "stop", "clicks")
    assert "erased keys" in node.command("sources", "resume", "clicks").stderr
    assert read(node, "clicked") == 1
    node.command("apply", shop.file, "--rebuild", "clicked", *WAIT)
    assert read(node, "clicked") == 1


def test_topic_with_fewer_partitions_is_refused(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node()
    node.command("sources", "stop", "clicks")
    move(shop, node, Topic(kafka, 1))
    assert "add partitions" in refusal(node, "sources", "resume", "clicks", "--allow-gap")
    move(shop, node, shop.clicks)
    assert resume(node, "clicks") == {"same_log"}


def lose_by_retention(shop, node):
    node.stop()
    send(shop.clicks)
    shop.clicks.delete_records(1)
    node.start().ready()


def lose_with_the_topic(shop, node):
    shop.clicks.delete()
    shop.clicks = Topic(shop.kafka, 2, name="clicks")


@pytest.mark.parametrize(("lose", "basis"), [(lose_by_retention, "expired"), (lose_with_the_topic, "unmatched")])
def test_one_command_resumes_a_halted_source(servers, kafka, lose, basis):
    shop = TwoTopics(servers, kafka, SHORT, DERIVED)
    node = shop.node(*HISTORY)
    send(shop.clicks)
    erase(node, "u9")
    node.command("snapshot", "wait", *WAIT)
    lose(shop, node)
    send(shop.clicks, USERS[:4] * 2)
    await_state(node, "clicks", "halted")
    assert "sources resume" in halted(node) and "--allow-gap" in refusal(node, "sources", "resume", "clicks")

    assert resume(node, "clicks", "--allow-gap") == {basis}
    for view in ("clicked", "again"):
        await_count(node, view, 3)
        assert is_partial(node, view)
    assert not is_partial(node, "paid") and len(state_of(node, "clicks")["gaps"]) == 1
    until("the short window has passed the gap", lambda: not is_partial(node, "clicked", "recent"))

    node.kill()
    node.start().ready()
    node.command("apply", shop.file, "--rebuild", "clicked", "--allow-gap", *WAIT)
    assert [read(node, "clicked", user=user) for user in ("u1", "u9")] == [3, 0] and is_partial(node, "clicked")
    assert halted(node) == ""
    erase(node, "u2")


def test_derived_source_passes_a_gap_from_before_the_first_history_file(servers, kafka):
    shop = TwoTopics(servers, kafka, DERIVED)
    node = shop.node("--history-every", "1h")
    send(shop.clicks)
    await_count(node, "again", 1)
    node.command("snapshot", "wait", *WAIT)
    assert not list(shop.folder.glob("history/source=clicks/**/*.parquet"))
    lose_with_the_topic(shop, node)
    await_state(node, "clicks", "halted")
    send(shop.clicks)

    resume(node, "clicks", "--allow-gap")
    await_count(node, "again", 2)
    assert is_partial(node, "again")
    node.command("apply", shop.file, "--rebuild", "again", "--allow-gap", *WAIT)
    assert 1 <= read(node, "again") <= 2 and is_partial(node, "again")


def test_training_set_flags_a_gap_that_the_history_has_not_reached(servers, kafka):
    shop = TwoTopics(servers, kafka, DERIVED)
    node = shop.node("--history-every", "1h")
    send(shop.clicks)
    await_count(node, "again", 1)
    node.command("sources", "stop", "clicks")
    send(shop.clicks)
    shop.clicks.delete_records(1)
    resume(node, "clicks", "--allow-gap")

    spine = servers.write("spine.jsonl", json.dumps({"user": "u1", "as_of": millis()}))
    table = servers.path("table.jsonl")
    featuregrid(
        "training-set", shop.file, "--events", shop.folder, "--spine", spine, "--features", "again", "-o", table
    )
    assert json.loads(table.read_text())["flags"] == {"n": ["partial_coverage"]}


def test_unknown_end_of_the_old_topic_flags_training_sets_and_imports(servers, kafka):
    shop = TwoTopics(servers, kafka, DERIVED, "sources: { clicks: { max_skew: 5s, allowed_lateness: 5s } }")
    node = shop.node(*HISTORY)
    mirror = shifted_topic(kafka, "clicks_v2")
    send(shop.clicks)
    await_count(node, "again", 1)
    node.command("snapshot", "wait", *WAIT)
    copy(shop.clicks.records(), mirror)
    shop.clicks.delete()
    await_fault(node, "clicks")
    node.command("sources", "stop", "clicks")
    file = move(shop, node, mirror)
    [[resumed]] = (it["sources"] for it in node.json("sources", "resume", "clicks", "--allow-gap"))
    assert {(it["basis"], it["gap"]) for it in resumed["partitions"]} == {("mirror", True)}
    send(mirror)
    await_count(node, "again", 2)

    # Later events show that the history is complete up to the limit, apart from the gap.
    limit = millis(5)
    until("the limit is older than the skew", lambda: millis(-7) > limit)
    send(mirror)
    await_count(node, "again", 3)
    spine = servers.write("spine.jsonl", json.dumps({"user": "u1", "as_of": millis()}))
    for view in ("clicked", "again"):
        table = servers.path("table.jsonl")
        featuregrid(
            "training-set", file, "--events", shop.folder, "--spine", spine, "--features", view, *WAIT, "-o", table
        )
        assert json.loads(table.read_text())["flags"] == {"n": ["partial_coverage"]}

    other = servers.node(*shop.flags(f"file://{servers.path('new')}")[2:], "--definitions", file, *HISTORY).ready()
    history = shop.folder / "history/source=clicks"
    for folder in (history, shutil.copytree(history, servers.path("copy"))):
        other.command("import", "clicks", folder, "--until", iso(limit / 1000), "--complete", "--allow-gap", *WAIT)
        assert is_partial(other, "clicked"), folder


def test_mirror_that_is_behind_repeats_nothing(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    mirror = shifted_topic(kafka, "clicks_v2")
    send(shop.clicks)
    copy(shop.clicks.records(), mirror)
    send(shop.clicks)
    await_count(node, "clicked", 2)
    shop.clicks.delete()
    node.command("sources", "stop", "clicks")
    move(shop, node, mirror)
    send(mirror)

    assert "--allow-gap" in refusal(node, "sources", "resume", "clicks")
    assert "mirror that is behind" in refusal(node, "sources", "resume", "clicks", "--complete")
    assert resume(node, "clicks", "--allow-gap") == {"unmatched"}
    await_count(node, "clicked", 3, "--max-staleness", "2s")
    assert is_partial(node, "clicked")


def test_replicas_agree_after_a_gap(servers, kafka):
    shop = TwoTopics(servers, kafka)
    store = servers.slow_s3().url
    cluster = Cluster(servers, *shop.flags(store), "--snapshot-interval", "1h", *HISTORY)
    balanced(cluster)
    send(shop.clicks)
    cluster[0].command("snapshot", "wait", *WAIT)
    # This node misses records that the others have, and can never read them.
    cluster[0].freeze()
    send(shop.clicks)
    await_count(cluster[1], "clicked", 2)
    lose_with_the_topic(shop, cluster[1])
    cluster[0].resume()
    cluster.complete()
    await_state(cluster[1], "clicks", "halted")

    assert resume(cluster[1], "clicks", "--allow-gap") == {"unmatched"}
    send(shop.clicks, USERS * 10)
    for node in cluster:
        until("the new clicks count", lambda node=node: read(node, "clicked") in (11, 12))
    cluster[0].command("snapshot", "wait", *WAIT)
    counts = [[read(node, "clicked", user=user) for user in USERS] for node in cluster]
    assert counts[0] == counts[1] == counts[2] and is_partial(cluster[0], "clicked")
    cluster[1].kill()
    cluster.taken_over()
    assert [read(cluster[0], "clicked", user=user) for user in USERS] == counts[0]
    featuregrid("snapshot", "verify", "--store", store)


def test_python_stops_resumes_and_removes_a_source(servers, kafka, package):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    send(shop.clicks)
    with package.Client(node.address) as grid:
        assert [it["state"] for it in grid.stop_sources("clicks")] == ["stopped"]
        assert grid.sources() == node.json("sources")
        lose_with_the_topic(shop, node)
        with pytest.raises(package.Refused, match="gap"):
            grid.resume_sources(None)
        [resumed] = grid.resume_sources(["clicks"], at={0: 0}, allow_gap=True)
        assert resumed["gap_until"] and all(it["gap"] for it in resumed["partitions"])

        grid.apply(shop.changed(without=("clicks", "clicked")), remove_sources=["clicks"])
        assert grid.purge_source("clicks") == ["clicks"]
