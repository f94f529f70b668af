"""Nodes with the addresses that the chart gives them for IPv6."""

import base64
import secrets

import pytest

from clusters import balanced
from kafka_topics import Topic, payment, spend
from servers import WAIT, free_address, until


@pytest.mark.parametrize("host", ["[::1]", "127.0.0.1"])
def test_nodes_that_listen_on_both_families_form_a_cluster(servers, kafka, package, host):
    topic, users = Topic(kafka, 2), [f"u{number}" for number in range(20)]
    topic.produce(map(payment, users))
    seeds = [free_address(host) for _ in range(2)]
    flags = [*topic.flags(servers), "--store", f"file://{servers.path('store')}", "--copies", 1]
    flags += ["--seeds", ",".join(seeds)]
    key = {"FEATUREGRID_GOSSIP__KEYS": base64.b64encode(secrets.token_bytes(32)).decode()}
    # The second one finds its address by itself.
    own = [["--name", "a", "--advertise", host.strip("[]")], ["--name", "b"]]
    nodes = [
        servers.node(*flags, *more, "--gossip", seed.replace(host, "[::]"), env=key, host=host)
        for more, seed in zip(own, seeds, strict=True)
    ]
    for node in nodes:
        node.ready().command("members", "--wait-for", 2, *WAIT)
    balanced(nodes)
    assert {it["address"] for it in nodes[0].json("members")} == {node.address for node in nodes}
    until("each node answers for all keys", lambda: all(spend(node, *users) == [1] * 20 for node in nodes))
    with package.Client(nodes[0].address, timeout=60) as client:
        assert client.get("spend", {"user_id": "u1"})["spend_lifetime"] == 1
