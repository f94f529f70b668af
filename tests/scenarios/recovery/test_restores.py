"""A restore, or a drill on a backup, does no harm to sinks, training sets and other backups."""

import collections
import json
import os
import pty
import subprocess

import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic, millis
from past_payments import iso
from servers import PROGRAM, WAIT, featuregrid, free_address, json_lines, until
from two_topics import HISTORY, USERS, TwoTopics, await_count, erase, read, refusal, send

SINKS = """sinks:
  cache: { trigger: change, features: [paid], redis: { connection: cache, layout: plain } }
  feed: { trigger: event, features: [paid], kafka: { topic: feed, delivery: exactly_once } }
"""


class ShopWithSinks(TwoTopics):
    def __init__(self, servers, kafka):
        self.redis = servers.redis()
        os.environ["FEATUREGRID_CONNECTIONS__CACHE__URL"] = f"redis://{self.redis.address}"
        self.feed = Topic(kafka, name="feed")
        super().__init__(servers, kafka, SINKS)

    def sent(self):
        return collections.Counter(json.loads(record.value())["user"] for record in self.feed.records())

    def pay(self, count, users=USERS):
        """Waits until both sinks have delivered the payment, which is number `count` of each user."""
        send(self.payments, users)
        until("Redis has it", lambda: all(self.redis("GET", f"{user}:n") == str(count) for user in users))
        until("the topic has it", lambda: min(self.sent()[user] for user in users) >= count)


def copy(servers, store):
    target = f"file://{servers.path('copy')}"
    featuregrid("store", "copy", store, target)
    return target


def train(shop, store, times):
    """The count of `u1` at each time, and the warnings."""
    spine = shop.servers.write_lines("spine.jsonl", [{"user": "u1", "as_of": time} for time in times])
    table = shop.servers.path("table.jsonl")
    inputs = ["--events", store, "--spine", spine, "--features", "paid", "--wait", "5m"]
    done = featuregrid("training-set", shop.file, *inputs, "-o", table)
    return [row["features"]["n"] for row in json_lines(table.read_text())], done.stderr


def test_sinks_continue_after_a_restore(servers, kafka):
    shop = ShopWithSinks(servers, kafka)
    store = servers.slow_s3().url
    lost = Cluster(servers, *shop.flags(f"{store}/lost"), *HISTORY)
    balanced(lost)
    shop.pay(1)
    backup = copy(servers, f"{store}/lost")
    for node in [*lost, *lost]:
        lost.restart(node)
    balanced(lost)
    shop.pay(2)
    erase(lost[0], "u0")
    for node in lost:
        node.kill()

    others = USERS[1:]
    featuregrid("store", "copy", backup, f"{store}/restored")
    restored = Cluster(servers, *shop.flags(f"{store}/restored"), *HISTORY)
    shop.pay(3, others)
    erase(restored[0], "u0")
    restored.restart(restored[1])
    shop.pay(4, others)
    assert shop.sent() == dict.fromkeys(others, 4) | {"u0": 2}
    served = {user: read(restored[2], "paid", user=user) for user in USERS}
    assert served == dict.fromkeys(others, 4) | {"u0": 0}
    assert {user: int(shop.redis("GET", f"{user}:n") or 0) for user in USERS} == served
    assert shop.redis("KEYS", "u0:*") == ""
    assert not [it for node in restored for it in node.status()["obstacles"] if it["cause"] == "sink"]


@pytest.mark.quick
def test_drill_writes_nothing_beside_production(servers, kafka):
    shop = ShopWithSinks(servers, kafka)
    flags = ["--dead-letters", "dead", "--kafka-group", "grid", "--snapshot-interval", "1s"]
    production = shop.node(*flags)
    shop.pay(1)
    backup = copy(servers, f"file://{shop.folder}")
    assert production.stop() == 0

    def outside():
        admin = shop.feed.admin()
        topics = admin.list_topics(timeout=60).topics
        groups = [it.group_id for it in admin.list_consumer_groups().result().valid]
        return (
            set(topics),
            groups,
            shop.feed.ends(),
            shop.redis("INFO", "commandstats").count("eval"),
            shop.redis("GET", "u1:n"),
        )

    before = outside()
    drill = servers.node(
        *shop.flags(backup), "--dead-letters", "dead2", "--kafka-group", "grid2", *flags[4:], *HISTORY, "--drill"
    ).ready()
    send(shop.payments)
    shop.payments.produce(["no event"])
    await_count(drill, "paid", 2)
    assert "drill" in refusal(drill, "push", "payments", json.dumps({"user": "u1", "ts": millis()}))
    until("the dead letter is in the file", lambda: drill.json("dlq", "ls"))
    assert "drill" in refusal(drill, "dlq", "replay") and "drill" in drill.status()["warnings"][0]
    erase(drill, "u0")
    sinks = json_lines(drill.command("sinks", "-o", "json").stdout)
    assert '"sent": 0' in json.dumps(sinks) and outside() == before
    assert drill.stop() == 0

    for store, more, words in [(backup, [], "a drill has run"), (f"file://{shop.folder}", ["--drill"], "needs a copy")]:
        refused = servers.node(*shop.flags(store), *more)
        assert refused.process.wait() == 1 and words in refused.log()
    assert "a drill has run" in featuregrid("store", "copy", backup, f"{backup}2", check=False).stderr
    production.start().ready()
    shop.pay(3, USERS[1:])


def test_drill_does_not_join_production(servers, kafka):
    shop = TwoTopics(servers, kafka)
    production = Cluster(servers, *shop.flags(), size=1)
    backup = copy(servers, f"file://{shop.folder}")
    gossip = ["--name", "drill", "--gossip", free_address(), "--seeds", production.seeds[0]]
    drill = servers.node(*shop.flags(backup), *gossip, "--drill", env=production.keys).ready()
    send(shop.payments)
    await_count(drill, "paid", 1)
    assert "drill" not in production[0].command("members").stdout


def test_node_on_another_copy_of_the_store_is_refused(servers, kafka):
    shop = TwoTopics(servers, kafka)
    production = Cluster(servers, *shop.flags(), size=2)
    balanced(production)

    def join(name, store):
        gossip = ["--name", name, "--gossip", free_address(), "--seeds", production.seeds[0]]
        return servers.node(*shop.flags(store), *gossip, env=production.keys)

    stray = join("stray", copy(servers, f"file://{shop.folder}"))
    assert stray.process.wait() == 1 and "another copy of the store" in stray.log()
    (mount := servers.path("mount")).symlink_to(shop.folder)
    third = join("third", f"file://{mount}").ready()
    until("it owns ranges", lambda: any(it["owner"] == "third" for it in third.json("ranges")))
    send(shop.payments)
    for node in (*production, third):
        await_count(node, "paid", 1)


def test_node_that_has_restarted_since_the_copy_is_refused(servers, kafka):
    shop = TwoTopics(servers, kafka)
    production = Cluster(servers, *shop.flags(), size=2)
    backup = copy(servers, f"file://{shop.folder}")
    for _ in range(2):
        production.restart(production[1])
    assert production[1].stop() == 0

    # The copy gives the node an incarnation that gossip knows to be outdated.
    gossip = ["--name", production[1].name, "--gossip", production.seeds[1], "--seeds", ",".join(production.seeds)]
    stray = servers.node(*shop.flags(backup), *gossip, env=production.keys)
    until("it exits or serves", lambda: not stray.is_alive() or stray.http("/readyz")[0] == 200)
    assert stray.process.poll() == 1 and f"({production.seeds[0]}) uses another copy" in stray.log()
    # The refused node has written nothing, so the copy is still a backup.
    featuregrid("store", "copy", f"file://{shop.folder}", backup)
    production[1].start()
    production.complete()


@pytest.mark.parametrize("lifetime", ["until it is reported", "until it has announced its ranges"])
def test_node_that_is_reached_later_on_another_copy_owns_nothing(servers, kafka, lifetime):
    shop = TwoTopics(servers, kafka)
    production = Cluster(servers, *shop.flags(), size=1)
    backup = copy(servers, f"file://{shop.folder}")
    production[0].freeze()
    gossip = ["--name", "stray", "--gossip", free_address(), "--seeds", production.seeds[0]]
    stray = servers.node(*shop.flags(backup), *gossip, env=production.keys).ready()
    stray.command("snapshot", "wait", *WAIT)
    production[0].resume()

    def has_ended():
        if "another copy of the store" in production[0].log():
            return True
        return "announced" in lifetime and any(it["owner"] == "stray" for it in production[0].json("ranges"))

    until(lifetime, has_ended)
    stray.kill()

    production.taken_over()
    send(shop.payments)
    await_count(production[0], "paid", 1)
    production[0].command("snapshot", "wait", *WAIT)


@pytest.mark.parametrize("tool", ["store copy", "replication"])
def test_node_on_a_copy_with_the_same_url_is_refused(servers, kafka, tool):
    shop = TwoTopics(servers, kafka)
    original = servers.slow_s3(in_memory=True)
    store = f"{original.url}/shop"
    production = Cluster(servers, *shop.flags(store), size=1)
    backup = copy(servers, store)
    replica = servers.slow_s3(in_memory=True)
    if tool == "store copy":
        featuregrid("store", "copy", backup, store)
    else:
        # The replica also gets the open lease of the running node.
        keys = original.keys()
        replica.write({key: original.read(key) for key in keys})
    gossip = ["--name", "stray", "--gossip", free_address(), "--seeds", production.seeds[0]]
    stray = servers.node(*shop.flags(store), *gossip, env=production.keys)
    until("it exits", lambda: stray.process.poll() is not None)
    assert stray.process.returncode == 1 and "on another server" in stray.log()


def test_sink_reports_that_a_lost_split_repeats_records(servers, kafka):
    shop = ShopWithSinks(servers, kafka)
    lost = shop.node()
    shop.pay(1)
    backup = copy(servers, f"file://{shop.folder}")
    lost.command("ranges", "split", "--to", 16, *WAIT)
    shop.pay(2)
    lost.kill()
    restored = servers.node(*shop.flags(backup)).ready()
    shop.pay(3)
    assert "before a split" in restored.command("sinks").stdout


def test_second_cluster_on_the_same_redis_is_reported(servers, kafka):
    shop = ShopWithSinks(servers, kafka)
    first = shop.node()
    shop.pay(1)
    second = servers.node(*shop.flags(copy(servers, f"file://{shop.folder}"))).ready()

    def is_reported():
        send(shop.payments)
        return any(
            "another cluster" in it["waiting_for"] for node in (first, second) for it in node.status()["obstacles"]
        )

    until("a node reports the other", is_reported)


def test_training_set_knows_the_events_between_backup_and_restore(servers, kafka):
    shop = TwoTopics(servers, kafka)
    lost = shop.node(*HISTORY)
    send(shop.payments)
    await_count(lost, "paid", 1)
    times = [millis()]
    train(shop, shop.folder, times)
    backup = copy(servers, f"file://{shop.folder}")
    for count in (2, 3):
        send(shop.payments)
        await_count(lost, "paid", count)
        times.append(millis())
    lost.kill()

    await_count(servers.node(*shop.flags(backup), *HISTORY).ready(), "paid", 3)
    counts, warnings = train(shop, backup, times)
    assert counts[1:] == [2, 3] and "between a backup and its restore" in warnings
    assert "backup" not in train(shop, backup, [millis()])[1]


def test_refresh_refuses_a_copy_with_another_past(servers, kafka):
    shop = TwoTopics(servers, kafka)

    def archive(node, store):
        count = read(node, "paid") + 1
        send(shop.payments)
        await_count(node, "paid", count)
        train(shop, store, [millis()])

    lost = shop.node(*HISTORY)
    archive(lost, shop.folder)
    older = copy(servers, f"file://{shop.folder}")
    archive(lost, shop.folder)
    newer = copy(servers, f"file://{shop.folder}")
    archive(lost, shop.folder)
    lost.kill()
    store = copy(servers, older)
    restored = servers.node(*shop.flags(store), *HISTORY).ready()
    await_count(restored, "paid", 3)
    archive(restored, store)

    def content():
        folder = servers.folder / newer.rsplit("/", 1)[1]
        return {path: path.read_bytes() for path in folder.glob("*/**/*") if path.is_file()}

    before = content()
    assert "nothing was copied" in featuregrid("store", "copy", store, newer, check=False).stderr
    assert content() == before
    featuregrid("store", "copy", store, older)


@pytest.mark.quick
def test_node_notices_another_store(servers):
    text = """project: shop
entities: { user: { join_keys: [user] } }
sources: { payments: { kafka: { topic: payments }, format: json, fields: { user: user }, event_timestamp: ts } }
feature_views:
  paid: { entity: user, source: payments, missing: empty, features: { n: { count: true, window: 1d } } }
"""
    node = servers.node("--definitions", servers.write("shop.yaml", text), "--ranges", 2).ready()
    past = servers.write_lines("past.jsonl", [{"user": "u1", "ts": millis(-600)}])
    node.command("import", "payments", past, "--complete", "--until", iso(millis(-300) / 1000), *WAIT)
    assert node.stop() == 0

    node.flags += ["--store", f"file://{servers.path('empty')}"]
    leader, follower = pty.openpty()
    os.write(leader, b"n\n")
    asked = subprocess.run(
        [PROGRAM, "serve", "--data", node.data, *map(str, node.flags)], stdin=follower, stderr=follower, check=False
    )
    assert asked.returncode == 1 and b"Continue?" in os.read(leader, 65536)

    advice = f"featuregrid store copy file://{node.data}/objects"
    for _ in range(2):
        [warning] = node.start().ready().status()["warnings"]
        assert advice in warning and advice in node.log() and read(node, "paid") == 0
        assert node.stop() == 0

    node.flags[-1] = copy(servers, f"file://{node.data}/objects")
    node.start().ready()
    assert read(node, "paid") == 1 and node.stop() == 0
    assert node.start().ready().status()["warnings"] == []
