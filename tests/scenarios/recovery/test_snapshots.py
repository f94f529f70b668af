"""Recovery from snapshots, and the event history beside them."""

import math
import shutil

import pytest

from forms import sizes
from kafka_topics import Topic
from servers import FRAUD, WAIT, featuregrid, json_lines, peer, result_of, until


@sizes("kills, events", (7, 30_000), soak=(200, 400_000))
def test_values_and_earlier_replies_survive_kills_at_every_crash_point(servers, kafka, s3, kills, events):
    places = ["--brokers", kafka.address, "--store", s3.url, "--data", servers.path("data")]
    result = result_of("demo", "fraud", "--verify", "--kills", kills, "--events", events, *places)
    assert result["kills"] >= kills
    for point, every in {"in_upload": 5, "upload_to_cas": 7, "cas_to_commit": 7, "in_recovery": 7}.items():
        assert result["crash_points"][point] >= math.ceil(kills / every), point
    assert result["differing"] == result["token_regressions"] == 0
    assert result["records"] == sum(result[it] for it in ("late", "dead_lettered", "tombstones", "unmatched", "routed"))


class StoredPayments:
    """A killed node that has written snapshots and the history of all payments, and whose folder is lost."""

    def __init__(self, servers, kafka, s3, events):
        self.events = events
        self.store = ["--store", f"{s3.url}/kept"]
        self.files = s3.files / "kept"
        self.topic = Topic(kafka, 4, name="payments")
        featuregrid("produce", "payments", "--brokers", kafka.address, "--count", events, "--seed", 3)
        often = ["--snapshot-interval", "2s", "--history-every", "2s"]
        self.node = servers.node("--definitions", FRAUD, "--brokers", kafka.address, *self.store, *often).ready()
        self.digest = self.node.digest()
        self.node.command("snapshot", "wait", *WAIT)
        until("the history is complete", lambda: self.node.status()["history"]["lag"] == 0)
        self.node.kill()
        shutil.rmtree(self.node.data)
        self.snapshots = json_lines(featuregrid("snapshot", "ls", *self.store, "-o", "json").stdout)
        self.records = peer("kafka", "consume", kafka.address, "payments")
        durable = servers.write_lines("snapshots.jsonl", self.snapshots)
        self.starts = peer("kafka", "delete-records", kafka.address, "payments", "--durable", durable)


@pytest.fixture(params=[20_000, pytest.param(400_000, marks=pytest.mark.soak)])
def stored(request, servers, kafka, s3):
    return StoredPayments(servers, kafka, s3, request.param)


def test_state_returns_from_the_store_alone_after_the_topic_has_deleted_its_records(stored):
    assert sum(partition["offset"] for partition in stored.starts) == stored.events
    node = stored.node.start().ready()
    assert node.digest() == stored.digest
    recovery = node.status()["recovery"]
    assert recovery["from"] == "manifest" and recovery["replayed_records"] < stored.events / 10
    assert "damaged=0" in featuregrid("snapshot", "verify", *stored.store).stdout


def test_history_holds_the_records_of_the_topic(servers, stored):
    (result,) = peer("history", stored.files / "history", servers.write_lines("records.jsonl", stored.records))
    assert result["compared"] > 0 and result["differing"] == 0


def flip_bit(file):
    with open(file, "r+b") as data:
        data.seek(300)
        byte = data.read(1)[0]
        data.seek(300)
        data.write(bytes([byte ^ 1]))


def test_damaged_snapshot_is_named_and_not_served(stored):
    name = max((part for it in stored.snapshots for part in it["parts"]), key=lambda part: part["bytes"])["name"]
    (file,) = (stored.files / "part").rglob(name)
    flip_bit(file)
    done = featuregrid("snapshot", "verify", *stored.store, check=False)
    assert done.returncode != 0
    assert any(name in line and "checksum" in line for line in (done.stdout + done.stderr).splitlines())
    assert stored.node.start().process.wait() != 0 and "checksum" in stored.node.log()
    flip_bit(file)
    assert stored.node.start().ready().digest() == stored.digest


def test_recreated_topic_halts_all_partitions_and_staleness_grows(kafka, stored):
    node = stored.node.start().ready()
    peer("kafka", "recreate", kafka.address, "payments", "--partitions", 4)
    featuregrid("produce", "payments", "--brokers", kafka.address, "--count", 1000, "--seed", 4)
    until("all partitions halt", lambda: all(it["halted"] for it in node.status()["partitions"]))
    assert all("created again" in it["halted"] for it in node.status()["partitions"])

    def staleness():
        return node.json("get", "user_spend", "user_id=u1")[0]["staleness_ms"]

    first = staleness()
    until("staleness grows", lambda: staleness() > first + 2000)
