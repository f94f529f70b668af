"""Loaders and replicas under faults, in the simulator."""

import pytest

from servers import result_of

MARKS = "comparisons lost_tombstones retained_rows zombie_appends unknown_appends restores deltas out_of_range"
MUTATIONS = """j3_missing_is_null j7_limit_of_whole_table t2_never_compares t3_appends_after_successor t5_producer_clock
t6_last_loaded_wins t7_delta_lacks_deletion t8_copies_old_records t17_retention_deletes"""


@pytest.mark.quick
def test_no_load_violates_an_invariant(request):
    result = result_of("sim", "run", "tables", "--seeds", "0..20" if request.config.getoption("quick") else "0..300")
    assert result["violations"] == 0 and result["marks"].keys() >= set(MARKS.split())


@pytest.mark.parametrize("mutation", MUTATIONS.split())
def test_mutation_is_found(mutation):
    """`sim plants`, in the topic `simulation`, runs them with all other mutations."""
    assert result_of("sim", "run", "tables", "--seeds", "0..10", "--plant", mutation, check=False)["violations"] > 0
