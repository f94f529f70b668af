"""Backfills in the deterministic simulator."""

import pytest

from servers import result_of

MARKS = """backfills_switched backfills_cancelled backfills_failed backfills_replaced backfill_frames backfill_restores
backfill_frames_outdated backfill_incomplete_at_switch backfill_snapshot_outdated"""
MUTATIONS = {
    "retries": ["g1_ids_not_handed_over", "g15_expired_ids_return"],
    "overtakes": ["g3_passes_live"],
    "restores": ["g4_frame_after_gap", "g6_delta_lacks_ids"],
    "replaced": ["g5_cancelled_frame"],
    "slow_replicas": ["g2_incomplete_replica"],
    "crashes": ["g7_switch_before_durable"],
}


@pytest.mark.quick
def test_no_backfill_violates_an_invariant(request):
    is_quick = request.config.getoption("quick")
    result = result_of("sim", "run", "backfill", "--seeds", "0..20" if is_quick else "0..300")
    assert result["violations"] == result["rows_lost"] == result["differing"] == 0
    assert result["marks"].keys() >= set(MARKS.split()[: 1 if is_quick else None])


@pytest.mark.parametrize("scenario, mutation", [(name, it) for name, found in MUTATIONS.items() for it in found])
def test_mutation_is_found(scenario, mutation):
    """`sim plants`, in the topic `simulation`, runs them with all other mutations."""
    command = ["sim", "run", f"backfill_{scenario}", "--seeds", "0..10", "--plant", mutation]
    assert result_of(*command, check=False)["violations"] > 0
