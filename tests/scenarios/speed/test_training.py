"""Training sets of each operator on busy and on quiet keys, beside those of an earlier release."""

import json
from datetime import timedelta
from operator import itemgetter
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from forms import sizes
from operator_workload import BUSY_KEYS, FEATURES, QUIET_KEYS, OperatorWorkload
from servers import PROGRAM, run

THREADS = ("--threads=1", "--threads=8")


def columns(workload, feature, known, *flags, **options):
    """The type and the values of each column. `repr` tells any two doubles apart, also 0.0 and -0.0."""
    workload.training_set(feature, "--known", known, *flags, **options)
    table = pq.read_table(workload.output)
    assert table.num_rows == pq.read_metadata(workload.spine).num_rows > table["f"].null_count
    return {it.name: [it.type, *map(repr, table[it.name].to_pylist())] for it in table.schema}


def differing(expected, actual):
    return [name for name in expected | actual if expected.get(name) != actual.get(name)]


def assert_values_of_earlier_release(earlier, workload, known):
    for feature in FEATURES:
        expected = columns(workload, feature, known, program=earlier)
        for threads in THREADS:
            assert not differing(expected, columns(workload, feature, known, threads)), (feature, threads)


def delayed_log(events):
    """The events as log records that arrive up to ten minutes after their time, and so out of order."""
    random, rows = Random(1), pq.read_table(events).to_pylist()
    arrivals = sorted(((it["ts"] + timedelta(minutes=10 * random.random() ** 4), it) for it in rows), key=itemgetter(0))
    return [
        {"offset": offset, "applied_at": at.isoformat(), "payload": row | {"ts": row["ts"].isoformat()}}
        for offset, (at, row) in enumerate(arrivals)
    ]


# Rolling windows are full after 7 days, and the tiles of a session begin to expire after 30.
@sizes("days", 32, soak=300)
@pytest.mark.parametrize("keys", [BUSY_KEYS, QUIET_KEYS])
def test_every_value_is_that_of_the_earlier_release_with_any_number_of_threads(servers, keys, days, released):
    assert_values_of_earlier_release(released, OperatorWorkload(servers.path("workload"), keys, days), "as-happened")


@pytest.mark.parametrize("keys", [BUSY_KEYS, QUIET_KEYS])
def test_values_as_known_are_those_of_the_earlier_release(servers, keys, released):
    workload = OperatorWorkload(servers.path("workload"), keys, days=10)
    workload.events = servers.write_lines("log.jsonl", delayed_log(workload.events))
    assert_values_of_earlier_release(released, workload, "as-known")


@pytest.mark.quick
def test_values_of_busy_keys_do_not_depend_on_the_number_of_threads(servers):
    workload = OperatorWorkload(servers.path("workload"), BUSY_KEYS, days=10)
    for feature in FEATURES:
        one, many = (columns(workload, feature, "as-happened", threads) for threads in THREADS)
        assert not differing(one, many), feature


def definitions_of(features):
    source = {"kafka": {"topic": "s"}, "format": "json", "reading": 2, "event_timestamp": "ts"}
    source["fields"] = {"k": "k", "x": {"path": "x", "type": "int"}}
    view = {"entity": "e", "source": "s", "features": features}
    return json.dumps(
        {
            "project": "p",
            "entities": {"e": {"join_keys": ["k"]}},
            "sources": {"s": source},
            "feature_views": {"v": view},
        }
    )


WIDE = {
    f"{name}_{operator}_{window}": {operator: operator == "count" or "x", "window": window, **condition}
    for name, condition in (("x", {}), ("big", {"where": "x > 100"}))
    for operator in ("count", "sum", "mean", "min", "max")
    for window in ("1h", "24h", "7d")
}


@sizes("events", 60_000, soak=1_000_000)
@pytest.mark.parametrize("features", [WIDE, {"f": WIDE["x_sum_7d"]}], ids=["thirty", "one"])
def test_parquet_of_skewed_keys_is_that_of_the_earlier_release(servers, released, features, events):
    draw, users = Random(1), range(events // 50)
    times = sorted(1_735_689_600_000_000 + draw.randrange(90 * 86_400_000_000) for _ in range(events))
    keys = [f"k{user}" for user in draw.choices(users, [1 / (user + 10) for user in users], k=events)]
    amounts = [int(draw.lognormvariate(4, 1)) for _ in keys]
    times = pa.array(times, pa.timestamp("us", "UTC"))
    pq.write_table(pa.table({"k": keys, "ts": times, "x": amounts}), log := servers.path("events.parquet"))
    pq.write_table(pa.table({"k": [None, *keys[3::3]], "as_of": times[::3]}), spine := servers.path("spine.parquet"))
    command = ["training-set", servers.write("d.yaml", definitions_of(features)), "--known=as-happened"]

    def table(program, threads):
        output = servers.path("set.parquet")
        run(program, *command, "--events", log, "--spine", spine, "--output", output, threads)
        return pq.read_table(output)

    expected = table(released, THREADS[0])
    assert all(table(PROGRAM, threads).equals(expected) for threads in THREADS)
