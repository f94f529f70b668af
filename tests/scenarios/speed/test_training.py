"""Training sets of each operator on busy and on quiet keys, beside those of an earlier release."""

from datetime import timedelta
from operator import itemgetter
from random import Random

import pyarrow.parquet as pq
import pytest

from forms import sizes
from operator_workload import BUSY_KEYS, FEATURES, QUIET_KEYS, OperatorWorkload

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
