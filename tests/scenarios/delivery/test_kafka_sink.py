"""Three nodes send a record to Kafka for each purchase, through kills, backlogs and changes."""

import bisect
import collections
import json
import random
import time

import pytest

from clusters import balanced
from forms import sizes
from servers import WAIT, until
from sink_grid import BASE, SCORES, seconds

RATE = 200


def scores(topic="predictions", delivery="at_least_once"):
    return f"{SCORES}, kafka: {{ topic: {topic}, delivery: {delivery} }}"


def assert_complete(result):
    assert result["compared"] == result["expected"] > 0 and result["missing"] == result["differing"] == 0, result


@pytest.mark.quick
@sizes("rate, events", (500, 2_000), soak=(2000, 120_000))
def test_each_purchase_has_one_record(grid, report, rate, events):
    grid.create("predictions")
    grid.start({"scores": scores()})
    grid.delivered("scores")
    grid.pay_at(rate, lambda: grid.events < events)
    result = grid.verify("scores")
    assert_complete(result)
    assert result["repeated"] == 0
    report(p50_ms=result["p50_ms"], p99_ms=result["p99_ms"])


@sizes("rounds, rate", (4, RATE), soak=(20, 500))
@pytest.mark.parametrize("delivery", ["at_least_once", "exactly_once"])
def test_no_record_is_lost_to_kills_and_transactions_repeat_none(grid, report, delivery, rounds, rate):
    """Each round kills a random node, and every fourth all. With transactions, a node is also frozen."""
    grid.create("predictions")
    grid.start({"scores": scores(delivery=delivery)})
    choice = random.Random(1).choice
    kills, resumed = [], []
    with grid.load(rate):
        for number in range(rounds):
            balanced(grid.nodes)
            grid.delivered("scores")
            grid.await_payments(choice([1, 1.3, 1.6]) * rate)
            victims = grid.nodes if number % 4 == 3 else [choice(grid.nodes)]
            kills.append(time.time())
            for node in victims:
                node.kill()
            # In the other rounds, the remaining nodes take over first.
            for node in victims if number % 2 else []:
                node.start()
            grid.await_payments(rate / 5)
            grid.delivered("scores")
            resumed.append(time.time() - kills[-1])
            for node in victims:
                (node if number % 2 else node.start()).ready()
        if delivery == "exactly_once":
            balanced(grid.nodes)
            grid.delivered("scores")
            frozen = grid.nodes[2]
            frozen.freeze()
            grid.await_payments(rate)
            grid.nodes.taken_over()
            grid.delivered("scores")
            frozen.resume()
            frozen.process.wait()
            frozen.start().ready()
    result = grid.verify("scores")
    assert result["expected"] > 0 and result["missing"] == result["differing"] == 0
    assert delivery == "at_least_once" or result["repeated"] == 0
    seen, repeats = set(), collections.Counter()
    for message, headers in grid.read("predictions"):
        repeats[bisect.bisect(kills, message.timestamp()[1] / 1000)] += headers["id"] in seen
        seen.add(headers["id"])
    repeated_seconds = max(repeats.values()) / (rate * len(seen) / grid.events)
    report(resumed_seconds=round(max(resumed), 1), repeated_seconds=round(repeated_seconds, 2))


@sizes("per_second", 2, soak=20)
def test_an_hour_of_backlog_is_sent_with_the_times_of_its_events(grid, report, per_second):
    grid.create("predictions")
    grid.start({"scores": scores(delivery="exactly_once")})
    began = time.time() - 3660
    for number in range(3660 * per_second):
        if number == 60 * per_second:
            grid.delivered("scores")
            for node in grid.nodes:
                node.kill()
        grid.pay(at=began + number / per_second)
    grid.producer.flush()
    started = time.monotonic()
    for node in grid.nodes:
        node.start()
    grid.delivered("scores")
    report(seconds=round(time.monotonic() - started, 1))
    assert_complete(grid.verify("scores"))
    assert grid.sink("scores")["skipped"] == 0
    payments = {f"{it.partition()}/{it.offset()}": json.loads(it.value()) for it, _ in grid.read("payments")}
    for record, headers in grid.records("predictions"):
        event = seconds(payments[headers["id"].split("/", 2)[2]]["metadata"]["timestamp"])
        assert seconds(record["event_timestamp"]) == event < seconds(headers["at"]) <= event + 5


def test_one_apply_under_load_renames_a_feature_removes_a_sink_and_adds_one(grid):
    grid.create("scores", "committed", "removed", "added")
    kept = {"scores": scores("scores"), "committed": scores("committed", "exactly_once")}
    grid.start(kept | {"removed": scores("removed")})
    with grid.load(RATE):
        grid.await_payments(3 * RATE)
        grid.delivered("scores", "committed", "removed")
        changed = grid.definitions(kept | {"added": scores("added")}, BASE.replace("spend_max:", "largest:"))
        grid.nodes[0].command("apply", changed, *WAIT)
        applied = time.time()
        grid.await_payments(3 * RATE)
    for name in ("scores", "committed", "added"):
        result = grid.verify(name)
        assert result["compared"] > 0 and result["missing"] == result["differing"] == result["dead"] == 0
        assert name != "committed" or result["repeated"] == 0
    columns = {
        (headers["index"] != "0", "largest_5m" in it, "spend_max_5m" in it) for it, headers in grid.records("scores")
    }
    assert columns == {(False, False, True), (True, True, False)}
    assert max(seconds(record["event_timestamp"]) for record, _ in grid.records("removed")) < applied


class MissingTopic:
    """Twenty minutes of events arrive for a sink without its topic: more than its buffer, and four times the slack."""

    SECONDS = 1200

    def __init__(self, grid, behind):
        self.grid = grid
        grid.start({"scores": f"{scores()}, behind: {behind}"}, settings={"sinks": {"buffer": "1MiB"}})
        began = time.time() - self.SECONDS
        for number in range(self.SECONDS * 10):
            grid.pay(None if number % 10 else "each_second", began + number / 10)
        grid.producer.flush()

    def is_applied(self):
        (read,) = self.grid.nodes[0].json("get", "user_spend", "user_id=each_second")
        return read["features"]["events_24h"] == self.SECONDS


def test_sink_that_falls_behind_skips_and_lists_its_events(grid):
    until("ingest leaves the sink behind", MissingTopic(grid, "skip").is_applied)
    grid.create("predictions")
    result = grid.verify("scores")
    assert result["missing"] == result["differing"] == 0 and grid.sink("scores")["skipped"] > 0
    assert {letter["reason"] for letter in grid.nodes[0].json("dlq", "ls", "--sink", "scores")} == {"skipped"}


def test_sink_with_behind_pause_holds_ingest_and_skips_nothing(grid):
    events = MissingTopic(grid, "pause")
    time.sleep(45)  # any other sink that makes no progress is left behind after 30 s
    assert not events.is_applied()
    grid.create("predictions")
    assert_complete(grid.verify("scores"))
    assert grid.sink("scores")["skipped"] == 0
