"""`tables sync --prune` also prunes if it has to wait for longer than one call may take."""

import time

import pytest

from file_tables import FileTable, hours
from servers import PROGRAM

CALL_TIMEOUT_SECONDS = 500


@pytest.mark.soak
def test_prune_that_outwaits_its_first_call_withdraws_the_rows(servers):
    files = {"t/right.csv": f"k,ts,v\nu1,{hours(-50)},1\n", "t/wrong.csv": f"k,ts,v\nu1,{hours(-10)},999\n"}
    t = FileTable(servers, files, "timestamp: ts")
    t.sync()
    assert t.sync(files={"t/wrong.csv": None})["stale_rows"] == 1

    away = t.folder.rename(servers.path("away"))
    prune = servers.spawn(PROGRAM, "tables", "sync", "t", "--prune", "--wait", "20m", "--address", t.node.address)
    time.sleep(CALL_TIMEOUT_SECONDS + 20)
    away.rename(t.folder)
    assert prune.wait() == 0
    assert t.served(["u1"]) == [1]
