"""Derived sources: their events are given to the parent, and their lookups need further inputs."""

from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pandas as pd
import pytest
from harness import PATIENCE, serve

import featuregrid as fg
from featuregrid.testing import Fake

DEFINITIONS = Path(__file__).with_name("derived.yaml")
NOON = datetime(2026, 1, 1, 12, tzinfo=timezone.utc)
TIMES = [NOON + timedelta(minutes=minutes) for minutes in range(4)]
# Because of the missing one, pandas has the keys of the merchants as floats.
PAYMENTS = pd.DataFrame({"user_id": "u1", "merchant_id": [7, 7, 8, None], "amount": [20, 1, 300, 4000], "ts": TIMES})
MERCHANTS = pd.DataFrame({"merchant_id": [7, 8], "category": ["food", "toys"]})
SPINE = [{"user_id": "u1", "as_of": NOON + timedelta(hours=1)}]
REFUSAL = "`compared` is derived from `payments`.*use `payments`"


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    store = tmp_path_factory.mktemp("store")
    with serve(DEFINITIONS, tmp_path_factory.mktemp("node"), f"--store={store.as_uri()}") as address:
        yield address


def test_one_frame_suffices_if_only_the_parent_is_looked_up() -> None:
    assert fg.evaluate(DEFINITIONS, PAYMENTS, SPINE, features="habits")[0]["above"] == 2


def test_looked_up_table_is_a_further_input() -> None:
    assert fg.evaluate(DEFINITIONS, {"payments": PAYMENTS, "merchants": MERCHANTS}, SPINE)[0]["food"] == 21
    with pytest.raises(fg.InvalidRequest, match="need the sources merchants, payments"):
        fg.evaluate(DEFINITIONS, PAYMENTS, SPINE, features="meals")
    with pytest.raises(fg.InvalidRequest, match="lacks the source `merchants`"):
        fg.evaluate(DEFINITIONS, {"payments": PAYMENTS}, SPINE, features="meals")


def test_events_for_a_derived_source_are_refused(grid: fg.Client) -> None:
    with pytest.raises(fg.InvalidRequest, match=REFUSAL):
        fg.evaluate(DEFINITIONS, {"compared": PAYMENTS}, SPINE)
    for client in (grid, Fake(DEFINITIONS)):
        with pytest.raises(fg.InvalidRequest, match=REFUSAL):
            client.push("compared", {"user_id": "u1"})
        with pytest.raises(fg.InvalidRequest, match=REFUSAL):
            client.push_many("compared", PAYMENTS)
        with pytest.raises(fg.InvalidRequest, match=REFUSAL):
            client.import_events("compared", PAYMENTS, until=NOON)


def test_description_has_the_parent_and_the_lookups(grid: fg.Client) -> None:
    assert grid.describe().derived_sources == {
        "compared": fg.DerivedSource("payments", {"before": "spend"}),
        "placed": fg.DerivedSource("payments", {"merchant": "merchants"}),
    }


def test_refill_lets_a_lookup_see_an_event_that_came_after_it(grid: fg.Client) -> None:
    event = {"user_id": "u1", "amount": 20, "ts": (now := datetime.now(timezone.utc))}
    assert grid.push("payments", event, features="habits").after["above"] == 0
    pushed = grid.push("payments", event | {"amount": 1, "ts": now - timedelta(seconds=1)})
    assert grid.get("habits", event, at_least=pushed.token)["above"] == 0

    with pytest.raises(fg.InvalidRequest, match="`refill` needs a backfill"):
        grid.apply(DEFINITIONS, refill="compared", from_now=True)
    assert grid.plan(DEFINITIONS, refill="compared")["changes"]
    grid.apply(DEFINITIONS, refill=["compared"], timeout=PATIENCE)
    assert grid.get("habits", event)["above"] == 1
