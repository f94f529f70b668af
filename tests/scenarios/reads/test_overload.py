"""A cluster under more reads than it admits."""

import json
import time

import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic
from raw_reads import ReadStorm, burst, entities
from servers import PUSH, until

USERS = [f"u{number}" for number in range(30)]
MAX_READS = 2


@pytest.mark.parametrize("level", [3, 4])
def test_no_range_moves_and_a_backfill_ends_under_five_times_the_admitted_reads(servers, kafka, s3, report, level):
    topic, now = Topic(kafka, 1, name="payments"), int(time.time()) * 1000

    def pay(users, numbers):
        events = ({"id": it, "user_id": users[it % len(users)], "amount": it % len(users), "ts": now} for it in numbers)
        topic.produce(map(json.dumps, events))

    def check(reply):
        assert list(reply.features[0].decimals.unscaled) == [500 * 100 * number for number in range(len(USERS))]

    pay(USERS, range(15_000))
    flags = ["--definitions", PUSH, "--brokers", kafka.address, "--store", s3.url, "--ranges", 16]
    cluster = node, *_ = Cluster(servers, *flags, "--max-reads", MAX_READS, "--backfill-rate", 2000, level=level)
    balanced(cluster)

    def owners():
        return [(it["owner"], it["epoch"]) for it in node.json("ranges")]

    before = until("all ranges have their owners", lambda: (now := owners()) == owners() and now)
    read = {"features": ["spend:total_24h"], "entities": entities(USERS), "at_least": {"offsets": {0: 15_000}}}
    with ReadStorm([it.address for it in cluster], 5 * MAX_READS, check, **read) as storm:
        until("reads are refused", lambda: storm.has(answered=10, refused=10))
        pay(["other"], range(15_000, 16_000))
        more = servers.write("more.yaml", PUSH.read_text() + "      ever: { count: true, window: lifetime }\n")
        assert node.json("apply", more)[-1]["backfill"]["state"] == "switched"
        goal = storm.counts["answered"] + 10
        until("reads and ingest go on", lambda: storm.has(answered=goal) and node.total("routed") == 16_000)
        assert [it.http("/readyz")[0] for it in cluster] == [200] * 3
    assert owners() == before and sum(it.metric("featuregrid_reads_refused_total") for it in cluster) >= 10
    until("all reads have ended", lambda: not any(it.metric("featuregrid_reads_in_flight") for it in cluster))
    assert node.online_features(["spend:ever"], {"user_id": ["u1", "other"]}) == [[500, 1000]]
    report(**storm.counts)


def test_connection_outlasts_ten_thousand_calls_that_arrive_at_once(servers):
    node = servers.node("--definitions", PUSH, "--ranges", 2).ready()
    assert burst(node.address, 10_000, views=["spend"], entities=entities(["u1"])) == 10_000
