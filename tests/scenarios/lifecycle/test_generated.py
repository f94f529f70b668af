"""Generated sequences of actions leave every value right or flagged."""

from collections import Counter

import pytest

from client_drivers import LANGUAGES, driver_command

from .actions import (
    ACTIONS,
    AddTable,
    Amend,
    Apply,
    ApplyFolder,
    ApplyOnly,
    CancelOrderChange,
    CancelTableChange,
    ChangeOrderViews,
    ChangeTable,
    CompareOrders,
    Crash,
    CrashAtSegment,
    CrashWithLookups,
    CrashWithOrders,
    DeleteOrders,
    DetachLookups,
    DetachOrders,
    Evict,
    Import,
    Late,
    Midnight,
    OnTime,
    Overload,
    PushRows,
    Rebuild,
    Refill,
    RefusedForOrders,
    RemoveLookup,
    RemoveOrders,
    RemoveProtected,
    Repair,
    RepeatOrders,
    Replay,
    Rest,
    Restore,
    SetLookup,
    Split,
    SpoilOrders,
    UsageAfterRestart,
    WriteOrders,
)
from .checkouts.checks import KINDS
from .generator import (
    Mixed,
    MostlyTables,
    WithChanges,
    WithCheckouts,
    WithClients,
    WithCompaction,
    WithErasures,
    WithJanitor,
    WithLookups,
    WithRestores,
    WithSources,
    generate,
)
from .soak import Ledger, chosen_seeds, run_seeds

STEPS = 25
SHORT_STEPS = {WithCheckouts: 14, WithErasures: 15, WithClients: 12, WithJanitor: 10, WithSources: 12, WithRestores: 12}
SHORT_STEPS[WithCompaction] = 10


@pytest.mark.quick
def test_short_life_cycles_of_one_node(one_node):
    run_seeds(one_node, range(4, 6), length=10, nodes=1, width=3)


def test_life_cycles_of_one_node(one_node):
    run_seeds(one_node, range(1000, 1012), length=STEPS, nodes=1, width=4)


def test_life_cycles_of_tables(one_node):
    run_seeds(one_node, range(1000, 1004), length=STEPS, nodes=1, width=4, machine=MostlyTables)


def test_life_cycles_of_a_derived_source(one_node):
    run_seeds(one_node, range(1000, 1004), length=STEPS, nodes=1, width=4, machine=WithLookups)


@pytest.mark.parametrize("form", ["one_node", "three_nodes"])
def test_lookups_outlast_each_change(request, form):
    marks = [SetLookup(), OnTime(count=4), Late(), Replay(), Repair(during=Split())]
    fills = [SetLookup(name="row"), Import(), ChangeTable(what="column"), DetachLookups(), Import(mode="append")]
    others = [CrashWithLookups(during=Refill(), millis=120), RemoveLookup(), RemoveLookup(), OnTime(), SetLookup()]
    outcome = request.getfixturevalue(form).run([OnTime(count=4), *marks, *fills, *others])
    assert not outcome.fault, outcome


@pytest.mark.parametrize("form, nodes, seeds", [("one_node", 1, range(1000, 1003)), ("three_nodes", 3, [1002])])
def test_lookups_of_orders_are_equal_after_a_refill(request, form, nodes, seeds):
    counts = run_seeds(request.getfixturevalue(form), seeds, length=10, nodes=nodes, width=3, machine=WithCheckouts)
    for kind in KINDS.values():
        assert counts[f"lookup of {kind}: equal after the refill, from the loader, of rows that changed later"]


def test_life_cycles_of_changing_rows(one_node):
    run_seeds(one_node, range(1000, 1004), length=STEPS, nodes=1, width=4, machine=WithChanges)


@pytest.mark.parametrize("form", ["one_node", "three_nodes"])
def test_orders_outlast_each_change(request, form):
    rows = [CancelOrderChange(), WriteOrders(keys="123456"), SpoilOrders(what="future"), Midnight(), CompareOrders()]
    views = [SpoilOrders(keys="456", what="bad tip"), ChangeOrderViews(verb="remove", which=1), RepeatOrders()]
    overlaps = [DetachOrders(), CrashAtSegment(), CrashWithOrders(during=ChangeOrderViews(), millis=60), Split()]
    others = [RefusedForOrders(), Restore(), DeleteOrders(keys="345"), Restore(), RemoveOrders(), WriteOrders()]
    outcome = request.getfixturevalue(form).run([OnTime(), *rows, *views, *overlaps, *others], checks_views=False)
    assert not outcome.fault, outcome


@pytest.mark.parametrize("form, nodes, seeds", [("one_node", 1, range(1000, 1004)), ("three_nodes", 3, [1002])])
def test_janitor_deletes_nothing_that_is_needed(request, form, nodes, seeds):
    counts = run_seeds(request.getfixturevalue(form), seeds, length=10, nodes=nodes, width=4, machine=WithJanitor)
    assert counts["deleted object in table/"]


@pytest.mark.parametrize("form, nodes, seeds", [("one_node", 1, range(1000, 1004)), ("three_nodes", 3, [1002])])
def test_compaction_loses_and_repeats_no_event(request, form, nodes, seeds):
    counts = run_seeds(request.getfixturevalue(form), seeds, length=10, nodes=nodes, width=4, machine=WithCompaction)
    assert counts["merged file"]


@pytest.mark.parametrize("form, nodes, seeds", [("kafka_node", 1, range(1000, 1004)), ("three_nodes", 3, [1002])])
def test_life_cycles_of_sources(request, form, nodes, seeds):
    counts = run_seeds(request.getfixturevalue(form), seeds, length=12, nodes=nodes, width=4, machine=WithSources)
    assert counts["unflagged value of clicks"]


@pytest.mark.parametrize("form, nodes, seeds", [("kafka_node", 1, range(1000, 1004)), ("three_nodes", 3, [1002])])
def test_life_cycles_of_restores(request, form, nodes, seeds):
    counts = run_seeds(request.getfixturevalue(form), seeds, length=12, nodes=nodes, width=4, machine=WithRestores)
    assert counts["record of an exactly-once sink"] and counts["value in Redis"]


def test_life_cycles_of_three_nodes(three_nodes):
    run_seeds(three_nodes, range(1000, 1002), length=15, nodes=3, width=2)


def test_three_nodes_have_a_digest_after_a_table_that_never_loaded(three_nodes):
    steps = [OnTime(count=3), AddTable(table="folder"), CancelTableChange(table="folder")]
    outcome = three_nodes.run([*steps, Crash(during=Split(), millis=60), OnTime()])
    assert not outcome.fault, outcome


@pytest.mark.parametrize("form", ["one_node", "three_nodes"])
def test_changes_end_under_a_storm_of_reads(request, form):
    outcome = request.getfixturevalue(form).run([Overload(during=it()) for it in (OnTime, Import, Split, Rebuild)])
    assert not outcome.fault, outcome


@pytest.mark.parametrize("form", ["one_node", "three_nodes"])
def test_lists_outlast_each_change(request, form):
    views = [Apply(subject="view of lists"), Apply(subject="view of lists", from_now=True), OnTime(count=4)]
    tables = [AddTable(table="topic", has_list=True), PushRows(), AddTable(), ChangeTable(what="list")]
    changes = [Apply(subject="sink", which=1), Import(), Crash(during=Split(), millis=60), Evict(), OnTime()]
    outcome = request.getfixturevalue(form).run([OnTime(count=4), *views, *tables, *changes])
    assert not outcome.fault, outcome


@pytest.mark.parametrize("form", ["one_node", "three_nodes"])
def test_changes_of_teams_leave_the_values(request, form):
    amendments = [Amend(then=Import()), Amend(then=Split(), kill=True), RemoveProtected()]
    others = [ApplyFolder(), ApplyOnly(then=Import(mode="append"), kill=True), UsageAfterRestart()]
    outcome = request.getfixturevalue(form).run([OnTime(count=4), AddTable(), *amendments, *others])
    assert not outcome.fault, outcome


def test_three_nodes_wake_up_for_each_change(three_nodes):
    outcome = three_nodes.run([Rest(), Split(), Rest(), Crash(during=Rebuild(), millis=60), Rest()])
    assert not outcome.fault, outcome


def test_a_seed_always_has_the_same_steps_and_few_seeds_have_all_actions():
    sequences = [generate(seed, STEPS, lambda _: True) for seed in range(20)]
    assert sequences[3] == generate(3, STEPS, lambda _: True) and {len(it) for it in sequences} == {STEPS}
    assert {type(part) for steps in sequences for step in steps for part in step.parts()} == set(ACTIONS)


@pytest.mark.soak
@pytest.mark.parametrize(
    "form, nodes, machine, seeds, width",
    [
        pytest.param("one_node", 1, Mixed, "0..300", 4, id="one"),
        pytest.param("one_node", 1, MostlyTables, "0..300", 4, id="tables"),
        pytest.param("one_node", 1, WithLookups, "0..300", 4, id="derived"),
        pytest.param("one_node", 1, WithChanges, "0..300", 4, id="changes"),
        pytest.param("one_node", 1, WithCheckouts, "0..100", 4, id="checkouts"),
        pytest.param("one_node", 1, WithErasures, "0..300", 6, id="erasure"),
        pytest.param("one_node", 1, WithJanitor, "0..100", 6, id="janitor"),
        pytest.param("one_node", 1, WithCompaction, "0..100", 6, id="compaction"),
        pytest.param("one_node", 1, WithClients, "0..100", 4, id="clients"),
        pytest.param("kafka_node", 1, WithSources, "0..100", 6, id="sources"),
        pytest.param("three_nodes", 3, WithSources, "0..10", 2, id="moves"),
        pytest.param("kafka_node", 1, WithRestores, "0..100", 6, id="restores"),
        pytest.param("three_nodes", 3, WithRestores, "0..10", 2, id="backups"),
        pytest.param("three_nodes", 3, Mixed, "0..10", 2, id="three"),
        pytest.param("three_nodes", 3, WithCheckouts, "0..10", 2, id="cluster"),
    ],
)
def test_soak(request, capsys, form, nodes, machine, seeds, width):
    runner, ledger = request.getfixturevalue(form), Ledger(f"{form}-{machine.__name__}")
    left = [seed for seed in chosen_seeds(seeds) if seed not in ledger.passed()]
    length = SHORT_STEPS.get(machine, STEPS)
    if machine is WithClients:
        # Otherwise the threads would build them side by side.
        for language in LANGUAGES:
            driver_command(language)
    with capsys.disabled():
        try:
            run_seeds(runner, left, length=length, nodes=nodes, width=width, machine=machine, on_pass=ledger.add)
        finally:
            passed = ledger.passed()
            print(f"\n{len(passed)} seeds have passed in all runs of this program, with these counts:")
            for name, count in sorted(sum(passed.values(), Counter()).items()):
                print(f"{count:7} {name}")
