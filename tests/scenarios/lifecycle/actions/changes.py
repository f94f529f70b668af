"""Changes of the definitions, and imports."""

from dataclasses import replace

from servers import json_lines

from ..definitions import DAY, HOUR, MINUTE, SOURCE, pick
from ..deployment import iso, payload
from ..model import USERS, Export
from ..world import Backfill, require, said
from .action import LISTS, Action, ViewAction, choice

VERBS = ("add", "add", "change", "rename", "remove")
SUBJECTS = ("feature", "feature", "view", "view of lists", "view of lists", "sink")


def finish(world, done, commit, is_import=False):
    """Tells the model of a change that has succeeded, or leaves that to the end of its backfill."""
    backfill = json_lines(done.stdout)[-1].get("backfill")
    if backfill and backfill["state"] == "running":
        world.backfill = Backfill(backfill["control_index"], commit, is_import)
    else:
        commit()


def require_success(done, command):
    rule = "backfill fails" if "backfill has failed" in done.stderr else f"{command}: refusal is not due"
    require(done.returncode == 0, rule, said(done))


def apply(world, definitions, *flags, file=None, **effects):
    file = file or world.deployment.write("definitions.yaml", world.text(definitions))
    running = world.backfill
    done = world.command("apply", file, *flags, "-o", "json")
    require_success(done, "apply")
    if world.settle() == "cancelled" and running.is_import:
        world.counts["apply that cancels an import"] += 1
        warnings = "".join(json_lines(done.stdout)[-1]["warnings"]) + done.stderr
        require("import" in warnings, "apply: drops an import silently", said(done))
    finish(world, done, lambda: world.activate(definitions, **effects))


def edit(world, verb, subject, which):
    """Returns the edited definitions. To undo is to return to earlier ones, which adds again what was removed."""
    present = world.model.definitions
    # Tables, lookups and orders have actions of their own, which know when an `apply` is refused.
    earlier = [
        it
        for it in world.versions
        if it != present and replace(it, views=present.views, sinks=present.sinks) == present
    ]
    if verb == "undo" and earlier:
        definitions, label = earlier[-1 - which % len(earlier)], "undo"
    else:
        definitions, verb = present.edited("add" if verb == "undo" else verb, subject, which)
        label = f"{verb} a {subject}"
    world.deployment.note("#", label, *definitions.columns(), *definitions.sinks)
    world.counts[f"edit: {label}"] += 1
    for kind, names in (
        ("feature", lambda it: it.columns()),
        ("view", lambda it: it.views),
        ("sink", lambda it: it.sinks),
    ):
        if any(name not in names(present) and name in names(it) for it in earlier for name in names(definitions)):
            world.counts[f"edit: add a {kind} again"] += 1
    return definitions


class Apply(ViewAction):
    weight = 5
    verb: str = choice(*VERBS, "undo")
    subject: str = choice(*SUBJECTS)
    which: int = choice(0, 1, 2, 3)
    from_now: bool = choice(False, False, True)

    def needs(self):
        return [LISTS] * (self.subject == "view of lists")

    def run(self, world, *flags):
        definitions = edit(world, self.verb, self.subject, self.which)
        world.counts["apply --from-now"] += self.from_now
        apply(world, definitions, *flags, *(["--from-now"] if self.from_now else []), from_now=self.from_now)


class ApplyOwnFile(ViewAction):
    """The file with which the nodes start is edited and applied."""

    verb: str = choice(*VERBS)
    which: int = choice(0, 1, 2, 3)

    def run(self, world):
        world.write_file(edit(world, self.verb, "feature", self.which))
        apply(world, world.file, file=world.deployment.file)


class Rebuild(ViewAction):
    which: int = choice(0, 1)

    def run(self, world, *flags):
        view = pick(world.model.definitions.views, self.which)
        apply(world, world.model.definitions, "--rebuild", view, *flags, rebuild=[view])


class Cancel(Action):
    """It is refused unless a backfill runs, so only `Detach` uses it."""

    weight = 0

    def run(self, world):
        done = world.command("apply", "--cancel")
        end = world.settle()
        require((done.returncode == 0) == (end == "cancelled"), "cancel", f"the backfill is {end}; {said(done)}")
        world.counts["cancel that ends a backfill"] += end == "cancelled"


class Import(ViewAction):
    """An export of the warehouse, which has the events of the topic, and some more in the same time.

    `hours` is the length of the export. `lag` is how far before the present it ends; with `--from`, how far before
    the end of the import it begins.
    """

    weight = 5
    mode: str = choice("all", "all", "append", "append", "from")
    hours: int = choice(20 * 24, 5 * 24, 24, 1)
    lag: int = choice(MINUTE, 25 * MINUTE, 3 * HOUR, DAY, 3 * DAY)
    flaw: str = choice(None, None, None, "duplicate", "ends early", "begins late")
    complete: bool = choice(False, False, False, True)
    allow_gap: bool = choice(False, False, True)

    def needs(self):
        flags = {"--append": self.mode == "append", "--from": self.mode == "from", "--complete": self.complete}
        return [("import", flag) for flag, is_used in flags.items() if is_used]

    def export(self, model):
        latest, length = model.now - MINUTE, self.hours * HOUR
        if self.mode == "all" or not model.intervals:
            start, until = model.now - self.lag - length, model.now - self.lag
        else:
            start = model.until() - (self.lag if self.mode == "from" else 0)
            until = min(start + length, latest)
        own = [it.event for it in model.accepted() if start <= it.event.time < until]
        times = [start + (until - start) * number // 4 for number in range(5)]
        rows = sorted(own + [model.new_event(USERS[number % 3], it) for number, it in enumerate(times)], key=time_of)
        match self.flaw:
            case "duplicate":
                rows.insert(0, rows[0])
            case "ends early":
                rows = [row for row in rows if row.time <= times[2]]
            case "begins late":
                rows = [row for row in rows if row.time >= times[3]]
        return Export(tuple(rows), until, start if self.mode == "from" else None, self.mode == "append", self.complete)

    def run(self, world, *flags):
        model, deployment = world.model, world.deployment
        export = self.export(model)
        model.offered.update(export.rows)
        file = deployment.write("export.jsonl", "".join(payload(row) + "\n" for row in reversed(export.rows)))
        deployment.note("#", "rows", *(f"{row.user}:{row.amount}@{iso(row.time)[5:-1]}" for row in export.rows))
        flags = [*flags, *{"all": [], "append": ["--append"], "from": ["--from", iso(export.start or 0)]}[self.mode]]
        flags += ["--complete"] * self.complete + ["--allow-gap"] * self.allow_gap
        arguments = ["import", SOURCE, file, "--until", iso(export.until), *flags, "-o", "json"]
        was_running = world.backfill
        done = world.command(*arguments)
        world.settle()
        if was_running and done.returncode == 1 and "a backfill is running" in done.stderr:
            world.counts["import that is refused during a backfill"] += 1
            return
        if self.is_refusal_due(model, export):
            world.counts["import that is refused"] += 1
            require(done.returncode == 1, "import: refusal is missing", said(done))
            return
        if done.returncode == 1 and "--allow-gap" in done.stderr and self.may_be_refused(model, export):
            done = world.command(*arguments, "--allow-gap")
        require_success(done, "import")
        world.counts[f"import of {self.mode}" if model.intervals else "first import"] += 1
        is_loss = self.mode == "all" and any(row.time < export.rows[0].time for row in model.imported())
        arrival = model.next_number()
        interval = model.interval_of(export, arrival)
        if erased := sum(map(model.is_left_out, interval.rows)):
            world.counts["import with erased rows"] += 1
            is_counted = json_lines(done.stdout)[-1]["erased"] == erased
            world.expect(is_counted, "import: erased rows", f"the model has {erased}; {said(done)}")
        finish(world, done, lambda: world.add_import(export, arrival), is_import=True)
        model.importing = interval if world.backfill else None
        # A repeated command finds its import in force.
        if is_loss and not world.await_recovery:
            warnings = "".join(json_lines(done.stdout)[-1]["warnings"]) + done.stderr
            world.expect("lost" in warnings, "import: replaces another silently", said(done))

    def is_refusal_due(self, model, export):
        return model.is_impossible(export) or not self.allow_gap and model.certainly_lost(export)

    def may_be_refused(self, model, export):
        return not self.allow_gap and model.possibly_lost(export)


def time_of(event):
    return event.time
