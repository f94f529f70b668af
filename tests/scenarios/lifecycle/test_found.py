"""Sequences in which the generator has found a fault."""

import pytest

from .actions import (
    AddTable,
    Apply,
    ApplyOwnFile,
    CancelTableChange,
    ChangeTable,
    Damage,
    Erase,
    Import,
    KeepHistory,
    Late,
    LogDecision,
    Midnight,
    OnTime,
    PushRows,
    Rebuild,
    RemoveTable,
    RenameTable,
    Repeat,
    ReplaceDay,
    Replay,
    Restart,
    SetLookup,
    Split,
    SyncTable,
    TrainFromEvents,
    WriteAgain,
    WriteFile,
)

FOUND = {
    "tokens_after_an_import": [OnTime(), Import()],
    "reply_of_a_view_from_now": [OnTime(), Apply(subject="view", from_now=True), OnTime()],
    "backfill_after_a_quiet_midnight": [OnTime(), Midnight(), OnTime(), Rebuild()],
    "lost_file_of_the_history": [OnTime(), Damage()],
    "damaged_control_entry": [OnTime(), Damage(kind="control", how="flip")],
    "lost_end_of_the_history": [OnTime(), Damage(kind="ends", which=0.99)],
    "trimmed_history": [OnTime(), Midnight(days=3), KeepHistory()],
    "import_that_drops_older_events": [OnTime(), Midnight(), Import(hours=1)],
    "event_after_its_import": [Import(), Late(), Replay()],
    "start_with_a_file_that_was_applied": [ApplyOwnFile(), Apply(), Restart()],
    "start_with_an_edited_file_that_replays_a_split": [
        OnTime(count=3),
        SetLookup(),
        OnTime(count=4),
        Split(),
        OnTime(count=4, user=2),
        Restart(file="edited", verb="change"),
    ],
    "duplicate_in_an_import": [Import(flaw="duplicate")],
    "second_import_that_is_shorter": [Import(), Import(hours=24)],
    "import_that_drops_a_replayed_event": [
        OnTime(count=3),
        Late(minutes=7200, user=1),
        Replay(),
        Midnight(),
        OnTime(count=3),
        Import(hours=120),
    ],
    "replayed_event_in_a_trimmed_history": [OnTime(), Import(), Late(), Replay(), Midnight(days=3), KeepHistory()],
    "replayed_event_before_an_append_in_a_trimmed_history": [
        Import(),
        Late(),
        Replay(),
        OnTime(),
        Import(mode="append"),
        Midnight(days=3),
        KeepHistory(),
    ],
    "gap_that_is_filled_in_part": [
        Import(lag=25 * 60),
        OnTime(),
        Import(mode="append", flaw="ends early", allow_gap=True),
        Import(mode="from", lag=3 * 3600, flaw="ends early", allow_gap=True),
    ],
    "feature_from_now_that_reaches_the_gap_of_an_import": [
        OnTime(count=3),
        Midnight(),
        Import(lag=3 * 3600, flaw="ends early", allow_gap=True),
        # Meanwhile, the events leave the last 24 hours.
        Restart(),
        Restart(),
        Apply(which=2, from_now=True),
    ],
    "sync_waits_for_the_files_beside_a_refused_one": [
        WriteFile(day=-2, keys="123", flaw="most rejected", format="json"),
        Midnight(),
        WriteFile(part=1),
    ],
    "copy_of_an_erased_event": [OnTime(count=4), Erase(keys="123"), Repeat(), Late(), Replay(), Rebuild()],
    "lookup_after_an_erasure": [AddTable(), OnTime(count=4), Erase(keys="12"), SetLookup(name="row"), Erase(keys="3")],
    "missing_rows_after_an_erasure": [AddTable(), Erase(keys="12", then="nothing"), WriteFile(keys="12")],
    "tie_of_two_parts": [WriteFile(table="folder", part=1)],
    "table_file_of_the_same_size_and_time": [WriteAgain(table="single", how="same size")],
    "table_file_that_is_cut_inside_a_value": [WriteFile(table="single", flaw="cut value")],
    "day_that_is_exported_again": [ReplaceDay(which=1, keys="12")],
    "table_that_returns_with_a_shorter_file": [RemoveTable(table="single", then="shorten")],
    "column_that_an_older_day_lacks": [ChangeTable()],
    "mistyped_column_of_a_changed_table": [ChangeTable(what="typo")],
    "renamed_table_of_a_topic": [PushRows(), RenameTable(table="topic")],
    "accepted_file_after_a_cancelled_change": [
        WriteFile(table="single", flaw="cut value"),
        SyncTable(flag="accept"),
        CancelTableChange(table="single"),
    ],
    "accepted_day_after_a_cancelled_change": [
        WriteFile(flaw="most rejected"),
        SyncTable(flag="accept"),
        CancelTableChange(),
    ],
}


@pytest.mark.parametrize("name", FOUND)
def test_sequence_that_once_failed(one_node, name):
    outcome = one_node.run(FOUND[name], checks_each_step=False)
    assert not outcome.fault, str(outcome)


def test_logged_decisions_and_spines_from_events_outlast_changes(one_node):
    changes = [Apply(subject="view of lists"), Import(), Midnight(), OnTime(count=3)]
    steps = [OnTime(count=4), LogDecision(), *changes, LogDecision(), Erase(), Restart(), TrainFromEvents()]
    outcome = one_node.run(steps, checks_each_step=False)
    assert not outcome.fault, str(outcome)
