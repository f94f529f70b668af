"""On a slow store, nodes learn of each other's progress late."""

import json

import pytest

from aged_store import AgedStore
from clusters import Cluster
from kafka_topics import Topic
from one_view import NOON, definitions
from servers import WAIT


def described(servers, topic, description):
    document = json.loads(definitions(kafka={"topic": topic.name}))
    document["feature_views"]["v"]["description"] = description
    return servers.write(f"{description}.yaml", json.dumps(document))


def slow_cluster(servers, kafka, file):
    store = AgedStore(servers.slow_s3(in_memory=True))
    flags = ["--brokers", kafka.address, "--store", store.url, "--ranges", 2]
    cluster = Cluster(servers, "--definitions", file, *flags, size=2)
    store.s3.set_latency(read_ms=300, write_ms=0)
    return cluster, store


@pytest.mark.parametrize("descriptions", ["bcdefg", "bababa"], ids=["new", "reverted"])
def test_each_apply_takes_effect_right_after_one_at_another_node(servers, kafka, descriptions):
    topic = Topic(kafka)
    files = {name: described(servers, topic, name) for name in "a" + descriptions}
    cluster, store = slow_cluster(servers, kafka, files["a"])

    for index, name in enumerate(descriptions, start=1):
        cluster[index % 2].command("apply", files[name], "--from-now", "--yes", *WAIT)
        assert len(store.keys("control/")) == 1 + index


def test_split_and_import_keep_the_change_that_another_node_has_just_made(servers, kafka):
    topic = Topic(kafka)
    cluster, _ = slow_cluster(servers, kafka, described(servers, topic, "first"))
    export = servers.write("export.csv", f"user,amount,event_timestamp\nu1,5,{NOON}\n")
    commands = {
        "before_split": ["ranges", "split", "--to", 4],
        "before_import": ["import", "s", export, "--until", "2026-01-16T00:00:00Z", "--yes"],
    }

    for description, command in commands.items():
        cluster[0].command("apply", described(servers, topic, description), "--from-now", "--yes", *WAIT)
        cluster[1].command(*command, *WAIT)
        assert description in cluster[1].command("definitions").stdout
