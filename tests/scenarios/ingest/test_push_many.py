"""Many events at once, by the command and from Python."""

import json
import random
import re
import signal
import subprocess
import time
from collections import Counter
from contextlib import nullcontext
from datetime import UTC, datetime

import pandas as pd
import pytest

from kafka_topics import Topic
from servers import PROGRAM, PUSH

USERS = [f"u{number}" for number in range(50)]


class Payments:
    """After each user has paid once, every 97th event is late and every 101st has no time."""

    def __init__(self, count):
        draw, start = random.Random(count), int(time.time()) - 600
        self.events, self.cents, self.counts = [], Counter(), Counter(appended=0, late=0, invalid=0)
        for number in range(count):
            user, cents = USERS[number % len(USERS)], draw.randrange(1, 10_000)
            is_late, is_invalid = number % 97 == 96, number % 101 == 100
            at = datetime.fromtimestamp(start + number * 300 // count - is_late * 7200, UTC).isoformat()
            self.events.append({"id": number, "user_id": user, "amount": cents / 100, "ts": None if is_invalid else at})
            self.counts.update(["invalid"] if is_invalid else ["appended", "late"] if is_late else ["appended"])
            self.cents[user] += 0 if is_late or is_invalid else cents

    def save(self, servers, form):
        frame, path = pd.DataFrame(self.events), servers.path(f"events.{form}")
        match form:
            case "jsonl":
                return servers.write_lines("events.jsonl", self.events)
            case "csv":
                frame.rename(columns=str.upper).to_csv(path, index=False, sep=";", decimal=",")
            case "parquet":
                frame.assign(ts=pd.to_datetime(frame.ts)).to_parquet(path)
        return path

    def check(self, node, reported=None):
        assert reported is None or {name: reported[name] for name in self.counts} == self.counts
        assert node.online_features(["spend:total_24h"], {"user_id": USERS}) == [[self.cents[it] / 100 for it in USERS]]
        assert reported is None or [node.total("records"), node.total("late")] == [
            reported["appended"],
            reported["late"],
        ]


def start(servers, *flags, definitions=PUSH, **options):
    return servers.node("--definitions", definitions, "--ranges", 4, *flags, **options).ready()


@pytest.mark.parametrize(
    ("form", "count"), [pytest.param("csv", 10_000, marks=pytest.mark.quick), ("jsonl", 100_000), ("parquet", 100_000)]
)
def test_command_counts_appended_late_and_invalid_events(servers, report, form, count):
    payments, node = Payments(count), start(servers)
    file, began = payments.save(servers, form), time.monotonic()
    (reported,) = node.json("push", "payments", "--events", file)
    report(events_per_second=round(count / (time.monotonic() - began)))
    payments.check(node, reported)
    place = {"csv": ":102", "jsonl": ":101", "parquet": ", row 100"}[form]
    assert re.match(rf"{file}{place}: .*no_timestamp", reported["warnings"][0])


@pytest.mark.parametrize("form", [list, pd.DataFrame])
def test_python_counts_them_too(servers, package, form):
    payments, node = Payments(100_000), start(servers)
    with package.Client(node.address, timeout=30) as grid:
        done = grid.push_many("payments", form(payments.events))
    payments.check(node, vars(done))
    assert sum(done.token.values()) == done.appended and done.maybe_late == 0


def test_events_reach_kafka_with_their_keys_and_all_columns(servers, kafka):
    payments, topic = Payments(20_000), Topic(kafka, 3, name="payments")
    payments.events = [event | {"shop.city": "Köln"} for event in payments.events]
    node = start(servers, "--brokers", kafka.address)
    payments.check(node, *node.json("push", "payments", "--events", payments.save(servers, "parquet")))
    record = topic.records()[0]
    event = json.loads(record.value())
    assert (event["user_id"], event["shop"]) == (record.key().decode(), {"city": "Köln"})


@pytest.mark.parametrize("cause", ["interrupt", "kill"])
def test_push_that_has_stopped_says_how_to_continue(servers, cause):
    payments = Payments(100_000)
    # Without ids, a repeated event would count twice. After a kill, only they make the batch in doubt safe.
    text = PUSH.read_text() if cause == "kill" else PUSH.read_text().replace("    event_id: id\n", "")
    node = start(servers, definitions=servers.write("definitions.yaml", text))
    command = ["push", "payments", "--events", payments.save(servers, "jsonl")]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    push = servers.spawn(PROGRAM, *command, "--address", node.address, "--child", **pipes)
    next(line for line in push.stderr if json.loads(line)["progress"]["done"])
    node.kill() if cause == "kill" else push.send_signal(signal.SIGINT)
    said = push.stderr.read()
    assert push.wait() == (1 if cause == "kill" else 130) and ("may be in the log" in said) == (cause == "kill")
    if cause == "kill":
        node.start().ready()
    node.command(*command, "--skip", re.search(r"--skip (\d+)", said)[1])
    payments.check(node)


def test_mistake_at_the_end_of_the_files_appends_nothing(servers):
    node, good = start(servers), Payments(10_000).save(servers, "csv")
    for text, cause in [("id,user_id,ts\n1,u1,5\n", "`amount` is missing"), ('[{"id": 1}, {', "bad")]:
        done = node.command("push", "payments", "--events", good, servers.write("bad", text), check=False)
        assert done.returncode == 1 and "no event was appended" in done.stderr and cause in done.stderr
    assert "none is valid" in node.command("push", "payments", "--events", "-", input="{}\n", check=False).stderr
    assert node.total("records") == 0


def test_field_that_no_event_has_is_a_warning(servers):
    event = {"id": 1, "user_id": "u1", "amuont": 5, "ts": int(time.time()) * 1000}
    done = start(servers).command("push", "payments", "--events", "-", input=json.dumps(event))
    assert "no event has the field `amount`" in done.stderr


def test_text_key_that_looks_like_a_float_is_a_warning(servers):
    file = servers.write("events.csv", f"id,user_id,amount,ts\n1,1001.0,5,{int(time.time()) * 1000}\n")
    assert "a key like `7.0`" in start(servers).command("push", "payments", "--events", file).stderr


def test_empty_input_is_a_warning(servers):
    assert "the input has no events" in start(servers).command("push", "payments", "--events", "-", input="").stderr


def test_node_of_release_0_2_is_named_as_too_old(servers, release_0_2):
    file = Payments(10).save(servers, "jsonl")
    done = start(servers, program=release_0_2).command("push", "payments", "--events", file, check=False)
    assert "no event was appended" in done.stderr and "a release without" in done.stderr


def test_interrupt_in_python_waits_for_the_batch_and_names_the_skip(servers, package, monkeypatch):
    def interrupt(_step, done, _total):
        if done:
            raise KeyboardInterrupt

    payments, node = Payments(100_000), start(servers)
    file, grid = payments.save(servers, "jsonl"), package.Client(node.address, timeout=30)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt, match="`skip`") as raised:
        patch.setattr("featuregrid._client_base.progress_bar", lambda *_: nullcontext(interrupt))
        grid.push_many("payments", file)
    grid.push_many("payments", file, skip=int(str(raised.value).split()[-1]))
    payments.check(node, payments.counts)


def test_column_that_cannot_be_kept_is_a_warning(servers, package):
    frame = pd.DataFrame(Payments(2).events).assign(tip=[2, "3"])
    with pytest.warns(package.DataWarning, match="`tip`.*left out"):
        package.Client(start(servers).address, timeout=30).push_many("payments", frame)


def test_admitted_record_counts_and_its_repetition_warns_of_a_replay(servers):
    node, now = start(servers), int(time.time())
    events = [{"id": age, "user_id": "u1", "amount": 1, "ts": (now - age) * 1000} for age in (1, 7200)]
    records = [{"offset": at, "admit": True, "payload": event} for at, event in enumerate(events)]
    assert node.json("push", "payments", "--events", servers.write_lines("log.jsonl", records))[0]["late"] == 0
    file = servers.write_lines("events.jsonl", events)
    assert "do not replay" in node.command("push", "payments", "--events", file).stderr
    assert node.online_features(["spend:count_24h"], {"user_id": ["u1"]}) == [[2]]
    for mistake in ([file], ["--file", file]):
        assert "use --events" in node.command("push", "payments", *mistake, check=False).stderr


@pytest.mark.parametrize(
    ("old", "new", "form", "advice"),
    [
        ("timestamp: ts", 'timestamp: { path: ts, pattern: "%d.%m.%Y", zone: UTC }', "parquet", "text in that pattern"),
        ("format: json", "format: { csv: { columns: [id, user_id, amount, ts] } }", "jsonl", "push CSV, Parquet"),
    ],
)
def test_rows_that_the_source_could_not_read_are_refused_with_their_cause(servers, old, new, form, advice):
    node = start(servers, definitions=servers.write("definitions.yaml", PUSH.read_text().replace(old, new)))
    assert advice in node.command("push", "payments", "--events", Payments(3).save(servers, form), check=False).stderr


def test_nothing_in_a_file_or_a_flag_is_passed_over_in_silence(servers):
    node, now = start(servers), int(time.time()) * 1000
    event = {"id": 1, "user_id": "u1", "amount": 1, "ts": now}
    records = [{"offset": 0, "admit": True, "payload": event}, {"offset": 1, "payload": None}]
    (done,) = node.json("push", "payments", "--events", log := servers.write_lines("log.jsonl", records))
    assert (done["appended"], done["invalid"]) == (1, 0)
    said = node.command("push", "payments", "--events", log).stderr
    assert "tombstones" in said and "may be counted again" in said
    file = servers.write("clash.csv", f"id,user_id,amount,ts,shop,shop.city\n2,u1,1,{now},s1,Bonn\n")
    assert "`shop.city` maps to the same path" in node.command("push", "payments", "--events", file, check=False).stderr
    assert node.command("push", "payments", json.dumps(event), "--zone", "UTC", check=False).returncode == 2
