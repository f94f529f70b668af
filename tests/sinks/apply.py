"""Under load, one `apply` renames a feature, removes a sink and adds one."""

import time

from grid import FRAUD, SCORES, Grid


def sinks(*names):
    return {name: SCORES + f", kafka: {{ topic: {name}, delivery: {'exactly_once' if name == 'committed' else 'at_least_once'} }}" for name in names}


def main():
    with Grid("scores", "committed", "removed", "added") as grid:
        grid.start(sinks("scores", "committed", "removed"))
        with grid.load(500):
            time.sleep(10)
            grid.nodes[0].command("apply", grid.definitions(sinks("scores", "committed", "added"), FRAUD.replace("spend_max:", "largest:")))
            applied = time.time()
            time.sleep(10)
        reports = [grid.verify(name) for name in ("scores", "committed", "added")]
        assert reports[1]["repeated"] == 0
        columns = {(headers["index"] != "0", "largest_5m" in record, "spend_max_5m" in record) for record, headers in grid.records("scores")}
        return {key: sum(report[key] for report in reports) for key in ("expected", "missing", "differing", "dead")} | {
            "renamed": columns == {(False, False, True), (True, True, False)}, "added": reports[2]["compared"],
            "removed_has_stopped": max(message.timestamp()[1] / 1000 for message, _ in grid.read("removed")) < applied + 2,
        }
