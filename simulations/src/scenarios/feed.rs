//! Scenarios for the traces of protocol A (the replication feed).

use featuregrid_protocol::mutations::Mutation;

use super::{RunPlanBuilder, Scenario};
use crate::environment::net::{MessageClass, NetFaultRates, NetRuleAction};
use crate::plan::{RunPlan, SimFaultKind};

/// One scenario per trace.
pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a1_old_frame_after_restart",
        about: "a frame from before a restart arrives after it, when its generation number belongs to other ranges",
        mutations: &[Mutation::A1GenerationRestarts],
        expand: a1,
    },
    Scenario {
        name: "a2_decoded_before_included",
        about: "a new owner is behind all frames that the reader still has",
        mutations: &[Mutation::A2IncludedFrom],
        expand: a2,
    },
    Scenario {
        name: "a3_frame_of_an_old_set",
        about: "frames for fewer ranges arrive after another range was added",
        mutations: &[Mutation::A3OldGeneration],
        expand: a3,
    },
    Scenario {
        name: "a4_replay_beside_the_frontier",
        about: "one range is replayed while the others continue",
        mutations: &[Mutation::A4ReplayShared],
        expand: a4,
    },
    Scenario {
        name: "a5_reader_begins_anew",
        about: "readers restart and move while late records come",
        mutations: &[Mutation::A5NoPrefixMax],
        expand: a5,
    },
    Scenario {
        name: "a6_reader_believes_a_map",
        about: "ranges move while readers know only the old owners",
        mutations: &[Mutation::A6StaleMap],
        expand: a6,
    },
    Scenario {
        name: "gaps_and_duplicates",
        about: "frames are lost, duplicated and reordered",
        mutations: &[Mutation::MaxOffsetDedup],
        expand: gaps,
    },
];

/// The log is idle, so every manifest is at its end, and each process of node 1 needs only one generation. The next
/// rows reach it immediately, and again after a restart at which it does not hear node 2 and restores more ranges.
fn a1(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("a1_old_frame_after_restart", seed, [1, 0, 2, 2], [0, 2]);
    (draft.plan().cluster.standbys, draft.plan().cluster.snapshot_ms) = (0, 4_000);
    draft.plan().workload.events_per_s = 100;
    let crash = draft.jittered(14_150, "crash");
    draft.at(3_000, SimFaultKind::Quiet { for_ms: 11_000 });
    draft.at(11_500, SimFaultKind::Crash { node: 1, for_ms: 100 });
    draft.to(13_950, crash - 13_950, MessageClass::Frame, 1, NetRuleAction::AgainMs(1_500));
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 100 });
    draft.message(crash, 1_800, MessageClass::Heartbeat, Some(2), Some(1), NetRuleAction::Drop);
    draft.to(crash, 1_800, MessageClass::Frame, 1, NetRuleAction::Drop);
    (0..2).for_each(|partition| draft.at(crash, SimFaultKind::FetchStall { node: 1, partition, for_ms: 1_800 }));
    draft.finish()
}

/// Node 1 reads the log and dies. The rings of the next readers begin after the offsets of its manifests.
fn a2(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("a2_decoded_before_included", seed, [1, 1, 0, 2], [1, 1]);
    draft.plan().cluster.standbys = 0;
    draft.plan().cluster.snapshot_ms = 1_500;
    let crash = draft.jittered(16_000, "crash");
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 9_000 });
    draft.finish()
}

fn a3(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("a3_frame_of_an_old_set", seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().cluster.standbys = 0;
    let weather = NetFaultRates { loss: 0, duplicate: 200, reorder: 400, delay_ms: 400 };
    draft.at(4_000, SimFaultKind::Net { weather, for_ms: 20_000 });
    for (step, range) in [0, 1, 2, 3, 0, 1].into_iter().enumerate() {
        draft.at(5_000 + 3_000 * step as u32, SimFaultKind::Move { range, to: (range + 1 + step as u32) % 3 });
    }
    draft.finish()
}

/// Node 0 reads the log, and gets ranges whose snapshots are older than its rings.
fn a4(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("a4_replay_beside_the_frontier", seed, [0, 1, 2, 0], [0, 0]);
    let plan = draft.plan();
    (plan.cluster.standbys, plan.cluster.ranges, plan.cluster.snapshot_ms) = (0, 16, 60_000);
    (plan.cluster.turn_ms, plan.workload.events_per_s) = (10, 120);
    for range in 4..10 {
        draft.at(10_000 + 1_000 * range, SimFaultKind::Move { range, to: 0 });
    }
    draft.finish()
}

fn a5(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("a5_reader_begins_anew", seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().workload.odd = 30;
    for (step, node) in [1, 2, 0, 1].into_iter().enumerate() {
        let at = 6_000 + 4_000 * step as u32;
        draft.at(at, SimFaultKind::ReaderTo { partition: 0, node });
        draft.at(at + 1_000, SimFaultKind::ReaderTo { partition: 1, node });
    }
    draft.finish()
}

/// Ranges move, so that a reader's ownership map becomes stale.
fn a6(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("a6_reader_believes_a_map", seed, [0, 1, 2, 0], [0, 1]);
    for (step, range) in [1, 2, 3].into_iter().enumerate() {
        draft.at(6_000 + 5_000 * step as u32, SimFaultKind::Move { range, to: (range + 1) % 3 });
    }
    draft.finish()
}

fn gaps(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("gaps_and_duplicates", seed, [0, 1, 2, 0], [0, 1]);
    let weather = NetFaultRates { loss: 150, duplicate: 150, reorder: 200, delay_ms: 200 };
    draft.at(5_000, SimFaultKind::Net { weather, for_ms: 15_000 });
    draft.finish()
}
