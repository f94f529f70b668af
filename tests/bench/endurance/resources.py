"""Samples the resources of the nodes, and decides whether they have levelled off."""

import contextlib
import os
import re
import statistics
import threading
import time
from pathlib import Path

from clusters import Cluster
from slow_s3 import SlowS3

SAMPLE_SECONDS = 10
# The median of the last quarter of the run may exceed that of the third quarter by this share, plus a constant.
GROWTH_MAX = 0.10
CONSTANT_GROWTH_MAX = {"memory_mib": 8, "file_descriptors": 8, "threads": 4, "requests_per_minute": 50}
REQUESTS = "requests_per_minute"


def of_process(pid: int) -> dict[str, float]:
    status = dict(re.findall(r"^(\w+):\s+(\d+)", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE))
    descriptors = len(os.listdir(f"/proc/{pid}/fd"))
    return {
        "memory_mib": int(status["VmRSS"]) // 1024,
        "file_descriptors": descriptors,
        "threads": int(status["Threads"]),
    }


class ResourceMonitor:
    def __init__(self, cluster: Cluster, s3: SlowS3) -> None:
        self.cluster = cluster
        self.s3 = s3
        # By resource and node, pairs of the minute and the value.
        self.series: dict[str, dict[str, list[tuple[float, float]]]] = {name: {} for name in CONSTANT_GROWTH_MAX}

    def run(self, stopped: threading.Event) -> None:
        began = counted_at = time.monotonic()
        with self.s3.log.open("rb") as log:
            log.seek(0, os.SEEK_END)
            while not stopped.wait(SAMPLE_SECONDS):
                minute = round((time.monotonic() - began) / 60, 2)
                for node in self.cluster:
                    # The node may be restarting.
                    with contextlib.suppress(OSError, KeyError):
                        for resource, value in of_process(node.process.pid).items():
                            self.series[resource].setdefault(node.name, []).append((minute, value))

                if (seconds := time.monotonic() - counted_at) >= 60:
                    counted_at += seconds
                    rate = round(log.read().count(b"\n") * 60 / seconds)
                    self.series[REQUESTS].setdefault("cluster", []).append((minute, rate))

    def levels(self, minutes: float) -> dict[str, dict[str, list[float]]]:
        """The medians of the third and the last quarter of the run. They ignore the peaks of the operator's actions."""

        def median(samples: list[tuple[float, float]], quarter: int) -> float:
            return statistics.median(value for minute, value in samples if int(4 * minute / minutes) == quarter)

        return {
            resource: {node: [median(samples, 2), median(samples, 3)] for node, samples in nodes.items()}
            for resource, nodes in self.series.items()
        }


def growing(levels: dict[str, dict[str, list[float]]]) -> list[str]:
    return [
        f"{resource} of {node} grows from {earlier} to {later}"
        for resource, nodes in levels.items()
        for node, (earlier, later) in nodes.items()
        if later > earlier * (1 + GROWTH_MAX) + CONSTANT_GROWTH_MAX[resource]
    ]
