"""A dead letter is replayed once, whichever node is asked and whatever has been lost since."""

import concurrent.futures
import json

import pytest

from clusters import Cluster
from kafka_topics import millis
from servers import WAIT, featuregrid, until
from two_topics import USERS, TwoTopics, await_count, read, send

DEAD_LETTERS = ["--dead-letters", "dead"]


def send_late(shop, node, count):
    """Each user gets a late payment. Waits until `count` dead letters are listed."""
    shop.payments.produce([{"key": user, "value": json.dumps({"user": user, "ts": millis(-7200)})} for user in USERS])
    until("they are dead letters", lambda: len(node.json("dlq", "ls")) == count)


def replay(node, *flags):
    [result] = node.json("dlq", "replay", *flags)
    return result["replayed"]


def shop_with_late_payments(servers, kafka, start):
    shop = TwoTopics(servers, kafka)
    nodes = start(shop)
    send(shop.payments)
    await_count(nodes[0], "paid", 1)
    send_late(shop, nodes[0], len(USERS))
    return shop, nodes


@pytest.mark.quick
def test_new_data_folder_and_interrupted_replay_repeat_nothing(servers, kafka):
    crash = {"FEATUREGRID_CRASH_AT": "in_replay:1"}
    shop, [node] = shop_with_late_payments(servers, kafka, lambda shop: [shop.node(*DEAD_LETTERS, env=crash)])
    assert node.command("dlq", "replay", check=False).returncode and node.process.wait()

    for late in (0, len(USERS), 0):
        node.kill()
        node = shop.node(*DEAD_LETTERS)
        if late:
            send_late(shop, node, 2 * len(USERS))
        assert replay(node) == late
    await_count(node, "paid", 3)
    assert all(it["replayed"] for it in node.json("dlq", "ls"))


def test_concurrent_replays_at_all_nodes_append_each_record_once(servers, kafka):
    store = servers.slow_s3().url
    shop, nodes = shop_with_late_payments(
        servers, kafka, lambda shop: Cluster(servers, *shop.flags(store), *DEAD_LETTERS)
    )
    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        assert sum(pool.map(replay, [*nodes, *nodes])) == len(USERS)
    assert "only this node's" not in nodes[0].command("dlq", "replay", "--dry-run").stderr
    assert sum(shop.payments.ends()) == 3 * len(USERS)
    await_count(nodes[1], "paid", 2)


@pytest.mark.parametrize("has_copies", [True, False])
def test_replay_that_a_restore_has_lost_is_not_repeated(servers, kafka, has_copies):
    shop, [lost] = shop_with_late_payments(servers, kafka, lambda shop: [shop.node(*DEAD_LETTERS)])
    backup = f"file://{servers.path('backup')}"
    featuregrid("store", "copy", f"file://{shop.folder}", backup)
    assert replay(lost) == len(USERS)
    lost.kill()

    node = servers.node(*shop.flags(backup), *DEAD_LETTERS).ready()
    await_count(node, "paid", 2)
    if has_copies:
        assert replay(node) == 0 and read(node, "paid") == 2
        return

    node.command("snapshot", "wait", *WAIT)
    shop.payments.delete_records(1)
    assert "--partition and --offset" in node.command("dlq", "replay").stderr and read(node, "paid") == 2
    [letter, *_] = node.json("dlq", "ls")
    chosen = ["--partition", letter["partition"], "--offset", letter["offset"]]
    assert [replay(node, *chosen), replay(node, *chosen)] == [1, 0]


def test_marks_of_a_node_reach_the_cluster_after_the_upgrade(servers, kafka):
    shop, [node] = shop_with_late_payments(servers, kafka, lambda shop: [shop.node(*DEAD_LETTERS, level=4)])
    assert replay(node) == len(USERS) and not (shop.folder / "replayed").exists()
    node.command("upgrade")
    assert replay(node) == 0 and node.stop() == 0
    assert replay(shop.node(*DEAD_LETTERS)) == 0
