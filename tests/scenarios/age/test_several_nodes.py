"""On a slow store, nodes learn of each other's progress late."""

import json

import pytest

from clusters import Cluster
from kafka_topics import Topic
from one_view import definitions
from servers import WAIT


def described(servers, topic, description):
    document = json.loads(definitions(kafka={"topic": topic.name}))
    document["feature_views"]["v"]["description"] = description
    return servers.write(f"{description}.yaml", json.dumps(document))


@pytest.mark.parametrize("descriptions", ["bcdefghijklm", "babababababa"], ids=["new", "reverted"])
def test_each_apply_takes_effect_right_after_one_at_another_node(servers, kafka, descriptions):
    s3 = servers.slow_s3(in_memory=True)
    topic = Topic(kafka)
    files = {name: described(servers, topic, name) for name in "a" + descriptions}
    flags = ["--brokers", kafka.address, "--store", s3.url, "--ranges", 2]
    cluster = Cluster(servers, "--definitions", files["a"], *flags, size=2)

    for turn, name in enumerate(descriptions):
        cluster[turn % 2].command("apply", files[name], "--from-now", "--yes", *WAIT)
    assert len(cluster[1].json("definitions")) == 1 + len(descriptions)
