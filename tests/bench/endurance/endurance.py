"""The course of the run: the set-up, the operator's schedule beside the traffic, and the verdict."""

import os
import shutil
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import final_checks
from clusters import Cluster, balanced
from kafka_topics import Topic
from model import JOIN_KEYS, SECOND, Model
from operations import DEFINITIONS, Operator
from reads import Comparison, SteadyReads
from resources import ResourceMonitor, growing
from servers import LAST_RELEASE, ROOT, Servers, run, until
from traffic import PARTITIONS, Traffic

# Less than the entities of a node need, so that some are always evicted.
MEMORY_BUDGET = "12MiB"
SUCCESS_MIN = 0.999
SINK_VIEWS = {"scored": ("spend", "payments"), "activity": ("sessions", "clicks")}


def endure(minutes: int, judges_resources: bool, output: Path) -> dict:
    released = os.environ.get("RELEASED_PROGRAM") or run(ROOT / "tests/released", LAST_RELEASE).stdout.split()[-1]
    with Servers() as servers:
        try:
            return EnduranceRun(servers, released).run(minutes, judges_resources)
        finally:
            for number, node in enumerate(servers.nodes):
                shutil.copy(node.log_file, output / f"node-{number}.log")


class EnduranceRun:
    def __init__(self, servers: Servers, released: str) -> None:
        # Unlike the scenarios, this broker runs long enough to profit from the optimizing compiler.
        kafka, self.s3 = servers.kafka(JAVA_TOOL_OPTIONS="-XX:+TieredCompilation"), servers.slow_s3(in_memory=True)
        self.model = Model()
        self.traffic = Traffic(kafka, self.model)
        self.traffic.prefill()
        self.sink_topics = [Topic(kafka, PARTITIONS, name=name) for name in SINK_VIEWS]

        store = f"{self.s3.url}/cluster"
        flags = ["--definitions", DEFINITIONS, "--brokers", kafka.address, "--store", store]
        self.cluster = Cluster(servers, *flags, "--memory-budget", MEMORY_BUDGET, program=released)
        balanced(self.cluster)
        self.cluster[0].digest()
        # After a restart, a sink skips the events that are older than the source's slack, as these are.
        assert not list(self.parquet_problems())

        self.operator = Operator(self.cluster, store, self.model)
        self.comparison = Comparison(self.model)
        self.reads = SteadyReads([node.address for node in self.cluster], self.traffic, self.comparison)
        self.monitor = ResourceMonitor(self.cluster, self.s3)
        self.actions: list[dict] = []

    def run(self, minutes: int, judges_resources: bool) -> dict:
        stopped = threading.Event()
        with ThreadPoolExecutor(3) as pool:
            try:
                self.operate(minutes, [pool.submit(it.run, stopped) for it in (self.traffic, self.reads, self.monitor)])
            finally:
                stopped.set()
        self.reads.compare()

        levels = self.monitor.levels(minutes)
        problems = [*self.final_problems(), *self.value_problems(), *(growing(levels) if judges_resources else [])]
        return {
            "minutes": minutes,
            "records": self.traffic.counts,
            "actions": self.actions,
            "reads": self.reads.total,
            "failed_reads": self.reads.failures,
            "staleness_max_seconds": round(self.reads.staleness_max / SECOND, 1),
            "equal_values": self.comparison.equal,
            "flagged_values": +self.comparison.flagged,
            "wrong_replies": self.comparison.wrong,
            "levels": levels,
            "problems": problems,
            "series": self.monitor.series,
        }

    def operate(self, minutes: int, workers: list[Future]) -> None:
        began, schedule = time.monotonic(), self.operator.schedule()

        def minute() -> float:
            return (time.monotonic() - began) / 60

        def compare_until(end: float) -> None:
            while True:
                for worker in workers:
                    assert not worker.done(), f"a worker has ended: {worker.result()}"
                for node in self.cluster:
                    assert node.is_alive(), f"{node.name} has ended: {node.log()[-2000:]}"
                self.reads.compare()
                if minute() >= end:
                    return
                time.sleep(1)

        for number, action in enumerate(schedule, 1):
            compare_until(number * minutes / (len(schedule) + 1))
            start, failed = minute(), self.reads.failures.total()
            print(
                f"minute {start:.0f}: {action.__name__}; {failed} of {self.reads.total} reads have failed", flush=True
            )
            action()
            seconds = round((minute() - start) * 60, 1)
            self.actions.append({"name": action.__name__, "minute": round(start, 1), "seconds": seconds})
        compare_until(minutes)

    def final_problems(self) -> list[str]:
        node, problems = self.cluster[0], list(self.traffic.problems)
        if 'featuregrid_actors{state="passivated"} 0\n' in node.http("/metrics")[1]:
            problems.append("no entity is evicted; lower MEMORY_BUDGET")
        final_checks.compare_all_entities(node, self.comparison)

        problems += self.parquet_problems()
        until("the Kafka sinks have caught up", self.have_sinks_caught_up)
        for topic in self.sink_topics:
            view, source = SINK_VIEWS[topic.name]
            problems += final_checks.kafka_sink_problems(topic, view, self.traffic.counts[source], self.comparison)

        for node in self.cluster:
            if (status := node.command("status", check=False)).returncode:
                problems.append(f"{node.name} is unhealthy: {status.stdout[-1000:]}{status.stderr}")
            if "panicked" in node.log():
                problems.append(f"{node.name} has panicked")
        return problems

    def parquet_problems(self) -> Iterator[str]:
        return final_checks.parquet_sink_problems(self.s3, "cluster/sinks/archive/", self.traffic)

    def have_sinks_caught_up(self) -> bool:
        ends = {sink["name"]: sum(sink["offsets"].values()) for sink in self.cluster[0].json("sinks")}
        return all(ends[name] == self.traffic.counts[source] for name, (_, source) in SINK_VIEWS.items())

    def value_problems(self) -> list[str]:
        problems = list(self.comparison.examples)
        # A view that is always flagged would prove nothing.
        for view in JOIN_KEYS:
            if self.comparison.equal[view] < self.comparison.flagged[view]:
                problems.append(f"most values of {view} are flagged")
        if (failed := self.reads.failures.total()) > (1 - SUCCESS_MIN) * self.reads.total:
            problems.append(f"{failed} of {self.reads.total} reads have failed")
        return problems
