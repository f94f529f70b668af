"""The groups of tests/bench that run peers/compare.py and the Python client's comparison. A differing value fails them."""

import re
from xml.etree import ElementTree

from figures import EVENTS, Bench, Figures, group
from servers import ROOT, peer, run

PEERS = ROOT / "tests/bench/peers"
TRAINING_FEATURES = ("sum", "percentile", "distinct_count", "decayed_sum")


def pinned_versions(*packages: str) -> dict[str, str]:
    files = PEERS / "requirements-compare.txt", ROOT / "tests/servers/peers/requirements-feast.txt"
    pins = "\n".join(it.read_text() for it in files)
    return {name: re.search(rf"^{name}==(\S+)", pins, re.I | re.M)[1] for name in packages}


def compare(program: str, case: str, *flags: object) -> Figures:
    """`case` is a format that names a line of the report."""
    figures = {}
    for line in peer("compare", *flags, env={"FEATUREGRID_PROGRAM": program}):
        name = case.format(**line)
        figures |= {f"{name}, CPU s of {engine}": seconds for engine, seconds in line["cpu_seconds"].items()}
        figures[f"{name}, differing"] = sum(line["wrong"][it] for it in line["cpu_seconds"] if it != "featuregrid")
    return figures


@group(is_long=True)
def feast(bench: Bench, program: str) -> Figures:
    """a read from Python, beside Feast with Redis, and Redis alone"""
    redis = re.search(r"v=(\S+)", run("redis-server", "--version").stdout)[1]
    bench.versions |= pinned_versions("Feast") | {"Redis": redis}
    report = peer("python", "latency", "--program", program, "--rounds", bench.size(20, 1))[-1]
    # It has a report only if all readers have returned the same values.
    return {f"ms, {it}": report[it] for it in ("client", "plugin", "feast_redis", "redis")} | {"differing": 0}


@group(is_long=True)
def single(bench: Bench, program: str) -> Figures:
    """a read of one entity from Python, beside Feast with Redis, and Redis alone"""
    report = peer("python", "latency", "--program", program, "--rounds", bench.size(20, 1), "--users", 1)[-1]
    return {f"ms, {it}": report[it] for it in ("client", "plugin", "feast_redis", "redis")} | {"differing": 0}


@group(is_long=True)
def notebook(bench: Bench, program: str) -> Figures:
    """a training set from pandas frames, beside the command with Parquet files"""
    sizes = ["--events", bench.size(EVENTS, 50_000), "--runs", bench.size(3, 1)]
    report = peer("python", "frames", "--program", program, *sizes)[-1]
    return {"s with frames": report["python_seconds"], "s with files": report["command_seconds"]}


@group(is_long=True)
def flink(bench: Bench, program: str) -> Figures:
    """from Kafka to windows, beside Flink SQL"""
    bench.versions["Flink"] = ElementTree.parse(PEERS / "flink/pom.xml").findtext(".//{*}flink.version")
    return compare(program, "{window}", "--flink", "--runs", 1, "--events", bench.size(EVENTS, 6_000))


@group(is_long=True)
def pathway(bench: Bench, program: str) -> Figures:
    """from Kafka to windows, beside Pathway"""
    bench.versions |= pinned_versions("Pathway")
    return compare(program, "{window}", "--pathway", "--runs", 1, "--events", bench.size(120_000, 3_000))


@group(is_long=True)
def engines(bench: Bench, program: str) -> Figures:
    """training sets, beside Polars and DuckDB"""
    bench.versions |= pinned_versions("Polars", "DuckDB")
    sizes = ["--runs", bench.size(3, 1), "--days", bench.size(300, 3), "--features", *TRAINING_FEATURES]
    return compare(program, "{feature}, {keys} keys", "--polars", "--duckdb", *sizes)
