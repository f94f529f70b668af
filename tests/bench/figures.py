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

from servers import DEADLINE, FRAUD, ROOT, Node, Servers, json_lines, run, until

EVENTS = 1_000_000
Figures = dict[str, float]


class Group(NamedTuple):
    figures: Callable
    is_long: bool


GROUPS = {}


def group(is_long=False):
    """A long group runs once on each side."""
    return lambda figures: GROUPS.setdefault(figures.__name__, Group(figures, is_long)).figures


class Bench:
    """What both sides share. The measured `program` also fills the topics, and is the client of both."""

    def __init__(self, servers, program, is_trial=False):
        self.servers = servers
        self.program = program
        self.is_trial = is_trial
        self.topics = {}
        # Groups add the versions of their peers.
        self.versions = {}

    def size(self, full: float | str, trial: float | str) -> float | str:
        return trial if self.is_trial else full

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
    events = bench.size(EVENTS, 10_000)
    node, limit = (result(program, *bench.ingest(events), "--stage", stage) for stage in ("node", "limit"))
    assert node["events"] == events, f"wrong values: {node['events']} of {events} events were read"
    return {
        "events per second": events / node["wall_s"],
        "events per second for polling alone": events / limit["wall_s"],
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


def start_loaded_node(bench: Bench, servers: Servers, program: str) -> tuple[Node, str]:
    """A node and its topic, which gets 5,000 events a second."""
    topic = f"quiet-{uuid.uuid4().hex}"
    produce = [bench.program, "produce", "payments", "--brokers", bench.brokers, "--topic", topic]
    run(*produce, "--create", 4, "--count", 1)
    definitions = servers.write("quiet.yaml", FRAUD.read_text().replace("topic: payments", f"topic: {topic}"))
    flags = ["--definitions", definitions, "--brokers", bench.brokers, "--snapshot-interval", "1h"]
    node = servers.node(*flags, program=program)
    servers.spawn(*produce, "--rate", "5000/s", stdout=subprocess.DEVNULL)
    return node.ready(), topic


@group()
def quiet(bench, program):
    """one node at 5,000 events a second"""
    with Servers() as servers:
        node, _ = start_loaded_node(bench, servers, program)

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

        (cpu_before, before), (cpu_after, after) = sample(25_000), sample(75_000)
        pushes = sorted(push_ms() for _ in range(200))
    return {
        "CPU µs per event": (cpu_after - cpu_before) * 1e6 / (after - before),
        "p99 ms of a push with a read": pushes[197],
    }


@group(is_long=True)
def read(bench, program):
    """reads of several sizes, alone and during ingest"""
    sizes = ["--events", bench.size(300_000, 1_000), "--seconds", bench.size(2, 1), "--rounds", bench.size(3, 1)]
    report = result(program, "bench", "read", *sizes)
    bench.versions["Redis"] = report["redis_mget_1000x10"]["version"]
    cases = {f"{size} {load}": report[load][size] for load in ("alone", "ingesting") for size in report[load]}
    cases |= {"Redis MGET of 1000x10": report["redis_mget_1000x10"], "event to readable": report["event_to_readable"]}
    figures = {f"{name}, {it} ms": case[f"{it}_ms"] for name, case in cases.items() for it in ("p50", "p99")}
    figures["events per second during reads"] = report["ingest"]["reached_events_per_s"]
    return figures | {"most events per second": report["ingest"]["maximum_events_per_s"]}


@group()
def windows(_, program):
    """reading many windows, measures and expressions"""
    return {f"{it['case']}, {it['unit']}": it["value"] for it in result(program, "bench", "windows")["cases"]}


@group()
def training(bench, program):
    """a million events and 100,000 rows, Parquet to Parquet"""
    events = bench.size(EVENTS, 10_000)
    happened, known = result(program, "bench", "training", "--events", events, "--rows", events // 10)["cases"]
    return {
        "CPU s, as happened": happened["whole_s"],
        "CPU s, as known": known["whole_s"],
        # There is no rate if decoding takes less than a tick of the clock.
        "CPU s for decoding alone": events / happened["limit"] if happened["limit"] else 0,
    }


@group()
def sinks(bench, program):
    """evaluating and encoding a record of 30 features"""
    report = result(program, "bench", "sinks", "--events", bench.size(500_000, 10_000))
    assert report["features"] == 30, f"wrong values: a record has {report['features']} features"
    return {"CPU µs per record": report["value"], "CPU µs for the event alone": report["limit"]}


@group(is_long=True)
def durable(bench, program):
    """the cost of snapshots, and a start from them"""
    sizes = ["--entities", bench.size(1_000_000, 5_000), "--events", bench.size(2_000_000, 10_000)]
    sizes += ["--seconds", bench.size(10, 2), "--rounds", bench.size(3, 1)]
    report = result(program, "bench", "durable", "--store", f"{bench.bucket}/{uuid.uuid4().hex}", *sizes)
    return {
        "s until the first read": report["recovery_ms"]["first_read"] / 1000,
        "s until all events are applied": report["recovery_ms"]["all"] / 1000,
        "requests per minute": report["requests_per_minute"],
        "MiB per minute": report["mib_per_minute"],
        "dollars per month": report["dollars_per_month"],
        "CPU of ingest, relative to none": report["ingest_cpu_ratio"],
        "p99 of reads, relative to none": report["read_p99_ratio"],
        "p99 ms of a wait for a snapshot": report["snapshot_stall_ms"]["p99"],
    }


@group(is_long=True)
def grid(bench, program):
    """the cost of events and reads in clusters; joins and kills of nodes"""
    sizes = ["--seconds", bench.size(5, 1)]
    if has_flag(program, ["bench", "grid"], "--nodes"):
        sizes += ["--nodes", "3,8", "--events", bench.size(EVENTS, 5_000)]
    report = result(program, "bench", "grid", "--brokers", bench.brokers, *sizes)
    figures = {
        "s until a kill is detected": report["detection_ms"] / 1000,
        "s until the takeover": report["takeover_ms"] / 1000,
        "ranges that a join moves, relative to the minimum": report["join"]["ratio"],
    }
    for size, key in ("1x30", "read_ms"), ("1000x10", "large_read_ms"):
        for path, case in report.get(key, {}).items():
            figures |= {f"{size} {path.replace('_', ' ')}, {it} ms": case[f"{it}_ms"] for it in ("p50", "p99")}
    for nodes in (1, 2, 3):
        case = report[f"nodes_{nodes}"]
        figures |= {f"CPU ms per {it}, {nodes}": case[f"cpu_us_per_{it}"] / 1000 for it in ("event", "read")}
    for nodes in (3, 8):
        if case := report.get(f"production_{nodes}"):
            cpu = case["cpu_us_per_event"]
            figures[f"cores of an idle node, {nodes}"] = case["idle_cores_per_node"]["total"]
            figures[f"CPU ms per event at full speed, {nodes}"] = cpu["total"] / 1000
            figures[f"CPU ms per event for the history, {nodes}"] = cpu["by_thread"].get("history", 0) / 1000
    return figures


@group(is_long=True)
def memory(bench: Bench, program: str) -> Figures:
    """the bytes of an entity, and of event ids"""
    events = bench.size(10_000_000, 100_000)
    hottest = result(program, "bench", "memory", "--keys", 1, "--events", events)
    many = result(program, "bench", "memory", "--keys", events // 100, "--events", events, "--zipf", 1)
    ids = result(program, "bench", "memory", "--ids", events // 2)
    return {f"bytes, {it['case']}": it["value"] for it in many["cases"]} | {
        "bytes, one hot entity": hottest["bytes_per_entity"],
        "% of growth with event ids": 100 * ids["growth_after_horizon"],
    }


@group(is_long=True)
def scale(bench: Bench, program: str) -> Figures:
    """a node whose entities fit its memory, and one with ten times as many"""
    few = bench.size(500_000, 2_000)
    sizes = ["--entities", f"{few},{10 * few}", "--events", 5 * few, "--memory-budget", "512MiB"]
    cases = zip(("few", "many"), result(program, "bench", "scale", *sizes)["cases"], strict=True)
    titles = {
        "evicted": "entities on disk",
        "cpu_us_per_event": "CPU µs per event",
        "read_p99_ms": "p99 ms of a read",
        "resident_to_budget": "peak memory, relative to the budget",
        "restart_s": "s of a start",
    }
    return {f"{title}, {name}": case[key] for name, case in cases for key, title in titles.items()}


@group(is_long=True)
def operators(bench: Bench, program: str) -> Figures:
    """a row and a read of each operator and window type"""
    cases = result(program, "bench", "operators", "--reads", bench.size(10_000, 100))["cases"]
    return {
        f"{case['feature']}, {keys} {step} ns": round(case[keys][f"{step}_ns"])
        for case in cases
        for keys in ("quiet", "busy")
        for step in ("row", "read")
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
    reported = reported_by(bench, program, "cluster", "-m", bench.size("soak", "not soak"), "-k", "nodes_join_drain")
    return {name.split(": ")[-1]: value for name, value in reported.items()}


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
