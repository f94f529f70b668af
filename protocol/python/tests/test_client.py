"""Reads and pushes against a real node."""

import asyncio
import json
import pickle
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import pandas as pd
import pytest
from harness import DEFINITIONS, PATIENCE, command, metrics, payment, serve

import featuregrid as fg


def test_several_entity_types_and_parts_stay_in_order(grid: fg.Client) -> None:
    event = payment()
    token = json.loads(json.dumps(grid.push("payments", event).token))
    rows = grid.get(["fraud_v1", "pair_visits"], [payment()] * 4096 + [event, event | {"amount": None}], at_least=token)
    assert set(rows[4095].status.values()) == {fg.Status.NOT_FOUND}
    assert rows[4096] == {"spend_1h": 12.5, "ratio": 1.0, "sales_1h": 1, "visits": 1}
    with pytest.raises(fg.MissingValue, match="row 4097, feature `ratio`: the status is NULL_VALUE"):
        rows[-1].require()


def test_push_returns_features_and_duplicate_is_dropped(grid: fg.Client) -> None:
    event = payment()
    for _ in range(2):
        done = grid.push("payments", event, features="fraud_v1", request={"amount": 25})
        assert done.before["spend_1h"] is None
        assert done.after == {"spend_1h": 12.5, "ratio": 2.0, "sales_1h": 1}
    assert grid.get("user_spend", event, as_of=event["ts"], max_staleness=3600)["spend_1h"] is None


def test_tasks_and_threads_share_a_client(grid: fg.Client, address: str) -> None:
    events = [payment(amount=amount) for amount in range(8)]

    async def push_all() -> None:
        async with fg.AsyncClient(address, timeout=PATIENCE, decimals="exact") as client:
            await asyncio.gather(*(client.push("payments", event) for event in events))
            assert repr((await client.get("user_spend", events[3]))["spend_1h"]) == "Decimal('3.00')"

    asyncio.run(push_all())
    with ThreadPoolExecutor() as pool:
        assert list(pool.map(lambda event: grid.get("user_spend", event)["spend_1h"], events)) == list(range(8))


def test_rows_can_be_pickled(grid: fg.Client) -> None:
    rows = grid.get("fraud_v1", [payment()])
    assert pickle.loads(pickle.dumps(rows)).spine() == rows.spine()


def test_whole_numbers_of_any_type_are_one_key(grid: fg.Client) -> None:
    grid.push("payments", payment(user_id=1001.0))
    keys = ["1001", b"1001", 1001, 1001.0, np.int32(1001), np.float32(1001), Decimal("1001.00")]
    frame = grid.get("user_spend", pd.DataFrame({"user_id": keys}, index=list("abcdefg"))).to_pandas()
    assert frame["count_1h"].to_dict() == dict.fromkeys("abcdefg", 1)


@pytest.mark.parametrize("key", [1.5, [1], True, np.True_, b"\xff", 2.0**53, Decimal("inf")])
def test_bad_key_is_refused_with_row_and_column(grid: fg.Client, key: Any) -> None:
    with pytest.raises(fg.InvalidRequest, match="row 1, column `user_id`"):
        grid.get("user_spend", [{"user_id": "a"}, {"user_id": key}])


@pytest.mark.parametrize("key", [None, pd.NA, np.nan])
def test_null_key_is_not_the_empty_text(grid: fg.Client, key: Any) -> None:
    done = grid.push("payments", payment(user_id=""))
    rows = grid.get("user_spend:count_1h", [{"user_id": ""}, {"user_id": key}], at_least=done.token)
    assert rows.status == {"count_1h": ["PRESENT", "NOT_FOUND"]}


def test_unknown_name_is_refused_with_the_nearest(grid: fg.Client) -> None:
    with pytest.raises(fg.NotFound, match="did you mean `fraud_v1`"):
        grid.get("fraud_v2", payment())
    with pytest.raises(fg.NotFound, match="did you mean `spend_1h`"):
        grid.get("user_spend:spend_2h", payment())
    with pytest.raises(fg.InvalidRequest, match="`user_id` is missing.*`userid`"):
        grid.get("user_spend", {"userid": "a"})
    with pytest.raises(fg.InvalidRequest, match="`amuont` is unknown; did you mean `amount`"):
        grid.get("user_spend", {"user_id": "a", "amuont": 1})
    with pytest.raises(fg.InvalidRequest, match="did you mean `amount`"):
        grid.get("user_spend", {"user_id": "a"}, request={"amt": 1})


def test_errors_of_the_node_are_mapped(grid: fg.Client) -> None:
    with pytest.raises(fg.InvalidRequest, match="amount"):
        grid.get("user_spend", payment(amount="much"))
    with pytest.raises(fg.InvalidRequest) as refused:
        grid.push("payments", "not JSON")
    assert refused.value.outcome is None
    with pytest.raises(fg.DeadlineExceeded):
        grid.get("user_logins", payment(), at_least={0: 10**9}, timeout=0.1)


def test_client_follows_changed_definitions(tmp_path: Path) -> None:
    changed = tmp_path / "changed.yaml"
    changed.write_text(DEFINITIONS.read_text().replace("[user_id, merchant_id]", "[merchant_id, user_id]"))
    with serve(DEFINITIONS, tmp_path) as address, fg.Client(address, timeout=PATIENCE) as client:
        event = payment()
        client.push("payments", payment())
        client.get("pair_visits", event)
        command("apply", changed, "--from-now", "--address", address)
        client.push("payments", event)
        assert client.get("pair_visits", event) == {"visits": 1}
        changed.write_text(changed.read_text() + "  fraud_v2: [pair_visits]\n")
        command("apply", changed, "--address", address)
        assert client.get("fraud_v2", event).flags == {"visits": ["partial_coverage"]}


def test_client_works_on_both_sides_of_a_fork(address: str) -> None:
    command = [sys.executable, str(Path(__file__).with_name("forking.py")), address]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stderr
    assert ("install grpcio>=1.80" in done.stderr) == (int(grpc.__version__.split(".")[1]) < 80)


def test_read_of_three_entity_types_is_one_call(tmp_path: Path) -> None:
    with serve(DEFINITIONS, tmp_path) as address, fg.Client(address, timeout=PATIENCE) as client:
        client.get(["fraud_v1", "pair_visits"], payment())
        series = metrics(tmp_path)
    assert series['featuregrid_read_seconds_count{api="grpc",outcome="ok"}'] == 1
    assert series['featuregrid_requests_total{client="python"}'] == 1


def test_push_leaves_out_views_that_do_not_accept_the_event(grid: fg.Client) -> None:
    done = grid.push("payments", payment(merchant_id=None), features="fraud_v1")
    assert (dict(done.after), done.omitted_views) == ({"spend_1h": 12.5, "ratio": 1.0}, ("merchant_sales",))


def test_mutual_tls_needs_a_client_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    create = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    signed = "-CA ca.crt -CAkey ca.key -addext subjectAltName=DNS:featuregrid -addext basicConstraints=CA:FALSE"
    for name, options in (("ca", ""), ("tls", signed)):
        subprocess.run(f"{create} -subj /CN={name} -keyout {name}.key -out {name}.crt {options}".split(), check=True)
    with serve(DEFINITIONS, tmp_path, "--tls-ca=ca.crt", "--tls-certificate=tls.crt", "--tls-key=tls.key") as address:
        with fg.Client(address, ca="ca.crt", certificate="tls.crt", key="tls.key", timeout=PATIENCE) as client:
            assert client.get("merchant_sales", payment()) == {"sales_1h": None}
        with fg.Client(address, ca="ca.crt", timeout=PATIENCE) as client, pytest.raises(fg.Error):
            client.definitions()
