"""The clock of a node is ahead, or that of the object store."""

import json
import time
from datetime import UTC, datetime
from urllib.error import HTTPError

import pytest
from proxy import S3Proxy

from clusters import Cluster, balanced
from kafka_topics import Topic
from mock_http import serve
from servers import PUSH, until
from shifted_clock import ShiftedClock


def start(servers, kafka, s3, *flags):
    topic = Topic(kafka, 1, name="payments")
    flags = ["--definitions", PUSH, "--brokers", kafka.address, "--store", s3.url, "--ranges", 8, *flags]
    return topic, Cluster(servers, *flags, "--copies", 1)


def has_obstacle(node):
    return any(it["cause"] == "clock" for it in node.status()["obstacles"])


def offset(node):
    return node.metric("featuregrid_clock_offset_seconds")


def test_node_with_a_wrong_clock_leaves_reads_to_the_others(servers, kafka, s3):
    topic, cluster = start(servers, kafka, s3)
    node, other = cluster[0], cluster[1]
    clock = ShiftedClock(servers.path("shift"))
    clock.set_ahead(20)
    node.env |= clock.env
    cluster.restart(node)
    until("the offset is measured", lambda: 18 < offset(node) < 22 and has_obstacle(node))
    assert node.http("/readyz")[0] == 200 and not has_obstacle(other)
    node.command("get", "spend", "user_id=u0")

    # These leave the window of an hour at the wrong time, and not at the right one.
    users = [f"u{number}" for number in range(40)]
    at = int(time.time()) - 3600 + 600
    topic.produce([json.dumps({"id": it, "user_id": it, "amount": 1, "ts": at * 1000}).encode() for it in users])
    until("the events count", lambda: other.total("records") == len(users))
    for seconds in (120, 800):
        clock.set_ahead(seconds)
        until("the offset is measured", lambda: abs(offset(node) - seconds) < 2)  # noqa: B023
        until("the node is not ready", lambda: node.http("/readyz")[0] == 503)
    for command in (["get", "spend", "user_id=u0"], ["push", "payments", "{}"]):
        refused = node.command(*command, check=False)
        assert refused.returncode == 1 and "s ahead of the object store and other nodes" in refused.stderr
    with pytest.raises(HTTPError, match="503"):
        node.online_features(["spend:count_1h"], {"user_id": users})
    now = datetime.now(UTC).isoformat()
    assert node.json("get", "spend", "user_id=u0", "--as-of", now)[0]["features"]["count_1h"] == 1
    balanced(cluster)
    until("the other node knows its ranges", lambda: cluster.ranges_of(node, other))
    assert other.online_features(["spend:count_1h"], {"user_id": users}) == [[1] * len(users)]

    clock.set_ahead(0)
    until("the obstacle has ended", lambda: not has_obstacle(node.ready()))
    node.command("get", "spend", "user_id=u0")


def test_wrong_clock_of_the_store_leaves_all_nodes_ready(servers, kafka, s3):
    proxy = S3Proxy(s3.address)
    _, cluster = start(servers, kafka, s3, "--store-endpoint", serve(servers, proxy.forward))
    assert not any(map(has_obstacle, cluster))
    proxy.clock_shift = 120

    def have_noticed():
        assert [node.http("/readyz")[0] for node in cluster] == [200] * 3
        return all(has_obstacle(node) and -122 < offset(node) < -118 for node in cluster)

    until("all nodes have noticed", have_noticed)
    assert have_noticed()
    cluster[0].command("get", "spend", "user_id=u0")
