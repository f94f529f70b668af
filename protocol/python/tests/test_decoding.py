"""Compares the decoding of random replies by column with one that converts each value on its own."""

import pickle
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from random import Random
from typing import Any

import pytest

import featuregrid as fg
from featuregrid._batch import Batch
from featuregrid._catalog import Selection, View
from featuregrid._decoding import decode
from featuregrid._schema import ResultType
from featuregrid._wire import GET_FEATURES

NO_VALUE = 8
FLAGS = {1: "rounded", 2: "inexact_input", 4: "partial_coverage"}
EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
# Each type, with the fields in which a node can send it.
TYPES = {
    "int": (ResultType("int"), ["ints", "mixed"]),
    "decimal": (ResultType("decimal", scale=2), ["decimals", "ints", "mixed"]),
    "float": (ResultType("float"), ["floats", "decimals", "ints", "mixed"]),
    "bool": (ResultType("bool"), ["bools", "mixed"]),
    "text": (ResultType("text"), ["texts", "mixed"]),
    "timestamp": (ResultType("timestamp"), ["ints"]),
    "vector": (ResultType("float", "list", dimension=2), ["vectors"]),
    "list": (ResultType("decimal", "list", scale=2), ["mixed"]),
    "counts": (ResultType("int", "counts"), ["mixed"]),
}


def empty_batch(size: int, exact: bool = False) -> Batch:
    view = View("view", {}, [], {}, {name: result for name, (result, _) in TYPES.items()})
    return Batch(Selection((view, name) for name in TYPES), size, {}, 0, exact)


def draw_value(random: Random, name: str, field: str, exact: bool) -> tuple[Any, Any]:
    """A value as the node sends it, and as the caller gets it."""
    whole = random.getrandbits(random.choice([1, 8, 55, 63])) * random.choice([1, -1])
    decimal = Decimal(whole).scaleb(0 if field == "ints" else -2)
    number = decimal if exact and name != "float" else float(decimal)
    match name, field:
        case "timestamp", _:
            return whole % 2**55, EPOCH + timedelta(microseconds=whole % 2**55)
        case "vector", _:
            return [whole % 100 / 4, 0.5], [whole % 100 / 4, 0.5]
        case "list", _:
            return {"list": {"values": [{"decimal": str(decimal)}, {}]}}, [number, None]
        case "counts", _:
            other = {"__other__": 1} if whole % 2 else {}
            return {"counts": {"values": [{"int": whole}], "counts": [3], "other": whole % 2}}, {str(whole): 3} | other
        case "decimal" | "float", "ints" | "decimals":
            return whole, number
        case "decimal", _:
            return {"decimal": str(decimal)}, number
    value = {"int": whole, "float": whole / 7, "bool": whole > 0, "text": f"é{whole}"}[name]
    return {name: value} if field == "mixed" else value, value


def draw_reply(random: Random, rows: int, exact: bool) -> tuple[Any, list[dict[str, Any]]]:
    """A reply, and for each row the value, status and flags of each feature."""
    # With few choices, columns have the same statuses, the same flags, or both.
    all_statuses = [random.choices(range(1, len(fg.Status) + 1), k=size) for size in (1, rows, rows)]
    all_flags = [[0], *(random.choices(range(16), k=size) for size in (1, rows, rows))]
    reply = GET_FEATURES.response(features=[{"view": "view", "feature": "not_selected"}])
    expected: list[dict[str, Any]] = [{} for _ in range(rows)]
    for name in random.sample(list(TYPES), len(TYPES)):
        field, statuses, flags = random.choice(TYPES[name][1]), random.choice(all_statuses), random.choice(all_flags)
        sent, values = zip(*(draw_value(random, name, field, exact) for _ in range(rows)), strict=True)
        content: dict[str, Any] = {field: {"values": sent}}
        if all(bits & NO_VALUE for bits in flags) and random.random() < 0.5:
            content = {}
        elif field == "decimals":
            content = {field: {"unscaled": sent, "scale": 2}}
        elif field == "vectors":
            content = {field: {"values": sum(sent, []), "dimension": 2}}
        reply.features.add(view="view", feature=name, statuses=statuses, flags=flags, **content)
        for row, value in enumerate(values):
            status, bits = list(fg.Status)[statuses[row % len(statuses)] - 1], flags[row % len(flags)]
            expected[row][name] = (None if bits & NO_VALUE else value, status, [FLAGS[b] for b in FLAGS if bits & b])
    return reply, expected


@pytest.mark.parametrize("exact", [False, True])
@pytest.mark.parametrize("parts", [[1], [5], [4, 4, 1]])
def test_columns_equal_their_single_values(parts: list[int], exact: bool) -> None:
    for seed in range(100):
        random = Random(seed)
        drawn = [draw_reply(random, size, exact) for size in parts]
        expected = [[row[name] for name in TYPES] for _, part in drawn for row in part]
        rows = fg.Rows(decode(empty_batch(sum(parts), exact), [(reply, len(part)) for reply, part in drawn]))
        for statuses in rows.status.values():
            statuses.clear()
        for result in (rows, pickle.loads(pickle.dumps(rows))):
            found = [[(row[name], row.status[name], row.flags[name]) for name in row] for row in result]
            # Unlike equality, the text tells 1 from 1.0 and True.
            assert repr(found) == repr(expected), f"seed {seed}"
            assert result.to_dicts() == list(map(dict, result))
            assert result.flags == {name: [row.flags[name] for row in result] for name in TYPES}


@pytest.mark.parametrize(
    ("change", "found"),
    [
        ({"statuses": [99]}, "the unknown status 99"),
        ({"statuses": [1, 1, 1]}, "3 items for 2 rows"),
        ({"flags": []}, "0 items for 2 rows"),
        ({"ints": {"values": [1]}}, "1 values of `int` for 2 rows"),
        ({"ints": None}, "an unknown type of `int`"),
        ({"feature": "other"}, "no values of `int`"),
    ],
)
def test_unexpected_column_is_refused(change: dict[str, Any], found: str) -> None:
    column = {"view": "view", "feature": "int", "ints": {"values": [1, 2]}, "statuses": [1], "flags": [0]}
    reply = GET_FEATURES.response(features=[column | {"feature": "float"}, column | change])
    with pytest.raises(fg.UnsupportedNode, match=found):
        decode(empty_batch(2), [(reply, 2)])
