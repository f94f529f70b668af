"""Readers of the event history list only the days that they need, read ahead, and resume."""

import json

import pytest

from daily_history import DailyHistory
from kafka_topics import Topic, millis
from past_payments import write_history
from servers import WAIT, featuregrid, json_lines, until
from slow_s3 import round_trips


def copy(history, check=True):
    return featuregrid("store", "copy", history.url, f"{history.s3.url}/copy", "-o", "json", check=check)


@pytest.mark.quick
def test_old_days_and_other_sources_are_not_listed(servers, kafka):
    history = DailyHistory(servers, kafka, partitions=2, window="1d")
    node, s3 = history.node, history.s3
    history.add_days(range(14, -1, -1))
    s3.add_history("cluster/history/source=clicks", 60_000)
    s3.add_history("cluster/history/source=payments", 60_000, days_ago=20, partitions=range(100, 124))

    since = s3.mark()
    history.file = history.definitions("156h")
    node.command("apply", history.file, "--yes", *WAIT)
    assert history.train({"user_id": "u1"}) == [7]
    assert len(node.json("explain", "spend:spend_156h", "user_id=u1", "--events")[-1]["events"]) == 7

    visits = Topic(kafka)
    source = f"{{ kafka: {{ topic: {visits.name} }}, format: json, fields: {{ page: page }}, event_timestamp: ts }}"
    text = history.file.read_text().replace("sources:\n", f"sources:\n  visits: {source}\n")
    node.command("apply", servers.write("visits.yaml", text), "--yes", *WAIT)
    visits.produce([json.dumps({"page": "p", "ts": millis()})])
    write_history([node])
    assert s3.keys("cluster/history/source=visits")
    assert not [request for request in s3.requests("LIST", since=since) if "continuation-token" in request.query]


def test_training_set_as_known_stops_after_its_last_token(servers, kafka):
    history = DailyHistory(servers, kafka, partitions=2)
    history.add_days(range(40, 35, -1))
    token = {"payments": history.node.json("get", "spend", "user_id=all")[0]["token"]}
    history.add_days(range(35, -1, -1))

    since = history.s3.mark()
    assert history.train({"user_id": "all", "as_of": history.time(36), "token": token}, known="as-known") == [10]
    assert len(history.reads(since)) <= 20 and len(history.s3.requests("LIST", "/history/", since)) <= 15


def test_2400_files_are_read_in_batches_and_a_killed_erasure_resumes(servers, kafka, report):
    history = DailyHistory(servers, kafka, partitions=24)
    node, s3 = history.node, history.s3
    history.add_days(range(99, -1, -1))
    assert len(history.files()) == 2400
    s3.set_latency()

    # Without the node, all requests are those of the training set.
    node.stop()
    with s3.lockstep(key="/history/"):
        since = s3.mark()
        assert history.train({"user_id": "all"}) == [2400]
    training = s3.requests(since=since)
    assert round_trips(training) <= 150
    node.start().ready()

    # Every file is rewritten. Each checkpoint adds a read and a write of the progress.
    since = s3.mark()
    with s3.lockstep(key="/history/", quiet_ms=250) as erasure:
        node.command("erase", "user_id=all", "--yes")
        node.command("erase", "status", *WAIT)
    erasure_trips = round_trips(erasure) + 2 * len(s3.requests("PUT", "erasure/progress", since))
    assert erasure_trips <= 150

    since = s3.mark()
    node.command("erase", "user_id=u3", "--yes")
    until("half of the files are read", lambda: len(history.reads(since)) >= 1200)
    node.kill()
    assert len(history.reads(since)) < 2400
    node.start().ready().command("erase", "status", *WAIT)
    repeated = len(history.reads(since)) - 2400
    assert 0 <= repeated <= 240

    with s3.lockstep(key="/history/") as verification:
        node.command("erase", "verify", "user_id=all", "user_id=u3")
        featuregrid("snapshot", "verify", "--store", history.url)
    assert round_trips(verification) <= 2 * 150
    assert history.train({"user_id": "u4"}) == [100]
    report(training=round_trips(training), erasure=erasure_trips, repeated=repeated)


def test_repeated_copy_reads_only_new_and_rewritten_files(servers, kafka):
    history = DailyHistory(servers, kafka, partitions=4)
    s3 = history.s3

    def read_by_copy():
        since = s3.mark()
        assert json_lines(copy(history).stdout)[-1]["damaged"] == 0
        assert [s3.read(key) for key in history.files("copy")] == [s3.read(key) for key in history.files()]
        return {request.key.replace("copy/", "cluster/") for request in history.reads(since)}

    def newest_files():
        """A refresh compares the newest file of each partition, to notice a copy with another past."""
        return set(history.files()[-history.topic.partitions :])

    history.add_days(range(10, 0, -1))
    first = read_by_copy()
    compared = newest_files()
    assert first == set(history.files()) and read_by_copy() == compared
    history.add_days([0])
    assert read_by_copy() == (set(history.files()) - first) | compared

    s3.backdate("cluster/history/", 3600)
    before = {key: s3.read(key) for key in history.files()}
    history.node.command("erase", "user_id=u2", "--yes")
    history.node.command("erase", "status", *WAIT)
    rewritten = {key for key, content in before.items() if s3.read(key) != content}
    assert rewritten and read_by_copy() == rewritten | newest_files()
    assert history.train({"user_id": "all"}, store=f"{s3.url}/copy") == [44]


def test_every_repeated_copy_reports_a_damaged_or_lost_file(servers, kafka):
    history = DailyHistory(servers, kafka, partitions=1)
    s3 = history.s3
    history.add_days(range(9, 4, -1))
    copy(history)
    history.add_days(range(4, -1, -1))

    def assert_reported(key):
        for _ in range(2):
            done = copy(history, check=False)
            assert done.returncode == 1 and key.removeprefix("cluster/") in done.stdout
            assert "the source or the copy is damaged" in done.stderr

    old, new = history.files()[2], history.files()[-3]
    saved = {key: s3.read(key) for key in (old, new)}
    s3.write({new: saved[new][:-1]})
    assert_reported(new)
    s3.write(saved)
    assert "were not read again" in copy(history).stderr

    s3.delete(old)
    assert_reported(old)
    assert history.train({"user_id": "all"}, store=f"{s3.url}/copy") == [10]
