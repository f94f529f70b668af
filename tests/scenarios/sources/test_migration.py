"""Three nodes follow the guide to another Kafka cluster, which MirrorMaker 2 fills."""

import collections
import itertools
import json
import threading

import pytest

from clusters import Cluster, balanced
from kafka_topics import Topic, millis
from servers import ROOT, WAIT, free_address, until
from two_topics import USERS, TwoTopics, resume, send

SHOP = """tables:
  profiles: { entity: user, kafka: { topic: profiles }, format: json, fields: { user: user, tier: { path: tier, type: int } } }
sources: { enriched: { from: payments, with: { profile: profiles }, fields: { tier: profile.tier } } }
feature_views:
  tiers: { entity: user, source: enriched, missing: empty, features: { n: { sum: tier, window: 1d } } }
sinks: { out: { trigger: event, features: [paid], kafka: { topic: out, delivery: exactly_once } } }
"""
TIER = 3
WORKER = """bootstrap.servers={target}
listeners=http://{address}
key.converter=org.apache.kafka.connect.converters.ByteArrayConverter
value.converter=org.apache.kafka.connect.converters.ByteArrayConverter
plugin.discovery=service_load
offset.storage.file.filename={folder}/offsets
"""
CONNECTOR = """name=mirror
connector.class=org.apache.kafka.connect.mirror.MirrorSourceConnector
source.cluster.alias=old
source.cluster.bootstrap.servers={source}
target.cluster.bootstrap.servers={target}
topics=payments,clicks,profiles
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
replication.factor=1
offset-syncs.topic.replication.factor=1
sync.topic.acls.enabled=false
"""


class Traffic(threading.Thread):
    """Calls `step` again and again during a `with` block."""

    def __init__(self, step):
        super().__init__()
        self.step, self.done, self.errors = step, threading.Event(), []

    def run(self):
        try:
            while not self.done.wait(0.2):
                self.step()
        except AssertionError as error:
            self.errors.append(error)

    def __enter__(self):
        self.start()

    def __exit__(self, *_):
        self.done.set()
        self.join()
        assert not self.errors


class Migration:
    def __init__(self, servers, old):
        self.servers, self.old, self.new = servers, old, servers.kafka()
        self.shop = TwoTopics(servers, old, SHOP)
        profiles = Topic(old, name="profiles", config={"cleanup.policy": "compact"})
        profiles.produce({"key": user, "value": json.dumps({"user": user, "tier": TIER})} for user in USERS)
        self.outputs = [Topic(kafka, name="out") for kafka in (old, self.new)]
        self.payments = Topic(self.new, 2, name="payments")
        self.payments.produce([{"value": "{}", "partition": 0}] * 5000 + [{"value": "{}", "partition": 1}] * 7)
        self.payments.delete_records(1)
        self.copied_profiles = Topic(self.new, name="profiles", config={"cleanup.policy": "compact"})
        self.paid = 0

        self.mirror = self.start_mirror()
        self.cluster = Cluster(servers, *self.shop.flags(servers.slow_s3().url), "--history-every", "5s")
        balanced(self.cluster)
        self.cluster[0].command("tables", "sync", "profiles", *WAIT)
        self.reader = self.cluster[0]
        self.reading = threading.Lock()
        self.users = itertools.cycle(USERS)

    def start_mirror(self):
        folder = self.servers.path("mirror")
        folder.mkdir()
        brokers = {"source": self.old.address, "target": self.new.address}
        (folder / "worker.properties").write_text(WORKER.format(address=free_address(), folder=folder, **brokers))
        (folder / "connector.properties").write_text(CONNECTOR.format(**brokers))
        return self.servers.spawn(ROOT / "tests/servers/debezium/connect", "run", folder)

    def pay(self, topic=None):
        send(topic or self.shop.payments)
        self.paid += 1

    def read(self):
        with self.reading:
            [reply] = self.reader.json("get", "paid", f"user={next(self.users)}")
        assert reply["features"]["n"] <= self.paid + 1

    def await_mirror(self):
        until("the mirror has caught up", lambda: len(self.payments.records()) == self.paid * len(USERS))
        until("the mirror has the table", lambda: len(self.copied_profiles.records()) == len(USERS))

    def change_brokers(self):
        for node, other in zip(self.cluster, [*self.cluster[1:], self.cluster[0]], strict=True):
            with self.reading:
                self.reader = other
            node.flags[node.flags.index("--brokers") + 1] = self.new.address
            self.cluster.restart(node)

    def replies(self, view):
        nodes = itertools.cycle(self.cluster)
        return [next(nodes).json("get", view, f"user={user}")[0] for user in USERS]

    def await_all_payments(self):
        for view, count in (("paid", self.paid), ("tiers", self.paid * TIER)):
            until(f"`{view}` is complete", lambda: all(it["features"]["n"] >= count for it in self.replies(view)))  # noqa: B023
            assert {it["features"]["n"] for it in self.replies(view)} == {count}

    def delivered(self):
        """How many records of each user the sink has committed on both clusters."""
        return collections.Counter(record.key() for topic in self.outputs for record in topic.records())


@pytest.fixture
def migration(servers, kafka):
    return Migration(servers, kafka)


def test_planned_migration_loses_and_repeats_nothing(migration):
    node = migration.cluster[0]
    with Traffic(migration.read):
        with Traffic(migration.pay):
            until("the mirror runs", migration.payments.records)
            assert "could not reach" not in node.command("sources", "stop", "--all").stderr
            migration.change_brokers()
            assert resume(node, "--all", "--trust-mirror") <= {"mirror", "successor"}
        migration.await_mirror()
        migration.mirror.kill()
        migration.old("kill")
        migration.pay(migration.payments)
        migration.await_all_payments()

    for view in ("paid", "tiers"):
        assert {flag for reply in migration.replies(view) for flag in reply["flags"].get("n", [])} == set(), view
    migration.old("restart")
    until("the sink has delivered", lambda: migration.delivered().total() >= migration.paid * len(USERS))
    assert set(migration.delivered().values()) == {migration.paid}
    node.command("status")


def test_failover_to_a_mirror_that_is_behind_is_flagged(migration):
    node = migration.cluster[0]
    migration.pay()
    migration.await_mirror()
    migration.mirror.kill()
    migration.pay()
    migration.await_all_payments()
    migration.old("kill")
    failed_at = millis()

    with Traffic(migration.read):
        node.command("sources", "stop", "--all")
        migration.change_brokers()
        until("new events are newer", lambda: millis(-1) > failed_at)
        migration.pay(migration.payments)
        assert "--allow-gap" in node.command("sources", "resume", "--all", check=False).stderr
        assert "unmatched" in resume(node, "--all", "--allow-gap")
        migration.await_all_payments()
    assert all("partial_coverage" in it["flags"]["n"] for view in ("paid", "tiers") for it in migration.replies(view))


def test_failover_is_flagged_although_the_mirror_has_all_that_the_nodes_have_read(migration):
    node = migration.cluster[0]
    migration.pay()
    migration.await_mirror()
    migration.await_all_payments()
    migration.mirror.kill()
    migration.old("kill")

    node.command("sources", "stop", "--all")
    migration.change_brokers()
    assert "neither the nodes nor the mirror" in node.command("sources", "resume", "--all", check=False).stderr
    [trusted] = node.json("sources", "resume", "payments", "--trust-mirror", "--dry-run")
    assert trusted["sources"][0]["gap_until"] is None
    assert resume(node, "--all", "--allow-gap") <= {"mirror", "successor"}
    assert all("partial_coverage" in it["flags"]["n"] for view in ("paid", "tiers") for it in migration.replies(view))
