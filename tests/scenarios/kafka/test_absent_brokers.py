"""Nodes start while the brokers are away."""

from urllib.error import HTTPError

import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic, halted, obstacles, payment, spend, wait_for_records
from servers import WAIT, until
from shop_tables import Shop, profile, read, sync

USERS = [f"u{number}" for number in range(12)]


def restored(node):
    until("the snapshots are restored", lambda: node.status().get("held_ranges") and obstacles(node, "log"))
    return node


def get(node, user, *flags):
    return node.json("get", "spend", f"user_id={user}", *flags)[0]["features"]["spend_lifetime"]


def test_cluster_answers_from_its_snapshots_and_catches_up(servers, kafka, s3):
    topic = Topic(kafka, 2)
    topic.produce([payment(user, amount) for amount, user in enumerate(USERS, 1)])
    cluster = Cluster(servers, *topic.flags(servers), "--store", s3.url, "--copies", 1, "--dead-letters", "dead")
    balanced(cluster)
    cluster[0].command("snapshot", "wait", *WAIT)
    for node in cluster:
        node.kill()
    topic.produce([payment(user, 100) for user in USERS])
    kafka("kill")

    plain, other, lenient = cluster
    other.flags += ["--outage-staleness", "1s"]
    lenient.flags += ["--outage-staleness", "1h"]
    for node in cluster:
        node.start()
    for node in cluster:
        restored(node)
    amounts = list(range(1, len(USERS) + 1))
    assert [get(plain, user, "--max-staleness", "1h") for user in USERS] == amounts
    refused = plain.command("get", "spend", "user_id=u0", check=False)
    assert refused.returncode == 1 and kafka.address in refused.stderr and "serve.outage_staleness" in refused.stderr
    with pytest.raises(HTTPError, match="503"):
        spend(plain, "u0")
    assert get(lenient.ready(), "u3") == 4 and spend(lenient, *USERS) == amounts
    assert lenient.http("/health", address=lenient.feast)[0] == 200
    for node in (plain, other):
        status, reason = node.http("/readyz")
        assert status == 503 and "without its brokers" in reason
    refused = plain.command("apply", plain.flags[1], check=False)
    assert refused.returncode == 1 and "without its brokers" in refused.stderr
    assert plain.stop() == 0
    restored(plain.start())

    kafka("restart")
    cluster.complete()
    assert spend(plain, *USERS) == [amount + 100 for amount in amounts]
    assert plain.digest() == topic.node(servers).ready().digest()
    plain.command("snapshot", "wait", *WAIT)
    until("the obstacles have ended", lambda: not any(obstacles(node, "log") for node in cluster))


def test_topic_that_was_created_again_during_the_outage_halts(servers, kafka, s3):
    topic = Topic(kafka)
    topic.produce([payment("u1")] * 3)
    node = topic.node(servers, "--store", s3.url, "--outage-staleness", "1h").ready()
    node.command("snapshot", "wait", *WAIT)
    node.kill()
    topic.delete()
    Topic(kafka, name=topic.name).produce([payment("u1")] * 10)
    kafka("stop")
    assert spend(node.start().ready(), "u1") == [3]
    kafka("restart")
    assert "deleted and created again" in until("the partition halts", lambda: halted(node))
    assert node.total("records") == 3


def test_new_cluster_waits_and_an_edited_file_is_applied_when_the_brokers_return(servers, kafka, s3):
    topic = Topic(kafka)
    topic.produce([payment("u1")])
    kafka("kill")
    node = topic.node(servers, "--store", s3.url, "--outage-staleness", "1h")
    until("it waits", lambda: "the node is starting\nwaiting for" in node.http("/readyz")[1])
    kafka("restart")
    wait_for_records(node.ready(), 1)
    node.command("snapshot", "wait", *WAIT)
    node.stop()
    kafka("kill")
    file = node.flags[1]
    file.write_text(file.read_text() + "      payments: { count: true, windows: [lifetime] }\n")
    assert list(node.start().ready().json("get", "spend", "user_id=u1")[0]["features"]) == ["spend_lifetime"]
    kafka("restart")
    until(
        "the file is applied", lambda: node.json("get", "spend", "user_id=u1")[0]["features"].get("payments_lifetime")
    )


def test_tables_are_restored_without_brokers(servers):
    shop = Shop(servers)
    shop.profiles.produce([profile("u1", "FR")])
    [node] = shop.start(size=1)
    sync(node)
    node.command("snapshot", "wait", *WAIT)
    node.kill()
    shop.kafka("kill")
    node.flags += ["--outage-staleness", "1h"]
    assert read(node.start().ready(), "profiles", user_id="u1")["country"] == "FR"
