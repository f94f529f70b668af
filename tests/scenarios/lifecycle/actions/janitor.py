"""Time passes for the object store, so that the janitor deletes everything that it believes to be unneeded."""

import contextlib
import os
import shutil
from collections import Counter

from ..definitions import DAY
from ..deployment import until
from ..world import require, said
from .action import Action, choice
from .events import OnTime

SWEPT = ("table", "derived", "import", "lookups")
TRIMMED = "featuregrid_local_log_deleted_records_total"
COMPLETED = 'featuregrid_janitor_sweeps_total{{kind="{}",outcome="completed"}}'


class AgeStore(Action):
    """All objects become two days older. The janitor, which runs every five seconds, meets the steps that follow.

    Without `snapshot`, the snapshots still need old segments.
    """

    snapshot: bool = choice(True, True, False)

    def needs(self):
        return [("serve", "--sink-keep-files")]

    def prepare(self, world):
        world.deployment.settings["--garbage-age"] = "5s"

    def run(self, world):
        deployment = world.deployment
        world.catch_up()
        if self.snapshot:
            deployment.call("WaitDurable")
        deployment.note("#", "the stored objects become two days older")
        world.aged_objects |= stored(deployment, SWEPT)
        make_older(deployment, ("control", *SWEPT))


class AwaitJanitor(AgeStore):
    """The janitor completes a round of each sweep, after which the store must still be whole."""

    def run(self, world):
        deployment = world.deployment
        super().run(world)

        def rounds():
            kinds = ("segments", "imports", "fills")
            return [sum(node.metric(COMPLETED.format(kind)) for node in deployment.nodes) for kind in kinds]

        before = rounds()
        until("the janitor has run", lambda: all(now > then for now, then in zip(rounds(), before, strict=True)))
        done = deployment.offline("snapshot", "verify", "--store", deployment.store)
        require(done.returncode == 0, "janitor: the store is damaged", said(done))

        deleted = world.aged_objects - stored(deployment, SWEPT)
        world.aged_objects -= deleted
        world.counts += Counter(f"deleted object in {name.parts[0]}/" for name in deleted)


class AgeHistory(Action):
    """The history gets further small files, and is old enough to be merged. Compaction meets the steps that follow."""

    def needs(self):
        return [("serve", "--history-compact-after")]

    def prepare(self, world):
        world.deployment.settings |= {"--garbage-age": "5s", "--history-compact-after": "1h"}

    def run(self, world):
        for _ in range(2):
            OnTime().run(world)
            world.write_history()
        make_older(world.deployment, ["history"])


class AwaitCompaction(AgeHistory):
    def run(self, world):
        deployment = world.deployment
        super().run(world)

        def rounds():
            return sum(node.metric(COMPLETED.format("compaction")) for node in deployment.nodes)

        before = rounds()
        until("a whole round of compaction has run", lambda: rounds() >= before + 2)
        done = deployment.offline("snapshot", "verify", "--store", deployment.store)
        require(done.returncode == 0, "compaction: the store is damaged", said(done))
        world.counts["merged file"] += sum("_from_" in name.name for name in stored(deployment, ["history"]))


class KeepLog(Action):
    """A node without Kafka runs with the shortest `--log-keep`. This step lets it delete its events."""

    def needs(self):
        return [("serve", "--log-keep")]

    def prepare(self, world):
        world.deployment.settings["--log-keep"] = "1s"

    def run(self, world):
        deployment = world.deployment
        if deployment.size == 1:
            OnTime().run(world)
            deployment.write_history()
            world.counts["deleted log record"] += int(
                until("the log is trimmed", lambda: deployment.nodes[0].metric(TRIMMED))
            )


class ForgetNode(Action):
    """A node of a cluster is stopped and forgotten, and then returns with an empty data folder."""

    def needs(self):
        return [("members", "forget")]

    def run(self, world):
        deployment = world.deployment
        if deployment.size > 1:
            deployment.stop()
            shutil.rmtree(deployment.nodes[-1].data)
            name = f"node-{deployment.size - 1}"
            until("the node is forgotten", lambda: deployment.command("members", "forget", name).returncode == 0)
            deployment.start()


def make_older(deployment, folders):
    for name in stored(deployment, folders):
        with contextlib.suppress(FileNotFoundError):
            path = deployment.objects() / name
            os.utime(path, (path.stat().st_mtime - 2 * DAY,) * 2)


def stored(deployment, folders):
    root = deployment.objects()
    return {path.relative_to(root) for folder in folders for path in (root / folder).rglob("*") if path.is_file()}
