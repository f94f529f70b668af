"""What a new user does in a notebook works without settings, and without a warning that needs no action."""

import pickle
from collections.abc import Iterable
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from harness import PATIENCE, wait_until

import featuregrid as fg

pytestmark = pytest.mark.filterwarnings("error::featuregrid.DataWarning")

PAYMENTS = """version: 2
project: shop
entities: { user: { join_keys: [user] }, shop: { join_keys: [shop] } }
sources:
  payments: { fields: { user: user }, event_timestamp: ts }
feature_views:
  paid: { entity: user, source: payments, features: { n: { count: true, window: lifetime } } }
"""
SHOPS = """tables:
  shops:
    entity: shop
    files: { connection: exports, path: shops.csv }
    fields: { shop: shop, kind: { path: kind, type: text } }
"""
ROWS = pd.DataFrame({"shop": ["s1", "s2"], "kind": ["food", "fuel"]})
START = datetime(2024, 1, 1, tzinfo=timezone.utc)


def payments(hours: Iterable[float]) -> pd.DataFrame:
    return pd.DataFrame({"user": "u1", "ts": [START + timedelta(hours=it) for it in hours]})


def test_table_is_given_as_a_frame() -> None:
    with fg.LocalNode(PAYMENTS + SHOPS, tables={"shops": ROWS}, timeout=PATIENCE) as grid:
        assert grid.get("shops", {"shop": "s2"}) == {"kind": "fuel"}


def test_connection_is_given_as_a_folder(tmp_path: Path) -> None:
    (folder := tmp_path / "my exports").mkdir()
    ROWS.to_csv(folder / "shops.csv", index=False)
    with fg.LocalNode(PAYMENTS + SHOPS, connections={"exports": folder}, timeout=PATIENCE) as grid:
        assert grid.get("shops", {"shop": "s1"}) == {"kind": "food"}


def test_missing_file_is_a_warning_and_a_wrong_frame_an_error(tmp_path: Path) -> None:
    with pytest.warns(fg.DataWarning, match="shops"):
        fg.LocalNode(PAYMENTS + SHOPS, connections={"exports": tmp_path}, timeout=2).close()
    with pytest.raises(fg.Error, match="kind"):
        fg.LocalNode(PAYMENTS + SHOPS, tables={"shops": ROWS[["shop"]]})


def test_missing_connection_is_named_by_the_start_and_by_a_read() -> None:
    with pytest.warns(fg.DataWarning, match="connection `exports`"):
        grid = fg.LocalNode(PAYMENTS + SHOPS, timeout=3)

    def refusal() -> str:
        with pytest.raises(fg.Error) as raised:
            grid.get("shops", {"shop": "s1"})
        return str(raised.value)

    # A loader that starts again has no reason until its first attempt.
    with grid:
        wait_until(lambda: "no connection `exports`" in refusal())


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"tables": {"shop": ROWS}}, "did you mean `shops`"),
        ({"tables": {"shops": ROWS}, "connections": {"exports": "."}}, "leave out one"),
    ],
)
def test_frame_that_has_no_place_is_refused(options: dict[str, Any], words: str) -> None:
    with pytest.raises(fg.InvalidRequest, match=words):
        fg.LocalNode(PAYMENTS + SHOPS, **options)


def test_import_into_an_empty_topic_ends_with_its_events() -> None:
    with fg.LocalNode(PAYMENTS, timeout=PATIENCE) as grid:
        report = grid.import_events("payments", payments(range(3)), complete=True)
        assert (report["imported"], report["last_hour"]["files"]) == (3, 1)
        assert grid.import_events("payments", payments(range(3)), complete=True)["in_force"]

        done = grid.push("payments", {"user": "u1", "ts": START + timedelta(hours=3)})
        assert grid.get("paid", {"user": "u1"}, at_least=done.token) == {"n": 4}


def test_own_reads_of_a_local_node_are_no_reason_to_warn() -> None:
    with fg.LocalNode(PAYMENTS, timeout=PATIENCE) as grid:
        grid.get("paid", {"user": "u1"})
        assert "anonymous" in grid.apply(PAYMENTS.replace("lifetime", "1h"))["warnings"][0]


def test_sparse_events_look_like_no_missing_files() -> None:
    events = payments(week * 168 + at / 10 for week in range(30) for at in range(40))
    spine = pd.DataFrame({"user": ["u1"], "as_of": events.ts.max() + timedelta(days=1)})
    assert fg.evaluate(PAYMENTS, events, spine)["n"].tolist() == [1200]
    with pytest.warns(fg.DataWarning, match="after the last event"):
        fg.evaluate(PAYMENTS, events, spine.assign(as_of=spine.as_of + timedelta(days=30)))
    with fg.LocalNode(PAYMENTS, timeout=PATIENCE) as grid:
        assert grid.import_events("payments", events, complete=True)["imported"] == 1200


def test_mistakes_say_what_to_do() -> None:
    with pytest.raises(fg.InvalidRequest, match="leave out `key`"):
        fg.infer(ROWS, key="shop", table=True)
    with pytest.raises(TypeError, match="one in each process"):
        pickle.dumps(fg.Client("127.0.0.1:1"))


def test_push_many_to_a_table_names_the_cause() -> None:
    with (
        fg.LocalNode(PAYMENTS + SHOPS, tables={"shops": ROWS}, timeout=PATIENCE) as grid,
        pytest.raises(fg.InvalidRequest, match="`shops` is a table"),
    ):
        grid.push_many("shops", ROWS)


def test_import_warns_if_its_files_end_long_before_until() -> None:
    with fg.LocalNode(PAYMENTS, timeout=PATIENCE) as grid, pytest.warns(fg.DataWarning, match="no events between"):
        grid.import_events("payments", payments(range(50)), until=START + timedelta(days=9), complete=True)
