"""Identities and roles, against a node with TLS and access rules. The clients have no certificate."""

import asyncio
import json
import subprocess
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta, timezone
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
from harness import DEFINITIONS, PATIENCE, payment, serve

import featuregrid as fg
from featuregrid.testing import Fake

GRANTS: dict[str, dict[str, Any]] = {
    "reader": {"may": ["read"]},
    "pusher": {"may": ["push"]},
    "definer": {"may": ["define"]},
    "limited": {"may": ["push"], "limits": {"calls": "3/d"}},
}
TOKENS = {name: f"fg1_{name}_{'0' * 64}" for name in GRANTS}
Connect = Callable[..., Any]


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("access")


@pytest.fixture(scope="module")
def connect(folder: Path) -> Iterator[Connect]:
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    leaf = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:featuregrid"
    for name, options in (("ca", ""), ("node", leaf)):
        command = f"{request} {options} -subj /CN={name} -keyout {name}.key -out {name}.crt"
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    rules = {
        "tokens": {name: {"sha256": [sha256(token.encode()).hexdigest()]} for name, token in TOKENS.items()},
        "grants": [{"to": f"token:{name}", **grant} for name, grant in GRANTS.items()],
    }
    (folder / "access.yaml").write_text(json.dumps(rules))
    flags = [f"--access={folder}/access.yaml", f"--store=file://{folder}/store", "--tls-clients=optional"]
    flags += [f"--tls-ca={folder}/ca.crt", f"--tls-certificate={folder}/node.crt", f"--tls-key={folder}/node.key"]
    with serve(DEFINITIONS, folder, *flags) as address:
        yield lambda kind=fg.Client, **settings: kind(address, ca=folder / "ca.crt", timeout=PATIENCE, **settings)


def test_whoami_names_identity_and_roles(connect: Connect, grid: fg.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    assert (
        grid.whoami()
        == Fake(DEFINITIONS).whoami()
        == fg.Identity("anonymous", ["read", "push", "define", "operate", "erase"])
    )
    monkeypatch.setenv("FEATUREGRID_TOKEN", TOKENS["reader"])
    assert connect().whoami() == asyncio.run(connect(fg.AsyncClient).whoami()) == fg.Identity("token:reader", ["read"])


def test_refusals_say_what_is_missing(connect: Connect) -> None:
    for token in (None, TOKENS["reader"][:-1] + "1"):
        with pytest.raises(fg.Unauthenticated, match="needs a valid credential"):
            connect(token=token).get("user_spend", payment())
    with pytest.raises(fg.PermissionDenied, match="token:reader may not call Push; it needs the role.*push") as denied:
        connect(token=TOKENS["reader"]).push("payments", payment())
    assert denied.value.outcome is None


def test_push_beyond_the_limit_says_when_to_retry(connect: Connect) -> None:
    client = connect(token=TOKENS["limited"])
    with pytest.raises(fg.RateLimited) as limited:
        for _ in range(4):
            client.push("payments", payment())
    assert limited.value.outcome is None and limited.value.retry_after > 3600


def test_reads_and_training_sets_need_only_read(connect: Connect, folder: Path) -> None:
    event = payment()
    pushed = connect(token=TOKENS["pusher"]).push("payments", event)
    reader = connect(token=TOKENS["reader"])
    rows = reader.get("user_spend:spend_1h", [event], at_least=pushed.token)
    # A training set only logs a failure of this call.
    reader._write_history(PATIENCE)
    table = fg.training_set(reader, f"file://{folder}/store", rows.spine(), features="user_spend", wait=PATIENCE)
    assert table[0]["spend_1h"] == rows[0]["spend_1h"] == 12.5


def test_import_gives_the_token_to_the_program(connect: Connect) -> None:
    until = datetime.now(timezone.utc) - timedelta(minutes=10)
    past = [payment(ts=until - timedelta(minutes=1))]
    definer = connect(token=lambda: TOKENS["definer"])
    with pytest.warns(fg.DataWarning, match="allowed_lateness is 1m"):
        definer.import_events("payments", past, until=until, allow_gap=True, complete=True)
    assert connect(token=TOKENS["reader"]).get("user_spend", past[0])["spend_1h"] == 12.5


@pytest.mark.parametrize("name", ["reader", "pusher"])
def test_push_many_needs_both_roles(connect: Connect, name: str) -> None:
    with pytest.raises(fg.PermissionDenied, match="no event was appended"):
        connect(token=TOKENS[name]).push_many("payments", [{"id": "e1"}])
