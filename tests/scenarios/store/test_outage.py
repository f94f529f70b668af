"""A node without its store."""

import subprocess
import time

from forms import sizes
from kafka_topics import Topic
from servers import FRAUD, PROGRAM, WAIT, until


@sizes("least_seconds", 0, soak=60)
def test_ingest_and_reads_continue_with_an_alarm_and_snapshots_catch_up(servers, kafka, s3, least_seconds):
    Topic(kafka, 4, name="payments")
    servers.spawn(
        PROGRAM, "produce", "payments", "--brokers", kafka.address, "--rate", "500/s", stdout=subprocess.DEVNULL
    )
    node = servers.node(
        "--definitions", FRAUD, "--brokers", kafka.address, "--store", s3.url, "--snapshot-interval", "5s"
    )
    node.ready().command("snapshot", "wait", *WAIT)
    s3("pause")
    time.sleep(least_seconds)
    until("the alarm", lambda: node.status()["durability"]["alarm"])
    records = node.total("records")
    until("more records are read", lambda: node.total("records") > records + 1000)
    durability = node.status()["durability"]
    assert durability["alarm"] and durability["debt_bytes"] <= durability["debt_bytes_max"]
    node.command("get", "user_spend", "user_id=u1")
    s3("resume")
    node.command("snapshot", "wait", *WAIT)
    until("the alarm ends", lambda: not node.status()["durability"]["alarm"])
