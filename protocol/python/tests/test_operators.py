"""Every operator and window form: reads equal the command line, and training sets equal reads."""

import json
import re
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from harness import PATIENCE, command, serve

import featuregrid as fg
from featuregrid._values import Decimals

AS_OF = datetime(2024, 1, 1, 12, 30, tzinfo=timezone.utc)
# Dividing the digits of the first amount as doubles misses the nearest double, and the sum exceeds 64 bits.
AMOUNTS = ["90071992547409.93", "0.10", "7.00", "90000000000000000.01", "90000000000000000.01"]
EVENTS = [
    {"key": "known", "d": Decimal(amount), "i": at, "t": f"é{at % 2}", "on": at > 1, "ts": AS_OF - timedelta(0, 9 - at)}
    for at, amount in enumerate(AMOUNTS)
]
TYPES = {"d": "decimal(2)", "i": "int", "t": "text", "on": "bool"}
INPUTS: dict[str, list[Any]] = {"events": [True], "number": ["d", "i"], "text": ["t"], "boolean": ["on"]}
PARAMETERS = {"n": 3, "k": 2, "p": 90, "by": "i", "sigmas": 1, "baseline": "1h"}
WINDOWS = [
    *("60m", "lifetime", "tumbling 1h", "tumbling 1h last", "hopping 1h every 5m", "series 2h count 2"),
    *("calendar day Asia/Tokyo", "calendar day last", "session 30m within 2h", "last 10 within 30d"),
    *({"rolling": "5m"}, {"tumbling": "3h", "which": "last"}, {"series": "4h", "count": 2}, {"last": 3}),
]


def operator_features() -> Iterator[tuple[str, dict[str, Any]]]:
    table = command("ops").split("## Operators")[1].split("\n## ")[0]
    rows = [(re.findall(r"\w+", names), inputs) for names, inputs in re.findall(r"(?m)^\| (`.*?) \| (.*?) \|", table)]
    assert len(rows) >= 38
    for (operator, *parameters), inputs in rows:
        options = {name: PARAMETERS[name] for name in parameters}
        options["half_life" if operator.startswith("decayed") else "window"] = "1h"
        for field in (field for kind, fields in INPUTS.items() if kind in inputs for field in fields):
            yield f"{operator}_of_{field}", {operator: field, **options}


@pytest.fixture(scope="module")
def definitions(tmp_path_factory: pytest.TempPathFactory) -> Path:
    fields = {"key": "key"} | {name: {"path": name, "type": kind} for name, kind in TYPES.items()}
    features = dict(operator_features())
    features["n"] = {"count": True, "windows": WINDOWS}
    features["series"] = {"count": True, "window": "series 1h count 2"}
    features["last_of_expression"] = {"last": "i > 1", "window": "1h"}
    derived = {"whole": "sum_of_i + 1", "scaled": "sum_of_i * 0.5", "quotient": "sum_of_i / 3"}
    document = {
        "project": "operators",
        "entities": {"e": {"join_keys": ["key"]}},
        "sources": {"s": {"kafka": {"topic": "s"}, "format": "json", "fields": fields, "event_timestamp": "ts"}},
        "feature_views": {"v": {"entity": "e", "source": "s", "features": features, "derived": derived}},
    }
    path = tmp_path_factory.mktemp("operators") / "definitions.yaml"
    path.write_text(json.dumps(document))
    return path


@pytest.fixture(scope="module")
def address(definitions: Path) -> Iterator[str]:
    with serve(definitions, definitions.parent) as address, fg.Client(address, timeout=PATIENCE) as client:
        for event in EVENTS:
            client.push("s", event)
        yield address


def like(printed: Any, value: Any) -> Any:
    """A printed number in the type of `value`. JSON does not distinguish 7 from the decimal 7.00."""
    if isinstance(printed, list):
        return [like(*pair) for pair in zip(printed, value, strict=True)]
    return float(printed) if isinstance(value, float) else printed


@pytest.mark.parametrize("key", ["known", "unknown"])
def test_read_equals_the_command_line(address: str, key: str) -> None:
    output = command("get", "v", f"key={key}", "--as-of", AS_OF.isoformat(), "--address", address, "-o", "json")
    printed = json.loads(output, parse_float=Decimal)
    row = fg.Client(address, timeout=PATIENCE).get("v", {"key": key}, as_of=AS_OF)
    assert (row.status, row.flags) == (printed["status"], printed["flags"])
    assert key == "unknown" or printed["features"]["sum_of_d"] == sum(map(Decimal, AMOUNTS))
    for name, value in row.items():
        expected = like(printed["features"][name], value)
        assert (value, type(value)) == (expected, type(expected)), name


def test_types_without_values_equal_those_of_the_program(address: str, definitions: Path, tmp_path: Path) -> None:
    rows = tmp_path / "rows.jsonl"
    rows.write_text(json.dumps({"key": "a", "as_of": AS_OF.isoformat(), "ts": AS_OF.isoformat()}))
    output = tmp_path / "output.parquet"
    command("training-set", definitions, "--events", rows, "--spine", rows, "--known=as-happened", "-o", output)
    schema = pq.read_schema(output)
    for field in fg.Client(address, timeout=PATIENCE, decimals="exact").get("v", [{"key": "a"}]).to_arrow().schema:
        assert schema.field(field.name).type == (pa.string() if pa.types.is_nested(field.type) else field.type)


@pytest.mark.parametrize("decimals", ["float", "exact"])
def test_evaluate_equals_reads(address: str, definitions: Path, decimals: Decimals) -> None:
    client = fg.Client(address, timeout=PATIENCE, decimals=decimals)
    spine = pd.DataFrame({"key": ["known", "unknown"], "as_of": AS_OF})
    rows = client.get("v", spine, as_of=AS_OF)
    total = sum(map(Decimal, AMOUNTS))
    assert rows[0]["sum_of_d"] == (total if decimals == "exact" else float(total))
    names = list(rows[0])
    frame = fg.evaluate(definitions, EVENTS, spine, decimals=decimals)
    pd.testing.assert_frame_equal(frame[names], rows.to_pandas(), check_exact=True)
    assert fg.evaluate(definitions, EVENTS, pa.table(spine), decimals=decimals).select(names) == rows.to_arrow()
    for without_values in (client.get("v", spine[1:]), client.get("v", [])):
        assert without_values.to_pandas().dtypes.equals(rows.to_pandas().dtypes)
        assert without_values.to_polars().schema == rows.to_polars().schema
    with pytest.raises(fg.InvalidRequest, match="`first_of_t` is not a number"):
        rows.to_numpy()


def test_matrix_has_the_bits_of_the_values_and_is_made_without_them(address: str) -> None:
    client, keys = fg.Client(address, timeout=PATIENCE), [{"key": "unknown"}, {"key": "known"}]
    known = client.get("v", keys[1], as_of=AS_OF)
    numbers = [name for name, value in known.items() if isinstance(value, int | float)][::-1]
    short = [name for name in numbers if not name.endswith("_of_d")]
    for names in (short, ["first_of_d"], numbers):
        rows = client.get([f"v:{name}" for name in names], keys, as_of=AS_OF)
        matrix = rows.to_numpy()
        assert ("columns" not in vars(rows._batch)) == (names is short)
        assert pd.isna(matrix[0]).all() and matrix[1].tolist() == [float(known[name]) for name in names]
