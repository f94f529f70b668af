"""A panic in each kind of background work restarts it or ends the node. The program needs the feature `plants`."""

import json
import os
import re

import pytest

from access_rules import Access, logged
from changing_orders import OrderShop
from clusters import Cluster, balanced
from derived_shop import DAY, DerivedShop
from file_tables import FileTable, hours, table
from kafka_topics import Topic, kafka_settings, obstacles, payment, spend
from mock_registry import MockRegistry
from servers import PUSH, ROOT, WAIT, free_address, run, until

OF_ONE_NODE = {"shard", "reader", "topics", "transactions", "log_ends", "snapshots", "history", "backfills", "tables"}
OF_ONE_NODE |= {"table_loader", "table_log", "health", "memory", "clock", "traffic", "usage", "janitor"}
OF_A_CLUSTER = {"seeds", "heartbeats", "peer_link", "kafka_events", "store_credentials"}
# These end by themselves, or block without a pause. So they can only panic when they begin.
AT_THEIR_START = {"huge_pages", "schema_audit", "joining", "snapshot_cache", "local_retention"}
OF_SETTINGS = {"access", "audit", "trace_probe"}
OF_DERIVED_SOURCES = {"derived_sources", "derived_loader", "repairs"}
OF_OTHER_TESTS = {"sign_in", "schema_lookup", "edited_file", "erasure", "table_topic"}
RESTARTED = OF_ONE_NODE | OF_A_CLUSTER | AT_THEIR_START | OF_SETTINGS | OF_DERIVED_SOURCES | OF_OTHER_TESTS
FATAL = {"log_opening", "dead_letters", "lease", "replicas", "gossip", "sinks", "server", "reload"}


@pytest.fixture
def panic(servers):
    """`panic(kind)` makes the next task of that kind panic once, in any node."""
    (folder := servers.path("panics")).mkdir()
    os.environ["FEATUREGRID_PANIC_FOLDER"] = str(folder)
    return lambda *kinds: [(folder / kind).touch() for kind in kinds]


def failures(*nodes):
    """By kind, for all kinds that the program has."""
    counts = {}
    for node in nodes:
        page = node.http("/metrics")[1]
        for kind, count in re.findall(r'^featuregrid_task_failures_total{task="(\w+)"} (\d+)', page, re.MULTILINE):
            counts[kind] = counts.get(kind, 0) + int(count)
    return counts


def assert_restarted(kinds, *nodes):
    until(f"{kinds} have failed", lambda: {kind for kind, count in failures(*nodes).items() if count} >= kinds)

    def lines():
        return [line for node in nodes for line in logged(node, "a task has failed; restarting")]

    until("the log names them", lambda: len(lines()) >= len(kinds))
    assert sorted(line["task"].split()[0] for line in lines()) == sorted(kinds)
    assert all("as requested" in line["error"] or "panicked" in line["error"] for line in lines())


def assert_ended(node, kind):
    until("the node has ended", lambda: not node.is_alive())
    assert node.process.returncode == 1
    assert [line["task"].split()[0] for line in logged(node, "a task has failed; the node stops")] == [kind]


def push(node):
    node.command("push", "s", json.dumps({"k": "a", "ts": hours(-0.01)}))


def count(node, feature="n"):
    return node.json("get", "seen", "k=a")[0]["features"].get(feature)


def with_second_feature():
    return table(path="t.csv").replace("window: 1d }", "window: 1d }, all: { count: true, window: lifetime }")


@pytest.mark.quick
def test_one_node_does_all_its_work_after_each_task_has_panicked(servers, panic):
    rows = FileTable(servers, {"t.csv": "k,v\na,1\n"}, path="t.csv")
    node = rows.node
    assert set(failures(node)) == RESTARTED | FATAL, "each kind needs a test here"
    rows.sync()
    push(node)
    panic(*OF_ONE_NODE - {"shard"})
    assert_restarted(OF_ONE_NODE - {"shard"}, node)
    panic("shard")
    push(node)
    assert_restarted(OF_ONE_NODE, node)

    push(node)
    rows.sync(files={"t.csv": "k,v\na,2\n"})
    node.command("snapshot", "wait", *WAIT)
    rows.apply(with_second_feature())
    assert (count(node), count(node, "all")) == (3, 3)
    assert [row["v"] for row in rows.train(["a"], history=True).rows] == rows.served(["a"]) == [2]
    assert not obstacles(node, "task") and node.stop() == 0


def test_cluster_forms_and_takes_over_after_its_tasks_have_panicked(servers, kafka, s3, panic):
    topic = Topic(kafka, 2)
    panic(*AT_THEIR_START)
    cluster = Cluster(servers, *topic.flags(servers), "--store", s3.url, size=2)
    panic(*OF_A_CLUSTER)
    assert_restarted(AT_THEIR_START | OF_A_CLUSTER, *cluster)
    balanced(cluster)
    topic.produce([payment("u1", 5)])
    until("both nodes have the event", lambda: all(spend(node, "u1") == [5] for node in cluster))

    panic("gossip")
    ended = until("one node has ended", lambda: [node for node in cluster if not node.is_alive()])[0]
    assert_ended(ended, "gossip")
    cluster.taken_over()
    topic.produce([payment("u1", 2)])
    until("the other goes on", lambda: [spend(node, "u1") for node in cluster if node is not ended] == [[7]])


def test_lookups_are_made_and_repaired_after_their_tasks_have_panicked(servers, panic):
    shop = DerivedShop(servers)
    node = shop.start()
    panic("derived_loader")
    shop.send(shop.past(50, 2 * DAY, DAY))
    assert_restarted({"derived_loader"}, node)
    panic(*OF_DERIVED_SOURCES - {"derived_loader"})
    assert_restarted(OF_DERIVED_SOURCES, node)
    shop.send(shop.past(50, DAY))
    assert shop.repaired() == shop.expected()


def test_topic_of_a_table_is_sampled_after_a_panic(servers, panic):
    shop = OrderShop(servers)
    node = shop.start()
    panic("table_topic")
    assert_restarted({"table_topic"}, node)
    shop.load(shop.orders.insert(1, 10))
    until("a sample is recent", lambda: node.json("get", "bought", "customer_id=c1")[0]["staleness_ms"] < 1000)


def test_erasure_is_completed_after_its_task_has_panicked(servers, panic):
    node = servers.node("--definitions", PUSH, "--garbage-age", "5s")
    node.ready()
    panic("erasure")
    node.command("erase", "user_id=u1")
    assert_restarted({"erasure"}, node)
    node.command("erase", "status", *WAIT)


def test_access_control_and_traces_go_on(servers, panic):
    access = Access(servers)
    panic(*OF_SETTINGS)
    os.environ["OTEL_EXPORTER_OTLP_ENDPOINT"] = f"http://{free_address()}"
    node = access.node("--access-audit", access.audit)
    assert_restarted(OF_SETTINGS, node)
    node.command("apply", PUSH)
    assert access.audited()
    until("the collector is missed", lambda: obstacles(node, "trace_collector"))
    panic("reload")
    assert_ended(node, "reload")


def test_sign_in_is_tried_again(servers, panic):
    panic("sign_in")
    oidc = ["method=oidc", "client.id=grid", "client.secret=s", f"token.endpoint.url=http://{free_address()}"]
    settings = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=OAUTHBEARER"]
    settings += [f"sasl.oauthbearer.{it}" for it in oidc]
    node = servers.node("--definitions", PUSH, "--brokers", free_address(), *kafka_settings(*settings))
    assert_restarted({"sign_in"}, node)
    until("a token is requested", lambda: "a token for Kafka" in node.http("/readyz")[1])


def test_lookup_of_a_schema_begins_again(servers, kafka, panic):
    topic = Topic(kafka)
    text = PUSH.read_text().replace("topic: payments", f"topic: {topic.name}").replace("format: json", "format: avro")
    flags = ["--definitions", servers.write("avro.yaml", text), "--brokers", kafka.address]
    node = servers.node(*flags, *MockRegistry(servers).flags).ready()
    panic("schema_lookup")
    topic.produce([b"\0\0\0\0\7"])
    assert_restarted({"schema_lookup"}, node)
    until("the registry is asked", lambda: "the registry does not have it" in obstacles(node, "schema"))


def test_edited_file_is_applied(servers, panic):
    rows = FileTable(servers, {"t.csv": "k,v\na,1\n"}, path="t.csv")
    push(node := rows.node)
    node.stop()
    rows.definitions.write_text(with_second_feature())
    panic("edited_file")
    assert_restarted({"edited_file"}, node.start().ready())
    until("the new feature answers", lambda: count(node, "all") == 1)


@pytest.mark.parametrize(
    ("kind", "at_its_start"),
    [(kind, True) for kind in sorted(FATAL - {"gossip", "reload"})]
    + [(kind, False) for kind in sorted(FATAL - {"gossip", "reload", "dead_letters"})],
)
def test_panic_ends_the_node_and_the_next_start_has_everything(servers, panic, kind, at_its_start):
    node = FileTable(servers, {"t.csv": "k,v\na,1\n"}, path="t.csv").node
    push(node)
    if at_its_start:
        node.stop()
    panic(kind)
    if at_its_start:
        node.start()
    assert_ended(node, kind)
    assert count(node.start().ready()) == 1


def test_task_that_keeps_failing_is_an_obstacle_until_it_runs(servers, panic):
    node = servers.node("--definitions", PUSH).ready()
    for failed in (1, 2, 3):
        assert not obstacles(node, "task")
        panic("tables")
        until("it has failed", lambda failed=failed: failures(node)["tables"] == failed)
    assert "the task `tables`, which has failed 3 times" in until("the obstacle", lambda: obstacles(node, "task"))
    assert node.http("/readyz")[0] == 200
    until("the obstacle ends", lambda: not obstacles(node, "task"))


def test_reader_that_keeps_failing_ends_the_node(servers, panic):
    one_reader = {"FEATUREGRID_NODE__ONE_PARTITION_AFTER_THE_OTHER": "true"}
    node = servers.node("--definitions", PUSH, env=one_reader).ready()
    until("the node ends", lambda: panic("reader") and not node.is_alive())
    assert_ended(node, "reader")
    assert len(logged(node, "a task has failed; restarting")) == 5


@pytest.mark.parametrize("call", ["std::thread::spawn(|| ())", "std::thread::Builder::new().spawn(|| ())"])
def test_clippy_refuses_a_bare_thread(servers, call):
    """The build shows the same for tokio: it fails on an `#[expect]` that is not needed."""
    source = servers.write("bare.rs", f"fn main() {{ let _ = {call}; }}")
    check = ["clippy-driver", "--crate-name", "bare", "--emit", "metadata", "--out-dir", servers.folder, source]
    done = run(*check, "-D", "warnings", env={"CLIPPY_CONF_DIR": str(ROOT / "node/server")}, cwd=ROOT, check=False)
    assert done.returncode == 1 and "featuregrid_base::tasks::spawn_thread" in done.stderr
