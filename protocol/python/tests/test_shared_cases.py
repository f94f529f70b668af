"""The cases that all clients pass. protocol/cases/README.md has their format."""

import json
import math
from array import array
from base64 import b64decode
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy
import pytest
from grpc import StatusCode
from harness import PATIENCE
from scripted_node import ScriptedNode

import featuregrid as fg
from featuregrid._wire import DESCRIBE, GET_FEATURES, PUSH


def load(name: str) -> list[Any]:
    return list(map(json.loads, (Path(__file__).parents[2] / f"cases/{name}.jsonl").read_text().splitlines()))


def cases(name: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("case", load(name), ids=lambda case: case["name"])


@pytest.fixture
def node() -> Iterator[ScriptedNode]:
    node, reply = ScriptedNode(), DESCRIBE.response.FromString(b64decode(load("describe")[0]["reply"]))
    node.description, node.control_index = reply.description, reply.control_index
    yield node
    node.server.stop(None)


def python_value(value: Any, decimals: str) -> Any:
    match value:
        case None:
            return None
        case {"int": digits}:
            return int(digits)
        case {"decimal": digits}:
            return Decimal(digits) if decimals == "exact" else float(digits)
        case {"timestamp": micros}:
            return datetime.fromtimestamp(0, timezone.utc) + timedelta(microseconds=int(micros))
        case {"list": items}:
            return [python_value(item, decimals) for item in items]
        case {"vector": numbers}:
            return array("f", numbers).tolist()
        case {"counts": counts, "other": other}:
            return {category(it["value"]): it["count"] for it in counts} | ({"__other__": other} if other else {})
    (content,) = value.values()
    return content


def category(value: Any) -> str:
    (content,) = value.values()
    return content if isinstance(content, str) else json.dumps(content)


def with_types(value: Any) -> Any:
    """Python takes 1, 1.0 and True as equal, and ignores the order of a dict."""
    if isinstance(value, dict):
        return dict, list(value.items())
    return list(map(with_types, value)) if isinstance(value, list) else (type(value), value)


def check_rows(rows: list[fg.Row], batch: Any, decimals: str) -> None:
    assert len(rows) == batch["entities"]
    for entity, row in enumerate(rows):
        for name, feature in zip(row, batch["features"], strict=True):
            cell = feature["cells"][entity]
            assert name in (feature["name"].replace(":", "__"), feature["name"].split(":")[1])
            assert (name, row.status[name], row.flags[name]) == (name, cell["status"], cell["flags"])
            assert with_types(row[name]) == with_types(python_value(cell["value"], decimals)), name


def matrix_columns(cells: list[Any]) -> list[list[float]] | None:
    """None unless the cells show that the feature has numbers, bools or vectors."""
    if not any({"int", "decimal", "float", "bool", "vector"} & set(cell["value"] or ()) for cell in cells):
        return None
    values = [cell.get("double", python_value(cell["value"], "float")) for cell in cells]
    width = max(map(numpy.size, values))
    return [numpy.full(width, math.nan if value is None else value, "float64").tolist() for value in values]


def deprecations(recorded: pytest.WarningsRecorder) -> list[str]:
    return [str(it.message) for it in recorded if it.category is fg.DeprecatedWarning]


@cases("reads")
@pytest.mark.parametrize("decimals", ["exact", "float"])
def test_read(node: ScriptedNode, case: Any, decimals: Any, recwarn: pytest.WarningsRecorder) -> None:
    node.replies = [GET_FEATURES.response.FromString(b64decode(reply)) for reply in case["replies"]]
    columns: list[Any] = [matrix_columns(feature["cells"]) for feature in case["expected"]["features"]]
    with fg.Client(node.address, timeout=PATIENCE, decimals=decimals) as client:
        for _ in case["replies"]:
            entities = case["keys"] or [{}]
            rows: Any = client.get(case.get("features", ()), entities, service=case.get("service"), full_names=True)
            check_rows(list(rows), case["expected"], decimals)
            if all(columns):
                numpy.testing.assert_array_equal(rows.to_numpy(), numpy.hstack(columns))
                assert rows.flag_matrix().shape == rows.to_numpy().shape
    assert deprecations(recwarn) == case["expected"]["deprecations"]


@cases("pushes")
def test_push(node: ScriptedNode, case: Any, recwarn: pytest.WarningsRecorder) -> None:
    node.replies, expected = [PUSH.response.FromString(b64decode(case["reply"]))], case["expected"]
    with fg.Client(node.address, timeout=PATIENCE, decimals="exact") as client:
        done = client.push(case["source"], b"{}", features=case["views"])
    check_rows([done.before], expected["before"], "exact")
    check_rows([done.after], expected["after"], "exact")
    assert done.token == {int(partition): offset for partition, offset in expected["token"].items()}
    assert (done.late, done.warning) == (expected["late"], expected["warning"])
    assert sorted(deprecations(recwarn)) == sorted({*expected["deprecations"], *expected["after"]["deprecations"]})


@cases("errors")
def test_error(node: ScriptedNode, case: Any) -> None:
    node.code = next(code for code in StatusCode if code.value[0] == case["code"])
    node.details, node.trailers = case["message"], tuple(case["trailers"].items())
    with fg.Client(node.address, timeout=PATIENCE) as client:
        with pytest.raises(fg.Error) as read:
            client.get("shop")
        with pytest.raises(fg.Error) as push:
            client.push("purchases", b"{}")
    kind = fg.Error if case["kind"] == "internal" else getattr(fg, case["kind"].title().replace("_", ""))
    for error in (read.value, push.value):
        assert (type(error), getattr(error, "retry_after", None)) == (kind, case.get("retry_after"))
        assert case["message"] in str(error)
    assert (read.value.outcome, push.value.outcome or "not_appended") == (None, case["outcome"])
