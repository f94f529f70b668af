"""The report of `health`, and an independent computation of its buckets, quantiles and drift. Missing is None."""

import bisect
import collections
import math
import struct

from servers import until

PERCENTS = (1, 5, 25, 50, 75, 95, 99)


def health(node, view):
    """By the name of the feature."""
    [report] = node.json("health", view)
    return {it["feature"]: it for it in report["features"]}


def await_rows(node, view, **rows):
    """Samples arrive in the background, and those of other nodes through the store."""

    def reached():
        found = health(node, view)
        return all(found[name]["rows"] >= count for name, count in rows.items()) and found

    found = until(f"{view} has the rows {rows}", reached)
    assert {name: found[name]["rows"] for name in rows} == rows
    return found


def bucket(number, shift):
    [bits] = struct.unpack("<Q", struct.pack("<d", abs(number)))
    return number and int(math.copysign((bits >> shift) + 1, number))


def present(values):
    return sorted(it for it in values if it is not None)


def shift_of(values):
    distinct = set(present(values))
    return next(shift for shift in range(42, 64) if len({bucket(it, shift) for it in distinct}) <= 256)


def quantile(values, percent):
    numbers = present(values)
    return numbers[-(-len(numbers) * percent // 100) - 1]


def assert_describes(summary, values):
    assert summary["rows"] == len(values)
    assert math.isclose(summary["missing_ratio"], values.count(None) / len(values), abs_tol=1e-9)
    shift = shift_of(values)
    for percent in PERCENTS:
        reported, exact = summary["quantiles"][f"p{percent}"], quantile(values, percent)
        assert abs(bucket(reported, shift) - bucket(exact, shift)) <= 1, (percent, reported, exact)


def psi(served, reference):
    shift = max(shift_of(served), shift_of(reference))
    buckets, edges = [bucket(it, shift) for it in present(reference)], set()
    [(common, count)] = collections.Counter(buckets).most_common(1)
    if count > len(buckets) / 2:
        buckets, edges = [it for it in buckets if it != common], {common - 1, common}
    if buckets:
        edges |= {buckets[0] - 1, *(quantile(buckets, percent) for percent in range(10, 101, 10))}
    upper_edges = sorted(edges)

    def shares(values):
        bins = (it if it is None else bisect.bisect_left(upper_edges, bucket(it, shift)) for it in values)
        counts = collections.Counter(bins)
        return [max(counts[it] / len(values), 0.0001) for it in (*range(len(upper_edges) + 1), None)]

    return sum((a - b) * math.log(a / b) for a, b in zip(shares(served), shares(reference), strict=True))
