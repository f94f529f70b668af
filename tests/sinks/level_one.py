"""In a cluster that 02b0c23 began, a node of that release joins and leaves. Sinks are refused until `featuregrid upgrade`."""

from grid import SCORES, Grid
from servers import PROGRAM, released


def main():
    with Grid("predictions") as grid, grid.load(100):
        grid.start({}, program=released())
        first, second, old = grid.nodes
        for node in (old, first, second):
            node.stop()
            if node != old:
                node.program = PROGRAM
                node.start().ready()
        old.start().ready()
        first.command("members", "--wait-for", 3, "--wait", "60s")
        grid.balanced()
        owned = sum(it["owner"] == "node-2" for it in first.json("ranges"))
        definitions = grid.definitions({"scores": SCORES + ", kafka: { topic: predictions }"})
        refused = first.command("apply", definitions, check=False)
        assert old.stop() == 0
        first.command("upgrade")
        first.command("apply", definitions)
        grid.delivered("scores")
        report = grid.verify("scores")
        assert report["missing"] == report["differing"] == 0, report
        return {"owned": owned, "exit_code": refused.returncode, "names_upgrade": "featuregrid upgrade" in refused.stdout + refused.stderr, "sent_after_upgrade": report["compared"]}
