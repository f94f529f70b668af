"""Merging the history files of closed days changes no result, also beside crashes, erasures and copies."""

import json
import shutil
from pathlib import Path

import duckdb
import pytest

from daily_history import DAY_MS, DailyHistory, await_sweeps
from kafka_topics import DEFINITIONS, Topic, millis
from past_payments import iso, write_history
from servers import WAIT, featuregrid, json_lines, until

COMPACT = ["--history-compact-after", "1h"]
DAYS_AGO = (5, 4, 3)
FILES_PER_DAY = 3
PARTITIONS = 2


class SmallFiles:
    """A node whose history has several files for each of three closed days, and one for today."""

    def __init__(self, servers, kafka, **options):
        self.servers = servers
        self.folder = servers.path("store")
        self.store = f"file://{self.folder}"
        self.topic = Topic(kafka, PARTITIONS, {"retention.ms": "-1"})
        self.file = servers.write("a.yaml", DEFINITIONS.format(topic=self.topic.name, more=""))
        flags = ["--definitions", self.file, "--brokers", kafka.address, "--store", self.store, "--ranges", 2]
        self.node = servers.node(*flags, "--garbage-age", "5s", "--snapshot-interval", "2s", **options).ready()
        noon = millis() // DAY_MS * DAY_MS + DAY_MS // 2
        self.times = [noon - days * DAY_MS + number * 1000 for days in DAYS_AGO for number in range(FILES_PER_DAY)]
        for number, time in enumerate([*self.times, millis(-60)]):
            self.pay(time, 2**number)
            if number == 0:
                self.first_bookmarks = {path: path.read_bytes() for path in self.folder.glob("bookmark/0*")}

    def pay(self, time, amount):
        values = [json.dumps({"user_id": user, "amount": amount, "ts": time}) for user in ("ann", "bob")]
        records = [{"value": it, "partition": number} for number in range(PARTITIONS) for it in values]
        self.topic.produce(records, timestamp=time)
        write_history([self.node])

    def restart(self, *flags, **env):
        self.node.stop()
        self.node.flags += flags
        self.node.env = env
        self.node.start().ready()

    def files(self, pattern="*.parquet", folder=None):
        return sorted((folder or self.folder).glob(f"history/*/*/{pattern}"))

    def await_merged(self):
        until("each closed day has one file", lambda: len(self.files()) == (len(DAYS_AGO) + 1) * PARTITIONS)

    def rows(self, folder=None):
        query = (
            f"SELECT * FROM read_parquet('{folder or self.folder}/history/**/*.parquet') ORDER BY partition, \"offset\""
        )
        return duckdb.sql(query).to_arrow_table().to_pylist()

    def trained(self, known="as-happened", events=None):
        rows = ({"user_id": "ann", "as_of": iso(time // 1000 + 1)} for time in self.times)
        spine, output = self.servers.write_lines("spine.jsonl", rows), self.servers.path("set.jsonl")
        inputs = ["--events", events or self.store, "--spine", spine, "--known", known]
        featuregrid("training-set", self.file, *inputs, "-o", output)
        return json_lines(output.read_text())

    def explained(self, *flags):
        report = self.node.json("explain", "spend:spend_lifetime", "user_id=ann", "--events", *flags, check=False)[-1]
        return sorted(map(json.dumps, report["events"]))

    def rebuilt(self):
        self.node.command("apply", self.file, "--rebuild", "spend", "--yes", *WAIT)
        return self.node.json("get", "spend", "user_id=ann")[0]["features"]

    def copy(self):
        featuregrid("store", "copy", self.store, self.store + "-copy")
        return Path(f"{self.folder}-copy")


@pytest.mark.quick
def test_results_are_the_same_before_and_after(servers, kafka):
    history = SmallFiles(servers, kafka)
    history.topic.delete_records(1)

    def results():
        trained = [history.trained(known) for known in ("as-happened", "as-known")]
        from_files = history.trained(events=f"payments={history.folder}/history")
        return (
            history.rows(),
            trained,
            from_files,
            history.explained(),
            history.explained("--scan", 20),
            history.rebuilt(),
        )

    before = results()
    assert len(before[3]) == 20 and 0 < len(before[4]) < 20
    copy = history.copy()
    history.restart(*COMPACT)
    history.await_merged()
    assert results() == before
    featuregrid("snapshot", "verify", "--store", history.store)

    assert [it.name for it in history.files(folder=history.copy())] == [it.name for it in history.files()]
    assert history.rows(copy) == before[0]


@pytest.mark.parametrize("point", ["before_merged_file", "after_merged_file"])
def test_crash_leaves_each_event_once_and_the_next_node_completes_the_file(servers, kafka, point):
    history = SmallFiles(servers, kafka)
    rows, trained = history.rows(), history.trained()
    history.restart(*COMPACT, FEATUREGRID_CRASH_AT=f"{point}:2")
    until("the node has crashed", lambda: not history.node.is_alive())

    assert (len(history.rows()) > len(rows)) == (point == "after_merged_file")
    assert history.trained() == trained
    assert history.trained(events=f"payments={history.folder}/history") == trained
    featuregrid("snapshot", "verify", "--store", history.store)
    assert history.rows(history.copy()) == rows

    history.restart()
    history.await_merged()
    assert history.rows() == rows


def test_merged_file_of_a_suspended_node_brings_back_no_erased_record(servers, kafka):
    history = SmallFiles(servers, kafka)
    suspended = history.node
    history.restart(*COMPACT, FEATUREGRID_FREEZE_AT="before_merged_file:1")
    until("the node has built a merged file", suspended.is_frozen)

    # A second process of the same node takes over, without compaction.
    flags = suspended.flags[: -len(COMPACT)]
    successor = servers.node(*flags, prepare=lambda data: shutil.copytree(suspended.data, data, dirs_exist_ok=True))
    successor.ready().command("erase", "user_id=bob", "--yes")
    successor.command("erase", "status", *WAIT)
    assert len(history.files("*_from_*")) == 1

    suspended.resume()
    until("the suspended node has sent its file", lambda: "_from_" in suspended.log())
    suspended.kill()
    assert {row["user_id"] for row in history.rows()} == {"ann", None}
    successor.command("erase", "verify", "user_id=bob")

    history.node = successor
    history.restart(*COMPACT)
    history.await_merged()
    history.node.command("erase", "user_id=ann", "--yes")
    history.node.command("erase", "status", *WAIT)
    assert {row["user_id"] for row in history.rows()} == {None}
    featuregrid("snapshot", "verify", "--store", history.store)


def test_writer_with_an_outdated_bookmark_continues_after_the_merged_files(servers, kafka):
    history = SmallFiles(servers, kafka)
    history.restart(*COMPACT)
    history.await_merged()
    rows = history.rows()
    history.node.stop()
    for name, content in history.first_bookmarks.items():
        name.write_bytes(content)

    history.node.start().ready()
    history.pay(millis(-30), 1)
    assert len(history.rows()) == len(rows) + 2 * PARTITIONS
    featuregrid("snapshot", "verify", "--store", history.store)


def test_nothing_is_merged_before_the_upgrade(servers, kafka):
    history = SmallFiles(servers, kafka, level=4)
    history.restart(*COMPACT)
    assert any(
        "history.compact_after" in it and "featuregrid upgrade" in it for it in history.node.status()["warnings"]
    )
    await_sweeps(history.node, "history")
    assert not history.files("*_from_*")
    history.node.command("upgrade", *WAIT)
    history.await_merged()


def test_status_recommends_compaction_from_100_000_files(servers, kafka):
    history = DailyHistory(servers, kafka, partitions=24)
    history.add_days([16, 0])
    history.s3.add_history("cluster/history/source=payments", 110_000, days_ago=1, partitions=range(24))
    history.node.stop()
    node = history.node.start().ready()
    until("it is recommended", lambda: any("set history.compact_after" in it for it in node.status()["warnings"]))
