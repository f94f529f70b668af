"""Feast's client, the Python package and the commands, each with the least that it needs."""

import itertools
import json
import time

import pytest

from access_rules import ROLES, Access, payment
from clusters import Cluster, balanced, payments_cluster
from feast_caller import feast_reads
from kafka_topics import Topic
from past_payments import iso
from servers import FRAUD, WAIT, Servers, featuregrid, until

MORE = """tables:
  profiles:
    entity: user
    files: { connection: exports, path: profiles.csv }
    fields: { user_id: user_id, country: { path: country, type: text } }
sinks:
  scores: { trigger: event, features: [user_spend], kafka: { topic: scores } }
  latest: { trigger: change, every: 5s, features: [user_spend], kafka: { topic: latest } }
"""
ANY, STATUS = [""], ["read", "define", "operate"]
# Each command with the sets of roles of which any suffices. It is refused without the first role of each.
COMMANDS = {
    "access whoami": ANY,
    "members --wait-for 2": ANY,
    "ranges": ANY,
    "get user_spend user_id=u1": ["read"],
    "snapshot wait {wait}": ["read"],
    "load --brokers {brokers} --events 20/s --reads 20/s --for 1s --verify": ["read"],
    "sinks verify scores --brokers {brokers}": ["operate"],
    "push transactions {event}": ["push"],
    "push transactions {event} --features user_spend": ["read push"],
    "status": STATUS,
    "tables": STATUS,
    "tables sync profiles {wait}": STATUS,
    "definitions": STATUS,
    "sinks": ["read", "operate"],
    "tables sync profiles --compare {wait}": ["define"],
    "tables sync profiles --accept {wait}": ["define"],
    "ranges --busy": ["operate"],
    "state digest": ["operate"],
    "actor show user_id=u1": ["operate"],
    "sinks show scores user_id=u1": ["operate"],
    "sinks resend latest": ["operate"],
    "dlq ls": ["operate"],
    "dlq show --partition 0 --offset 0": ["operate"],
    "dlq replay": ["operate"],
    "dlq ls --sink scores": ["operate"],
    "dlq replay --sink scores": ["operate"],
    "plan {larger}": ["define"],
    "apply {larger}": ["define"],
    "import transactions {past} --until {seam} --allow-gap": ["define"],
    "upgrade {wait}": ["operate"],
    "ranges split --to 4": ["operate"],
    "move {range} node-1 {wait}": ["operate"],
    "drain node-1 {wait}": ["operate"],
    "drain node-1 --undo": ["operate"],
}


def transaction(seconds):
    payload = {"user_id": "u1", "event_type": "purchase", "properties": {"amount": 5}}
    return {"metadata": {"timestamp": iso(seconds)}, "payload": payload}


def test_feast_reads_over_tls_raises_its_own_error_and_waits_as_long_as_it_is_told(access):
    tokens = [access.token("scorer", "read"), access.jwt("read"), f"fg1_scorer_{access.secret()}", access.jwt("push")]
    limited = access.token("batch", "read", calls="10/m")
    node = access.node(tls="required")
    for amount in (5, 7.5):
        node.caller(access.admin, access.authority.issue("any")).call(
            "Push", source="payments", payload=payment(amount=amount).encode(), views=["spend"]
        )
    until("the keys are there", lambda: node.caller(tokens[1]).outcome("/metrics") == "allowed")

    by_token, by_jwt, wrong, denied, *batch = feast_reads(node, tokens + [limited] * 11)
    assert by_token == by_jwt == {"user_id": ["u1"], "count_1h": [2], "total_1h": [12.5]}
    assert wrong["error"] == denied["error"] == "FeastPermissionError"
    assert "valid credential" in wrong["text"] and "company:sub=ann" in denied["text"]
    # Without Retry-After, the client would use up its three retries before the next call is allowed.
    assert batch == [by_token] * 11 and node.series("featuregrid_access_limited_total") <= 1


def test_python_reads_keys_of_all_nodes_and_builds_a_training_set_with_read(servers, access, kafka, s3, package):
    token = access.token("scientist", "read")
    flags = [*access.cluster_flags("optional"), "--copies", 1, "--history-every", "1s", "--snapshot-interval", "2s"]
    cluster = payments_cluster(servers, kafka, s3.url, *flags, size=2, prefill=2000)
    cluster[0].command("snapshot", "wait", *WAIT)
    users = [{"user_id": f"u{number}"} for number in range(1, 41)]
    for discover in (True, False):
        client = servers.enter_context(package.Client(cluster[0].address, token=token, timeout=60, discover=discover))
        served = client.get("user_spend", users)
        trained = package.training_set(client, s3.url, served.spine(), wait=300)
        counts = [row["events_24h"] for row in served]
        assert counts == [row["events_24h"] for row in trained]
    known = [user["user_id"] for user, count in zip(users, counts, strict=True) if count]
    actors = (it for user in known for it in cluster[1].json("actor", "show", f"user_id={user}", check=False))
    assert any(it["range"] in cluster.ranges_of(cluster[1]) for it in actors)
    with pytest.raises(package.PermissionDenied, match="token:scientist may not call Push"):
        client.push("transactions", transaction(time.time()))


@pytest.fixture(scope="module")
def shop():
    """Two nodes with a table, sinks and a dead letter. `tokens` has a token for each set of roles."""
    with Servers() as servers:
        access, kafka = Access(servers), servers.kafka()
        sets = [roles for size in range(len(ROLES) + 1) for roles in itertools.combinations(ROLES, size)]
        tokens = {frozenset(roles): access.token("".join(roles) or "nobody", *roles) for roles in sets}
        Topic(kafka, name="payments").produce(["not JSON", json.dumps(transaction(time.time() - 5))])
        for name in ("scores", "latest"):
            Topic(kafka, name=name)
        (exports := servers.path("exports")).mkdir()
        (exports / "profiles.csv").write_text("user_id,country\nu1,DE\n")
        settings = servers.write("node.yaml", f"connections: {{ exports: {{ url: 'file://{exports}' }} }}")
        flags = ["--definitions", servers.write("shop.yaml", FRAUD.read_text() + MORE), "--config", settings]
        flags += ["--brokers", kafka.address, "--dead-letters", "dead", "--store", servers.s3().url, "--ranges", 4]
        cluster = Cluster(servers, *flags, *access.cluster_flags("optional"), "--snapshot-interval", "2s", size=2)
        balanced(cluster)
        cluster[0].command("tables", "sync", "profiles", *WAIT)
        larger = FRAUD.read_text() + "      large: { count: true, where: amount > 100, windows: [1h] }\n" + MORE
        cluster.tokens = tokens
        cluster.words = {
            "wait": " ".join(WAIT),
            "brokers": kafka.address,
            "larger": servers.write("larger.yaml", larger),
            "past": servers.write_lines("past.jsonl", [transaction(time.time() - 7200)]),
            "seam": iso(time.time() - 3600),
            "range": cluster.ranges_of(cluster[0])[0],
        }
        yield cluster
        assert access.leaks() == []


@pytest.mark.parametrize("command", COMMANDS)
def test_command_works_with_its_role_alone_and_not_without_it(shop, command):
    event = json.dumps(transaction(time.time() - 1), separators=(",", ":"))
    words = command.format(**shop.words, event=event).split()
    words += ["--addresses" if words[0] == "load" else "--address", shop[0].address]
    choices = [it.split() for it in COMMANDS[command]]

    def refusal(token):
        done = featuregrid(*words, env={"FEATUREGRID_TOKEN": token}, check=False)
        assert done.returncode != 0
        return done.stdout + done.stderr

    if words[:2] == ["sinks", "verify"]:
        until("all is sent", lambda: featuregrid(*words, check=False).returncode == 0)
    for roles in choices:
        featuregrid(*words, env={"FEATUREGRID_TOKEN": shop.tokens[frozenset(roles)]})
    assert "valid credential" in refusal("fg1_wrong_" + "0" * 64)
    if COMMANDS[command] != ANY:
        assert "it needs the role" in refusal(shop.tokens[frozenset(ROLES) - {it[0] for it in choices}])
