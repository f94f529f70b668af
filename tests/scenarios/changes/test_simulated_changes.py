"""Loaders and replicas of changing rows under faults, in the simulator."""

import pytest

from forms import sizes
from servers import result_of

MARKS = "database_snapshots repeats backfills evictions rounded not_found exact_lookups"
MUTATIONS = """u1_trusts_repeat u2_stale_record u3_retracts_future u4_retracts_at_new_time u5_unfolded_tile
u6_drops_empty_page u8_keeps_columns u9_by_event_time l17_sees_later_change"""


@pytest.mark.quick
@sizes("seeds", "0..50", soak="0..300")
def test_no_change_violates_an_invariant(request, seeds):
    result = result_of("sim", "run", "changes", "--seeds", "0..4" if request.config.getoption("quick") else seeds)
    assert result["violations"] == 0 and result["marks"].keys() >= set(MARKS.split())


@pytest.mark.parametrize("mutation", MUTATIONS.split())
def test_mutation_is_found(mutation):
    """`sim plants`, in the topic `simulation`, runs them with all other mutations."""
    assert result_of("sim", "run", "changes", "--seeds", "0..10", "--plant", mutation, check=False)["violations"] > 0
