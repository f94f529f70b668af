"""Starts the real program for tests."""

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime, timezone
from pathlib import Path
from typing import Any
from urllib.request import urlopen
from uuid import uuid4

PROGRAM = os.environ["FEATUREGRID_PROGRAM"]
DEFINITIONS = Path(__file__).with_name("definitions.yaml")
# Seconds. Only a failing test waits this long.
PATIENCE = 120


def command(*arguments: str | Path) -> str:
    return subprocess.check_output([PROGRAM, *arguments], text=True, timeout=PATIENCE)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)


@contextmanager
def serve(definitions: Path, folder: Path, *options: str) -> Iterator[str]:
    """Runs a node, and yields its address."""
    log = folder / "node.log"
    arguments = [f"--definitions={definitions}", f"--data={folder}/data", "--ranges=4", *options]
    arguments += ["--listen=127.0.0.1:0", "--feast=off", "--metrics=127.0.0.1:0"]
    with log.open("w") as output, subprocess.Popen([PROGRAM, "serve", *arguments], stderr=output) as node:
        try:
            wait_until(lambda: node.poll() is not None or _is_ready(log.read_text()))
            assert node.poll() is None, log.read_text()
            yield next(json.loads(line)["address"] for line in log.read_text().splitlines() if '"listening"' in line)
        finally:
            node.kill()


def metrics(folder: Path) -> dict[str, float]:
    """The series of the node that runs in `folder`."""
    lines = map(json.loads, (folder / "node.log").read_text().splitlines())
    address = next(line["address"] for line in lines if "metrics" in line["message"])
    with urlopen(f"http://{address}/metrics", timeout=PATIENCE) as reply:
        series = (line.rsplit(" ", 1) for line in reply.read().decode().splitlines() if not line.startswith("#"))
        return {name: float(value) for name, value in series}


def _is_ready(log: str) -> bool:
    return '"listening"' in log and "rebuilt" in log


def payment(**fields: Any) -> dict[str, Any]:
    """A payment of a new user at a new merchant."""
    ids = {name: str(uuid4()) for name in ("id", "user_id", "merchant_id")}
    return ids | {"amount": 12.5, "ts": datetime.now(timezone.utc)} | fields
