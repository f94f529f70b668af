"""Alternating runs, and the lines that report them."""

import json
import resource
import sys
import time
from statistics import median


def cpu_seconds():
    """Of this process, and of its children that have ended."""
    return sum(sum(resource.getrusage(who)[:2]) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))


def timed(work, *arguments):
    """The CPU seconds and the wall seconds of a call."""
    cpu, wall = cpu_seconds(), time.monotonic()
    work(*arguments)
    return cpu_seconds() - cpu, time.monotonic() - wall


def medians(runs, works):
    """Calls the functions of a dictionary in turn. Each returns its CPU seconds and its wall seconds."""
    rounds = [{name: work() for name, work in works.items()} for _ in range(runs)]
    return {name: [median(it[name][figure] for it in rounds) for figure in (0, 1)] for name in works}


def result(subject, seconds, differences):
    """A line of the report. `differences` has a list for each peer whose values were compared."""
    cpu, wall = seconds["featuregrid"]
    peers = {name: peer_cpu for name, (peer_cpu, _) in seconds.items() if name != "featuregrid"}
    for name, examples in differences.items():
        for example in examples[:3]:
            print(f"{json.dumps(subject)}: featuregrid and {name} differ: {example}", file=sys.stderr)
    return subject | {
        "cpu_seconds": {name: round(it, 3) for name, it in ({"featuregrid": cpu} | peers).items()},
        "ratio_to": {name: round(cpu / it, 3) for name, it in peers.items()},
        "wall_to_cpu": round(wall / cpu, 2),
        "wrong": {name: len(examples) for name, examples in differences.items()},
    }
