"""kill -9 of a random node, and in every fourth round of all. With transactions, a node is also frozen for 30 s."""

import bisect
import collections
import random
import signal
import time

from grid import SCORES, Grid

RATE = 500


def main(delivery, rounds=20):
    with Grid("predictions") as grid:
        grid.start({"scores": SCORES + f", kafka: {{ topic: predictions, delivery: {delivery} }}"})
        choice = random.Random(1).choice
        kills, resumed = [], []
        with grid.load(RATE):
            for number in range(int(rounds)):
                grid.balanced()
                grid.delivered("scores")
                time.sleep(choice([1, 1.3, 1.6]))
                victims = grid.nodes if number % 4 == 3 else [choice(grid.nodes)]
                kills.append(time.time())
                for node in victims:
                    node.kill()
                # In the other rounds, the remaining nodes take over first.
                for node in victims if number % 2 else []:
                    node.start()
                time.sleep(0.2)
                grid.delivered("scores")
                resumed.append(round(time.time() - kills[-1], 1))
                for node in victims:
                    (node if number % 2 else node.start()).ready()
            if frozen := delivery == "exactly_once":
                grid.balanced()
                grid.delivered("scores")
                grid.nodes[2].process.send_signal(signal.SIGSTOP)
                time.sleep(30)
                grid.nodes[2].process.send_signal(signal.SIGCONT)
                grid.nodes[2].process.wait()
                grid.nodes[2].start().ready()
        report = grid.verify("scores")
        seen, repeats = set(), collections.Counter()
        for message, headers in grid.read("predictions"):
            repeats[bisect.bisect(kills, message.timestamp()[1] / 1000)] += headers["id"] in seen
            seen.add(headers["id"])
        print("seconds until every range had sent a later event:", resumed)
        repeated_seconds = round(max(repeats.values()) / (RATE * len(seen) / grid.events), 2)
        return report | {"rounds": len(kills), "frozen": frozen, "resumed_seconds": max(resumed), "repeated_seconds": repeated_seconds}
