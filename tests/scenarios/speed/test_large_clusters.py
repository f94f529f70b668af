"""The work of a node does not grow with the cluster."""

from datetime import UTC, datetime

import pyarrow.parquet as pq
import pytest

from clusters import Cluster, balanced
from forms import sizes
from kafka_topics import Topic, payment
from servers import WAIT, result_of, until


def traffic(nodes, ranges=256, rate=1):
    return result_of("sim", "traffic", "--nodes", nodes, "--ranges", ranges, "--rate", rate, "--seconds", 2)["clusters"]


@pytest.mark.quick
def test_messages_of_an_idle_node_do_not_depend_on_the_ranges():
    few, many = (traffic(3, ranges)[0]["idle"] for ranges in (16, 256))
    for count in ("messages", "frames", "store_reads", "store_writes"):
        # The phases of the keepalives decide how many of them share a bundle.
        assert many[count] == pytest.approx(few[count], rel=0.15), count
    assert 0 < many["messages"] < 15


def test_frames_of_an_event_and_idle_messages_do_not_rise_from_10_to_30_nodes():
    ten, thirty = traffic("10,30", rate=1000)
    assert 0 < thirty["per_event"]["frames"] <= ten["per_event"]["frames"]
    # Five heartbeats, and at most a keepalive and its reply for each partition in five seconds.
    assert max(it["idle"]["messages"] for it in (ten, thirty)) <= 5 + 2 * 24 / 5
    assert thirty["idle"]["store_reads"] <= 7 and thirty["idle"]["store_writes"] == 0


@sizes("seeds", 1, soak=20)
def test_thirty_nodes_survive_everything(seeds):
    size = ["--nodes", 30, "--ranges", 256, "--partitions", 24]
    report = result_of("sim", "run", "everything", *size, "--seeds", f"0..{seeds}")
    assert (report["seeds"], report["violations"]) == (seeds, 0)


def test_history_of_a_reader_that_writes_none_is_taken_over(servers, kafka):
    topic = Topic(kafka, 6)
    cluster = Cluster(servers, *topic.flags(servers), "--store", f"file://{servers.path('store')}", size=2)
    writer = cluster[0]
    writer.flags += ["--history-every", "1s"]
    cluster.restart(writer)
    balanced(cluster)
    until("the other node reads a partition", lambda: writer.metric('featuregrid_partitions{reader="other"}'))
    for events in (6, 12, 18):
        topic.produce({"value": payment(f"u{number}"), "partition": number} for number in range(6))
        until(f"{events} events are written", lambda events=events: writer.status()["history"]["events"] == events)


@pytest.mark.parametrize("ending", ["kill", "stop"])
def test_restarts_keep_the_times_at_which_unwritten_events_were_applied(servers, kafka, ending):
    topic, store = Topic(kafka, 6), servers.path("store")
    cluster = Cluster(servers, *topic.flags(servers), "--store", f"file://{store}", "--history-every", "1h")
    balanced(cluster)

    def written():
        return [row for file in store.glob("history/**/*.parquet") for row in pq.read_table(file).to_pylist()]

    for offset, node in enumerate(cluster):
        topic.produce({"value": payment(f"u{number}"), "partition": number} for number in range(6))
        for other in cluster:
            other.command("snapshot", "wait", *WAIT)
        getattr(node, ending)()
        restart = datetime.now(UTC)
        node.start().ready()
        balanced(cluster)
        until("the others have written the events", lambda offset=offset: len(written()) == 6 * (offset + 1))
        assert max(row["applied_at"] for row in written()) < restart
        assert node.status()["history"]["events"] == 0
