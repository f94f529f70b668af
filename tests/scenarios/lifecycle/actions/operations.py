"""What an operator does to nodes, ranges and the store."""

import re

from servers import WAIT

from ..definitions import DAY, SOURCE
from ..deployment import iso, until
from ..model import USERS
from ..world import require, said
from .action import Action, choice, has_any
from .changes import VERBS, edit
from .events import Midnight, send
from .lookups import apply_lookups

RANGES_MAX = 8
KEY_BYTES = 1000


class Restart(Action):
    """A start of all nodes, with the file as it is, with an edited one, or with an older version."""

    weight = 2
    file: str = choice("same", "same", "edited", "older")
    verb: str = choice(*VERBS)
    which: int = choice(0, 1, 2)
    kill: bool = choice(False, False, True)

    def run(self, world):
        if self.file != "same":
            world.write_file(edit(world, "undo" if self.file == "older" else self.verb, "feature", self.which))
        world.counts[f"start with the {self.file} file"] += 1
        world.restart(self.kill)


class Restore(Action):
    """New nodes begin with the snapshots of the present state."""

    def run(self, world):
        deployment = world.deployment
        deployment.note("featuregrid", "snapshot", "wait")
        deployment.call("WaitDurable")
        deployment.stop(kill=True, everywhere=True)
        # Without Kafka, it takes the place of a topic, which a later replay reads.
        deployment.replace_data_folders("dead_letters.redb")
        deployment.start()
        world.has_started_during_a_change(len(world.versions))


class LaggingPartition(Action):
    """One user's events go on with yesterday's times while another's are of today, and all nodes are killed."""

    user: int = choice(0, 1)

    def run(self, world):
        model = world.model
        send(world, behind := model.new_event(USERS[self.user], model.now - 2))
        Midnight().run(world)
        send(world, model.new_event(USERS[self.user + 1], model.now - 1))
        send(world, model.new_event(behind.user, behind.time + 1))
        world.restart(kill=True)


class Split(Action):
    def run(self, world):
        # Each range has an index of its own. Those of more ranges would fill the budget of `Evict`, and pause the node.
        most = max(world.ranges, RANGES_MAX // 2) if "--memory-budget" in world.deployment.settings else RANGES_MAX
        world.ranges = min(2 * world.ranges, most)
        done = world.command("ranges", "split", "--to", world.ranges, *WAIT)
        is_excused = world.backfill and "backfill" in done.stderr
        require(done.returncode == 0 or is_excused, "split: refusal is not due", said(done))


class Evict(Action):
    """From now on, the nodes have too little memory to keep their entities."""

    @classmethod
    def is_useful_after(cls, steps):
        return not has_any(steps, Evict)

    def run(self, world):
        deployment, model = world.deployment, world.model
        # With half of this, what cannot be evicted may fill it, and a backfill then waits for memory.
        deployment.settings["--memory-budget"] = "192KiB"
        world.restart()

        # The index stays in memory and must fit the budget. So few entities with long keys displace the others.
        def has_evicted():
            for _ in range(16):
                send(world, model.new_event(str(model.next_number()).ljust(KEY_BYTES, "x"), model.now - 1))
            world.catch_up()
            return deployment.call("GetStatus").passivated_keys >= len(USERS)

        deployment.note("#", "events of users with long keys, until some are evicted")
        noted = len(deployment.transcript)
        until("entities are evicted", has_evicted)
        del deployment.transcript[noted:]


class KeepHistory(Action):
    """The nodes run for a while with a short `history.keep`. The model has no lookups in a trimmed history."""

    concerns_orders = True

    @classmethod
    def is_useful_after(cls, steps):
        return has_any(steps, Midnight)

    def run(self, world):
        deployment = world.deployment
        if world.model.definitions.lookups:
            apply_lookups(world, {})
        before = history_files(deployment)
        deployment.settings["--history-keep"] = "1d"
        world.restart()
        del deployment.settings["--history-keep"]
        kept = iso(deployment.today - DAY)[:10]

        # The janitor deletes only files that a bookmark has passed.
        def have_expired():
            deployment.write_history()
            return all(day >= kept for day, _, _ in history_files(deployment))

        until("the files of earlier days are deleted", have_expired)
        after = history_files(deployment)
        require(after >= {it for it in before if it[0] >= kept}, "history.keep", f"{before - after} are deleted")
        for partition, end in world.model.ends().items():
            first = min((offset for _, of, offset in after if of == partition), default=end)
            if any(of == partition for _, of, _ in before - after):
                world.model.history_starts[partition] = first
        # With the setting, the janitor would delete more after the next midnight.
        world.restart()
        world.counts["history.keep that deletes files"] += before != after


def history_files(deployment):
    """The day, partition and first offset of each file of events."""
    paths = deployment.objects().glob(f"history/source={SOURCE}/*/*")
    names = (re.search(r"day=(.*)/(\d+)-(\d+)\.parquet$", str(it)) for it in paths)
    return {(it[1], int(it[2]), int(it[3])) for it in names if it}


class CopyStore(Action):
    """The store is copied while the nodes run, and they continue with the copy."""

    def needs(self):
        return [("store", "copy")]

    def run(self, world):
        deployment = world.deployment
        done = deployment.offline("store", "copy", deployment.store, copy := deployment.new_store())
        require(done.returncode == 0, "store copy", said(done))
        deployment.stop(everywhere=True)
        deployment.store = copy
        deployment.start()
        world.has_started_during_a_change(len(world.versions))
        world.history_ends = None
