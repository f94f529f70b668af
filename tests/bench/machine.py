"""Describes this machine, and measures how much of its CPU time goes to other work. Linux only."""

import contextlib
import ctypes
import os
import platform
import re
from pathlib import Path
from typing import NamedTuple

PR_SET_CHILD_SUBREAPER = 36


def describe() -> str:
    cpu = dict(re.findall(r"^(.+?)\t*: (.*)", Path("/proc/cpuinfo").read_text(), re.M))
    name = cpu.get("model name", platform.machine())
    # Virtual machines give several generations of processors the same name.
    generation = f" (family {cpu['cpu family']}, model {cpu['model']})" if "cpu family" in cpu else ""
    cores = "virtual cores" if "hypervisor" in cpu.get("flags", "") else "cores"
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{name}{generation}, {len(os.sched_getaffinity(0))} {cores}, {memory:.0f} GiB"


def adopt_servers() -> None:
    """Kafka and the S3 server detach. As children of this process, they count as its own work."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


class CpuSample(NamedTuple):
    """Clock ticks of all cores."""

    total: float
    others: float
    stolen: float

    @classmethod
    def take(cls) -> "CpuSample":
        with contextlib.suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        ticks = [int(it) for it in Path("/proc/stat").read_text().split()[1:9]]
        user, nice, system, *_, stolen = ticks
        return cls(sum(ticks), user + nice + system - sum(own_ticks().values()), stolen)

    def shares_since(self) -> dict[str, float]:
        total, others, stolen = (now - then for now, then in zip(self.take(), self, strict=True))
        shares = {"others_percent": max(others, 0), "host_percent": stolen}
        return {name: round(100 * ticks / max(total, 1), 1) for name, ticks in shares.items()}


def own_ticks() -> dict[int, int]:
    """The CPU time of this process and all of its descendants, by process id. Each includes its finished children."""
    parents, ticks = {}, {}
    for file in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            fields = file.read_text().rsplit(")", 1)[1].split()
            parents[int(file.parent.name)], ticks[int(file.parent.name)] = int(fields[1]), sum(map(int, fields[11:15]))
    tree = [os.getpid()]
    for pid in tree:
        tree += [child for child, parent in parents.items() if parent == pid]
    return {pid: ticks[pid] for pid in tree}
