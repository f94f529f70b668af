"""Ranges with many entities are restored within the memory budget, and between reads."""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor

from clusters import Cluster, balanced
from kafka_topics import millis
from servers import WAIT, featuregrid, json_lines
from user_backlog import PARTITIONS, UserBacklog

ENTITIES = 300_000


def test_range_is_restored_from_deltas_of_two_definitions_within_a_small_budget(servers, kafka, s3, report):
    backlog = UserBacklog(kafka, ENTITIES)
    flags = ["--definitions", servers.write("definitions.yaml", backlog.definitions), "--brokers", kafka.address]
    flags += ["--store", s3.url, "--ranges", 1, "--snapshot-interval", "1h"]
    node = servers.node(*flags).ready()

    def snapshot(users):
        event = f'{{"u":"u%d","x":1,"t":{millis()}}}'
        backlog.topic.produce({"value": event % user, "partition": user % PARTITIONS} for user in users)
        node.command("snapshot", "wait", *WAIT)

    snapshot([])
    snapshot(range(1000, 3000))
    node.command("apply", servers.write("new.yaml", backlog.extended), "--from-now", *WAIT)
    snapshot([*range(2000, 4000), *range(ENTITIES, ENTITIES + 500)])
    digest = node.digest()
    node.kill()
    [stored] = json_lines(featuregrid("snapshot", "ls", "--store", s3.url, "-o", "json").stdout)
    assert [part["kind"] for part in stored["parts"]] == ["base", "delta", "delta"]

    shutil.rmtree(node.data)
    node.flags += ["--memory-budget", "16MiB"]
    began = time.monotonic()
    node.start().ready()
    report(restore_seconds=round(time.monotonic() - began, 1))
    assert node.status()["recovery"]["replayed_records"] == 0
    assert node.metric('featuregrid_actors{state="passivated"}') > ENTITIES / 2
    assert node.digest() == digest
    backlog.assert_values(node.feast)


def test_shard_answers_reads_while_it_restores_another_range(servers, kafka, s3, package, report):
    backlog = UserBacklog(kafka, 2 * ENTITIES)
    flags = ["--definitions", servers.write("definitions.yaml", backlog.definitions), "--brokers", kafka.address]
    flags += ["--store", s3.url, "--ranges", 2, "--copies", 1, "--shards", 1, "--snapshot-interval", "5s"]
    cluster = reader, other = Cluster(servers, *flags, size=2)
    balanced(cluster)
    [own] = cluster.ranges_of(reader)
    for node in cluster:
        node.digest()
        node.command("snapshot", "wait", *WAIT)
    user = next(it for it in backlog.amounts if reader.json("actor", "show", f"u=u{it}")[0]["range"] == own)

    seconds = []
    with package.Client(reader.address, timeout=120, discover=False) as client, ThreadPoolExecutor() as pool:
        client.get("v", {"u": f"u{user}"})
        drain = pool.submit(reader.command, "drain", other.name, *WAIT)
        while not drain.done():
            began = time.monotonic()
            assert client.get("v", {"u": f"u{user}"})["total_lifetime"] == sum(backlog.amounts[user])
            seconds.append(time.monotonic() - began)
            time.sleep(0.005)
        drain.result()
    backlog.assert_values(reader.feast)
    report(reads=len(seconds), slowest_read_ms=round(max(seconds) * 1000))
