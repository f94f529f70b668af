"""Backups, their restores and drills, beside sinks that deliver to Kafka and Redis."""

import shutil
from dataclasses import dataclass, replace

from servers import Node

from ..deployment import until
from ..world import require, said
from .action import Action, ViewAction, choice, has_any
from .changes import apply
from .events import OnTime


@dataclass(frozen=True)
class StoredBackup:
    store: str
    ranges: int
    control_index: int


def copy(world, store):
    done = world.deployment.offline("store", "copy", store, target := world.deployment.new_store())
    require(done.returncode == 0, "store copy", said(done))
    return target


class AddDeliveries(ViewAction):
    def prepare(self, world):
        world.deployment.start_destinations()

    def run(self, world):
        apply(world, replace(world.model.definitions, deliveries=world.deployment.feed.name))


class Backup(ViewAction):
    weight = 2
    snapshot: bool = choice(True, False)

    def run(self, world):
        if self.snapshot:
            world.deployment.call("WaitDurable")
        index = world.deployment.call("GetStatus").control_index
        world.backups.append(StoredBackup(copy(world, world.deployment.store), world.ranges, index))


def chosen_backup(world, age):
    """A copy of it. With `age` 0, it is the newest backup."""
    if not world.backups:
        Backup().run(world)
    backup = world.backups[max(0, len(world.backups) - 1 - age)]
    return replace(backup, store=copy(world, backup.store))


class RestoreBackup(Action):
    """The nodes, their disks and their store are lost."""

    weight = 4
    age: int = choice(0, 0, 1, 2)

    def run(self, world):
        deployment = world.deployment
        backup = chosen_backup(world, self.age)
        deployment.stop(kill=True, everywhere=True)
        deployment.replace_data_folders()
        if backup.ranges < world.ranges:
            world.repeatable += [record.event for record in world.model.counting()]
        deployment.store, world.ranges = backup.store, backup.ranges
        deployment.start()
        world.history_ends = None
        # The cluster refuses to explain a reply from a control entry that it has lost.
        world.replies = [it for it in world.replies if it.spine["control_index"] <= backup.control_index]


class EmptyFolder(ViewAction):
    """One node starts without its disk, as after the restart of a pod."""

    weight = 2
    kill: bool = choice(False, True)

    def run(self, world):
        deployment = world.deployment
        deployment.stop(self.kill)
        deployment.note("rm", "-r", "DATA")
        shutil.rmtree(deployment.nodes[-1].data)
        deployment.start()


class Drill(ViewAction):
    """A node runs on a backup while events arrive. Whatever it sent would be a repetition."""

    age: int = choice(0, 1)

    @classmethod
    def is_useful_after(cls, steps):
        return has_any(steps, Backup)

    def run(self, world):
        deployment = world.deployment
        store = chosen_backup(world, self.age).store
        flags = ["--definitions", deployment.file, "--store", store, "--drill", *deployment.log_flags()]
        deployment.note("featuregrid", "serve", *flags)
        drill = Node(deployment.path("drill"), flags, deployment.env, deployment.program)
        try:
            drill.ready()
            OnTime(count=3).run(world)
            records = sum(world.model.ends().values())
            until("the drill has read the topic", lambda: drill.total("records") == records)
        finally:
            drill.kill()
