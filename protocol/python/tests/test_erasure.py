"""Erases keys from a node of its own."""

import asyncio
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from harness import DEFINITIONS, PATIENCE, payment, serve, wait_until

import featuregrid as fg

SPEND = "user_spend:spend_1h"


def test_an_erased_user_is_found_nowhere_and_others_stay(tmp_path: Path) -> None:
    with serve(DEFINITIONS, tmp_path, "--garbage-age=5s") as address, fg.Client(address, timeout=PATIENCE) as grid:
        for user in ("7", "007"):
            grid.push("payments", payment(user_id=user), features=SPEND)
        person = {"user_id": "7"}
        assert grid.verify_erasure(person)["found"]

        erased = grid.erase({"user_id": pd.Series([7.0, 7.0])})
        assert erased["keys"] == 1
        assert [grid.get(SPEND, {"user_id": user})["spend_1h"] for user in ("7", "007")] == [None, 12.5]
        wait_until(lambda: grid.erase_status()["complete"])
        assert [it["control_index"] for it in grid.erase_status()["erasures"]] == [erased["control_index"]]
        findings = grid.verify_erasure(person)
        assert (findings["found"], findings["problems"]) == ([], [])


def test_a_dry_run_lists_the_views_and_changes_nothing(address: str) -> None:
    async def run() -> None:
        async with fg.AsyncClient(address, timeout=PATIENCE) as grid:
            planned = await grid.erase({"merchant_id": {"m1", "m2"}}, dry_run=True)
            assert (planned["control_index"], planned["keys"]) == (None, 2)
            assert sorted(planned["views"]) == ["merchant_sales", "pair_visits"]
            assert (await grid.erase_status())["erasures"] == []
            assert (await grid.verify_erasure({"user_id": "never seen"}))["found"] == []

    asyncio.run(run())


@pytest.mark.parametrize("keys", [["u1"], {}, {"user_id": []}, {"user_id": ["u1", None]}, {"user_id": ""}, {"id": 1}])
def test_bad_keys_erase_nothing(grid: fg.Client, keys: Any) -> None:
    with pytest.raises(fg.InvalidRequest):
        grid.erase(keys)
    assert grid.erase_status()["erasures"] == []
