"""Damage to one object of the store, or its loss. Afterwards the store is restored from a backup."""

import contextlib
import copy
import shutil

from servers import WAIT

from ..checks import check_as_happened, check_reads
from ..deployment import until
from ..orders.checks import check_orders_as_happened
from ..tables.checks import check_table_history
from ..world import Fault, require, said
from .action import Action, choice

KINDS = {
    "history": "history/*/*/*",
    "import": "import/*/*/*",
    "control": "control/*",
    "manifest": "manifest/*/*",
    "part": "part/*/*/*",
    "ends": "ends/*",
    "bookmark": "bookmark/*",
}


class Damage(Action):
    """A training set, a start and a backfill give the same values, or name the object. Then so does `snapshot verify`."""

    weight = 2
    kind: str = choice("history", "history", "import", "control", *KINDS)
    how: str = choice("delete", "flip", "flip", "cut")
    # Which of the objects of that kind, and where in it.
    which: float = choice(0, 0.5, 0.99)
    where: float = choice(0.1, 0.02, 0.2, 0.3, 0.5, 0.9)

    def needs(self):
        return ["one node"]

    def run(self, world):
        deployment = world.deployment
        if world.orders.versions:
            deployment.write_history()
        world.command("snapshot", "wait", *WAIT)
        deployment.stop()
        with backup(deployment), trial(world):
            objects = deployment.objects()
            paths = sorted(objects.glob(KINDS[self.kind])) or sorted(objects.glob(KINDS["control"]))
            path = paths[int(len(paths) * self.which)]
            key = str(path.relative_to(objects))
            deployment.note("#", self.how, key)
            self.damage(path)
            world.counts[f"damage: {self.how}"] += 1
            world.counts[f"damage of {key.split('/')[0]}"] += 1
            try:
                observe(world, key)
            except Fault as fault:
                raise Fault(f"{self.how} {key.split('/')[0]}: {fault.rule}", f"{key}; {fault}") from fault
        deployment.start()
        world.has_started()

    def damage(self, path):
        content = bytearray(path.read_bytes())
        at = int(len(content) * self.where)
        content[at] ^= 1
        path.unlink() if self.how == "delete" else path.write_bytes(content if self.how == "flip" else content[:at])


@contextlib.contextmanager
def backup(deployment):
    """Afterwards the node is stopped, and its store and its data folder are as before."""
    copies = {
        it: shutil.copytree(it, deployment.path("backup")) for it in (deployment.objects(), deployment.nodes[0].data)
    }
    yield
    deployment.stop(kill=True)
    deployment.note("#", "restore the store and the data folder")
    for folder, saved in copies.items():
        shutil.rmtree(folder)
        saved.rename(folder)


@contextlib.contextmanager
def trial(world):
    """Afterwards the model is as before."""
    saved = world.model, world.replies
    world.model, world.replies = copy.deepcopy(world.model), []
    yield
    world.model, world.replies = saved


def observe(world, key):
    deployment = world.deployment
    name = key.rsplit("/", 1)[1] if key.startswith(("history/", "part/")) else key
    # The first files precede their end in any store, so the lack of it is no damage. The next start writes it.
    is_rewritten = key == "ends/history" and not (deployment.objects() / key).exists()
    verified = deployment.offline("snapshot", "verify", "--store", deployment.store)
    errors = [training_error(world), start_error(world, name) or backfill_error(world)]
    for error in filter(None, errors):
        require(name in error, "not named", error)
    if any(errors) and not is_rewritten:
        world.counts["damage that is named"] += 1
        listed = (verified.stdout + verified.stderr).replace("manifest of range ", "manifest/")
        require(verified.returncode == 1 and name in listed, "not verified", said(verified))


def training_error(world):
    try:
        check_as_happened(world)
        check_table_history(world)
        check_orders_as_happened(world)
    except Fault as fault:
        if not fault.rule.endswith("fails"):
            raise
        return str(fault)


def start_error(world, name):
    deployment, node = world.deployment, world.deployment.nodes[0]
    logged = len(node.log())
    deployment.launch()

    def has_started():
        status, text = node.http("/readyz")
        return not node.is_alive() or status == 200 or name in text

    try:
        until("the node is ready, or names the object", has_started)
    except AssertionError as error:
        raise Fault("start hangs", node.http("/readyz")[1]) from error
    status, text = node.http("/readyz")
    if status != 200:
        return text if status else node.log()[logged:]
    deployment.connect()
    check_reads(world)


def backfill_error(world):
    deployment, model = world.deployment, world.model
    views = list(model.definitions.views)
    done = deployment.command("apply", deployment.write("same.yaml", world.text()), "--rebuild", ",".join(views))
    if done.returncode:
        return said(done)
    model.apply(model.definitions, rebuild=views)
    check_reads(world)
