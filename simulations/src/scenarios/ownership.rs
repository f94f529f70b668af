//! Scenarios for the traces of protocol C (range ownership).

use featuregrid_protocol::mutations::Mutation;

use super::script::ALWAYS;
use super::{RunPlanBuilder, Scenario};
use crate::environment::net::{MessageClass, NetRuleAction};
use crate::environment::store::{StoreRule, StoreRuleAction, WriteClass};
use crate::plan::{RunPlan, SimFaultKind};

/// One scenario per trace.
pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "c1_unknown_release",
        about: "the release of a range gets no reply and is stored later",
        mutations: &[Mutation::C1UnknownRelease],
        expand: c1,
    },
    Scenario {
        name: "c2_unknown_commit",
        about: "a commit gets no reply and is stored later, during garbage collection",
        mutations: &[Mutation::C2PartsDeleted],
        expand: c2,
    },
    Scenario {
        name: "c3_first_delta",
        about: "an old replica becomes the owner, and its first incremental snapshot is restored",
        mutations: &[Mutation::C3DirtySincePromotion],
        expand: c3,
    },
    Scenario {
        name: "c4_record_and_commit",
        about: "manifests of unchanged ranges are undecided while the lease advances their offsets",
        mutations: &[Mutation::C4RecordOvertakes],
        expand: c4,
    },
    Scenario {
        name: "c5_record_until_the_fence",
        about: "a disconnected owner advances the offsets of unchanged ranges until it is fenced",
        mutations: &[Mutation::C5RecordOutsideFence],
        expand: c5,
    },
    Scenario {
        name: "c6_record_of_the_dead",
        about: "an owner dies, and the log has deleted the records before the offsets in its lease",
        mutations: &[Mutation::C6RecordIgnored],
        expand: c6,
    },
    Scenario {
        name: "c7_standby_behind",
        about: "a replica that is behind the manifest becomes the owner",
        mutations: &[Mutation::C7VRegresses],
        expand: c7,
    },
    Scenario {
        name: "c8_clocks_apart",
        about: "the owner has a slow clock and is disconnected; its successor has a fast clock",
        mutations: &[Mutation::C8EqualClocks],
        expand: c8,
    },
    Scenario {
        name: "c9_restart_within_lease",
        about: "a process restarts while the lease of the previous process is still valid",
        mutations: &[Mutation::C9OldIncarnation],
        expand: c9,
    },
    Scenario {
        name: "c10_answer_after_fence",
        about: "a suspected owner is asked, and its answer reaches the store after the fence",
        mutations: &[Mutation::C10AnswersFence],
        expand: c10,
    },
    Scenario {
        name: "c11_late_question",
        about: "the question to a suspected owner reaches the store when the suspicion is over",
        mutations: &[Mutation::C11IgnoresQuestion],
        expand: c11,
    },
    Scenario {
        name: "c12_upgraded_lease",
        about: "an owner is suspected before and after the upgrade that ends the rewriting of its lease",
        mutations: &[Mutation::C12RulesOfOwnLevel],
        expand: c12,
    },
    Scenario {
        name: "c13_lease_still_named",
        about: "an owner of idle ranges restarts, and old leases are collected before its ranges are claimed",
        mutations: &[Mutation::C13DeletesNamedLease],
        expand: c13,
    },
    Scenario {
        name: "rival_claims",
        about: "two disconnected nodes claim the same ranges",
        mutations: &[Mutation::LostTakenAsRetry],
        expand: rivals,
    },
    Scenario {
        name: "takeover_of_the_living",
        about: "an owner is suspected dead and does not renew its lease, but still writes",
        mutations: &[Mutation::ClaimWithoutWaiting],
        expand: takeover,
    },
];

fn c1(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("c1_unknown_release", seed, [0, 1, 2, 0], [0, 1]);
    draft.write(7_000, None, WriteClass::Release, 2, StoreRuleAction::UnknownLandsMs(1_600));
    let at = draft.jittered(8_000, "move");
    // The move is cancelled before its outcome is known.
    for (range, from, to, at) in [(0, 0, 1, at), (2, 2, 0, at + 6_000)] {
        draft.at(at, SimFaultKind::Move { range, to });
        draft.at(at + 600, SimFaultKind::Move { range, to: from });
    }
    draft.finish()
}

fn c2(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("c2_unknown_commit", seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().cluster.snapshot_ms = 1_200;
    for at in [7_000, 12_000] {
        let at = draft.jittered(at, "commit");
        draft.write(at, None, WriteClass::Commit, 6, StoreRuleAction::UnknownLandsMs(1_700));
    }
    draft.finish()
}

/// Owners die while their standbys are up to date; their successors commit, and die too.
fn c3(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("c3_first_delta", seed, [1, 1, 1, 1], [0, 2]);
    // An inspection counts as a first scan, so there must be more replicas than inspections.
    (draft.plan().cluster.snapshot_ms, draft.plan().cluster.ranges) = (2_500, 16);
    let crash = draft.jittered(9_000, "crash");
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 14_000 });
    draft.at(crash + 9_000, SimFaultKind::Crash { node: 0, for_ms: 3_000 });
    draft.finish()
}

/// Node 1 owns sixteen mostly idle ranges and often records their offsets in its lease. The log deletes records below
/// the durable offsets.
pub(super) fn quiet(name: &'static str, seed: u64) -> RunPlanBuilder {
    let mut draft = RunPlanBuilder::script(name, seed, [1, 1, 1, 1], [0, 2]);
    (4..16).for_each(|range| draft.at(0, SimFaultKind::Move { range, to: 1 }));
    let plan = draft.plan();
    (plan.cluster.ranges, plan.cluster.snapshot_ms, plan.workload.spell_ms) = (16, 400, 3_000);
    draft.at(5_000, SimFaultKind::ShortRetention { for_ms: ALWAYS });
    draft
}

/// New definitions require writing their index to every manifest; those writes are applied late.
fn c4(seed: u64) -> RunPlan {
    let mut draft = quiet("c4_record_and_commit", seed);
    let apply = draft.jittered(8_000, "apply");
    draft.write(apply, None, WriteClass::Commit, 60, StoreRuleAction::UnknownLandsMs(1_700));
    draft.at(apply, SimFaultKind::Apply { node: 0 });
    draft.finish()
}

/// Node 1's heartbeats are lost, so its lease is watched while it renews it and advances idle ranges. Then it dies and
/// is fenced.
fn c5(seed: u64) -> RunPlan {
    let mut draft = quiet("c5_record_until_the_fence", seed);
    let silence = draft.jittered(8_000, "silence");
    draft.from(silence, 12_000, MessageClass::Heartbeat, 1, NetRuleAction::Drop);
    draft.at(silence + 4_000, SimFaultKind::Crash { node: 1, for_ms: 8_000 });
    draft.finish()
}

fn c6(seed: u64) -> RunPlan {
    let mut draft = quiet("c6_record_of_the_dead", seed);
    let crash = draft.jittered(11_000, "crash");
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 8_000 });
    draft.finish()
}

/// Frames reach only node 1, which commits and dies; its standbys are promoted far behind.
fn c7(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("c7_standby_behind", seed, [1, 1, 1, 1], [1, 1]);
    draft.plan().cluster.snapshot_ms = 1_500;
    for node in [0, 2] {
        draft.to(7_000, 10_500, MessageClass::Frame, node, NetRuleAction::Drop);
        (0..2).for_each(|partition| draft.at(7_000, SimFaultKind::FetchStall { node, partition, for_ms: 10_500 }));
    }
    let crash = draft.jittered(10_200, "crash");
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 10_000 });
    draft.finish()
}

/// Node 1 is silent, so its lease is watched; then it cannot renew. When it is cut off differs from seed to seed.
fn c8(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("c8_clocks_apart", seed, [1, 1, 1, 1], [0, 2]);
    let cluster = &mut draft.plan().cluster;
    cluster.clock_ppm = vec![50_000, -50_000, 50_000];
    (cluster.turn_ms, cluster.suspect_ms) = (10, 1_500);
    cluster.begins_at_level_one = seed % 4 < 2;
    for (round, begins) in [7_000, 17_000].into_iter().enumerate() {
        draft.from(begins, 7_000, MessageClass::Heartbeat, 1, NetRuleAction::Drop);
        let cut = begins + 1_500 + (seed as u32 * 97 + round as u32 * 211) % 700;
        draft.at(cut, SimFaultKind::StoreCut { node: 1, for_ms: 5_000 });
    }
    draft.finish()
}

fn c9(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("c9_restart_within_lease", seed, [0, 1, 2, 1], [0, 2]);
    let crash = draft.jittered(8_000, "crash");
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 200 });
    draft.at(crash + 8_000, SimFaultKind::Crash { node: 0, for_ms: 400 });
    draft.finish()
}

fn c10(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("c10_answer_after_fence", seed, [1, 1, 1, 1], [0, 2]);
    let at = draft.jittered(7_000, "silence");
    draft.from(at, 10_000, MessageClass::Heartbeat, 1, NetRuleAction::Drop);
    draft.write(at, Some(1), WriteClass::Lease, 4, StoreRuleAction::UnknownLandsMs(4_000));
    draft.finish()
}

fn c11(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("c11_late_question", seed, [1, 1, 1, 1], [0, 2]);
    // No write of the holder may take the place of an answer.
    draft.plan().cluster.snapshot_ms = 60_000;
    let at = draft.jittered(7_000, "silence");
    draft.from(at, 1_100, MessageClass::Heartbeat, 1, NetRuleAction::Drop);
    draft.write(at, None, WriteClass::Question, 20, StoreRuleAction::UnknownLandsMs(5_000));
    draft.finish()
}

/// A fence that takes long lands when an unchanged lease would have expired by the earlier rules.
fn c12(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("c12_upgraded_lease", seed, [1, 1, 1, 1], [0, 2]);
    let cluster = &mut draft.plan().cluster;
    (cluster.begins_at_level_one, cluster.snapshot_ms) = (true, 60_000);
    draft.from(5_000, 3_000, MessageClass::Heartbeat, 1, NetRuleAction::Drop);
    draft.at(10_000, SimFaultKind::Upgrade { node: 0 });
    let at = draft.jittered(15_000, "silence");
    draft.from(at, 8_000, MessageClass::Heartbeat, 1, NetRuleAction::Drop);
    draft.write(at, None, WriteClass::Fence, 4, StoreRuleAction::UnknownLandsMs(1_600));
    draft.finish()
}

/// Nodes 0 and 2 hear no other node at their start. After node 1 dies, they cannot reach each other.
fn rivals(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("rival_claims", seed, [1, 1, 1, 1], [0, 2]);
    let crash = draft.jittered(8_000, "crash");
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 9_000 });
    draft.disconnect(crash, 10_000, 0, 2);
    // Both claim at nearly the same moment; slow writes make the moments overlap.
    for node in [0, 2] {
        draft.to(0, 2_000, MessageClass::Heartbeat, node, NetRuleAction::Drop);
    }
    draft.write(0, None, WriteClass::Claim, 200, StoreRuleAction::DelayMs(500));
    draft.finish()
}

/// Node 1's heartbeats are lost, then its lease renewals, while it otherwise keeps working.
fn takeover(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("takeover_of_the_living", seed, [1, 1, 1, 1], [0, 2]);
    draft.plan().cluster.turn_ms = 10;
    draft.plan().cluster.begins_at_level_one = seed % 4 < 2;
    let at = draft.jittered(7_000, "silence");
    draft.from(at, 8_000, MessageClass::Heartbeat, 1, NetRuleAction::Drop);
    draft.write(at + 2_000, Some(1), WriteClass::Lease, 20, StoreRuleAction::UnknownLost);
    draft.finish()
}

/// Node 0 owns the first range, and so collects the leases. The claims of node 1's ranges are lost for a long time.
fn c13(seed: u64) -> RunPlan {
    let mut draft = quiet("c13_lease_still_named", seed);
    draft.at(100, SimFaultKind::Move { range: 0, to: 0 });
    let crash = draft.jittered(11_000, "crash");
    let rule =
        StoreRule { node: None, class: WriteClass::Claim, skip: 0, count: ALWAYS, treat: StoreRuleAction::UnknownLost };
    draft.at(crash, SimFaultKind::Write { rule, for_ms: 10_000 });
    draft.at(crash, SimFaultKind::Crash { node: 1, for_ms: 500 });
    draft.finish()
}
