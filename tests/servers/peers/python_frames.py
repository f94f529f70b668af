"""Times `evaluate` on frames against the command on Parquet files, for 60 features in 20 views, and interrupts it."""

import argparse
import json
import os
import signal
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

import featuregrid as fg
import numpy as np
import pandas as pd
import psutil
from servers import PROGRAM, Servers, featuregrid, until

USERS = 10_000
VIEWS = 20
ENDLESS = '#!/bin/sh\n[ "$1" != training-set ] || kill -STOP $$\nexec {} "$@"\n'


def definitions():
    def view(number):
        operators = {"count": True, "sum": "amount", "mean": "amount"}
        features = {f"{name}_{number}": {name: of, "window": f"{number + 1}h"} for name, of in operators.items()}
        return {"entity": "user", "source": "payments", "features": features}

    fields = {"user_id": "user_id", "amount": {"path": "amount", "type": "decimal(2)"}}
    return {
        "project": "frames",
        "entities": {"user": {"join_keys": ["user_id"]}},
        "sources": {"payments": {"kafka": {"topic": "payments"}, "format": "json", "fields": fields, "event_timestamp": "ts"}},
        "feature_views": {f"view_{number}": view(number) for number in range(VIEWS)},
    }


def frame(rows, time_column, number_column):
    random = np.random.default_rng(rows)
    times = pd.Timestamp("2026-01-01", tz="UTC") + pd.to_timedelta(np.sort(random.integers(86_400_000, size=rows)), "ms")
    users = [f"u{number}" for number in random.integers(USERS, size=rows)]
    return pd.DataFrame({"user_id": users, time_column: times, number_column: random.integers(100_000, size=rows) / 100})


def timed(action):
    begin = time.monotonic()
    return action(), time.monotonic() - begin


def interrupt(action):
    """Sends SIGINT to this process alone while the program runs. Returns the seconds until the program has ended."""

    def programs():
        try:
            return [child for child in psutil.Process().children() if "training-set" in child.cmdline()]
        except psutil.NoSuchProcess:
            return []

    def send():
        (program,) = until("the program runs", programs)
        sent = time.monotonic()
        os.kill(os.getpid(), signal.SIGINT)
        return program, sent

    # Background jobs of a shell start with this signal ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with ThreadPoolExecutor() as pool:
        sending = pool.submit(send)
        try:
            action()
        except KeyboardInterrupt:
            program, sent = sending.result()
            until("the program ends", lambda: not program.is_running())
            return time.monotonic() - sent
    raise AssertionError("the program ended before the interrupt; use more events")


def main(argv):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", default=PROGRAM)
    parser.add_argument("--events", type=int, default=1_000_000, help="the spine has a tenth as many rows")
    parser.add_argument("--runs", type=int, default=3, help="the fastest one counts")
    arguments = parser.parse_args(argv)
    os.environ["FEATUREGRID_PROGRAM"] = arguments.program
    events = frame(arguments.events, "event_timestamp", "amount")
    spine = frame(arguments.events // 10, "as_of", "label")
    with Servers() as servers:
        path = servers.write("definitions.yaml", json.dumps(definitions()))
        files = {name: servers.path(f"{name}.parquet") for name in ("events", "spine", "output")}
        events.to_parquet(files["events"])
        spine.to_parquet(files["spine"])
        command = ["training-set", path, "--known=as-happened", *(f"--{name}={file}" for name, file in files.items())]
        tempfile.tempdir = tempfile.mkdtemp(dir=servers.folder)
        command_seconds = []
        python_seconds = []
        for _ in range(arguments.runs):
            command_seconds.append(timed(lambda: featuregrid(*command, program=arguments.program))[1])
            table, seconds = timed(lambda: fg.evaluate(path, events, spine))
            python_seconds.append(seconds)
        means = pd.read_parquet(files["output"], columns=["mean_19"])["mean_19"]
        assert means.count() and means.equals(table["mean_19"]), "Python and the command computed different values"
        # A program that does not end by itself, so that the interrupt cannot come too late.
        os.environ["FEATUREGRID_PROGRAM"] = str(endless := servers.write("endless", ENDLESS.format(arguments.program)))
        endless.chmod(0o755)
        return {
            "command_seconds": min(command_seconds),
            "python_seconds": min(python_seconds),
            "interrupt_seconds": interrupt(lambda: fg.evaluate(path, events, spine)),
            "files_left": len(os.listdir(tempfile.tempdir)),
        }
