"""Imports add up: `--append` adds an interval of time, and `--from` replaces one."""

import json
import shutil
import time
from pathlib import Path

import pytest

from past_payments import DAY, LONG, PastPayments, iso, refused, seconds_of, view, write_history
from servers import featuregrid, json_lines, until
from terminals import on_terminal

# Sums, sketches, lists and the rows of exact windows are all merged in their own way.
WIDE = LONG | {
    "amounts": {"distinct_count": "amount", "window": "30d"},
    "usual": {"median": "amount", "window": "lifetime"},
    "last_three": {"last_n": "amount", "n": 3, "window": "lifetime"},
    "exactly": {"sum": "amount", "window": "3d", "hop": "exact"},
}


def day(payments, ago, events=None):
    """The file of the day that ended `ago` days before the end, and the flags of its interval."""
    start, end = payments.ago(ago + 1), payments.ago(ago)
    file = payments.servers.write_lines("day.jsonl", payments.between(start, end) if events is None else events)
    return file, ["--from", iso(start), "--until", iso(end)]


def append(node, payments, ago, *flags):
    file, interval = day(payments, ago)
    return node.json("import", "payments", file, "--append", *interval[2:], *flags)[-1]


def start(servers, payments, features=LONG, *flags, first_days=None, every="1s", **source):
    """A node with a store and, with `first_days`, a complete import of the events before so many days ago."""
    file = payments.file({"users": view(features)}, **source)
    payments.store = f"file://{servers.path('store')}"
    flags = ["--definitions", file, "--ranges", 4, "--store", payments.store, "--history-every", every, *flags]
    node = servers.node(*flags).ready()
    if first_days is not None:
        first = servers.write_lines("first.jsonl", payments.between(end=payments.ago(first_days)))
        node.command("import", "payments", first, "--complete", "--until", iso(payments.ago(first_days)))
    return node, file


def trained(payments, file, events):
    rows = [{"user": f"k{number % 500}", "as_of": iso(payments.ago(number / 25))} for number in range(1_000)]
    spine, output = payments.servers.write_lines("spine.jsonl", rows), payments.servers.path("training.jsonl")
    flags = ["--spine", spine, "-o", output, "--known", "as-happened", "--wait", "5m"]
    featuregrid("training-set", file, "--events", events, *flags)
    return json_lines(output.read_text())


@pytest.mark.parametrize("budget", [[], ["--memory-budget", "1MiB"]], ids=["in memory", "evicted"])
def test_thirty_appends_and_a_replaced_day_equal_one_import(servers, package, budget):
    payments = PastPayments(servers, 8_000, 40)
    node, file = start(servers, payments, WIDE, *budget, first_days=30)
    for ago in range(29, -1, -1):
        done = append(node, payments, ago)
        # The rows of the last hour before are read for their ids.
        remembered = payments.between(payments.ago(ago + 1) - 3600, payments.ago(ago + 1))
        assert done["backfill"]["nodes"][0]["records_done"] == done["imported"] + len(remembered)
        if ago in (20, 3):
            node.kill()
            node.start().ready()
    assert payments.differing([node], file) == 0
    assert bool(node.status()["passivated_keys"]) == bool(budget)

    # One day of the appends and one within the first import are exported again, with fewer and other rows.
    for ago in (12, 34):
        old = payments.between(payments.ago(ago + 1), payments.ago(ago))
        new = [event | {"amount": event["amount"] + 1} for event in old if event["kind"] != "refund"]
        corrected, interval = day(payments, ago, new)
        assert node.json("import", "payments", corrected, *interval)[-1]["replaced"] == len(old)
        payments.events = payments.between(end=payments.ago(ago + 1)) + new + payments.between(payments.ago(ago))
    assert payments.differing([node], file) == 0

    final = servers.write_lines("final.jsonl", payments.events)
    served, store = payments.served(node, ["users"]), payments.store
    once, _ = start(servers, payments, WIDE, first_days=0)
    assert [dict(row) for row in payments.served(once, ["users"])] == [dict(row) for row in served]
    assert trained(payments, file, store) == trained(payments, file, payments.store) == trained(payments, file, final)

    intervals = node.status()["imports"]
    assert len(intervals) == 33 and sum(it["rows"] for it in intervals) == len(payments.events)
    assert [it["from"] for it in intervals] == [None] + [it["until"] for it in intervals[:-1]]
    with package.Client(node.address) as client:
        assert client.imports("payments") == intervals


def test_python_appends_a_day_and_advises_its_own_arguments(servers, package):
    payments = PastPayments(servers, 600, 6)
    node, file = start(servers, payments, first_days=1)
    whole, _ = day(payments, 0)
    other, _ = day(payments, 0, payments.between(payments.ago(1))[1:])
    since, until = iso(payments.ago(1)), iso(payments.ago(0))
    with package.Client(node.address) as client:
        client.import_events("payments", other, until=until, append=True)
        with pytest.raises(package.ProgramFailed, match="use `start` instead of append=True"):
            client.import_events("payments", whole, until=until, append=True)
        with pytest.raises(ValueError, match="either `append` or `start`"):
            client.import_events("payments", whole, until=until, append=True, start=since)
        client.import_events("payments", whole, until=until, start=since)
    assert payments.differing([node], file) == 0


@pytest.mark.quick
def test_append_adds_to_live_events_and_survives_a_restore(servers):
    payments = PastPayments(servers, 1_500, 5)
    node, file = start(servers, payments, WIDE, first_days=3)
    for event in payments.events[-5:]:
        node.command("push", "payments", json.dumps(event))
    payments.events = payments.between(end=payments.ago(1)) + payments.events[-5:]
    for ago in (2, 1):
        done = append(node, payments, ago)
        assert done["changes"] == []
    assert payments.differing([node], file) == 0
    # The parts are from before the switch, so the restore adds the pages too.
    digest = node.digest()
    node.kill()
    assert node.start().ready().digest() == digest
    assert append(node, payments, 1)["in_force"]


def test_append_replaces_the_events_that_the_topic_has_of_its_time(servers):
    payments = PastPayments(servers, 30, 3)
    node, file = start(servers, payments, first_days=2)
    pushed = payments.between(payments.ago(2))
    for event in pushed:
        node.command("push", "payments", json.dumps(event))
    own = payments.between(payments.ago(2), payments.ago(1))
    for rows, words in [(own[2:], "the files begin there"), (own[:-2], "the files end there")]:
        cut, interval = day(payments, 1, rows)
        assert words in refused(node, "import", "payments", cut, "--append", *interval[2:])
    assert append(node, payments, 1)["changes"] != []
    assert payments.differing([node], file) == 0


def test_skipped_day_that_the_topic_had_is_flagged_until_it_is_imported(servers):
    payments = PastPayments(servers, 30, 3)
    node, file = start(servers, payments, first_days=2)
    for event in payments.between(payments.ago(2), payments.ago(1)):
        node.command("push", "payments", json.dumps(event))
    append(node, payments, 0, "--allow-gap")
    assert payments.partial(node, ["users"]) == {"spend", "payments", "latest"}
    events = payments.between(payments.ago(2), payments.ago(1))
    for part, cause in [(events[:-2], "the files end there"), (events[2:], "the files begin there")]:
        cut, interval = day(payments, 1, part)
        assert cause in refused(node, "import", "payments", cut, *interval)
        node.command("import", "payments", cut, *interval, "--allow-gap")
        assert payments.partial(node, ["users"]) == {"spend", "payments", "latest"}
    skipped, interval = day(payments, 1)
    node.command("import", "payments", skipped, *interval)
    assert payments.differing([node], file) == 0


def test_retry_across_midnight_counts_once(servers):
    payments = PastPayments(servers, 20, 2)
    event = payments.events[0] | {"id": "twice"}
    copies = [event | {"at": iso(payments.ago(1) + seconds)} for seconds in (-60, 60)]
    payments.events = sorted(payments.events + copies, key=seconds_of)
    node, file = start(servers, payments, first_days=1)
    append(node, payments, 0)
    assert payments.differing([node], file) == 0


def test_record_with_rows_on_both_sides_of_midnight_counts_each_once(servers):
    payments = PastPayments(servers, 40, 2)
    fields = {"user": "rows.user", "merchant": "rows.merchant", "amount": {"path": "rows.amount", "type": "int"}}
    flat = payments.file({"users": view(LONG)}, event_id=None)
    node, _ = start(servers, payments, explode="rows", fields=fields, event_timestamp="rows.at")
    batches = [{"id": f"b{at}", "rows": payments.events[at : at + 7]} for at in range(0, len(payments.events), 7)]
    export = servers.write_lines("batches.jsonl", batches)
    for ago in (1, 0):
        node.command("import", "payments", export, "--append", "--until", iso(payments.ago(ago)))
        assert payments.differing([node], flat, events=payments.between(end=payments.ago(ago))) == 0
    node.command("apply", node.flags[1], "--rebuild", "users")
    assert payments.differing([node], flat) == 0
    half = ["--from", iso(payments.ago(0.5)), "--until", iso(payments.as_of)]
    assert "only whole intervals" in refused(node, "import", "payments", export, *half)


def test_mistaken_intervals_are_refused_or_named(servers):
    payments = PastPayments(servers, 2_000, 10)
    node, _ = start(servers, payments)
    file, interval = day(payments, 5)
    assert "has no import yet" in refused(node, "import", "payments", file, *interval)
    append(node, payments, 7)
    other = day(payments, 7, payments.between(payments.ago(8), payments.ago(7))[1:])[0]
    for arguments, words in [
        ([file, *interval], "use --append"),
        ([file, "--from", interval[3], "--until", interval[1]], "is not before --until"),
        ([file, "--from", "yesterday", *interval[2:]], "--from"),
        ([other, "--append", "--until", iso(payments.ago(7))], "use --from instead of --append"),
        ([other, "--append", "--until", iso(payments.ago(7.5))], "already"),
        ([other, "--append", *interval[2:]], "no row is between"),
        ([servers.write("empty.jsonl", ""), "--append", *interval[2:]], "the next --append"),
    ]:
        assert words in refused(node, "import", "payments", *arguments)
    skipped = node.command("import", "payments", file, other, "--append", *interval[2:]).stderr
    assert f"no events between {iso(payments.ago(7))} and" in skipped and "are not imported" in skipped
    cut, _ = day(payments, 5, payments.between(payments.ago(6), payments.ago(5))[:9])
    warnings = node.command("import", "payments", cut, *interval).stderr
    assert "check that the export is complete" in warnings and f"and {interval[3]}; if the source had some" in warnings


def test_plain_second_import_names_its_loss_and_asks_on_a_terminal(servers):
    payments = PastPayments(servers, 300, 30)
    node, file = start(servers, payments, first_days=1)
    earlier = payments.between(end=payments.ago(1))
    last, interval = day(payments, 0)
    command = ["import", "payments", last, *interval[2:]]
    lost = f"the {len(earlier)} rows before {payments.between(payments.ago(1))[0]['at']}"
    assert lost in node.command(*command, "--dry-run").stderr
    code, output = on_terminal(node, "", *command)
    assert code == 1 and lost in output and "Continue?" in output
    assert payments.differing([node], file, events=earlier) == 0

    assert lost in node.command(*command, "-o", "json").stderr
    assert payments.partial(node, ["users"]) == {"spend", "payments", "latest"}
    everything = servers.write_lines("all.jsonl", payments.events)
    assert on_terminal(node, "y", "import", "payments", everything, "--complete", *interval[2:])[0] == 0
    assert payments.differing([node], file) == 0


def test_overlapping_paths_are_read_once(servers):
    payments = PastPayments(servers, 50, 3)
    node, file = start(servers, payments, event_id=None)
    folder = servers.path("export")
    folder.mkdir()
    servers.write_lines("part.jsonl", payments.events).rename(folder / "part.jsonl")
    (link := servers.path("link.jsonl")).symlink_to(folder / "part.jsonl")
    node.command("import", "payments", folder, folder / "part.jsonl", link, "--until", iso(payments.as_of))
    assert payments.differing([node], file) == 0


def test_short_export_is_flagged_if_it_drops_events_and_named_otherwise(servers):
    payments = PastPayments(servers, 200, 40)
    export = servers.write_lines("short.jsonl", payments.between(payments.ago(20)))
    command = ["import", "payments", export, "--until", iso(payments.as_of)]
    node, _ = start(servers, payments)
    assert "`users:spend`, `users:payments`, `users:latest` reach further back" in node.command(*command).stderr
    assert payments.partial(node, ["users"]) == set()

    node, file = start(servers, payments)
    node.command("push", "payments", json.dumps(payments.events[0]))
    assert "have partial coverage" in node.command(*command).stderr
    assert payments.partial(node, ["users"]) == {"spend", "payments", "latest"}
    assert "partial_coverage" in json.dumps(trained(payments, file, payments.store)[0])
    older = servers.write_lines("older.jsonl", payments.between(end=payments.ago(20)))
    interval = ["--from", iso(payments.ago(41)), "--until", iso(payments.ago(20))]
    node.command("import", "payments", older, *interval, "--complete")
    assert payments.differing([node], file) == 0


def test_export_keeps_the_flag_of_windows_that_are_longer(servers, kafka):
    payments = PastPayments(servers, 400, 80)
    topic = payments.topic(kafka, payments.between(payments.ago(9)), batch_days=0)
    topic.delete_records(0.3)
    file = payments.file({"users": view(LONG | {"month": {"count": True, "window": "15d"}})})
    node = servers.node("--definitions", file, "--brokers", kafka.address, "--ranges", 4).ready()
    node.digest()
    assert "month" in payments.partial(node, ["users"])
    export = servers.write_lines("short.jsonl", payments.between(payments.ago(20)))
    node.command("import", "payments", export, "--until", iso(payments.ago(1)))
    assert payments.partial(node, ["users"]) == {"spend", "payments", "latest"}


def test_event_that_arrives_after_its_import_is_stored_and_can_be_replayed(servers):
    payments = PastPayments(servers, 300, 6)
    delayed = payments.between(payments.ago(4))[0]
    payments.events = [event for event in payments.events if event != delayed]
    node, file = start(servers, payments)
    first = servers.write_lines("first.jsonl", payments.between(end=payments.ago(3)))
    assert "allowed_lateness" not in node.command("import", "payments", first, "--until", iso(payments.ago(3))).stderr
    pushed = node.command("push", "payments", json.dumps(delayed), "-o", "json")
    assert "--reason before_import" in pushed.stderr and json.loads(pushed.stdout)["late"]
    assert [it["reason"] for it in until("it is stored", lambda: node.json("dlq", "ls"))] == ["before_import"]
    assert payments.differing([node], file, events=payments.between(end=payments.ago(3))) == 0

    assert "counted twice" in node.command("dlq", "replay", "--reason", "before_import").stderr
    for ago in (2, 1, 0):
        append(node, payments, ago)
    exported = payments.events
    payments.events = sorted([*exported, delayed], key=seconds_of)
    assert payments.differing([node], file) == 0
    node.command("apply", file, "--rebuild", "users")
    assert payments.differing([node], file) == 0
    everything = servers.write_lines("all.jsonl", payments.events)
    assert trained(payments, file, payments.store) == trained(payments, file, everything)

    # The next export of its day has it.
    again, interval = day(payments, 3)
    node.command("import", "payments", again, *interval)
    assert payments.differing([node], file) == 0


@pytest.mark.parametrize("flags", [[], ["--from-now"]])
def test_apply_names_the_import_that_it_cancels(servers, flags):
    payments = PastPayments(servers, 3_000, 5)
    file = payments.file({"users": view(LONG)})
    node = servers.node("--definitions", file, "--ranges", 4, env={"FEATUREGRID_BACKFILL__RATE": "1"}).ready()
    export = servers.write_lines("all.jsonl", payments.events)
    node.command("import", "payments", export, "--until", iso(time.time() - DAY / 24), "--detach")
    fewer = payments.file({"users": view({"spend": LONG["spend"]})})
    assert "cancels the running import" in node.command("plan", fewer).stderr
    code, output = on_terminal(node, "n", "apply", fewer, *flags)
    assert code == 1 and "cancels the running import" in output
    assert node.status()["backfill"]["imported_source"] == "payments"
    assert node.command("apply", fewer, *flags).stderr.count("cancels the running import of `payments`") == 1
    assert node.status()["imports"] == []


def test_importing_a_day_again_settles_the_events_that_arrived_after_it(servers):
    payments = PastPayments(servers, 200, 2)
    node, file = start(servers, payments, first_days=1)
    append(node, payments, 0)
    again, interval = day(payments, 0)
    for copy in payments.events[-30:-28]:
        node.command("push", "payments", json.dumps(copy))
    first, _ = until("both are stored", lambda: len(found := node.json("dlq", "ls")) == 2 and found)
    node.command("dlq", "replay", "--partition", first["partition"], "--offset", first["offset"])
    assert payments.differing([node], file) > 0
    assert append(node, payments, 0)["in_force"]
    assert "also replace 1 events" in node.command("import", "payments", again, *interval).stderr
    assert "1 records were skipped" in node.command("dlq", "replay").stderr
    assert payments.differing([node], file) == 0
    assert node.json("import", "payments", again, *interval)[-1]["in_force"]


def test_older_days_move_the_flag_once_they_reach_the_rest(servers):
    payments = PastPayments(servers, 400, 20)
    node, _ = start(servers, payments, {"week": {"count": True, "window": "7d"}}, first_days=1)
    last, interval = day(payments, 0)
    node.command("import", "payments", last, *interval[2:])
    # The third export ends days before its --until.
    for start_days, files_end, end_days in [(2, 1, 1), (20, 15, 15), (15, 9, 2), (15, 2, 2)]:
        assert payments.partial(node, ["users"]) == {"week"}
        older = servers.write_lines("older.jsonl", payments.between(payments.ago(start_days), payments.ago(files_end)))
        node.command(
            "import", "payments", older, "--from", iso(payments.ago(start_days)), "--until", iso(payments.ago(end_days))
        )
    assert payments.partial(node, ["users"]) == set()


def test_lost_file_of_a_divided_import_is_replaced_as_advised(servers):
    payments = PastPayments(servers, 600, 6)
    node, file = start(servers, payments, first_days=1)
    append(node, payments, 0)
    again, interval = day(payments, 3)
    node.command("import", "payments", again, *interval)
    first = node.status()["imports"][0]["files"]
    shutil.rmtree(f"{payments.store.removeprefix('file://')}/import/source=payments/{first}")
    message = refused(node, "apply", file, "--rebuild", "users")
    assert first in message and "--from and --until" in message
    older = servers.write_lines("older.jsonl", payments.between(end=payments.ago(1))[1:])
    node.command("import", "payments", older, "--from", iso(payments.ago(7)), "--until", iso(payments.ago(1)))
    assert payments.differing([node], file, events=payments.events[1:]) == 0


@pytest.mark.parametrize("which", ["index", "rows"])
def test_verify_names_damage_in_a_replaced_import_but_not_its_deletion(servers, which):
    payments = PastPayments(servers, 600, 6)
    node, definitions = start(servers, payments, first_days=1)
    append(node, payments, 0)
    spine = servers.write_lines("spine.jsonl", node.json("get", "users", "user=k1"))
    replaced = node.status()["imports"][1]["files"]
    again, interval = day(payments, 0, payments.between(payments.ago(1), payments.ago(0))[1:])
    node.command("import", "payments", again, *interval)
    folder = Path(payments.store.removeprefix("file://"), "import/source=payments", replaced)
    [file] = [file for file in folder.iterdir() if (file.name == "index") == (which == "index")]
    file.write_bytes(file.read_bytes()[:-1])
    verified = featuregrid("snapshot", "verify", "--store", payments.store, check=False)
    assert verified.returncode == 1 and f"{replaced}/{file.name} is damaged" in verified.stdout
    assert "damaged=1" in verified.stdout
    file.unlink()
    featuregrid("snapshot", "verify", "--store", payments.store)
    flags = ["--events", payments.store, "--spine", spine, "-o", servers.path("training.jsonl"), "--wait", "5m"]
    assert "whose files are deleted or damaged" in featuregrid("training-set", definitions, *flags).stderr


def test_training_set_waits_for_the_first_history_of_an_empty_topic(servers):
    payments = PastPayments(servers, 100, 2)
    node, file = start(servers, payments, LONG, every="1h", first_days=0)
    spine = servers.write_lines("spine.jsonl", node.json("get", "users", "user=k1"))
    command = ["training-set", file, "--events", payments.store, "--spine", spine, "-o", servers.path("training.jsonl")]
    assert "use --wait 10m" in featuregrid(*command, check=False).stderr
    write_history([node])
    featuregrid(*command)


def test_rows_that_were_served_with_a_partial_feature_are_counted_in_a_warning(servers):
    payments = PastPayments(servers, 600, 2)
    node, _ = start(servers, payments, first_days=0)
    more = payments.file({"users": view(LONG | {"most": {"max": "amount", "window": "20d"}})})
    node.command("apply", more, "--from-now")
    spine = servers.write(
        "reply.jsonl", node.command("get", "users", f"user={payments.events[0]['user']}", "-o", "json").stdout
    )
    flags = ["--events", payments.store, "--spine", spine, "-o", servers.path("training.jsonl"), "--wait", "5m"]
    assert (
        "1 rows were served while a new feature had partial coverage"
        in featuregrid("training-set", more, *flags).stderr
    )
