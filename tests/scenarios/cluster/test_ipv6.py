"""Nodes with the addresses that the chart gives them for IPv6."""

import base64
import secrets

from clusters import balanced
from kafka_topics import Topic, payment, spend
from servers import WAIT, free_address, until


def test_nodes_that_listen_on_all_addresses_form_a_cluster_over_ipv6(servers, kafka, package):
    topic, users = Topic(kafka, 2), [f"u{number}" for number in range(20)]
    topic.produce(map(payment, users))
    seeds = [free_address("[::1]") for _ in range(2)]
    flags = [*topic.flags(servers), "--store", f"file://{servers.path('store')}", "--copies", 1]
    flags += ["--seeds", ",".join(seeds), "--advertise", "::1"]
    key = {"FEATUREGRID_GOSSIP__KEYS": base64.b64encode(secrets.token_bytes(32)).decode()}
    nodes = [
        servers.node(*flags, "--name", f"n{at}", "--gossip", seed.replace("[::1]", "[::]"), env=key, host="[::1]")
        for at, seed in enumerate(seeds)
    ]
    for node in nodes:
        node.ready().command("members", "--wait-for", 2, *WAIT)
    balanced(nodes)
    assert {it["address"] for it in nodes[0].json("members")} == {node.address for node in nodes}
    until("each node answers for all keys", lambda: all(spend(node, *users) == [1] * 20 for node in nodes))
    with package.Client(nodes[0].address, timeout=60) as client:
        assert client.get("spend", {"user_id": "u1"})["spend_lifetime"] == 1
