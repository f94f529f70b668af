"""A missing, halted or damaged source affects only the views that depend on it."""

import contextlib

import pytest
from confluent_kafka.admin import AclBinding, AclBindingFilter

from clusters import Cluster, balanced
from kafka_topics import Topic, halted, millis, obstacles
from priced_payments import grow
from servers import WAIT, featuregrid, json_lines, until
from two_topics import HISTORY, USERS, TwoTopics, await_count, await_fault, erase, read, send

MISSING = "source `clicks`: topic `clicks`"
UNREADABLE = "source `clicks` cannot be read"
FRESH = ["--max-staleness", "2s"]
MORE = {"feature_views": {"paid": {"features": {"n_week": {"count": True, "window": "7d"}}}}}
DERIVED = """sources: { compared: { from: payments, with: { before: paid }, fields: { earlier: before.n } } }
feature_views: { again: { entity: user, source: compared, features: { n: { count: true, window: 1d } } } }
"""
ACCESS_RULES = """authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true"""


@contextlib.contextmanager
def denied(topic):
    admin = topic.admin()
    rule = ("TOPIC", topic.name, "LITERAL", "User:*", "*", "ALL", "DENY")
    for created in admin.create_acls([AclBinding(*rule)]).values():
        created.result()
    until("the topic is hidden", lambda: not topic.exists())
    yield
    for deleted in admin.delete_acls([AclBindingFilter(*rule)]).values():
        deleted.result()
    until("the topic is visible", topic.exists)


def lose_clicks(shop, node):
    send(shop.payments)
    send(shop.clicks)
    await_count(node, "clicked", 1)
    shop.clicks.delete()
    await_fault(node, MISSING)


@pytest.mark.quick
def test_other_source_works_without_a_deleted_topic(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    lose_clicks(shop, node)
    until("the clicks are stale", lambda: node.json("get", "clicked", "user=u1")[0]["staleness_ms"] > 2000)
    send(shop.payments)
    await_count(node, "paid", 2, *FRESH)
    assert read(node, "clicked") == 1

    # The node cannot know what it has served of the clicks before the crash.
    node.kill()
    node.start().ready()
    assert read(node, "paid") == 2 and UNREADABLE in read(node, "clicked")

    node.command("apply", shop.changed(MORE), *WAIT)
    assert "`clicks` cannot be read" in erase(node, "u1")
    assert [read(node, "paid", user=user) for user in ("u1", "u2")] == [0, 2]
    assert UNREADABLE in node.command("snapshot", "wait", *WAIT, check=False).stderr

    # That wait has put all payments into snapshots.
    shop.payments.delete_records(1)
    node.kill()
    node.start().ready()
    assert (read(node, "paid", user="u2"), halted(node)) == (2, "")


def test_views_of_a_deleted_topic_are_served_within_a_bound(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node("--outage-staleness", "1h", "--snapshot-interval", "1h")
    node.command("snapshot", "wait", *WAIT)
    lose_clicks(shop, node)

    def saved_records():
        snapshots = json_lines(featuregrid("snapshot", "ls", "--store", f"file://{shop.folder}", "-o", "json").stdout)
        return {sum(it["v"].values()) for it in snapshots}

    until("what was read is in snapshots", lambda: saved_records() == {2 * len(USERS)})
    node.kill()
    node.start().ready()
    assert read(node, "clicked") == read(node, "clicked", "--max-staleness", "1h") == 1


def test_new_partition_and_new_source_are_read_meanwhile(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node()
    lose_clicks(shop, node)
    grow(shop.payments, 3)
    send(shop.payments, partition=2)
    await_count(node, "paid", 2, *FRESH)

    send(Topic(kafka, name="logins"))
    source = {"kafka": {"topic": "logins"}, "format": "json", "fields": {"user": "user"}, "event_timestamp": "ts"}
    view = {"entity": "user", "source": "logins", "features": {"n": {"count": True, "window": "1d"}}}
    file = shop.changed({"sources": {"logins": source}, "feature_views": {"logged": view}})
    node.command("apply", file, *WAIT)
    assert read(node, "logged") == 1

    assert UNREADABLE in node.command("apply", file, "--rebuild", "clicked", *WAIT, check=False).stderr


def test_topic_that_is_created_again_after_a_start_is_never_read(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    send(shop.clicks)
    node.command("snapshot", "wait", *WAIT)
    shop.clicks.delete()
    node.stop()
    node.start().ready()

    send(Topic(kafka, 2, name="clicks"), USERS * 5)
    until("the partitions halt", lambda: all(it["halted"] for it in node.status()["partitions"][:2]))
    assert "deleted and created again" in halted(node) and read(node, "clicked") == 1
    erase(node, "u1")
    assert [read(node, "clicked", user=user) for user in ("u1", "u2")] == [0, 1]


def test_erasure_covers_the_records_that_were_unread(servers):
    kafka = servers.kafka(MORE_PROPERTIES=ACCESS_RULES)
    shop = TwoTopics(servers, kafka)
    [node] = Cluster(servers, *shop.flags(servers.s3().url), *HISTORY, size=1)
    send(shop.clicks)
    node.command("snapshot", "wait", *WAIT)
    node.stop()
    send(shop.clicks, timestamp=millis(-1))

    with denied(shop.clicks):
        node.start().ready()
        await_fault(node, "may not be described")
        assert UNREADABLE in read(node, "clicked")
        erase(node, "u1")
    until("the clicks are read", lambda: read(node, "clicked", user="u2") == 2)
    assert read(node, "clicked", user="u1") == 0
    send(shop.clicks, ["u1"])
    until("a later click counts", lambda: read(node, "clicked") == 1)

    node.command("apply", shop.file, "--rebuild", "clicked", *WAIT)
    assert [read(node, "clicked", user=user) for user in ("u1", "u2")] == [1, 2]


def test_sink_waits_for_the_views_of_an_unreadable_source(servers):
    kafka = servers.kafka(MORE_PROPERTIES=ACCESS_RULES)
    output = Topic(kafka, name="out")
    features = "feature_views: { clicked: { features: { clicks: { count: true, window: 2d } } } }"
    sinks = "sinks: { out: { trigger: event, features: [paid, 'clicked:clicks'], kafka: { topic: out } } }"
    shop = TwoTopics(servers, kafka, features, sinks)
    node = shop.node()
    send(shop.clicks)
    await_count(node, "clicked", 1)

    with denied(shop.clicks):
        await_fault(node, "may not be described")
        send(shop.payments)
        await_count(node, "paid", 1)
        until("the sink waits", lambda: "source `clicks`, which sink `out` reads" in obstacles(node, "sink"))
        assert output.ends() == [0]
    until("the sink has sent its records", lambda: output.ends() == [len(USERS)])


def test_erasure_passes_a_derived_source_that_waits_for_its_lookup(servers):
    kafka = servers.kafka(MORE_PROPERTIES=ACCESS_RULES)
    shop = TwoTopics(servers, kafka, DERIVED.replace("before: paid", "before: clicked"))
    node = shop.node(*HISTORY)
    send(shop.payments)
    await_count(node, "again", 1)
    with denied(shop.clicks):
        await_fault(node, "may not be described")
        send(shop.payments)
        await_count(node, "paid", 2)
        erase(node, "u1")
    until("the lookups have caught up", lambda: all(read(node, "again", user=it) == 2 for it in USERS[2:]))
    assert read(node, "again") in (0, None)
    node.command("erase", "verify", "user=u1")


def test_erasure_needs_the_upgrade_to_skip_a_source(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY, level=4)
    lose_clicks(shop, node)
    node.kill()
    node.start().ready()
    assert read(node, "paid") == 1
    assert "featuregrid upgrade" in node.command("erase", "user=u1", "--yes", check=False).stderr
    node.command("upgrade")
    erase(node, "u1")
    assert read(node, "paid") == 0


def test_backfill_fails_when_its_topic_is_deleted(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node("--backfill-rate", 100)
    send(shop.clicks, USERS * 500)
    await_count(node, "clicked", 500)
    node.command("apply", shop.file, "--rebuild", "clicked", "--detach")
    shop.clicks.delete()
    until("the backfill has failed", lambda: "`clicks` cannot be read" in node.command("status").stdout)
    node.command("apply", shop.changed(MORE), *WAIT)


def test_damaged_derived_segment_stops_only_its_own_views(servers, kafka):
    shop = TwoTopics(servers, kafka, DERIVED)
    node = shop.node("--snapshot-interval", "1h")
    node.stop()
    node.start().ready()
    for count in range(1, 5):
        send(shop.payments, partition=0)
        await_count(node, "again", count)
    node.kill()

    segment = sorted(shop.folder.glob("derived/*/bundles/*/*"))[-2]
    whole = segment.read_bytes()
    segment.write_bytes(whole[:-3] + bytes([whole[-3] ^ 4]) + whole[-2:])
    node.start().ready()
    await_fault(node, "source `compared`")
    assert read(node, "paid") == 4 and "source `compared` cannot be read" in read(node, "again")

    segment.write_bytes(whole)
    await_count(node, "again", 4)


def test_cluster_moves_its_ranges_without_a_topic(servers, kafka):
    shop = TwoTopics(servers, kafka)
    store = servers.slow_s3().url
    cluster = Cluster(servers, *shop.flags(store), "--snapshot-interval", "3s", *HISTORY)
    balanced(cluster)
    # The snapshots of the ranges differ in the clicks, and no replica can make up for that later.
    for _ in range(3):
        send(shop.payments)
        send(shop.clicks, USERS * 100)
    cluster[0].kill()
    await_count(cluster[1], "clicked", 300)
    shop.clicks.delete()
    await_fault(cluster[1], MISSING)

    cluster[0].start()
    cluster.complete()
    served = [read(cluster[0], "clicked", user=user) for user in USERS]
    assert all(it == 300 or UNREADABLE in it for it in served), served
    for count, node in enumerate(cluster, 4):
        cluster.restart(node)
        send(shop.payments)
        for asked in cluster:
            await_count(asked, "paid", count, *FRESH)
    balanced(cluster)

    erase(cluster[0], "u1")
    assert UNREADABLE in cluster[0].command("snapshot", "wait", *WAIT, check=False).stderr
    featuregrid("snapshot", "verify", "--store", store)
    assert [read(cluster[2], "paid", user=user) for user in ("u1", "u2")] == [0, 6]


def test_erasure_completes_while_the_topic_of_changing_rows_is_denied(servers):
    kafka = servers.kafka(MORE_PROPERTIES=ACCESS_RULES)
    orders = Topic(kafka, name="orders")
    rows = """sources:
  orders: { kafka: { topic: orders }, format: json, row_key: [user], fields: { user: user }, event_timestamp: ts }
feature_views: { ordered: { entity: user, source: orders, missing: empty, features: { n: { count: true, window: 1d } } } }
"""
    shop = TwoTopics(servers, kafka, rows)
    node = shop.node(*HISTORY)
    send(orders)
    await_count(node, "ordered", 1)

    with denied(orders):
        erase(node, "u1")
        assert [read(node, "ordered", user=user) for user in ("u1", "u2")] == [0, 1]
    node.command("tables", "sync", "orders", "--compare", *WAIT)
    assert [read(node, "ordered", user=user) for user in ("u1", "u2")] == [0, 1]
