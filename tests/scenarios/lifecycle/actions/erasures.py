"""Erasures, and what happens during them."""

from ..checks import MICROS
from ..definitions import USER
from ..erasures import await_erasures, check_erasures, erasure_status
from ..model import USERS
from ..orders.definitions import PARTIES
from ..tables.definitions import KEY, KEYS
from ..world import require, said
from .action import Action, action_among, choice, has_any
from .overlaps import Crash, CrashAtPoint, Detach

VALUES = {USER: USERS, KEY: KEYS} | PARTIES
UNKNOWN = "nobody"


class Erase(Action):
    """Each digit of `keys` is the number of a value, and 0 that of an unknown one.

    They are values `of` the first or the last join key of tables and orders, if there is one, of the user, or of all.
    `then` it waits until it is complete, or training sets meet the files before or during their rewrite.
    """

    weight = 2
    keys: str = choice("1", "1", "2", "3", "12", "230", "11", "0")
    of: str = choice("first", "first", "last", "user", "all")
    then: str = choice("train", "nothing", "nothing", "wait")

    @property
    def needs_all_checks(self):
        return self.then == "train"

    def needs(self):
        return [("erase", "--dry-run")]

    def prepare(self, world):
        world.deployment.settings["--garbage-age"] = "5s"
        world.file.sink_files_every = "1s"

    def chosen_keys(self, definitions):
        others = sorted(definitions.join_keys() - {USER})
        names = {"first": others[:1], "last": others[-1:], "user": [], "all": [USER, *others]}[self.of] or [USER]
        return [(name, (UNKNOWN, *VALUES[name])[int(digit)]) for name in names for digit in self.keys]

    def run(self, world):
        keys = self.chosen_keys(world.model.definitions)
        done = world.command("erase", *map("=".join, keys))
        if world.settle() and done.returncode == 1 and "backfill" in done.stderr:
            world.counts["erasure that is refused during a backfill"] += 1
            return
        require(done.returncode == 0, "erase: refusal is not due", said(done))
        erasure = erasure_status(world).erasures[-1]
        require(erasure.keys == len(set(keys)), "erase status: keys", erasure)
        for key in dict.fromkeys(keys):
            world.counts[f"erasure of a {key[0]}{' again' * (key in world.model.erasures)}"] += 1
            world.erase(*key, erasure.time_micros / MICROS)
        if self.then == "wait":
            await_erasures(world)


class VerifyErasures(Action):
    @classmethod
    def is_useful_after(cls, steps):
        return has_any(steps, Erase) and not has_any(steps[-1:], cls)

    def run(self, world):
        check_erasures(world)


class CrashWithErasure(Crash):
    weight = 1
    during: Action = action_among(Erase)
    millis: int = choice(60, 30, 120, 250, 500, 1000, 2000)


class CrashAtErasure(CrashAtPoint):
    """The node crashes at a point of an erasure. If that is complete without it, the node is killed afterwards."""

    weight = 1
    during: Action = choice(*(Erase(keys, of, "wait") for keys in ("1", "23") for of in ("first", "all")))
    point: str = choice(
        "after_erasure_decision", "before_erasure_decision", "during_erasure_rewrite", "during_erasure_cleanup"
    )

    def arm(self, world):
        # An earlier erasure could reach that point during the start.
        await_erasures(world)
        super().arm(world)


class EraseDuringBackfill(Detach):
    weight = 1
    then: Action = action_among(Erase)
