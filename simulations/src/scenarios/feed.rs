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

/// The log is idle, so every manifest is at its end. The next rows reach node 1 immediately and again after its
/// restart; newer frames are lost until then.
fn a1(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("a1_old_frame_after_restart", seed, [1, 0, 2, 2], [0, 2]);
    draft.plan().cluster.standbys = 0;
    draft.plan().cluster.snapshot_ms = 4_000;
    let crash = draft.jittered(14_150, "crash");
    draft.at(8_000, SimFaultKind::Quiet { for_ms: 6_000 });
    draft.to(13_950, crash - 13_950, MessageClass::Frame, 1, NetRuleAction::AgainMs(1_200));
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 100 });
    draft.at(crash, SimFaultKind::Move { range: 0, to: 2 });
    draft.at(crash, SimFaultKind::Move { range: 1, to: 1 });
    draft.to(crash, 1_800, MessageClass::Frame, 1, NetRuleAction::Drop);
    draft.finish()
}

/// Node 1 dies; the offsets of its manifests are near the start of the readers' rings.
fn a2(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("a2_decoded_before_included", seed, [1, 1, 0, 2], [0, 2]);
    draft.plan().cluster.standbys = 0;
    draft.plan().cluster.snapshot_ms = 1_500;
    let crash = draft.jittered(8_000, "crash");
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

fn a4(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("a4_replay_beside_the_frontier", seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().cluster.standbys = 0;
    draft.plan().cluster.snapshot_ms = 9_000;
    for step in 0..9 {
        let range = step % 4;
        draft.at(7_000 + 2_000 * step, SimFaultKind::Move { range, to: (range + 2 + step / 4) % 3 });
    }
    let crash = draft.jittered(12_000, "crash");
    draft.at(crash, SimFaultKind::Crash { node: 2, for_ms: 2_000 });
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
