"""Runs steps against a deployment, and shrinks those that fail."""

import contextlib
import dataclasses
import re
import time
import traceback
from collections import Counter

from .actions.action import Action
from .actions.checkouts import refill_checkouts
from .actions.lookups import Refill
from .checkouts.checks import check_checkout_refill, check_checkouts
from .checks import check_definitions, check_reads, view_checks
from .clicks.checks import check_clicks
from .definitions import MINUTE
from .deliveries.checks import check_deliveries
from .erasures import check_erasures
from .lookups.checks import check_derived_refill, check_derived_source
from .orders.checks import order_checks
from .tables.checks import check_table_reads, table_checks
from .world import Fault, World

# The time of the model passes by this much with each step. A day has room for 60 steps before the nodes' noon.
STEP_SECONDS = 10 * MINUTE


@dataclasses.dataclass
class Outcome:
    """`steps` ends with the one that failed."""

    steps: list
    counts: Counter
    fault: Fault | None = None
    transcript: list = ()
    log: str = ""

    def __str__(self):
        steps = ", ".join(map(repr, self.steps))
        return "\n".join([str(self.fault), "", f"steps: [{steps}]", "", *self.transcript, "", self.log])


@dataclasses.dataclass(frozen=True)
class Runner:
    """`deploy` returns a new deployment. Faults whose rules begin with a text in `ignored` are not reported."""

    deploy: object
    ignored: tuple = ()

    def run(self, steps, checks_each_step=True, checks_views=True, checks_tables=True):
        """Without checks after each step, the last one gets all of them, for every feature and reply."""
        with self.deploy() as deployment:
            world, taken = World(deployment, self.ignored), []
            try:
                for part in (part for step in steps for part in step.parts()):
                    part.prepare(world)
                world.write_file(world.file)
                deployment.start()
                for turn, step in enumerate(steps):
                    taken.append(step)
                    take(world, step)
                    if checks_each_step and step.needs_all_checks:
                        check(world, checks(world, turn))
                    elif checks_each_step:
                        of_views = checks_views and step.concerns_views
                        of_tables = checks_tables and step.concerns_tables
                        check(world, checks(world, turn, of_views, of_tables, step.concerns_orders))
                    else:
                        is_last = turn == len(steps) - 1
                        check(world, checks(world, None, is_last, is_last, is_last))
                check_erasures(world)
                restore(world)
                check(world, checks(world, len(steps)))
                refill(world)
            except Exception as error:
                fault = error if isinstance(error, Fault) else Fault(type(error).__name__, traceback.format_exc(-4))
                if not world.ignores(fault.rule):
                    return Outcome(taken, world.counts, fault, deployment.transcript, problems(deployment))
            return Outcome(taken, world.counts)

    def shrink(self, failed, seconds):
        """Tries simpler steps that break the same rule, until none is left or the time is over."""
        deadline, tried = time.monotonic() + seconds, set()
        while time.monotonic() < deadline:
            steps = next((it for it in simpler(failed.steps) if tuple(it) not in tried), None)
            if steps is None:
                break
            tried.add(tuple(steps))
            outcome = self.run(steps, checks_each_step=False)
            if outcome.fault and outcome.fault.rule == failed.fault.rule:
                failed = outcome
        return failed


def take(world, step):
    world.deployment.transcript.append(f"## {step}")
    world.model.now += STEP_SECONDS
    world.counts.update(type(part).__name__ for part in step.parts())
    step.run(world)
    world.await_completion()


def checks(world, turn, of_views=True, of_tables=True, of_orders=True):
    views = [lambda: check_reads(world), *(view_checks(world, turn) if of_views else [])]
    views.append(lambda: check_derived_source(world, with_training=of_views))
    views.append(lambda: check_checkouts(world, with_training=of_orders))
    views.append(lambda: check_clicks(world))
    views.append(lambda: check_deliveries(world))
    tables = [lambda: check_table_reads(world), *(table_checks(world) if of_tables else [])]
    return [*tables, *order_checks(world, with_history=of_orders), *views]


def check(world, comparisons):
    check_definitions(world)
    world.write_history()
    for comparison in comparisons:
        try:
            comparison()
        except Fault as fault:
            if not world.ignores(fault.rule):
                raise


def restore(world):
    """New nodes, which have only the store and the log. They repair all lookups."""
    deployment = world.deployment
    deployment.transcript.append("## the end: new nodes")
    deployment.stop(kill=True, everywhere=True)
    deployment.replace_data_folders()
    with world.repairing() if world.derived_sources() else contextlib.nullcontext():
        deployment.start()


def refill(world):
    """Refills each derived source, and compares each unflagged lookup before and after that."""

    def refill_priced():
        world.deployment.transcript.append("## the end: a refill of the checkouts")
        refill_checkouts(world)
        world.await_completion()

    if world.lookups:
        check(world, [lambda: check_derived_refill(world, lambda: take(world, Refill()))])
    if world.checkouts.lookups:
        check(world, [lambda: check_checkout_refill(world, refill_priced)])


def problems(deployment):
    lines = [line for node in deployment.nodes for line in node.log().splitlines() if re.search("WARN|ERROR", line)]
    return "\n".join(lines[-8:])


def simpler(steps):
    """Sequences without some steps, the shortest first; then those in which one step is simpler."""
    size = len(steps) // 2
    while size:
        for start in range(0, len(steps) - 1, size):
            yield steps[:start] + steps[min(start + size, len(steps) - 1) :]
        size //= 2
    for at, step in enumerate(steps):
        inner = [part for part in vars(step).values() if isinstance(part, Action)]
        for other in [*inner, type(step)()]:
            if other != step:
                yield [*steps[:at], other, *steps[at + 1 :]]
