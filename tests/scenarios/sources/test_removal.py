"""Sources that are removed, declared again and purged."""

import json

import pytest
import yaml

from clusters import Cluster, balanced
from kafka_topics import Topic, millis
from servers import WAIT, featuregrid, json_lines, until
from two_topics import HISTORY, USERS, TwoTopics, await_count, erase, read, refusal, send, state_of

CLICKS = ("clicks", "clicked")
SOURCE = {"format": "json", "fields": {"user": "user"}, "event_timestamp": "ts"}
COUNT = {"entity": "user", "missing": "empty", "features": {"n": {"count": True, "window": "1d"}}}
DERIVED = """sources: { compared: { from: clicks, with: { before: paid }, fields: { earlier: before.n } } }
feature_views:
  again: { entity: user, source: compared, missing: empty, features: { n: { count: true, window: 1d } } }
"""


def remove_clicks(shop, node, *others):
    file = shop.changed(without=CLICKS + others)
    node.command("apply", file, "--remove-source", "clicks", *WAIT)
    return file


def stored(shop, pattern):
    return [path for path in shop.folder.glob(pattern) if path.is_file()]


def trained(servers, shop, view, users):
    spine = servers.write_lines("spine.jsonl", [{"user": user, "as_of": millis()} for user in users])
    flags = ["--events", f"file://{shop.folder}", "--spine", spine, "--views", view, "-o", servers.path("rows.jsonl")]
    featuregrid("training-set", shop.file, *flags)
    return [row["features"]["n"] for row in json_lines(flags[-1].read_text())]


@pytest.mark.quick
def test_removed_source_needs_no_topic(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    send(shop.clicks)
    await_count(node, "clicked", 1)
    assert "--remove-source clicks" in refusal(node, "apply", shop.changed(without=CLICKS))
    assert "still declared" in refusal(node, "apply", shop.file, "--remove-source", "clicks")

    file = remove_clicks(shop, node)
    node.command("apply", file, "--remove-source", "clicks", *WAIT)
    assert state_of(node, "clicks")["state"] == "removed" and "no feature view" in read(node, "clicked")
    assert "clicks" in refusal(node, "push", "clicks", json.dumps({"user": "u1", "ts": millis()}))

    shop.clicks.delete()
    node.kill()
    node.start().ready()
    send(shop.payments)
    await_count(node, "paid", 1, "--max-staleness", "2s")
    node.command("snapshot", "wait", *WAIT)
    assert not node.json("status")[0]["obstacles"]
    assert "cannot be read" not in erase(node, "u1")


def test_removal_needs_the_upgrade(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(level=4)
    assert "featuregrid upgrade" in refusal(node, "apply", shop.changed(without=CLICKS), "--remove-source", "clicks")
    assert "featuregrid upgrade" in refusal(node, "sources", "stop", "clicks")
    assert state_of(node, "clicks")["state"] == "reading"
    node.command("upgrade")
    remove_clicks(shop, node)


def test_history_stays_for_training_and_erasure_until_it_is_purged(servers, kafka):
    shop = TwoTopics(servers, kafka, DERIVED)
    node = shop.node(*HISTORY)
    assert "remove it from the definitions" in refusal(node, "sources", "purge", "clicks", "--yes")
    send(shop.clicks, USERS * 2)
    await_count(node, "again", 2)
    remove_clicks(shop, node, "compared", "again")
    send(shop.clicks)
    until("the history is complete", lambda: stored(shop, "history/source=clicks/**/*.parquet"))

    erase(node, "u1")
    node.command("erase", "verify", "user=u1")
    assert trained(servers, shop, "clicked", ["u1", "u2"]) == [0, 2]

    assert node.json("sources", "purge", "clicks", "--yes") == [{"purged": ["clicks", "compared"]}]
    until(
        "the objects are deleted", lambda: not stored(shop, "history/source=clicks/**/*") + stored(shop, "derived/**/*")
    )
    assert [it["name"] for it in node.json("sources")] == ["payments"]
    node.kill()
    node.start().ready()
    featuregrid("snapshot", "verify", "--store", f"file://{shop.folder}")
    erase(node, "u2")


def test_source_that_is_declared_again_has_new_rules_and_no_erased_key(servers, kafka):
    shop = TwoTopics(servers, kafka, "sources: { clicks: { event_timestamp: time } }")
    node = shop.node(*HISTORY)
    send(shop.clicks, USERS * 3)
    until("the clicks are refused", lambda: node.total("records") == 3 * len(USERS))
    assert read(node, "clicked") == 0
    remove_clicks(shop, node)
    erase(node, "u1")

    done = node.command("apply", shop.changed({"sources": {"clicks": {"event_timestamp": "ts"}}}), *WAIT)
    assert "`clicks` is a new source" in done.stderr
    assert [read(node, "clicked", user=user) for user in ("u1", "u2")] == [0, 3]
    send(shop.clicks)
    until("new clicks count", lambda: [read(node, "clicked", user=user) for user in ("u1", "u2")] == [1, 4])
    node.kill()
    node.start().ready()
    assert [read(node, "clicked", user=user) for user in ("u1", "u2")] == [1, 4]

    node.command("sources", "purge", "clicks", "--yes")
    node.command(
        "apply", shop.changed({"sources": {"clicks": {"event_timestamp": "ts"}}}), "--rebuild", "clicked", *WAIT
    )
    assert [read(node, "clicked", user=user) for user in ("u1", "u2")] == [1, 4]


def test_cluster_removes_the_source_of_a_team(servers, kafka):
    shop = TwoTopics(servers, kafka)
    store = servers.slow_s3().url
    cluster = Cluster(servers, *shop.flags(store), *HISTORY)
    balanced(cluster)
    logins = Topic(kafka, 2, name="logins")
    send(logins)

    def team(name):
        sources = {name: SOURCE | {"kafka": {"topic": "logins"}}}
        text = {"owner": "growth", "sources": sources, "feature_views": {f"of_{name}": COUNT | {"source": name}}}
        return servers.write("growth.yaml", yaml.safe_dump(text))

    cluster[0].command("apply", "--only", team("logins"), *WAIT)
    send(logins, USERS * 50)
    cluster[2].kill()
    cluster.taken_over()
    renamed = ["apply", "--only", team("sessions"), "--remove-source", "logins", *WAIT]
    assert "remove that source first" in refusal(cluster[1], *renamed)
    cluster[1].command(
        "apply", "--only", servers.write("none.yaml", "owner: growth"), "--remove-source", "logins", *WAIT
    )
    cluster[1].command(*renamed)
    cluster[2].start()
    cluster.complete()
    send(shop.payments)
    for node in cluster:
        await_count(node, "of_sessions", 51)
        await_count(node, "paid", 1)
    cluster[2].command("snapshot", "wait", *WAIT)
    featuregrid("snapshot", "verify", "--store", store)


def test_hundred_sources_come_and_go(servers, kafka):
    shop = TwoTopics(servers, kafka)
    node = shop.node(*HISTORY)
    topics = [Topic(kafka) for _ in range(20)]
    for topic in topics:
        send(topic)

    removed = []
    for turn in range(10):
        names = {f"s{turn}_{number}": topic for number, topic in enumerate(topics[turn % 2 :: 2])}
        sources = {name: SOURCE | {"kafka": {"topic": topic.name}} for name, topic in names.items()}
        views = {f"of_{name}": COUNT | {"source": name} for name in names}
        node.command("apply", shop.changed({"sources": sources, "feature_views": views}), *removed, *WAIT)
        removed = [f"--remove-source={name}" for name in names]
        if turn == 0:
            erase(node, "u1")
        assert all([read(node, view, user=user) for user in ("u1", "u2")] == [0, 1] for view in views), turn

    node.kill()
    node.start().ready()
    [pushed] = node.json("push", "s9_9", json.dumps({"user": "u2", "ts": millis()}), "--features", "of_s9_9")
    assert pushed["after"]["n"] == 2
    node.command("apply", shop.file, *removed, *WAIT)
    assert sum(it["state"] == "removed" for it in node.json("sources")) == 100


def test_derived_source_returns_with_its_parent_and_without_an_erased_key(servers, kafka):
    shop = TwoTopics(servers, kafka, DERIVED)
    node = shop.node(*HISTORY)
    # The offsets of the source no longer equal those of its topic.
    node.command("sources", "stop", "clicks")
    shop.clicks.delete()
    shop.clicks = Topic(kafka, 2, name="clicks")
    node.command("sources", "resume", "clicks", "--complete")
    send(shop.clicks, timestamp=millis(60))
    await_count(node, "again", 1)
    erase(node, "u1")
    remove_clicks(shop, node, "compared", "again")

    assert "is gone" not in node.command("apply", shop.file, *WAIT).stderr
    assert "is gone" not in node.command("tables").stdout
    for view in ("clicked", "again"):
        assert [read(node, view, user=user) for user in ("u1", "u2")] == [0, 1]


def test_cluster_completes_an_erasure_after_a_removal(servers, kafka):
    looking = DERIVED.replace("compared", "looking").replace("again", "seen").replace("from: clicks", "from: payments")
    # Sources are numbered by name, so this one precedes its parent.
    early = DERIVED.replace("compared", "analyzed")
    shop = TwoTopics(servers, kafka, early, looking.replace("before: paid", "before: clicked"))
    send(shop.clicks)
    send(shop.payments)
    cluster = Cluster(servers, *shop.flags(servers.slow_s3().url), *HISTORY)
    await_count(cluster[0], "seen", 1)
    remove_clicks(shop, cluster[0], "analyzed", "again", "looking", "seen")
    erase(cluster[0], "u1")

    cluster[0].command("apply", shop.file, *WAIT)
    assert [read(cluster[1], view, user=user) for view in ("again", "seen") for user in ("u1", "u2")] == [0, 1, 0, 1]
