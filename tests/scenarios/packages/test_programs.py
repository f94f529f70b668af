"""The programs need only glibc, and compute the same on both processors."""

import json
import platform
import random
import re
import time

import pytest
from confluent_kafka import Producer

from kafka_topics import Topic, kafka_settings
from servers import PUSH, ROOT, featuregrid, run, until

PROCESSORS = ["x86_64", "aarch64"]
# Those with floats, sketches and hashes.
FEATURES = """      spread: { stddev: amount, window: 24h }
      middle: { median: amount, window: 24h }
      amounts: { distinct_count: amount, window: 24h }
      fading: { decayed_sum: amount, half_life: 1h }
"""


@pytest.fixture
def runnable(servers, programs):
    def script(processor):
        path = servers.write(
            processor, f'#!/bin/sh\nexec {ROOT}/.ci/packages/emulate {processor} {programs[processor]} "$@"'
        )
        path.chmod(0o755)
        return path

    return script


@pytest.mark.parametrize("processor", PROCESSORS)
def test_program_needs_only_glibc_and_passes_the_demo(programs, runnable, processor):
    needs = run("readelf", "--dynamic", "--version-info", programs[processor]).stdout
    libraries = re.findall(r"Shared library: \[(.*)\]", needs)
    assert libraries and all(re.match(r"ld-linux|lib(c|m|dl|rt|pthread)\.so", it) for it in libraries), libraries
    assert max(map(int, re.findall(r"GLIBC_2\.(\d+)", needs))) <= 28
    featuregrid("demo", "--verify", "--deadline", "30s", program=runnable(processor))


def test_loader_finds_no_further_library(programs):
    libraries = re.findall(r"(\S+) => ", run("ldd", programs[platform.machine()]).stdout)
    assert "libc.so.6" in libraries and all(re.match(r"lib(c|m|dl|rt|pthread)\.so", it) for it in libraries)


@pytest.mark.parametrize("processor", PROCESSORS)
def test_program_reads_every_compression_from_a_broker_with_tls(servers, runnable, processor):
    kafka = servers.kafka(SECURE="1")
    topic, codecs = Topic(kafka, name="payments"), ["gzip", "snappy", "lz4", "zstd"]
    for codec in codecs:
        producer = Producer(topic.client | {"compression.type": codec})
        event = {"id": codec, "user_id": "u1", "amount": 1, "ts": int(time.time()) * 1000, "filler": "x" * 1000}
        producer.produce("payments", json.dumps(event))
        producer.flush()
    sasl = ["sasl.mechanism=SCRAM-SHA-512", "sasl.username=grid", "sasl.password=grid-secret"]
    flags = [
        "--definitions",
        PUSH,
        "--ranges",
        4,
        "--console",
        "off",
        *kafka_settings("security.protocol=SASL_SSL", *sasl),
    ]
    brokers = (kafka.folder / "secure/address").read_text().strip()
    env = {"SSL_CERT_FILE": str(kafka.folder / "secure/ca.pem")}
    node = servers.node(*flags, "--brokers", brokers, program=runnable(processor), env=env).ready()
    until("all records count", lambda: node.total("routed") == len(codecs))


def test_arm_opens_the_folder_of_x86_and_computes_the_same_bits(servers, runnable):
    draw, now = random.Random(1), int(time.time())
    events = [
        {"id": it, "user_id": f"u{it % 7}", "amount": draw.randrange(10**6) / 100, "ts": (now - 20_000 + it) * 1000}
        for it in range(20_000)
    ]
    file = servers.write_lines("events.jsonl", events)
    flags = ["--definitions", servers.write("definitions.yaml", PUSH.read_text() + FEATURES), "--ranges", 4]

    def state(node):
        at = time.strftime("%FT%TZ", time.gmtime(now + 60))
        return node.digest(), node.json("get", "spend", "user_id=u1", "--as-of", at)[0]["features"]

    x86, arm = (servers.node(*flags, "--console", "off", program=runnable(it)).ready() for it in PROCESSORS)
    for node in (x86, arm):
        node.command("push", "payments", "--events", file, program=node.program)
    assert (written := state(x86)) == state(arm) and x86.total("routed") == len(events)
    assert x86.stop() == 0
    x86.program = arm.program
    assert state(x86.start().ready()) == written
