"""`LocalNode` and its fixture leave nothing behind."""

import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timezone
from pathlib import Path

import pytest
from harness import DEFINITIONS, PATIENCE

import featuregrid as fg
from featuregrid.testing import Fake

EVENT = {"id": "e1", "user_id": "u1", "merchant_id": "m1", "amount": 12.5, "ts": datetime.now(timezone.utc)}
# One child ends at once, and one outlives its parent.
FORKING_PARENT = """
import os, sys, featuregrid as fg
grid = fg.LocalNode(sys.argv[1])
os.fork() or sys.exit()
os.wait()
if os.fork():
    print(grid.whoami().name, os.path.isdir(grid.store.removeprefix("file://")), flush=True)
os.close(1)
sys.stdin.read()
"""


def remains(folder: Path) -> list[Path]:
    """Its entries, and the processes that name it."""
    found = list(folder.iterdir())
    for command in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            found += [command] if bytes(folder) in command.read_bytes() else []
    return found


@pytest.fixture
def scratch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path


def test_two_nodes_run_at_once_and_ignore_the_settings_of_a_cluster(
    featuregrid_node: Callable[..., fg.LocalNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("FEATUREGRID_CONFIG", "FEATUREGRID_TLS__CA"):
        monkeypatch.setenv(name, "missing")
    one, other = featuregrid_node(DEFINITIONS), featuregrid_node(DEFINITIONS.read_text())
    assert one.push_many("payments", [EVENT]).appended == 1
    assert [grid.get("user_spend", {"user_id": "u1"})["spend_1h"] for grid in (one, other)] == [12.5, None]
    assert one.console and one.console in repr(one) and b"featuregrid" in urllib.request.urlopen(one.console).read()


def test_nothing_remains_after_an_exception(scratch: Path) -> None:
    with pytest.raises(KeyError), fg.LocalNode(DEFINITIONS) as grid:
        assert len(remains(scratch)) == 3
        raise KeyError
    assert remains(scratch) == [] and "listening" in grid.log()


def test_nothing_remains_after_a_kill_of_python(tmp_path: Path) -> None:
    command, pipe = [sys.executable, "-c", FORKING_PARENT, str(DEFINITIONS)], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, env=os.environ | {"TMPDIR": str(tmp_path)}) as parent:
        assert parent.stdout and parent.stdout.readline() == b"anonymous True\n"
        parent.kill()
        deadline = time.monotonic() + PATIENCE
        while remains(tmp_path):
            assert time.monotonic() < deadline
            time.sleep(0.05)


def test_failure_has_the_message_of_the_node(scratch: Path, address: str) -> None:
    with pytest.raises(fg.ProgramFailed, match=f"{address}.*in use"):
        fg.LocalNode(DEFINITIONS, flags={"listen": address})
    with pytest.raises(fg.DefinitionsError, match="projekt"):
        fg.LocalNode({"projekt": "shop"})
    assert remains(scratch) == []


def test_fake_records_many_events() -> None:
    fake = Fake(DEFINITIONS)
    assert fake.push_many("payments", [{"id": 1}, {"id": 2}], skip=1).appended == 1
    assert fake.pushed == [("payments", {"id": 2})]
