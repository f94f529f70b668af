"""All nodes are killed, an hour of events arrives, and they start again."""

import json
import time

from grid import SCORES, Grid, seconds


def main(per_second=20):
    with Grid("predictions") as grid:
        grid.start({"scores": SCORES + ", kafka: { topic: predictions, delivery: exactly_once }"})
        began = time.time() - 3660
        for number in range(3660 * int(per_second)):
            if number == 60 * int(per_second):
                grid.delivered("scores")
                for node in grid.nodes:
                    node.kill()
            grid.pay(at=began + number / int(per_second))
        grid.producer.flush()
        started = time.time()
        for node in grid.nodes:
            node.start()
        grid.delivered("scores")
        took = round(time.time() - started, 1)
        report = grid.verify("scores")
        times = {f"{it.partition()}/{it.offset()}": seconds(json.loads(it.value())["metadata"]["timestamp"]) for it, _ in grid.read("payments")}
        records = [(times[headers["id"].split("/", 2)[2]], seconds(record["event_timestamp"]), seconds(headers["at"])) for record, headers in grid.records("predictions")]
        wrong = sum(stated != event or not event < at <= event + 5 for event, stated, at in records)
        rounded = sum(at - event > 0.00001 for event, _, at in records)
        return report | {"skipped": grid.sink("scores")["skipped"], "wrong_times": wrong, "rounded": rounded, "seconds": took}
