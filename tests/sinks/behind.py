"""The topic of a sink is missing while twenty minutes of events arrive: more than its buffer holds, and four times the slack."""

import time

from grid import SCORES, Grid

SECONDS = 1200
PER_SECOND = 10
# A sink that makes no progress holds a backlog for at most 30 s, unless it has `behind: pause`.
OUTAGE_SECONDS = 45


def main(behind):
    with Grid() as grid:
        grid.start({"scores": SCORES + f", behind: {behind}, kafka: {{ topic: predictions }}"}, settings={"sinks": {"buffer": "1MiB"}})
        began = time.time() - SECONDS
        for number in range(SECONDS * PER_SECOND):
            grid.pay(None if number % PER_SECOND else "each_second", began + number / PER_SECOND)
        grid.producer.flush()
        time.sleep(OUTAGE_SECONDS)
        (read,) = grid.nodes[0].json("get", "user_spend", "user_id=each_second")
        grid.create("predictions")
        report = grid.verify("scores")
        letters = grid.nodes[0].json("dlq", "ls", "--sink", "scores")
        return report | {
            "seconds": SECONDS, "seconds_applied_meanwhile": read["features"]["events_24h"], "skipped": grid.sink("scores")["skipped"],
            "listed": {letter["reason"] for letter in letters} == {"skipped"},
        }
