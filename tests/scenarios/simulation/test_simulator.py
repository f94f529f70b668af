"""The deterministic simulator. The gate runs all of this topic, with fewer seeds."""

import re

import pytest

from forms import sizes
from servers import ROOT, featuregrid, json_lines, result_of

# Situations that the scenarios must reach.
MARKS = """nacks stale_generation_frames misrouted_reads owner_changes activations recorded parts_removed unknown_applied
unknown_lost drops shard_restarts leases_removed"""
# Mutations that random scenarios must find, too.
FOUND_AT_RANDOM = """a2_included_from a3_old_generation a6_stale_map b3_zombie_index b5_dead_owner_ahead c1_unknown_release
c7_v_regresses max_offset_dedup"""


@pytest.fixture(params=["short", pytest.param("long", marks=pytest.mark.soak)])
def seeds(request):
    return "0..2000" if request.param == "long" else "0..50" if request.config.getoption("quick") else "0..200"


def test_no_scenario_violates_an_invariant(seeds):
    result = result_of("sim", "run", "all", "--seeds", seeds)
    assert result["violations"] == result["rows_lost"] == result["differing"] == 0
    assert all(result["marks"].values()) and result["marks"].keys() >= set(MARKS.split())
    assert all(result["cas"].values())


@pytest.mark.quick
def test_recovery_meets_every_outcome_of_a_conditional_write(seeds):
    result = result_of("sim", "run", "durable", "--seeds", seeds)
    assert result["violations"] == 0
    assert all(result["cas"][it] > 0 for it in ("done", "lost", "conflict409", "unknown_applied", "unknown_lost"))


@sizes("seeds", "0..40", soak="0..2000")
def test_sinks_deliver(seeds):
    result = result_of("sim", "run", "sinks", "--seeds", seeds)
    assert result["violations"] == 0
    assert all(result["marks"][it] > 0 for it in ("sink_fetches", "sink_corrections", "sink_records_fenced"))


@pytest.mark.quick
def test_no_node_continues_in_a_log_that_was_cut():
    result = result_of("sim", "run", "truncation", "--seeds", "0..40")
    assert result["violations"] == 0 and result["marks"]["halts"] > 0 and result["marks"]["mismatches"] > 0


@pytest.mark.quick
def test_derived_values_are_right_or_flagged_until_their_repair():
    """Every third seed loses all notices of new bundles."""
    marks = """added_sources format_changes refills repairs zombie_appends replays_of_late replays_of_rejected
    segments_behind_activations segments_beyond_activations reads_with_token approximate_values
    inherited later rounded unfilled lost_notices unknown_bundles"""
    result = result_of("sim", "run", "derived", "--seeds", "0..14")
    assert result["violations"] == 0 and result["marks"].keys() >= set(marks.split())


@pytest.mark.quick
@sizes("seeds", "0..8", soak="0..300")
def test_erased_keys_do_not_return(seeds):
    marks = "erasures backfills_switched parts_searched evicted_at_erasure rewritten_records backfill_remains"
    result = result_of("sim", "run", "erasure", "--seeds", seeds)
    assert result["violations"] == 0 and result["marks"].keys() >= set(marks.split())


@pytest.mark.quick
@sizes("seeds", "0..10", soak="0..300")
def test_resumed_sources_are_right_or_flagged(seeds):
    result = result_of("sim", "run", "sources", "--seeds", seeds)
    assert result["violations"] == 0 and result["marks"].keys() >= {"stops", "mirrors", "gaps"}


@pytest.mark.quick
def test_node_fences_its_earlier_process_after_a_late_renewal():
    assert result_of("sim", "run", "sources", "--seeds", "288..289")["violations"] == 0


@pytest.mark.quick
@sizes("seeds", "0..10", soak="0..300")
def test_replaced_source_counts_each_event_once(seeds):
    result = result_of("sim", "run", "replacement", "--seeds", seeds)
    marks = {"replacements", "switches", "cancellations", "rebuilds", "replays", "retries", "restarts", "refusals"}
    assert result["violations"] == 0 and result["marks"].keys() >= marks


@pytest.mark.quick
def test_exactly_once_sink_continues_after_a_restore():
    assert result_of("sim", "run", "restore", "--seeds", "0..300")["violations"] == 0


@pytest.mark.quick
def test_equal_seeds_give_equal_traces():
    once, twice = (result_of("sim", "run", "all", "--seeds", "0..3")["trace_hash"] for _ in range(2))
    assert once == twice


def test_every_mutation_is_found():
    output = featuregrid("sim", "plants").stdout
    result = json_lines(output)[-1]
    assert result["uncaught"] == 0 and result["plants"] >= 30
    replicas = "read_while_catching_up effects_before_restore owned_range_drains drop_before_detach lost_shard_serves"
    sinks = [f"s{trace}_[a-z_]+" for trace in (1, 2, 4, 6, 7, 9, 10, 11, 12, 16, 18, 19)]
    faults = [f"{trace}_[a-z_]+" for trace in ["a7", "a8", "a9", "a10", "c10", "c11", "c12"]]
    splits = [f"h{trace}_[a-z_]+" for trace in range(1, 6)]
    lookups = [f"l{trace}_[a-z_]+" for trace in (1, 2, 3, 5, 6, 7, 8, 10, 11, 12)]
    erasures = [f"x{trace}_[a-z_]+" for trace in (1, 2, 3, 4, 5, 8)]
    moves = [f"m{trace}_[a-z_]+" for trace in range(1, 9)]
    for name in [*replicas.split(), *sinks, *faults, *splits, *lookups, *erasures, *moves]:
        assert re.search(f"^{name} +detected", output, re.MULTILINE), name


@pytest.mark.soak
@pytest.mark.parametrize("mutation", FOUND_AT_RANDOM.split())
def test_mutation_is_found_among_1000_seeds(report, mutation):
    result = result_of("sim", "plants", mutation, "--seeds", "0..1000")
    assert result["uncaught"] == 0
    report(median_seed=result["median_seed"])


def test_random_definitions_cover_the_operators():
    result = result_of("sim", "windows", "--compare", 300_000, "--seed", 1)
    assert result["compared"] >= 300_000 and result["differing"] == 0
    assert len(result["drawn"]["operators"]) >= 60 and result["drawn"]["events"]["restores from bytes"] > 50


@pytest.mark.quick
@pytest.mark.parametrize("moves, processes", [(0, 3), pytest.param(1, 2, marks=pytest.mark.soak)])
def test_no_sequence_of_ownership_changes_has_two_owners(moves, processes):
    result = result_of("sim", "model", "--troubles", 1, "--moves", moves, "--processes", processes)
    assert result["is_complete"] and result["violations"] == 0 and result["marks"]["takeover"] > 0


# Each with the smallest size at which the model finds it.
@pytest.mark.quick
@pytest.mark.parametrize(
    "mutation, moves, processes, level",
    [
        ("c1_unknown_release", 1, 2, 3),
        ("c8_equal_clocks", 0, 2, 2),
        ("c8_equal_clocks", 0, 2, 3),
        ("c9_old_incarnation", 0, 3, 3),
        ("c10_answers_fence", 0, 2, 3),
        ("claim_without_waiting", 0, 2, 2),
        # Another node's lease has lapsed when it is fenced, so only a restart shows the missing wait.
        ("claim_without_waiting", 0, 3, 3),
        ("lost_taken_as_retry", 0, 2, 3),
        ("s16_no_fencing", 0, 2, 3),
    ],
)
def test_model_finds_a_mutation(mutation, moves, processes, level):
    size = ["--troubles", 1, "--moves", moves, "--processes", processes, "--level", level]
    done = featuregrid("sim", "model", *size, "--plant", mutation, check=False)
    assert json_lines(done.stdout)[-1]["violations"] == 1


@pytest.mark.quick
@pytest.mark.parametrize("file", sorted(ROOT.glob("tests/data/golden/windows.*.jsonl")), ids=lambda file: file.name)
def test_golden_file_holds(file):
    featuregrid("sim", "golden", "--check", file)
