"""Training sets from Parquet to Parquet, beside engines that run in this process."""

import json
import math
from functools import partial
from importlib import import_module

import pyarrow.parquet as pq
from engines.measuring import medians, result, timed

from operator_workload import BUSY_KEYS, QUIET_KEYS, OperatorWorkload
from servers import Servers

# The peers compute means and deviations with running sums of doubles.
ROUNDING = {"rel_tol": 1e-9, "abs_tol": 1e-6}
# The errors that docs/reference/decay.md and docs/reference/aggregates.md state. Quiet keys have exact percentiles.
DECAY = {"rel_tol": 8e-7, "abs_tol": 1e-9}
BUCKETS = {"rel_tol": 1 / 8}


def tolerance(feature, keys):
    if feature == "percentile" and keys == BUSY_KEYS:
        return BUCKETS
    return {"stddev": ROUNDING, "last_20_mean": ROUNDING, "decayed_sum": DECAY}.get(feature)


def plain(value):
    """The engines differ in whether an empty window is null or 0, and a histogram JSON, a map or a struct."""
    if isinstance(value, str):
        value = json.loads(value)
    if isinstance(value, dict | list):
        value = {kind: count for kind, count in dict(value).items() if count}
    return value or 0


def rows(path):
    table = pq.read_table(path).sort_by([("k", "ascending"), ("as_of", "ascending")])
    places = zip(table["k"].to_pylist(), table["as_of"].cast("int64").to_pylist(), strict=True)
    return list(zip(places, map(plain, table["f"].to_pylist()), strict=True))


def differences(own, other, tolerance):
    if [place for place, _ in own] != [place for place, _ in other]:
        return ["the rows are not the same"]
    return [
        f"{place}: {value} and {expected}"
        for (place, value), (_, expected) in zip(own, other, strict=True)
        if not (math.isclose(value, expected, **tolerance) if tolerance else value == expected)
    ]


def compare(peers, features, days, runs):
    """Yields a result for each number of keys and each feature, beginning with the sum."""
    engines = {name: import_module(f"engines.with_{name}") for name in peers}
    with Servers() as servers:
        outputs = {name: servers.path(f"{name}.parquet") for name in peers}
        for keys in (BUSY_KEYS, QUIET_KEYS):
            workload = OperatorWorkload(servers.path("workload"), keys, days)
            own_seconds = {}
            for feature in dict.fromkeys(["sum", *features]):
                own = partial(timed, workload.training_set, feature, "--known=as-happened")
                others = {
                    name: partial(timed, engine.training_set, feature, workload.events, workload.spine, outputs[name])
                    for name, engine in engines.items()
                }
                seconds = medians(runs, {"featuregrid": own} | others)
                own_seconds[feature] = seconds["featuregrid"][0]
                values = rows(workload.output)
                found = {name: differences(values, rows(outputs[name]), tolerance(feature, keys)) for name in peers}
                line = result({"keys": keys, "feature": feature}, seconds, found)
                line["ratio_to"]["sum"] = round(own_seconds[feature] / own_seconds["sum"], 2)
                yield line
