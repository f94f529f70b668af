"""Sources with nested rows, headers, zones and wide decimals, whose rules only the program implements."""

from decimal import Decimal
from pathlib import Path
from typing import Any

import pandas as pd
import polars as pl
import pytest
from harness import PATIENCE, serve

import featuregrid as fg

DEFINITIONS = """
project: ledger
entities:
  tenant: { join_keys: [tenant] }
sources:
  batches:
    kafka: { topic: batches }
    format: json
    reading: 2
    explode: items
    fields:
      tenant: { from: headers, path: tenant }
      amount: { path: items.amount, type: "decimal(38, 18)" }
    event_timestamp: { path: at, zone: Asia/Tokyo }
feature_views:
  totals: { entity: tenant, source: batches, features: { total: { sum: amount, window: 1h } } }
"""
EVENT = {"at": "2024-01-01 21:00:00", "items": [{"amount": "123456789012345678.000000000000000001"}, {"amount": "1"}]}
TOTAL = Decimal("123456789012345679.000000000000000001")
ROW: dict[str, Any] = {"tenant": "t", "as_of": "2024-01-01T12:00:01Z"}


def test_read_has_all_digits_of_a_pushed_batch(tmp_path: Path) -> None:
    path = tmp_path / "definitions.yaml"
    path.write_text(DEFINITIONS)
    with serve(path, tmp_path) as address, fg.Client(address, timeout=PATIENCE, decimals="exact") as grid:
        grid.push("batches", EVENT, headers={"tenant": "t"})
        assert grid.get("totals", [ROW], as_of=ROW["as_of"]).to_arrow().to_pylist() == [{"total": TOTAL}]


@pytest.mark.parametrize("frame", [pd.DataFrame, pl.DataFrame])
def test_nested_frame_has_the_values_of_its_payloads(frame: Any) -> None:
    definitions = DEFINITIONS.replace("from: headers, ", "")
    events = frame([EVENT | {"tenant": "t"}])
    assert fg.evaluate(definitions, events, [ROW], decimals="exact")[0]["total"] == TOTAL
    assert fg.evaluate(definitions, events, [ROW])[0]["total"] == float(TOTAL)


def test_flat_frame_may_have_times_in_seconds() -> None:
    definitions = DEFINITIONS.replace(", zone: Asia/Tokyo", "")
    events = pd.DataFrame({"tenant": "t", "amount": [1, 2], "at": 1704110400})
    assert fg.evaluate(definitions, events, [ROW])[0]["total"] == 3
