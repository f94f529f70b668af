"""The group `spark` of tests/bench. As a script, it measures FEATUREGRID_PROGRAM, and prints the figures as JSON.

SPARK_EVENTS replaces the numbers of events, for example `SPARK_EVENTS="20000 40000"`.
"""

import importlib
import json
import os
import sys

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from figures import group
from machine import own_ticks
from servers import Servers, json_lines, run
from spark_cluster import start_spark

HOUR = 3600
WINDOWS = {"1h": HOUR, "24h": 24 * HOUR, "7d": 168 * HOUR}
FUNCTIONS = ("count", "sum", "mean", "max")
DEFINITIONS = {
    "project": "bench",
    "entities": {"user": {"join_keys": ["user_id"]}},
    "sources": {
        "payments": {
            "kafka": {"topic": "payments"},
            "format": "json",
            "fields": {"user_id": "user_id", "amount": {"path": "amount", "type": "int"}},
            "event_timestamp": "ts",
        }
    },
    "feature_views": {
        "spend": {
            "entity": "user",
            "source": "payments",
            "missing": "empty",
            "features": {
                name: {name: name == "count" or "amount", "windows": list(WINDOWS), "hop": "1h"} for name in FUNCTIONS
            },
        }
    },
}
FEATURES = [(name, window) for name in FUNCTIONS for window in WINDOWS]


@group(is_long=True)
def spark(_, program):
    """training sets on Spark, beside the same features as window functions of Spark SQL"""
    assert "--inbox" in run(program, "training-set", "--step=begin", check=False).stderr, "it does not run on Spark"
    return json_lines(run(sys.executable, __file__, env={"FEATUREGRID_PROGRAM": program}).stdout)[-1]


def write_input(servers, events):
    """30 days with 100 events and 10 rows for each user. Rows are at whole hours, so the hop rounds no window."""
    draw = np.random.default_rng(1)

    def write(name, count, time, step, **columns):
        users = pa.array(draw.integers(events // 100, size=count)).cast(pa.string())
        seconds = 490_000 * HOUR + np.sort(draw.integers(720 * HOUR // step, size=count)) * step
        table = pa.table({"user_id": users, time: pa.array(seconds * 10**6, pa.timestamp("us", "UTC"))} | columns)
        pq.write_table(table, path := servers.path(name), row_group_size=100_000)
        return str(path)

    payments = write("events.parquet", events, "ts", 1, amount=draw.integers(1, 10_000, size=events))
    return payments, write("spine.parquet", events // 10, "as_of", HOUR)


def with_window_functions(session, events, spine):
    frame = "PARTITION BY user_id ORDER BY at RANGE BETWEEN {} PRECEDING AND 1 PRECEDING"
    columns = (f"{name}(amount) OVER ({frame.format(WINDOWS[window])}) {name}_{window}" for name, window in FEATURES)
    return session.sql(f"""
        SELECT * FROM (SELECT user_id, as_of, {", ".join(columns)} FROM (
            SELECT user_id, NULL as_of, unix_seconds(ts) at, amount FROM parquet.`{events}` UNION ALL
            SELECT user_id, as_of, unix_seconds(as_of), NULL FROM parquet.`{spine}`
        )) WHERE as_of IS NOT NULL""")


def shuffled_bytes(session):
    context = session.sparkContext._jsc.sc()
    context.listenerBus().waitUntilEmpty()
    executors = context.statusStore().executorList(False)
    return sum(executors.apply(at).totalShuffleWrite() for at in range(executors.size()))


def measure(servers, session, count):
    """Each way reads Parquet and writes Parquet."""
    events, spine = write_input(servers, count)
    training_set = importlib.import_module("featuregrid.spark").training_set

    def with_featuregrid(events):
        labels = session.read.parquet(spine)
        return training_set(session, DEFINITIONS, events, labels, known="as-happened", status=False)

    ways = {
        "window functions": lambda: with_window_functions(session, events, spine),
        "a DataFrame": lambda: with_featuregrid(session.read.parquet(events)),
        "a file": lambda: with_featuregrid(events),
    }
    figures, sums = {}, []
    for way, build in ways.items():
        shuffled, before = shuffled_bytes(session), own_ticks()
        (table := build()).write.parquet(output := str(servers.path("table")))
        ticks = sum(after - before.get(pid, 0) for pid, after in own_ticks().items())
        table.unpersist()
        figures[f"CPU s, {count:,} events, {way}"] = ticks / os.sysconf("SC_CLK_TCK")
        per_million = (shuffled_bytes(session) - shuffled) * 1e6 / count
        figures[f"shuffled bytes per million, {count:,} events, {way}"] = per_million
        values = pq.read_table(output, columns=[f"{name}_{window}" for name, window in FEATURES])
        sums.append([np.nansum(column.cast(pa.float64()).to_numpy()) for column in values.columns])
    assert np.allclose(sums, sums[0], rtol=1e-9), f"wrong values: the sums of the features are {np.array(sums)}"
    return figures


def main():
    counts = list(map(int, os.environ.get("SPARK_EVENTS", "1000000 10000000").split()))
    with Servers() as servers:
        session = start_spark(servers, java_options="")
        # The first run of each way pays for loading and compiling Spark's code.
        measure(servers, session, counts[0])
        figures = {name: value for count in counts for name, value in measure(servers, session, count).items()}
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
