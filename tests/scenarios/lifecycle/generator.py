"""The state machine that turns a seed into steps."""

import tempfile

from hypothesis import HealthCheck, Phase, configuration, seed, settings
from hypothesis.stateful import RuleBasedStateMachine, precondition, rule, run_state_machine_as_test

from .actions import (
    ACTIONS,
    BESIDE_CHECKOUTS,
    BESIDE_CLIENTS,
    BESIDE_ERASED_EVENTS,
    BESIDE_ERASED_LOOKUPS,
    BESIDE_ERASED_ORDERS,
    BESIDE_ERASED_ROWS,
    BESIDE_ERASURES,
    BESIDE_ORDERS,
    BESIDE_RESTORES,
    BESIDE_SOURCES,
    CHECKOUT_ACTIONS,
    CLIENT_ACTIONS,
    ERASURE_ACTIONS,
    LOOKUP_ACTIONS,
    ORDER_ACTIONS,
    RESTORE_ACTIONS,
    SOURCE_ACTIONS,
    TABLE_ACTIONS,
    AddClicks,
    AddOrders,
    AddTable,
    Apply,
    Backup,
    CheckOut,
    CopyStore,
    Erase,
    EraseDuringBackfill,
    Late,
    Midnight,
    OnTime,
    PushRows,
    Restart,
    RestoreBackup,
    SendClicks,
    SetCheckoutLookup,
    SetLookup,
    WriteOrders,
)
from .actions.checkouts import AddCheckouts
from .actions.clients import ClientRead
from .actions.janitor import AgeHistory, AgeStore, AwaitCompaction, AwaitJanitor, ForgetNode, KeepLog
from .actions.restores import AddDeliveries

# Hypothesis begins with the simplest sequence, and leaves a random part of the rules out of each of the others. A seed
# stands for the most varied one among these.
CANDIDATES = 5
STEPS_AFTER_ERASURE = 7


class LifeCycle(RuleBasedStateMachine):
    """Its subclasses have rules for each action. They only collect the steps, which the runner shrinks with far fewer starts."""

    first_steps = (OnTime(count=3),)
    # If not, only the end of a sequence has the costly checks of the views of events, or of tables.
    checks_views = True
    checks_tables = True

    def __init__(self, is_possible, sequences):
        super().__init__()
        self.is_possible = is_possible
        self.steps = []
        sequences.append(self.steps)

    @classmethod
    def of_seed(cls, number):
        return cls

    @staticmethod
    def completed(steps):
        return steps


class Mixed(LifeCycle):
    """All actions, by their weights."""


class MostlyTables(LifeCycle):
    """About three of four steps are actions on tables."""


class WithLookups(LifeCycle):
    """All actions but those on orders, with a derived source from the second step on, and more changes of it."""

    first_steps = (*LifeCycle.first_steps, SetLookup())


class WithChanges(LifeCycle):
    """About three of four steps are actions on orders, which are rows that change."""

    checks_views = False


class WithCheckouts(LifeCycle):
    """A derived source looks up orders while they change. Each seed has one of three beginnings."""

    first_steps = (*LifeCycle.first_steps, AddCheckouts())
    checks_views = False
    checks_tables = False

    @classmethod
    def of_seed(cls, number):
        return (WithCheckouts, WithWaitingCheckouts, WithCheckoutsBeforeTable)[number % 3]

    @staticmethod
    def completed(steps):
        """With lookups that no fill has replaced before the last refill."""
        return [*steps, CheckOut(keys="123", before="all")]


class WithWaitingCheckouts(WithCheckouts):
    first_steps = (*LifeCycle.first_steps, AddCheckouts(waits=True, are_orders_ahead=True))


class WithCheckoutsBeforeTable(WithCheckouts):
    """The first load of the table must copy the versions that the earlier checkouts need."""

    first_steps = (
        *LifeCycle.first_steps,
        AddCheckouts(has_table=False),
        CheckOut(keys="1212", before="TOAST", after="all"),
        CheckOut(keys="345", after="tombstone"),
        SetCheckoutLookup(name="order"),
    )


class WithClients(LifeCycle):
    """The Go and Java clients push events, and read after every step."""

    first_steps = (Apply(subject="view of lists"), *LifeCycle.first_steps)
    checks_views = False
    checks_tables = False

    @staticmethod
    def completed(steps):
        return [it for step in steps for it in (step, ClientRead())]


class WithSources(LifeCycle):
    """A second source is removed, replaced and moved, and the first one is stopped."""

    first_steps = (*LifeCycle.first_steps, SendClicks(), AddClicks())
    checks_views = False
    checks_tables = False


class WithRestores(LifeCycle):
    """Older backups are restored, while sinks deliver to Kafka and Redis."""

    first_steps = (AddDeliveries(), *LifeCycle.first_steps, Backup())
    checks_views = False
    checks_tables = False

    @staticmethod
    def completed(steps):
        """Without edited files, and with events after at least one restore."""
        steps = [Restart(kill=it.kill) if isinstance(it, Restart) else it for it in steps]
        return [*steps, *[RestoreBackup()] * (not any(isinstance(it, RestoreBackup) for it in steps)), OnTime(count=3)]


class WithErasures(LifeCycle):
    """Each seed has one of its subclasses, so that its few steps meet in the same data."""

    checks_views = False
    checks_tables = False

    @classmethod
    def of_seed(cls, number):
        machines = (ErasingEvents, ErasingRows, ErasingEvents, ErasingOrders, ErasingEvents, ErasingLookups)
        return machines[number % len(machines)]

    @staticmethod
    def completed(steps):
        """With an erasure of known keys that cannot be refused, and that several steps follow."""
        early, late = steps[:-STEPS_AFTER_ERASURE], steps[-STEPS_AFTER_ERASURE:]
        parts = [part for it in early if not isinstance(it, EraseDuringBackfill) for part in it.parts()]
        if any(isinstance(it, Erase) and it.of != "user" and it.keys != "0" for it in parts):
            return steps
        return [*early, Erase(), *late]


class ErasingEvents(WithErasures):
    """It begins with a dead letter, and with the view without a key, which keeps erased events."""

    first_steps = (Apply(subject="view of lists", which=1), OnTime(count=4), Late())
    actions = BESIDE_ERASED_EVENTS


class ErasingRows(WithErasures):
    first_steps = (*LifeCycle.first_steps, AddTable(), PushRows())
    actions = BESIDE_ERASED_ROWS


class ErasingOrders(WithErasures):
    first_steps = (*LifeCycle.first_steps, AddOrders(), WriteOrders(keys="123456"))
    actions = BESIDE_ERASED_ORDERS


class ErasingLookups(WithErasures):
    first_steps = (*WithLookups.first_steps, OnTime(count=4))
    actions = BESIDE_ERASED_LOOKUPS


class WithJanitor(WithErasures):
    """The sequences with erasures, crashes and backfills, in which the store ages after every other step."""

    @classmethod
    def of_seed(cls, number):
        machines = (ErasingEvents, ErasingRows, ErasingOrders, ErasingLookups)
        return machines[number % len(machines)]

    @staticmethod
    def completed(steps):
        aged = []
        for number, step in enumerate(WithErasures.completed(steps)):
            aged.append(step)
            if number % 2:
                aged.append(AgeStore(snapshot=number % 4 == 1))
        middle = len(aged) // 2
        # Orders share their topic with events. Once it is trimmed, `apply` refuses to add them again.
        aged[middle:middle] = [ForgetNode()] if AddOrders() in steps else [KeepLog(), ForgetNode()]
        return [*aged[:-2], AwaitJanitor(), *aged[-2:], CopyStore(), AwaitJanitor(snapshot=False)]


class WithCompaction(WithJanitor):
    """The same sequences, in which a day with several history files ends after every third step."""

    @staticmethod
    def completed(steps):
        aged = []
        for number, step in enumerate(WithErasures.completed(steps)):
            aged.append(step)
            if number % 3 == 2:
                aged += [AgeHistory(), Midnight(), OnTime()]
        return [*aged[:-2], CopyStore(), AwaitCompaction(), *aged[-2:], CopyStore()]


def add_rule(machine_class, action, name):
    def take(machine, step):
        if machine.is_possible(step):
            machine.steps.append(step)

    take.__name__ = name
    is_useful = precondition(lambda machine: action.is_useful_after(machine.steps))
    setattr(machine_class, name, is_useful(rule(step=action.strategy())(take)))


for action in ACTIONS:
    weights = {
        Mixed: action.weight,
        MostlyTables: 2 * action.weight if action in TABLE_ACTIONS else min(action.weight, 1),
        WithLookups: 3 * action.weight if action in LOOKUP_ACTIONS else action.weight,
        WithChanges: BESIDE_ORDERS.count(action),
    }
    if action in ORDER_ACTIONS:
        weights = {Mixed: 1, WithChanges: 2 * action.weight}
    for machine_class, weight in weights.items():
        for number in range(weight):
            add_rule(machine_class, action, f"{action.__name__}_{number}")

for machine_class in (ErasingEvents, ErasingRows, ErasingOrders, ErasingLookups):
    erasing = [action for action in ERASURE_ACTIONS for _ in range(action.weight)]
    for number, action in enumerate([*machine_class.actions, *erasing, *BESIDE_ERASURES]):
        add_rule(machine_class, action, f"{action.__name__}_{number}")

of_checkouts = [action for action in CHECKOUT_ACTIONS for _ in range(action.weight)]
for number, action in enumerate([*of_checkouts, *BESIDE_CHECKOUTS]):
    add_rule(WithCheckouts, action, f"{action.__name__}_{number}")

of_sources = [action for action in SOURCE_ACTIONS for _ in range(action.weight)]
for number, action in enumerate([*of_sources, *BESIDE_SOURCES]):
    add_rule(WithSources, action, f"{action.__name__}_{number}")

of_restores = [action for action in RESTORE_ACTIONS for _ in range(action.weight)]
for number, action in enumerate([*of_restores, *BESIDE_RESTORES]):
    add_rule(WithRestores, action, f"{action.__name__}_{number}")

for number, action in enumerate([*CLIENT_ACTIONS, *BESIDE_CLIENTS]):
    add_rule(WithClients, action, f"{action.__name__}_{number}")


def generate(number, length, is_possible, machine=Mixed):
    """The steps of a seed. They begin with events, and leave out what the deployment cannot do."""
    configuration.set_hypothesis_home_dir(tempfile.gettempdir())
    completed, machine, sequences = machine.completed, machine.of_seed(number), []
    options = settings(
        max_examples=CANDIDATES,
        stateful_step_count=length * 3 // 2,
        phases=[Phase.generate],
        database=None,
        deadline=None,
        derandomize=False,
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(seed(number)(lambda: machine(is_possible, sequences)), settings=options)
    candidates = [[*machine.first_steps, *steps][:length] for steps in sequences]
    return completed(max(candidates, key=lambda steps: (len(steps), len(set(map(type, steps))))))
