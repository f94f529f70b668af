"""Leases that are renewed by reading them."""

import re
import time

from proxy import S3Proxy

from clusters import Cluster, Load, balanced, payments_cluster
from kafka_topics import Topic, payment, wait_for_records
from mock_http import serve
from servers import PROGRAM, PUSH, WAIT, featuregrid, until

ASKED = "featuregrid_lease_asked_total"


def test_idle_nodes_write_no_key_often_also_if_the_store_throttles(servers, kafka, s3):
    topic = Topic(kafka)
    topic.produce([payment("u1")])
    clusters = []
    for interval in (0, 1):
        proxy = S3Proxy(s3.address)
        proxy.write_interval = interval
        store = ["--store", f"{s3.url}/{interval}", "--store-endpoint", serve(servers, proxy.forward)]
        cluster = Cluster(servers, *topic.flags(servers), *store)
        balanced(cluster)
        wait_for_records(cluster[0], 1)
        cluster[0].command("snapshot", "wait", *WAIT)
        clusters.append((proxy, cluster))
    before = [(proxy.written.copy(), sum(node.metric(ASKED) for node in cluster)) for proxy, cluster in clusters]
    time.sleep(60)
    for (proxy, cluster), (written, asked) in zip(clusters, before, strict=True):
        asked = sum(node.metric(ASKED) for node in cluster) - asked
        for key, count in (proxy.written - written).items():
            assert count <= 3 + (2 * asked if "/lease/" in key else 0), key
        for node in cluster:
            until("the lease is valid", lambda node=node: node.metric("featuregrid_lease_valid") == 1)


def test_killed_and_frozen_nodes_are_replaced_under_load(servers, kafka, s3, report):
    cluster = first, killed, frozen = payments_cluster(servers, kafka, s3.url)
    proxy = S3Proxy(s3.address)
    frozen.flags += ["--store-endpoint", serve(servers, proxy.forward)]
    cluster.restart(frozen)
    until("it owns ranges again", lambda: cluster.ranges_of(frozen))
    with Load(cluster, kafka):
        for fail, name in ((killed.kill, "killed"), (frozen.freeze, "frozen")):
            began = time.monotonic()
            fail()
            cluster.taken_over()
            report(**{f"takeover_of_{name}_seconds": round(time.monotonic() - began, 1)})
        first.command("snapshot", "wait", *WAIT)
        written = proxy.written.copy()
        frozen.resume()
        assert frozen.process.wait() == 1 and "the lease is lost" in frozen.log()
    assert len(cluster.ranges_of(first)) == 64
    # An upload that was on its way may still land. No manifest names it.
    assert [key for key in proxy.written - written if re.search("/(lease|manifest|control)/", key)] == []


def test_takeover_times_of_both_releases(servers, kafka, s3, report, released):
    for name, program in (("previous", released), ("this", PROGRAM)):
        topic = Topic(kafka)
        cluster = Cluster(servers, *topic.flags(servers), "--store", f"{s3.url}/{name}", program=program)
        balanced(cluster)
        began = time.monotonic()
        cluster[1].kill()
        cluster.taken_over()
        report(**{f"takeover_seconds_{name}": round(time.monotonic() - began, 1)})
        for node in cluster:
            node.kill()


def test_cpu_per_event_of_both_releases(servers, kafka, report, released):
    events, topic = 100_000, Topic(kafka)
    for name, program in (("previous", released), ("this", PROGRAM)):
        node = servers.node(*topic.flags(servers), program=program).ready()
        read, before = node.total("records"), node.cpu_seconds()
        topic.produce(payment(f"u{number % 1000}") for number in range(events))
        wait_for_records(node, sum(topic.ends()))
        report(**{f"cpu_us_per_event_{name}": round((node.cpu_seconds() - before) * 1e6 / events, 1)})
        assert node.total("records") == read + events
        node.kill()


def test_lease_is_rewritten_until_the_upgrade_and_stale_reads_are_refused(servers, s3):
    proxy = S3Proxy(s3.address)
    store = ["--store", s3.url, "--store-endpoint", serve(servers, proxy.forward)]
    node = servers.node("--definitions", PUSH, "--ranges", 4, *store, level=2).ready()
    node.stop()
    node.start().ready()

    def of_lease(counts):
        return sum(count for key, count in list(counts.items()) if re.search("/lease/.*2$", key))

    until("the lease is rewritten", lambda: of_lease(proxy.written) > 5)
    proxy.stale = "selftest"
    refused = node.command("upgrade", *WAIT, check=False)
    assert refused.returncode == 1 and "has stale reads" in refused.stderr
    refused = featuregrid("selftest", "store", *store, "--rounds", 3, check=False)
    assert refused.returncode == 1 and "stale reads" in refused.stdout

    proxy.stale = None
    node.command("upgrade", *WAIT)
    until("the lease is read", lambda: of_lease(proxy.read) > 0)
    written = of_lease(proxy.written)
    until("it is read again", lambda: of_lease(proxy.read) > 6)
    assert of_lease(proxy.written) <= written + 1 and node.metric("featuregrid_lease_valid") == 1

    node.stop()
    proxy.stale = "selftest"
    assert node.start().process.wait() == 1 and "has stale reads" in node.log()
