//! Scenarios for the traces of protocol B (definitions changes).

use featuregrid_protocol::mutations::Mutation;

use super::script::ALWAYS;
use super::{RunPlanBuilder, Scenario};
use crate::environment::net::{MessageClass, NetRuleAction};
use crate::environment::store::{StoreRule, StoreRuleAction, WriteClass};
use crate::plan::{RunPlan, SimFaultKind};

/// At least one scenario per trace.
pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "b1_decision_lands_late",
        about: "ACTIVE is written in time and stored two seconds later",
        mutations: &[Mutation::B1HoldTimesOut],
        expand: b1,
    },
    Scenario {
        name: "b2_next_not_largest",
        about: "definitions change repeatedly under load",
        mutations: &[Mutation::B2ReportsLargest],
        expand: b2,
    },
    Scenario {
        name: "b3_zombie_reader",
        about: "a fenced reader resumes at the activation offset and reads on with the old definitions",
        mutations: &[Mutation::B3ZombieIndex],
        expand: b3,
    },
    Scenario {
        name: "b4_joiner_under_hold",
        about: "a node starts while a control log entry is undecided",
        mutations: &[Mutation::B4JoinerIgnores],
        expand: b4,
    },
    Scenario {
        name: "b5_dead_owner_ahead",
        about: "the manifests of a dead owner are ahead of the offsets that other nodes report",
        mutations: &[Mutation::B5DeadOwnerAhead],
        expand: b5,
    },
    Scenario {
        name: "b6_partition_after_report",
        about: "the topic gets partitions while a control log entry is undecided",
        mutations: &[Mutation::B6NewPartition],
        expand: b6,
    },
    Scenario {
        name: "b7_leased_again",
        about: "a disconnected node reads past the activation offset, and learns of it before it exits",
        mutations: &[Mutation::B7NoRestore],
        expand: b7,
    },
    Scenario {
        name: "b8_coordinator_dies",
        about: "the coordinator dies between control log entry and decision",
        mutations: &[Mutation::B8OnlyCoordinatorAborts],
        expand: b8,
    },
    Scenario {
        name: "b9_activation_never_falls",
        about: "the node that was ahead at one activation is dead at the next",
        mutations: &[Mutation::B9WithoutPrevious],
        expand: b9,
    },
    Scenario {
        name: "b10_old_node_joins",
        about: "a node of the previous release starts during an upgrade, which is repeated after it has gone",
        mutations: &[Mutation::B10UnconfirmedNode],
        expand: b10,
    },
    Scenario {
        name: "b11_owner_between_reads",
        about: "after the coordinator has read the manifests, a node receives a range, commits it and dies",
        mutations: &[Mutation::B11TrustsOldManifests],
        expand: b11,
    },
    Scenario {
        name: "upgrade_with_crash",
        about: "a node dies during an upgrade, and definitions change before and after it",
        mutations: &[],
        expand: upgrade_with_crash,
    },
];

fn b1(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b1_decision_lands_late", seed, [0, 1, 2, 0], [0, 1]);
    let apply = draft.jittered(8_000, "apply");
    draft.write(apply, Some(0), WriteClass::Decision, 8, StoreRuleAction::UnknownLandsMs(2_100));
    draft.at(apply, SimFaultKind::Apply { node: 0 });
    draft.finish()
}

fn b2(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b2_next_not_largest", seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().workload.events_per_s = 120;
    for step in 0..5 {
        let apply = draft.jittered(6_000 + 4_000 * step, "apply");
        draft.at(apply, SimFaultKind::Apply { node: step % 3 });
    }
    draft.finish()
}

/// Node 2 owns nothing and reads all partitions. It is frozen while the log is idle and an entry is activated, and
/// resumes when records arrive that the new readers cannot fetch yet.
fn b3(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b3_zombie_reader", seed, [0, 1, 0, 1], [2, 2]);
    draft.plan().cluster.standbys = 0;
    draft.plan().cluster.turn_ms = 10;
    draft.at(8_000, SimFaultKind::Quiet { for_ms: 7_900 });
    draft.at(9_000, SimFaultKind::Freeze { node: 2, for_ms: 7_000 });
    draft.at(12_500, SimFaultKind::Apply { node: 0 });
    for (node, partition) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        draft.at(15_800, SimFaultKind::FetchStall { node, partition, for_ms: 600 });
    }
    draft.finish()
}

/// Node 1's reports are lost for a while, which prolongs the hold. Node 3 joins meanwhile and has no peers yet.
fn b4(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b4_joiner_under_hold", seed, [0, 1, 2, 0], [0, 1]);
    let joiner = draft.spare();
    let apply = draft.jittered(8_000, "apply");
    draft.from(apply - 100, 1_500, MessageClass::Report, 1, NetRuleAction::Drop);
    draft.at(apply, SimFaultKind::Apply { node: 0 });
    draft.at(apply + 150, SimFaultKind::Join { node: joiner });
    draft.finish()
}

/// Nodes 0 and 2 receive no frames and cannot fetch from the log.
fn starve(draft: &mut RunPlanBuilder, at_ms: u32, for_ms: u32) {
    for node in [0, 2] {
        draft.to(at_ms, for_ms, MessageClass::Frame, node, NetRuleAction::Drop);
        for partition in [0, 1] {
            draft.at(at_ms, SimFaultKind::FetchStall { node, partition, for_ms });
        }
    }
}

/// Frames reach only node 1, which commits and dies. The survivors own its ranges with lagging replicas when the next
/// entry is activated. Node 3 joins and restores the dead owner's snapshots.
fn b5(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b5_dead_owner_ahead", seed, [1, 1, 0, 2], [1, 1]);
    // Every survivor has a replica, so none reads the manifests for a restore before the entry.
    draft.plan().cluster.standbys = 2;
    draft.plan().cluster.snapshot_ms = 1_500;
    let joiner = draft.spare();
    starve(&mut draft, 7_000, 11_500);
    let crash = draft.jittered(9_600, "crash");
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 20_000 });
    draft.at(crash + 6_000, SimFaultKind::Apply { node: 0 });
    draft.at(crash + 7_200, SimFaultKind::Join { node: joiner });
    draft.finish()
}

/// Node 1's reports are lost for a while; meanwhile the topic gets another partition, and records in it.
fn b6(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b6_partition_after_report", seed, [0, 1, 2, 0], [0, 1]);
    let apply = draft.jittered(8_000, "apply");
    draft.from(apply - 100, 1_500, MessageClass::Report, 1, NetRuleAction::Drop);
    draft.at(apply, SimFaultKind::Apply { node: 0 });
    draft.at(apply + 200, SimFaultKind::AddPartition);
    draft.finish()
}

/// Node 2 can reach neither the store nor its peers. It keeps applying records past the activation offsets of an entry
/// that its peers activate.
fn b7(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b7_leased_again", seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().safety_ms = 30_000;
    // If it must write its lease to learn of the fence, the control log is sure to come first.
    draft.plan().cluster.begins_at_level_one = seed % 4 < 2;
    draft.at(7_000, SimFaultKind::StoreCut { node: 2, for_ms: 11_000 });
    draft.write(17_900, Some(2), WriteClass::Lease, 4, StoreRuleAction::UnknownLost);
    draft.disconnect(7_000, 11_000, 2, 0);
    draft.disconnect(7_000, 11_000, 2, 1);
    let apply = draft.jittered(13_500, "apply");
    draft.at(apply, SimFaultKind::Apply { node: 0 });
    draft.finish()
}

fn b8(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b8_coordinator_dies", seed, [0, 1, 2, 1], [2, 1]);
    let apply = draft.jittered(8_000, "apply");
    draft.from(apply - 100, 1_500, MessageClass::Report, 1, NetRuleAction::Drop);
    draft.at(apply, SimFaultKind::Apply { node: 0 });
    draft.at(apply + 600, SimFaultKind::Crash { node: 0, for_ms: 4_000 });
    draft.finish()
}

/// Node 1 reads the log and owns nothing. Its frames are lost, so it alone determines the activation offsets. Then it
/// dies, and the other nodes report lower offsets.
fn b9(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b9_activation_never_falls", seed, [0, 2, 0, 2], [1, 1]);
    draft.plan().cluster.standbys = 0;
    draft.plan().cluster.snapshot_ms = 9_000;
    starve(&mut draft, 7_000, 11_500);
    let apply = draft.jittered(9_000, "apply");
    draft.at(apply, SimFaultKind::Apply { node: 0 });
    draft.at(apply + 800, SimFaultKind::Crash { node: 1, for_ms: 20_000 });
    draft.at(apply + 5_000, SimFaultKind::Apply { node: 2 });
    draft.finish()
}

fn b10(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b10_old_node_joins", seed, [0, 1, 2, 0], [0, 1]);
    let old = draft.spare();
    draft.plan().cluster.begins_at_level_one = true;
    draft.plan().cluster.old_nodes = vec![old];
    let upgrade = draft.jittered(6_000, "upgrade");
    draft.from(upgrade - 100, 1_500, MessageClass::Report, 1, NetRuleAction::Drop);
    draft.at(upgrade, SimFaultKind::Upgrade { node: 0 });
    draft.at(upgrade + 150, SimFaultKind::Join { node: old });
    draft.at(9_000, SimFaultKind::Upgrade { node: 1 });
    draft.at(10_000, SimFaultKind::Crash { node: old, for_ms: 16_000 });
    draft.at(18_000, SimFaultKind::Upgrade { node: 2 });
    draft.at(21_000, SimFaultKind::Apply { node: 0 });
    draft.finish()
}

/// The entry cannot be written for a long time. Meanwhile node 1 becomes an owner, and the rest is as in [`b5`].
fn b11(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("b11_owner_between_reads", seed, [0, 0, 0, 0], [1, 1]);
    draft.plan().cluster.standbys = 2;
    draft.plan().cluster.snapshot_ms = 1_500;
    let joiner = draft.spare();
    let rule =
        StoreRule { node: None, class: WriteClass::Entry, skip: 0, count: ALWAYS, treat: StoreRuleAction::Conflict };
    draft.at(5_900, SimFaultKind::Write { rule, for_ms: 10_600 });
    draft.at(6_000, SimFaultKind::Apply { node: 0 });
    starve(&mut draft, 7_000, 12_500);
    for range in 0..4 {
        draft.at(7_000 + 500 * range, SimFaultKind::Move { range, to: 1 });
    }
    let crash = draft.jittered(10_000, "crash");
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 20_000 });
    draft.at(17_700, SimFaultKind::Join { node: joiner });
    draft.finish()
}

fn upgrade_with_crash(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("upgrade_with_crash", seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().cluster.begins_at_level_one = true;
    draft.plan().cluster.snapshot_ms = 1_500;
    draft.at(4_000, SimFaultKind::Apply { node: 1 });
    draft.at(8_000, SimFaultKind::Upgrade { node: 0 });
    let crash = draft.jittered(8_000, "crash");
    draft.at(crash, SimFaultKind::Crash { node: (seed % 3) as u32, for_ms: 2_000 });
    draft.at(17_000, SimFaultKind::Upgrade { node: 1 });
    draft.at(20_000, SimFaultKind::Apply { node: 2 });
    draft.finish()
}
