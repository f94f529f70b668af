"""What becomes of each record of a topic."""

import json
import time

from forms import sizes
from kafka_topics import Topic, origins, payment
from servers import FRAUD, ROOT, featuregrid, peer, result_of, run, until

PREFIX = ROOT / "tests/data/definitions/prefix.yaml"
MESSY = ROOT / "tests/data/definitions/messy.yaml"
NEW_YEAR = 1767225600


def test_lateness_is_judged_per_partition_and_a_future_record_is_a_dead_letter(servers, kafka):
    def record(partition, second, ahead=0):
        value = {"user_id": f"u{partition}", "amount": 1, "ts": (NEW_YEAR + second + ahead) * 1000}
        return {"partition": partition, "timestamp": (NEW_YEAR + second) * 1000, "value": json.dumps(value)}

    records = [record(0, second) for second in (100, 400, 99, 100, 900, 600, 599)]
    records += [record(1, 99), record(1, 100, ahead=7200), *(record(1, 101 + n % 7) for n in range(1000))]
    Topic(kafka, 2, name="prefix").produce(records)
    for order in ([], ["--one-partition-after-the-other"]):
        node = servers.node("--definitions", PREFIX, "--brokers", kafka.address, *order)
        node.digest()
        first, second = node.json("status")[0]["partitions"]
        assert (first["late"], second["late"], second["dead_lettered"], second["routed"]) == (2, 0, 1, 1001)
        letters = sorted((it["partition"], it["offset"], it["reason"]) for it in node.json("dlq", "ls"))
        assert letters == [(0, 2, "late"), (0, 6, "late"), (1, 1, "future")]
        assert node.stop() == 0


@sizes("lines", 20_000, soak=100_000)
def test_every_kind_of_bad_record_is_accounted_for_despite_five_kills(servers, kafka, lines):
    Topic(kafka, 4, {"max.message.bytes": "12000000"}, name="messy")
    expect = servers.path("expected.json")
    records = run(ROOT / "tests/servers/peers/run", "mess", "--lines", lines, "--seed", 7, "--expect", expect).stdout
    peer("kafka", "produce", kafka.address, "messy", input=records)
    expected = json.loads(expect.read_text())
    dead = Topic(kafka, 1, {"max.message.bytes": "12000000"}, name="messy.dlq")
    node = servers.node("--definitions", MESSY, "--brokers", kafka.address, "--dead-letters", dead.name)
    for pause in (0.3, 0.7, 0.2, 1.1, 0.5):
        time.sleep(pause)
        node.kill()
        node.start()
    node.digest()
    assert node.json("status")[0]["accounting"] == "holds"
    for counter in ("records", "late", "dead_lettered", "tombstones", "unmatched", "routed"):
        assert node.total(counter) == expected[counter], counter
    assert origins(dead) == set(map(tuple, expected["letters"]))
    assert node.json("dlq", "replay", "--reason", "late", "--dry-run")[-1]["would_replay"] == expected["late"]
    assert node.stop() == 0


def test_stalled_shard_pauses_the_consumer_and_nothing_is_lost(servers, kafka):
    events = 300_000
    featuregrid("produce", "payments", "--brokers", kafka.address, "--create", 4, "--count", events)
    node = servers.node("--definitions", FRAUD, "--brokers", kafka.address, "--plant", "stalled_shard")
    node.digest()
    assert node.total("records") == events and node.json("status")[0]["accounting"] == "holds"
    assert node.stop() == 0
    assert "consumption paused" in node.log() and "consumption resumed" in node.log()


@sizes("events", 50_000, soak=1_000_000)
def test_values_equal_the_reference_and_the_digest_depends_on_neither_ranges_nor_order_nor_a_kill(
    servers, kafka, events
):
    result = result_of("demo", "fraud", "--brokers", kafka.address, "--events", events, "--seed", 7, "--verify")
    assert result["differing"] == 0 and result["accounting"] == "holds"
    assert result["late"] > 0 and result["dead_lettered"] > 0 and result["compared"] > 0

    topic = ["--definitions", FRAUD, "--brokers", kafka.address]
    variants = (["--ranges", 64], ["--ranges", 256], ["--ranges", 256, "--one-partition-after-the-other"])
    digests = {result_of("state", "digest", *topic, "--data", servers.path("data"), *it)["sha256"] for it in variants}
    node = servers.node(*topic)
    until("records are read", lambda: node.total("records"))
    node.kill()
    assert digests == {node.start().digest()}
    assert node.stop() == 0


def test_comparison_with_the_reference_finds_a_mutation():
    done = featuregrid(
        "demo", "fraud", "--events", 20_000, "--seed", 7, "--verify", "--plant", "tail_off_by_one", check=False
    )
    assert done.returncode != 0 and "view key feature as_of want got" in done.stdout


def test_digest_that_times_out_stops_its_node_and_reports_only_the_timeout(servers, kafka):
    topic = Topic(kafka, 4)
    topic.produce(payment(f"u{number}") for number in range(100_000))
    done = featuregrid("state", "digest", *topic.flags(servers), "--wait", "1ms", check=False)
    assert done.returncode == 1 and "panicked" not in done.stderr, done.stderr
    assert done.stderr.splitlines()[-1].endswith("the log was not read to its end: timeout"), done.stderr
