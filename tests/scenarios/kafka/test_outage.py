"""The broker of three nodes is killed while dead letters wait, and one node is killed and restarted meanwhile.

The other two are read all the time. The restarted one must wait: without the log it cannot know what was served before.
"""

import collections
import threading
import time

from clusters import Cluster
from forms import sizes
from kafka_proxy import KafkaProxy
from kafka_topics import BAD, Topic, obstacles, origins, payment, spend, wait_for_records
from servers import until

USERS = [f"u{number}" for number in range(997)]
PARTITIONS = 4


def read_until(stop, nodes, outcomes):
    while not stop.wait(0.2):
        for node in nodes:
            try:
                outcomes.append(None not in spend(node, *USERS[:64]))
            except Exception as error:
                print(f"a read failed: {error!r}", flush=True)
                outcomes.append(False)


@sizes("count, least_seconds", (10_000, 0), soak=(250_000, 600))
def test_no_dead_letter_or_read_is_lost_while_the_broker_is_down(servers, kafka, s3, count, least_seconds):
    records, bad, expected = [], set(), collections.Counter()
    for number in range(count):
        offset, partition = divmod(number, PARTITIONS)
        user = USERS[number % len(USERS)]
        is_bad = number % 100 == number // 100 % 4 or number % 100 == 50
        records.append({"partition": partition, "value": BAD if is_bad else payment(user, number)})
        if is_bad:
            bad.add((partition, offset))
        else:
            expected[user] += number
    proxy = KafkaProxy(servers, kafka)
    topic, dead = Topic(kafka, PARTITIONS), Topic(kafka)
    nodes = Cluster(servers, *topic.flags(servers, proxy.address), "--dead-letters", dead.name, "--store", s3.url)
    victim, *survivors = nodes
    topic.produce(records[: count // 2])
    for node in nodes:
        wait_for_records(node, count // 2, 600)
    stop, outcomes = threading.Event(), []
    servers.callback(stop.set)
    reader = threading.Thread(target=read_until, args=[stop, survivors, outcomes])
    reader.start()

    proxy.loses_appends = True
    topic.produce(records[count // 2 :])
    until("dead letters are on their way", lambda: proxy.lost_appends)
    kafka("kill")
    killed_at = time.monotonic()
    proxy.loses_appends = False
    time.sleep(least_seconds / 3)
    victim.kill()
    victim.start()
    until("the restarted node names the brokers", lambda: proxy.address in victim.http("/readyz")[1])
    for node in survivors:
        until("status names the outage", lambda: obstacles(node, "log"))
        assert node.http("/livez")[0] == node.http("/readyz")[0] == node.http("/metrics")[0] == 200
    time.sleep(max(0, killed_at + least_seconds - time.monotonic()))
    reads = len(outcomes)
    until("reads are answered in the outage", lambda: len(outcomes) > reads + 20)
    kafka("restart")

    for node in nodes:
        wait_for_records(node.ready(), count, 600)
        until("the obstacles end", lambda: not obstacles(node, "log") + obstacles(node, "dead_letters"))
    stop.set()
    reader.join()
    assert all(outcomes)
    assert len(bad) == count // 50 and not bad - origins(dead)
    for node in nodes:
        assert spend(node, *USERS) == [expected[user] for user in USERS]
