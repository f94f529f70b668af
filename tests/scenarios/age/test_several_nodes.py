"""On a slow store, nodes learn of each other's progress late."""

import json

import pytest

from aged_store import AgedStore
from clusters import Cluster
from kafka_topics import Topic
from one_view import definitions
from servers import WAIT


def described(servers, topic, description):
    document = json.loads(definitions(kafka={"topic": topic.name}))
    document["feature_views"]["v"]["description"] = description
    return servers.write(f"{description}.yaml", json.dumps(document))


@pytest.mark.parametrize("descriptions", ["bcdefg", "bababa"], ids=["new", "reverted"])
def test_each_apply_takes_effect_right_after_one_at_another_node(servers, kafka, descriptions):
    store = AgedStore(servers.slow_s3(in_memory=True))
    topic = Topic(kafka)
    files = {name: described(servers, topic, name) for name in "a" + descriptions}
    flags = ["--brokers", kafka.address, "--store", store.url, "--ranges", 2]
    cluster = Cluster(servers, "--definitions", files["a"], *flags, size=2)
    store.s3.set_latency(read_ms=300, write_ms=0)

    for index, name in enumerate(descriptions, start=1):
        cluster[index % 2].command("apply", files[name], "--from-now", "--yes", *WAIT)
        assert len(store.keys("control/")) == 1 + index
