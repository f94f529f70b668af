"""Training sets from the event history of a real node, which writes it only on request."""

import json
import subprocess
from collections.abc import Iterator
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
import pytest
from harness import DEFINITIONS, PATIENCE, PROGRAM, command, payment, serve

import featuregrid as fg


@pytest.fixture
def store(tmp_path: Path) -> Path:
    (tmp_path / "store").mkdir()
    return tmp_path / "store"


@pytest.fixture
def address(store: Path) -> Iterator[str]:
    with serve(DEFINITIONS, store.parent, f"--store={store.as_uri()}", "--history-every=1h") as address:
        yield address


def run_command(store: Path, spine: list[Any], *flags: str) -> tuple[int, Any, list[Any]]:
    """The exit code, the report and the features of `featuregrid training-set`."""
    store.with_name("spine.jsonl").write_text("\n".join(map(json.dumps, spine)))
    output = store.with_name("output.jsonl")
    output.write_text("")
    arguments = [f"--events={store.as_uri()}", "--spine=spine.jsonl", f"--output={output}", "--report=json", *flags]
    done = subprocess.run([PROGRAM, "training-set", DEFINITIONS, *arguments], cwd=store.parent, stdout=subprocess.PIPE)
    rows = [json.loads(line)["features"] for line in output.read_text().splitlines()]
    return done.returncode, json.loads(done.stdout), rows


def test_served_rows_are_refused_until_the_history_reproduces_them(grid: fg.Client, store: Path) -> None:
    features = ["fraud_v1", "user_logins"]
    # All events have one time, so only the tokens distinguish the rows.
    event = payment()
    served = []
    for number in range(3):
        grid.push("payments", event | {"id": number})
        grid.push("logins", {"user": {"id": event["user_id"]}, "ts": event["ts"]})
        served.append(grid.get(features, event))
    spine = json.loads(json.dumps([row.spine()[0] for row in served]))
    with pytest.raises(fg.IncompleteHistory, match="wait=") as refused:
        fg.training_set(DEFINITIONS, store.as_uri(), spine, features=features, wait=0.1)
    assert (refused.value.rows, refused.value.complete_until) == (3, None)

    trained = fg.training_set(grid, store.as_uri(), spine, features=features, wait=PATIENCE)
    assert [row["count_1h"] for row in trained] == [1, 2, 3]
    assert [{name: row[name] for name in served[0]} for row in trained] == served
    # Histories of format level 1 have only files.
    (store / "ends/history").unlink()
    assert fg.training_set(grid, store.as_uri(), spine, features=features) == trained
    records = pq.read_table(store / "history/source=payments")
    trained = fg.training_set(DEFINITIONS, records, spine, features="merchant_sales")
    assert [row["sales_1h"] for row in trained] == [1, 2, 3]


def test_time_of_completeness_advances_without_events(grid: fg.Client, store: Path) -> None:
    event = payment()
    grid.push("payments", event)
    grid._write_history(PATIENCE)
    now = datetime.now(timezone.utc)
    spine: list[dict[str, Any]] = [{"user_id": event["user_id"], "as_of": now, "amount": None}]
    with pytest.raises(fg.IncompleteHistory) as refused:
        fg.training_set(grid, store.as_uri(), spine)
    assert refused.value.complete_until and event["ts"] < refused.value.complete_until < now
    with pytest.warns(fg.DataWarning, match="may lack events"):
        fg.training_set(grid, store.as_uri(), spine, features="user_spend", incomplete="allow")
    assert fg.training_set(grid, store.as_uri(), spine, features="user_spend", wait=PATIENCE)[0]["spend_1h"] == 12.5


def test_command_refuses_tokens_and_counts_times(grid: fg.Client, address: str, store: Path) -> None:
    def push_and_get(view: str, *keys: str) -> Any:
        grid.push("payments", payment(user_id="u", merchant_id="m"))
        return json.loads(command("get", view, *keys, "--address", address, "-o", "json"))["tokens"]

    # The views of the row are read at different offsets.
    covered = push_and_get("merchant_sales", "merchant_id=m") | push_and_get(
        "pair_visits", "user_id=u", "merchant_id=m"
    )
    grid._write_history(PATIENCE)
    newer = push_and_get("merchant_sales", "merchant_id=m")
    row = {"user_id": "u", "merchant_id": "m", "as_of": datetime.now(timezone.utc).isoformat()}
    spine = [row | {"tokens": tokens} for tokens in (covered, newer)]
    code, report, rows = run_command(store, spine)
    assert (code, report["error"]["code"], report["error"]["rows"], rows) == (1, "incomplete_history", 1, [])
    code, report, rows = run_command(store, spine, "--incomplete=allow")
    assert (code, rows[0]["sales_1h"], rows[0]["visits"], rows[1]["sales_1h"]) == (0, 1, 2, 2)
    # Here, `tokens` is a label.
    code, report, rows = run_command(store, [row | {"tokens": 512}])
    assert (code, report["incomplete_rows"]) == (0, 1)


def test_client_stands_for_the_definitions_of_most_rows(grid: fg.Client, address: str, store: Path) -> None:
    event = payment()
    grid.push("payments", event)
    spine = grid.get("pair_visits", [event, event]).spine()
    changed = store.with_name("changed.yaml")
    changed.write_text(DEFINITIONS.read_text().replace("visits: { count: true", "paid: { sum: amount"))
    command("apply", changed, "--address", address)
    spine += grid.get("pair_visits", event).spine()
    with pytest.warns(fg.DataWarning, match="1 rows were served under other definitions"):
        trained = fg.training_set(grid, store.as_uri(), spine, features="pair_visits", wait=PATIENCE)
    assert [row["visits"] for row in trained] == [1, 1, 1]
