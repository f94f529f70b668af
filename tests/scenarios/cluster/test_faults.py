"""Nodes are killed, frozen and cut off under load."""

import re
import time

import pytest

from clusters import Load, payments_cluster
from forms import sizes
from servers import ROOT, WAIT, featuregrid, json_lines, run, until


@pytest.mark.parametrize("copies", [2, 1])
def test_others_take_over_from_a_killed_owner(servers, kafka, s3, report, copies):
    cluster = payments_cluster(servers, kafka, s3.url, "--copies", copies)
    with Load(cluster, kafka) as load:
        killed = time.monotonic()
        cluster[1].kill()
        cluster.taken_over()
        report(takeover_seconds=round(time.monotonic() - killed, 1))
    assert copies == 1 or load.report["failed"] == 0
    report(read_p999_ms=load.report["latency_ms"]["p999_ms"], all_keys_after_ms=load.report["all_keys_after_ms"])


class SnapshotWatch:
    """Each call asserts that neither the epoch nor an offset of a snapshot has fallen since the last one."""

    def __init__(self, store):
        self.store = store
        self.before = {}

    def __call__(self):
        for now in json_lines(featuregrid("snapshot", "ls", "--store", self.store, "-o", "json", check=False).stdout):
            was = self.before.get(now["range"], now)
            assert now["epoch"] >= was["epoch"]
            assert all(now["v"].get(partition, 0) >= offset for partition, offset in was["v"].items())
            self.before[now["range"]] = now


@sizes("least_seconds", 0, soak=60)
@pytest.mark.parametrize("place", ["in_upload:20", "in_move:5", "before_release:5"])
def test_store_accepts_no_write_of_a_node_that_was_frozen_and_replaced(servers, kafka, s3, place, least_seconds):
    cluster = payments_cluster(servers, kafka, s3.url, "--snapshot-interval", "5s")
    frozen, watch = cluster[1], SnapshotWatch(s3.url)
    with Load(cluster, kafka) as load:
        assert frozen.stop() == 0
        frozen.env["FEATUREGRID_FREEZE_AT"] = place
        frozen.start()
        if place != "in_upload:20":
            cluster.complete()
            until("the node owns ranges", lambda: len(cluster.ranges_of(frozen)) >= 10)
            cluster[0].command("drain", frozen.name)
        until("the node freezes", lambda: watch() or frozen.is_frozen())
        end = time.monotonic() + least_seconds
        until("it is replaced", lambda: watch() or not cluster.ranges_of(frozen) and time.monotonic() > end)
        load.await_reads()
        watch()
        frozen.resume()
        until("it ends", lambda: watch() or not frozen.is_alive())
        watch()
    assert len(watch.before) == 64
    # Any node may record the log's end offsets, or ask another for a sign of life, which it does not print.
    writes = re.findall(r"^wrote (?!ends/log)(\S+) after it stood still: (\w+)", frozen.log(), re.MULTILINE)
    assert not any(outcome == "Done" for _, outcome in writes)
    # The node learns this from a read of its lease, so it may end before any write has a reply.
    assert frozen.process.returncode == 1 and "the lease is lost" in frozen.log()
    if place == "before_release:5":
        assert all(key.startswith("lease/") for key, _ in writes)
        assert int(re.findall(r"refused_effects\W*(\d+)", frozen.log())[-1]) > 0


def net(*arguments):
    run(ROOT / "tests/servers/net", *arguments)


# From which machine to which, of tests/servers/net.
CUTS = {"from_peers": [(3, 1), (3, 2), (1, 3), (2, 3)], "one_way": [(3, 1), (3, 2)], "total": [(3, "all"), ("all", 3)]}


@sizes("seconds", 5, soak=30)
@pytest.mark.parametrize("cut", CUTS)
def test_range_moves_and_reads_continue_in_a_network_partition(servers, cut, seconds):
    net("up", 3)
    servers.callback(net, "down")
    kafka, s3 = servers.kafka(LISTEN_ON="10.77.0.2"), servers.s3(LISTEN_ON="10.77.0.2")
    cluster = payments_cluster(servers, kafka, s3.url, on_machines=True)
    first, second, isolated = cluster
    with Load(cluster, kafka) as load:
        for way in CUTS[cut]:
            net("cut", *way)
        moved = cluster.ranges_of(first)[0]
        first.command("move", moved, second.name, *WAIT)
        until("the cut is noticed", lambda: any(it["state"] != "alive" for it in first.json("members")))
        load.await_reads(seconds, [first, second])
        if cut == "from_peers":
            assert moved in cluster.ranges_of(first, seen_by=isolated), "an isolated node retains its ownership map"
        net("heal")
        load.await_reads(1, [first, second])
    # The remaining nodes serve all keys: only reads in flight at the time of the cut may fail.
    assert load.report["failed"] <= load.report["reads"] / 100


@pytest.mark.parametrize(
    "seed, seconds", [(1, 50), *(pytest.param(it, 90, marks=pytest.mark.soak) for it in range(21))]
)
def test_chaos_changes_no_value_and_fails_no_read(kafka, seed, seconds):
    chaos = ["--nodes", 3, "--chaos", "--seed", seed, "--for", f"{seconds}s"]
    done = featuregrid("demo", "fraud", *chaos, "--verify", "--brokers", kafka.address, "--report", "json")
    print(done.stderr)
    assert " ranges" in done.stderr and " 0 ranges" not in done.stderr
    result = json_lines(done.stdout)[-1]
    assert result["failed"] == result["differing"] == 0 and result["compared"] > 0
