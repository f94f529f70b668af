"""A replayed event that `history.keep` has deleted stays flagged, even if the record of its time is lost."""

import json

import pyarrow.parquet as pq
import pytest

from servers import until
from shifted_clock import ShiftedClock
from stored_history import DAY, StoredHistory, event, row


def count_rows(file):
    return pq.read_metadata(file).num_rows


def restart(node, *flags):
    node.stop()
    node.flags = [*node.flags, *flags]
    node.start().ready()


@pytest.mark.parametrize("lost", ["nothing", "footer", "starts"])
def test_deleted_replay_gives_partial_coverage(servers, lost):
    clock = ShiftedClock(servers.path("clock"))
    clock.set_ahead(-3 * DAY)
    history = StoredHistory(servers, "--garbage-age", "5s", "--snapshot-interval", "2s", env=clock.env)
    node = history.node
    on_time = event(1, 3.1 * DAY)
    node.command("push", "s", json.dumps(on_time))
    history.import_events([event(300, 5.5 * DAY)], 5 * DAY, "--complete")
    node.command("push", "s", json.dumps(event(20, 5.4 * DAY)))
    until("the event is replayed", lambda: node.json("dlq", "replay", "--reason", "before_import")[-1]["replayed"])
    until("the replayed event is served", lambda: history.served() == 321)
    until("the replayed event is archived", lambda: sum(map(count_rows, history.files())) == 2)
    expiring = history.files()

    node.stop()
    clock.set_ahead(0)
    node.start().ready()
    history.push(4000)
    history.import_events([on_time], 3 * DAY, "--append")
    assert history.train([row()]).partial() == [set()]
    if lost == "footer":
        expiring[-1].write_bytes(expiring[-1].read_bytes()[:-8])
    restart(node, "--history-keep", "1d")
    until("the old files are deleted", lambda: not any(file.exists() for file in expiring))

    starts = history.store / "begin/history"
    if lost == "starts":
        starts.unlink()
    trained = history.train([row()])
    assert (trained.values(), trained.partial()) == ([4301], [{"spend"}])
    restart(node)
    history.push(0)
    assert starts.exists() and history.train([row()]).partial() == [{"spend"}]
