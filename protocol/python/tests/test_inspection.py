"""Explanations of values, and the health of served ones."""

import asyncio
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from harness import DEFINITIONS, PATIENCE, command, payment, serve, wait_until

import featuregrid as fg
from featuregrid.testing import Fake

SPEND = "user_spend:spend_1h"


@pytest.fixture
def sampled(tmp_path: Path) -> Iterator[str]:
    with serve(DEFINITIONS, tmp_path, "--health-sample=all") as address:
        yield address


def spend_in(report: dict[str, Any]) -> Any:
    return next(it for it in report["features"] if it["feature"] == "spend_1h")


def test_explanation_has_the_value_its_events_and_its_inputs(grid: fg.Client, address: str, tmp_path: Path) -> None:
    event = payment(user_id="-a=b c")
    user = {"user_id": event["user_id"]}
    pushed = grid.push("payments", event)
    as_of = grid.get(SPEND, user, at_least=pushed.token).as_of
    assert grid.explain(SPEND, user, as_of=event["ts"] - timedelta(seconds=1))["value"] != 12.5
    whole, tile = grid.explain(SPEND, user, events=True, scan="all"), grid.explain(SPEND, user, tile=event["ts"])
    for report in (whole, tile):
        assert (report["value"], report["check"]["verdict"]) == (12.5, "equal")
        assert [(it["partition"], it["offset"]) for it in report["events"]] == [(pushed.partition, pushed.offset)]
    assert grid.explain("user_spend:ratio", user, request={"amount": 25}, as_of=as_of)["value"] == 2
    assert grid.explain("user_spend:ratio", user, request={"amount": None})["value"] is None

    reply = tmp_path / "reply.json"
    reply.write_text(command("get", "user_spend", "user_id=-a=b c", "--address", address, "-o", "json"))
    grid.push("payments", payment(**user), features="user_spend")
    assert grid.explain(SPEND, user, reply=reply)["value"] == 12.5
    reply.write_text(reply.read_text().replace('"spend_1h":12.5', '"spend_1h":13.5'))
    assert grid.explain(SPEND, user, reply=reply)["check"]["verdict"] == "different"


def test_mistakes_raise_the_message_of_the_command(grid: fg.Client) -> None:
    assert grid.explain(SPEND, {"user_id": 7117.0})["status"] == "NOT_FOUND"
    with pytest.raises(fg.ProgramFailed, match="did you mean `spend_1h`"):
        grid.explain("user_spend:spent_1h", {"user_id": "u1"})
    with pytest.raises(fg.ProgramFailed, match="1,000"):
        grid.set_health_reference([{"spend_1h": 1.0}])
    with pytest.raises(fg.InvalidRequest, match="a fake computes nothing"):
        Fake(DEFINITIONS).health()


def test_training_set_is_the_reference_as_a_frame_and_as_a_file(sampled: str, tmp_path: Path) -> None:
    now = datetime.now(timezone.utc)
    events = pd.DataFrame([payment(amount=100 + number, ts=now) for number in range(1000)])
    spine = events[["user_id"]].assign(as_of=now + timedelta(seconds=1))
    training = fg.evaluate(DEFINITIONS, events, spine, features=[SPEND, "user_spend:count_1h"])
    with fg.Client(sampled, timeout=PATIENCE) as grid:
        grid.set_health_reference(training, views="user_spend")
        grid.get(SPEND, spine)
        wait_until(lambda: spend_in(grid.health())["rows"] == 1000)
        served = spend_in(grid.health("user_spend"))
        assert served["has_drifted"] and (served["missing_ratio"], served["reference"]["missing_ratio"]) == (1, 0)

        grid.clear_health_reference()
        assert grid.health()["reference"] is None
        training.to_parquet(file := tmp_path / "training.parquet")
        grid.set_health_reference(file, views=["user_spend"])
        assert spend_in(grid.health())["reference"] == served["reference"]


def test_async_client_has_the_same_methods(sampled: str) -> None:
    async def main() -> None:
        async with fg.AsyncClient(sampled, timeout=PATIENCE) as grid:
            await grid.push("payments", payment(user_id="u1"), features="user_spend")
            assert (await grid.explain(SPEND, {"user_id": "u1"}))["value"] == 12.5
            await grid.set_health_reference([{"spend_1h": 1.0}] * 1000)
            assert (await grid.health("user_spend"))["reference"]["rows"] == 1000
            await grid.clear_health_reference()
            assert (await grid.health())["reference"] is None

    asyncio.run(main())
