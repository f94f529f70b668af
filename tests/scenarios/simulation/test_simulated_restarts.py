"""Restarts of all nodes, in the simulator."""

from servers import result_of


def test_three_nodes_restore_hardly_more_than_they_keep(report):
    result = result_of("sim", "run", "joint_restart", "--seeds", "0..50")
    restored = result["marks"]["restored_after_restart"]
    kept = restored - result["marks"].get("dropped_after_restart", 0)
    assert result["violations"] == 0 and kept >= 50 * 2 * 16 and restored <= 1.1 * kept
    report(restored=restored, kept=kept)


def test_node_that_stays_alone_serves_all_ranges():
    for seed in range(6):
        result = result_of("sim", "run", "lone_restart", "--seeds", f"{seed}..{seed + 1}")
        assert result["violations"] == 0 and result["marks"]["serves_all_alone"] > 0
