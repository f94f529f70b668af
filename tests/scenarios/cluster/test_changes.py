"""Nodes join, leave and change their definitions under load."""

import re
import subprocess

import grpc
import pytest
from confluent_kafka.admin import AdminClient, NewPartitions

from clusters import Load, balanced, payments_cluster
from forms import sizes
from servers import FRAUD, PROGRAM, WAIT, result_of, until


@sizes("events, reads", (200, 40), soak=(20_000, 2_000))
def test_no_read_fails_while_nodes_join_drain_move_ranges_and_restart(servers, kafka, s3, report, events, reads):
    cluster = payments_cluster(servers, kafka, s3.url, "--snapshot-interval", "20s")
    first, second, third = cluster
    with Load(cluster, kafka, "--entities", 1, events=events, reads=reads) as load:
        load.await_reads(3)
        fourth = cluster.add()
        cluster.complete()
        balanced(cluster)
        load.await_reads(3)
        second.command("drain", first.name, *WAIT)
        second.command("move", cluster.ranges_of(second, second)[0], third.name, *WAIT)
        assert first.stop() == 0
        for node in (second, third, fourth):
            cluster.restart(node)
            load.await_reads()
    assert load.report["failed"] == 0 and load.report["owner_changes"] > 0
    pauses = [int(it) for node in cluster for it in re.findall(r"the range has moved.*paused_ms\W*(\d+)", node.log())]
    report(without_owner_ms=max(pauses), **{name: load.report[name] for name in ("staleness_ms", "lag_ms")})
    report(**{f"read_{name}": value for name, value in load.report["latency_ms"].items()})


def test_drain_continues_when_the_target_of_its_ranges_fails(servers, kafka, s3):
    cluster = payments_cluster(servers, kafka, s3.url, prefill=10)
    balanced(cluster)
    failing, drained, remaining = cluster
    failing.kill()
    # The drained node still takes the killed one for alive, and begins to transfer ranges to it.
    drained.command("drain", "--wait", "5m")
    assert not cluster.ranges_of(drained, remaining)


def test_definitions_change_while_two_nodes_are_killed_and_while_a_partition_is_added(servers, kafka, s3):
    cluster = payments_cluster(servers, kafka, s3.url)
    more = servers.write("more.yaml", FRAUD.read_text() + "      tries: { count: true, windows: [24h] }\n")
    with Load(cluster, kafka) as load:
        applying = servers.spawn(
            PROGRAM, "apply", more, "--address", cluster[0].address, *WAIT, stdout=subprocess.DEVNULL
        )
        cluster[0].await_barrier(applying)
        for node in cluster[1:]:
            node.kill()
            node.start()
        assert applying.wait() == 0
        load.await_reads()
        admin = AdminClient({"bootstrap.servers": kafka.address})
        added = admin.create_partitions([NewPartitions("payments", 5)])["payments"]
        cluster[0].command("apply", FRAUD, *WAIT)
        added.result()
        cluster.complete()


@pytest.mark.quick
def test_health_is_not_serving_from_the_start_of_leaving(servers, kafka):
    _, drained, terminated = payments_cluster(servers, kafka, f"file://{servers.path('store')}", prefill=10)
    serving, not_serving = b"\x08\x01", b"\x08\x02"
    for node, leave in [(drained, lambda: drained.command("drain")), (terminated, terminated.process.terminate)]:
        with grpc.insecure_channel(node.address) as channel:
            health = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"")
            assert next(health) == serving
            leave()
            assert next(health) == not_serving
    assert drained.http("/health", address=drained.feast)[0] == 503
    drained.command("drain", "--undo")
    until("health after --undo", lambda: drained.http("/health", address=drained.feast)[0] == 200)


def test_joining_node_takes_about_its_share_of_the_ranges(servers, kafka, s3):
    cluster = payments_cluster(servers, kafka, s3.url)
    before = cluster[0].json("ranges")
    cluster.add()
    cluster.complete()
    until("the new node owns a range", lambda: cluster.ranges_of(cluster[3]))
    balanced(cluster)
    moved = sum(old["owner"] != new["owner"] for old, new in zip(before, cluster[0].json("ranges"), strict=True))
    assert 0 < moved <= 1.5 * len(before) / 4


def test_wrong_certificates_are_named_and_a_rotation_fails_no_read(kafka, report):
    result = result_of("selftest", "tls", "--brokers", kafka.address)
    assert result["unnamed"] == result["failed_reads"] == 0
    report(read_cpu_ratio=result["read_cpu_ratio"])
