"""The groups of tests/bench. Each is a function that runs one program and returns its figures by name."""

import functools
import json
import re
import resource
import subprocess
import time
import uuid
from collections.abc import Callable
from datetime import UTC, datetime
from typing import NamedTuple
from xml.etree import ElementTree

from servers import DEADLINE, FRAUD, ROOT, Servers, json_lines, run, until

EVENTS = 1_000_000


class Group(NamedTuple):
    figures: Callable
    is_long: bool


GROUPS = {}


def group(is_long=False):
    """A long group runs once on each side."""
    return lambda figures: GROUPS.setdefault(figures.__name__, Group(figures, is_long)).figures


class Bench:
    """What both sides share. The measured `program` also fills the topics, and is the client of both."""

    def __init__(self, servers, program):
        self.servers = servers
        self.program = program
        self.topics = {}

    @functools.cached_property
    def brokers(self):
        # With the optimizing compiler, and a collector that does not stop the broker.
        return self.servers.kafka(JAVA_TOOL_OPTIONS="", HEAP="-Xms1g -Xmx1g -XX:+UseZGC").address

    @functools.cached_property
    def bucket(self):
        return self.servers.s3().url

    def ingest(self, events, record_format="json"):
        """The arguments of `bench ingest` for a topic that has this many events."""
        command = ["bench", "ingest", "--brokers", self.brokers]
        command += [] if record_format == "json" else ["--format", record_format]
        if (events, record_format) not in self.topics:
            self.topics[events, record_format] = result(self.program, *command, "--events", events)["topic"]
        return [*command, "--topic", self.topics[events, record_format]]


def has_flag(program, command, flag):
    return flag in run(program, *command, "--help", check=False).stdout


def result(program, *arguments):
    # A late read must not end a measurement.
    deadline = DEADLINE if has_flag(program, arguments[:2], "--deadline") else []
    report = json_lines(run(program, *arguments, *deadline, "--report", "json").stdout)[-1]
    for count in ("differing", "violations"):
        assert not report.get(count), f"wrong values: `{' '.join(map(str, arguments))}` reports {count} {report[count]}"
    return report


def check_values(bench):
    """The speed of a program that computes wrong values is of no interest."""
    assert result(bench.program, "sim", "windows", "--compare", 100_000)["compared"] >= 100_000


@group()
def fold(_, program):
    """applying a row, with few and many entities"""
    cases = result(program, "bench", "fold", "--keys", "10000,1000000,5000000")["cases"]
    return {
        f"{title}, {it['keys']:,} entities": it[key]
        for it in cases
        for key, title in [("value", "ns per row"), ("limit", "ns for the memory alone")]
    }


@group()
def decode(_, program):
    """extracting four fields"""
    report = result(program, "bench", "decode")
    return {"ns per record": report["value"], "ns for serde_json": report["limit"]}


@group()
def ingest(bench, program):
    """a whole node, from Kafka to features"""
    node, limit = (result(program, *bench.ingest(EVENTS), "--stage", stage) for stage in ("node", "limit"))
    assert node["events"] == EVENTS, f"wrong values: {node['events']} of {EVENTS} events were read"
    return {
        "events per second": EVENTS / node["wall_s"],
        "CPU µs per event": node["cpu_us_per_event"],
        "CPU µs per event for polling alone": limit["cpu_us_per_event"],
    }


@group()
def shards(bench, program):
    """the same with few and many shards"""
    node = [*bench.ingest(EVENTS), "--stage", "node", "--shards"]
    return {f"CPU µs per event, {count}": result(program, *node, count)["cpu_us_per_event"] for count in (8, 256)}


@group(is_long=True)
def instructions(bench, program):
    """decoding a record of each format, counted by valgrind"""
    records, figures = 100_000, {}

    def count(command, stage):
        """Only the reading thread counts: the work of librdkafka's threads depends on timing."""
        out = bench.servers.path("callgrind")
        callgrind = ["valgrind", "--tool=callgrind", "--separate-threads=yes", f"--callgrind-out-file={out}"]
        assert json_lines(run(*callgrind, program, *command, "--stage", stage).stdout)[-1]["events"] == records
        return int(re.search(r"^(?:summary|totals): (\d+)", out.with_name(f"{out.name}-01").read_text(), re.M)[1])

    has_formats = has_flag(program, ["bench", "ingest"], "--format")
    for name in ("json", "avro", "protobuf") if has_formats else ("json",):
        command = bench.ingest(records, name)
        figures[f"per record of {name}"] = (count(command, "decode") - count(command, "poll")) / records
    return figures


@group(is_long=True)
def counted(bench, program):
    """instructions of a whole node per event and per read, counted by valgrind"""
    events, reads, topic = 200_000, 4_000, f"counted-{uuid.uuid4().hex}"
    produce = [bench.program, "produce", "payments", "--brokers", bench.brokers, "--topic", topic]
    run(*produce, "--create", 4, "--count", 1)
    with Servers() as servers:
        out = servers.path("callgrind")
        callgrind = f"valgrind --tool=callgrind --fair-sched=yes --instr-atstart=no --callgrind-out-file={out}"
        (wrapper := servers.write("counted", f'#!/bin/sh\nexec {callgrind} {program} "$@"\n')).chmod(0o755)
        definitions = servers.write("counted.yaml", FRAUD.read_text().replace("topic: payments", f"topic: {topic}"))
        flags = ["--definitions", definitions, "--brokers", bench.brokers, "--snapshot-interval", "1h"]
        unused = ["--health-sample", "off"] if has_flag(program, ["serve"], "--health-sample") else []
        node = servers.node(*flags, *unused, program=wrapper, env={"FEATUREGRID_CONSOLE__LISTEN": None}).ready()
        until("all ranges have an owner", lambda: all(it["owner"] for it in node.json("ranges")))
        run("callgrind_control", "--instr=on", node.process.pid)

        def last_dump():
            return max(out.parent.glob(f"{out.name}.*"), key=lambda it: int(it.suffix[1:]))

        def count(work):
            """The instructions and the seconds of the node during `work`."""
            run("callgrind_control", "--zero", node.process.pid)
            began = time.monotonic()
            work()
            seconds = time.monotonic() - began
            run("callgrind_control", "--dump", node.process.pid)
            return int(re.search(r"^totals: (\d+)", last_dump().read_text(), re.M)[1]), seconds

        def ingest():
            run(*produce, "--count", events, "--seed", 1)
            while node.total("records") <= events:
                time.sleep(2)

        def read():
            rates = ["--events", "1/s", "--reads", "50/s", "--for", f"{reads // 50}s", "--entities", 1]
            load = ["load", "--addresses", node.address, "--brokers", bench.brokers, "--hedge-after", "30s"]
            run(bench.program, *load, *rates, *DEADLINE)

        # The first snapshots of all ranges are no cost of an event.
        node.command("snapshot", "wait", check=False)
        per_event, idle, per_read = count(ingest), count(lambda: time.sleep(20)), count(read)
        functions = run("callgrind_annotate", "--inclusive=yes", "--threshold=100", "--auto=no", last_dump()).stdout
        recording = re.search(r"^ *([\d,]+) .*::record_use", functions, re.M)

    def without_timers(instructions, seconds):
        return instructions - idle[0] * seconds / idle[1]

    return {
        "per event": without_timers(*per_event) / events,
        "per read of 30 features": without_timers(*per_read) / reads,
        "per idle second": idle[0] / idle[1],
        **({"per read, to record its use": int(recording[1].replace(",", "")) / reads} if recording else {}),
    }


@group()
def quiet(bench, program):
    """one node at 5,000 events a second"""
    topic = f"quiet-{uuid.uuid4().hex}"
    produce = [bench.program, "produce", "payments", "--brokers", bench.brokers, "--topic", topic]
    run(*produce, "--create", 4, "--count", 1)
    with Servers() as servers:
        definitions = servers.write("quiet.yaml", FRAUD.read_text().replace("topic: payments", f"topic: {topic}"))
        node = servers.node(
            "--definitions", definitions, "--brokers", bench.brokers, "--snapshot-interval", "1h", program=program
        )
        servers.spawn(*produce, "--rate", "5000/s", stdout=subprocess.DEVNULL)

        def sample(events):
            counted = until(
                "events are applied", lambda: (it := node.metric(r"\w+_event_to_feature_seconds_count")) > events and it
            )
            return node.cpu_seconds(), counted

        def push_ms():
            """Includes the start of the command. The node's histogram is of no use: generated events are up to 2 s old."""
            event = {"metadata": {"timestamp": datetime.now(UTC).isoformat()}, "payload": {"user_id": "probe"}}
            began = time.perf_counter()
            node.command("push", "transactions", json.dumps(event), "--features", "user_spend", program=bench.program)
            return (time.perf_counter() - began) * 1000

        node.ready()
        (cpu_before, before), (cpu_after, after) = sample(25_000), sample(75_000)
        pushes = sorted(push_ms() for _ in range(200))
    return {
        "CPU µs per event": (cpu_after - cpu_before) * 1e6 / (after - before),
        "p99 ms of a push with a read": pushes[197],
    }


@group(is_long=True)
def read(_, program):
    """reads of several sizes, alone and during ingest"""
    report = result(program, "bench", "read", "--events", 300_000, "--seconds", 3)
    cases = {f"{size} {load}": report[load][size] for load in ("alone", "ingesting") for size in report[load]}
    cases |= {"Redis MGET of 1000x10": report["redis_mget_1000x10"], "event to readable": report["event_to_readable"]}
    figures = {f"{name}, {it} ms": case[f"{it}_ms"] for name, case in cases.items() for it in ("p50", "p99")}
    return figures | {"most events per second": report["ingest"]["maximum_events_per_s"]}


@group()
def windows(_, program):
    """reading many windows, measures and expressions"""
    return {f"{it['case']}, {it['unit']}": it["value"] for it in result(program, "bench", "windows")["cases"]}


@group()
def training(_, program):
    """a million events and 100,000 rows, Parquet to Parquet"""
    happened, known = result(program, "bench", "training", "--events", EVENTS, "--rows", 100_000)["cases"]
    return {"CPU s, as happened": happened["whole_s"], "CPU s, as known": known["whole_s"]}


@group()
def sinks(_, program):
    """evaluating and encoding a record of 30 features"""
    report = result(program, "bench", "sinks")
    assert report["features"] == 30, f"wrong values: a record has {report['features']} features"
    return {"CPU µs per record": report["value"], "CPU µs for the event alone": report["limit"]}


@group(is_long=True)
def durable(bench, program):
    """the cost of snapshots"""
    report = result(program, "bench", "durable", "--store", f"{bench.bucket}/{uuid.uuid4().hex}")
    return {
        "CPU of ingest, relative to none": report["ingest_cpu_ratio"],
        "p99 of reads, relative to none": report["read_p99_ratio"],
        "p99 ms of a wait for a snapshot": report["snapshot_stall_ms"]["p99"],
    }


@group(is_long=True)
def grid(bench, program):
    """joins and kills of nodes"""
    report = result(
        program, "bench", "grid", "--brokers", bench.brokers, "--store", f"{bench.bucket}/{uuid.uuid4().hex}"
    )
    return {
        "ms until a kill is detected": report["detection_ms"],
        "ms until the takeover": report["takeover_ms"],
        "ranges that a join moves, relative to the minimum": report["join"]["ratio"],
    }


@group(is_long=True)
def simulator(_, program):
    """300 seeds of all scenarios"""
    before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime
    result(program, "sim", "run", "all", "--seeds", "0..300")
    return {"CPU s": resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - before}


def reported_by(bench, program, topic, *selection):
    """What the selected scenarios pass to their fixture `report`, when `program` runs the nodes."""
    results = bench.servers.path("results.xml")
    env = {"FEATUREGRID_PROGRAM": bench.program, "NODE_PROGRAM": program}
    run(ROOT / "tests/scenarios/run", topic, *selection, f"--junitxml={results}", env=env)
    return {
        f"{test.get('name').removeprefix('test_')}: {it.get('name')}": float(it.get("value"))
        for test in ElementTree.parse(results).iter("testcase")
        for it in test.iter("property")
    }


@group(is_long=True)
def resharding(bench, program):
    """pauses at 20,000 events and 2,000 reads a second, while nodes join, leave and restart"""
    return reported_by(bench, program, "cluster", "-m", "soak", "-k", "nodes_join_drain")


@group(is_long=True)
def takeover(bench, program):
    """reads after kill -9, with one and two copies"""
    return reported_by(bench, program, "cluster", "-k", "killed_owner")


@group(is_long=True)
def restart(bench, program):
    """the peak memory and the joint restart of three nodes with eight million entities"""
    return reported_by(bench, program, "cluster", "-m", "soak", "-k", "joint_restart")


@group(is_long=True)
def tls(bench, program):
    """the cost of TLS"""
    report = result(program, "selftest", "tls", "--brokers", bench.brokers)
    return {"CPU of a read, relative to none": report["read_cpu_ratio"]}


@group(is_long=True)
def delivery(bench, program):
    """sinks of three nodes: latency, kills and a backlog"""
    return reported_by(bench, program, "delivery", "-m", "soak")


@group(is_long=True)
def model(bench, program):
    """a model that fails for ten minutes"""
    return reported_by(bench, program, "sinks", "-m", "soak", "-k", "model_fails")


@group(is_long=True)
def registry(bench, program):
    """the end of an outage of the schema registry"""
    return reported_by(bench, program, "input", "-k", "frozen_registry")


@group(is_long=True)
def python(bench, program):
    """the Python package: reads beside Feast and Redis, failover, and frames"""
    return reported_by(bench, program, "python", "-m", "soak")
