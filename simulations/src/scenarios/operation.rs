//! Scenarios of routine operation: network partitions, drains, upgrades and resharding. Each seed yields a different
//! plan.

use super::{RunPlanBuilder, Scenario};
use crate::environment::store::{StoreRule, StoreRuleAction, WriteClass};
use crate::plan::{RunPlan, SimFaultKind};
use crate::random::RandomStream;

/// In order of increasing severity.
pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "hot_key",
        about: "nearly all events and reads belong to three users",
        mutations: &[],
        expand: hot_key,
    },
    Scenario {
        name: "live_reshard",
        about: "a node joins and all ranges move, repeatedly",
        mutations: &[],
        expand: live_reshard,
    },
    Scenario {
        name: "drain_storm",
        about: "nodes are drained one after the other, before the previous one has finished",
        mutations: &[],
        expand: drain_storm,
    },
    Scenario {
        name: "rolling_upgrade",
        about: "each node in turn hands over its ranges, restarts and gets them back",
        mutations: &[],
        expand: rolling_upgrade,
    },
    Scenario {
        name: "crash_during_handoff",
        about: "the old or new owner dies while a range moves",
        mutations: &[],
        expand: crash_during_handoff,
    },
    Scenario {
        name: "asymmetric_partition",
        about: "a node can only send or only receive messages; then a link fails intermittently",
        mutations: &[],
        expand: asymmetric_partition,
    },
    Scenario {
        name: "split_brain",
        about: "a network partition while ranges move and definitions change",
        mutations: &[],
        expand: split_brain,
    },
];

fn hot_key(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::new("hot_key", seed);
    let workload = &mut draft.plan().workload;
    (workload.keys, workload.events_per_s, workload.reads_per_s) = (3, 160, 40);
    let mut random = draft.random("moves");
    for range in 0..draft.ranges() {
        let at = random.between(4_000, 30_000) as u32;
        let to = node(&draft, &mut random);
        draft.at(at, SimFaultKind::Move { range, to });
    }
    draft.finish()
}

fn live_reshard(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::new("live_reshard", seed);
    let joined = draft.spare();
    draft.at(4_000, SimFaultKind::Join { node: joined });
    let mut random = draft.random("moves");
    for at in (6_000..draft.safety_ms() - 3_000).step_by(4_000) {
        let first = node(&draft, &mut random);
        for range in 0..draft.ranges() {
            let to = (first + range) % (draft.nodes() + 1);
            draft.at(at + range * 40, SimFaultKind::Move { range, to });
        }
    }
    draft.finish()
}

fn drain_storm(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::new("drain_storm", seed);
    let mut random = draft.random("drains");
    let mut at = 4_000;
    let mut leaves = 0;
    while at < draft.safety_ms() - 3_000 {
        drain(&mut draft, at, leaves);
        leaves = (leaves + 1) % draft.nodes();
        at += random.between(300, 2_500) as u32;
    }
    draft.finish()
}

fn rolling_upgrade(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::new("rolling_upgrade", seed);
    let mut random = draft.random("upgrade");
    let each = (draft.safety_ms() - 6_000) / draft.nodes();
    for node in 0..draft.nodes() {
        let at = 4_000 + node * each;
        drain(&mut draft, at, node);
        // Some nodes are stopped before the drain completes.
        let stops = at + random.between(500, 5_000) as u32;
        draft.at(stops, SimFaultKind::Crash { node, for_ms: random.between(200, 2_500) as u32 });
        for range in (node..draft.ranges()).step_by(draft.nodes() as usize) {
            draft.at(stops + 3_000, SimFaultKind::Move { range, to: node });
        }
    }
    draft.finish()
}

fn crash_during_handoff(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::new("crash_during_handoff", seed);
    let mut random = draft.random("handoffs");
    for at in (5_000..draft.safety_ms() - 9_000).step_by(9_000) {
        let from = node(&draft, &mut random);
        let range = random.below(u64::from(draft.ranges())) as u32;
        let to = (from + 1) % draft.nodes();
        draft.at(at - 3_000, SimFaultKind::Move { range, to: from });
        // Delay the transfer so that a node can die during it.
        let class = if random.chance(500) { WriteClass::Release } else { WriteClass::Claim };
        let treat =
            if random.chance(500) { StoreRuleAction::DelayMs(900) } else { StoreRuleAction::UnknownLandsMs(900) };
        let rule = StoreRule { node: None, class, skip: 0, count: 2, treat };
        draft.at(at, SimFaultKind::Write { rule, for_ms: 4_000 });
        draft.at(at, SimFaultKind::Move { range, to });
        let dies = if random.chance(500) { from } else { to };
        let for_ms = random.between(200, 6_000) as u32;
        draft.at(at + random.between(50, 1_500) as u32, SimFaultKind::Crash { node: dies, for_ms });
    }
    draft.finish()
}

fn asymmetric_partition(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::new("asymmetric_partition", seed);
    let mut random = draft.random("cuts");
    let isolated = node(&draft, &mut random);
    let half = draft.safety_ms() / 2;
    let cannot_receive = random.chance(500);
    for other in (0..draft.nodes()).filter(|other| *other != isolated) {
        let (from, to) = if cannot_receive { (other, isolated) } else { (isolated, other) };
        draft.at(5_000, SimFaultKind::Cut { from, to, for_ms: half - 6_000 });
    }
    let from = isolated;
    let to = (isolated + 1) % draft.nodes();
    let mut at = half;
    while at < draft.safety_ms() - 2_000 {
        let for_ms = random.between(100, 1_200) as u32;
        draft.at(at, SimFaultKind::Cut { from, to, for_ms });
        at += for_ms + random.between(100, 1_200) as u32;
    }
    draft.finish()
}

fn split_brain(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::new("split_brain", seed);
    let mut random = draft.random("halves");
    let at = random.between(5_000, 9_000) as u32;
    let for_ms = random.between(8_000, 18_000) as u32;
    let split = random.between(1, i64::from(draft.nodes()) - 1) as u32;
    for one in 0..split {
        for other in split..draft.nodes() {
            draft.disconnect(at, for_ms, one, other);
        }
    }
    for range in 0..draft.ranges() {
        let to = node(&draft, &mut random);
        draft.at(at + random.between(0, 6_000) as u32, SimFaultKind::Move { range, to });
    }
    let coordinator = node(&draft, &mut random);
    draft.at(at + 2_000, SimFaultKind::Apply { node: coordinator });
    draft.finish()
}

/// Moves all ranges round-robin to the other nodes.
fn drain(draft: &mut RunPlanBuilder, at: u32, leaves: u32) {
    for range in 0..draft.ranges() {
        let to = (leaves + 1 + range % (draft.nodes() - 1)) % draft.nodes();
        draft.at(at, SimFaultKind::Move { range, to });
    }
}

fn node(draft: &RunPlanBuilder, random: &mut RandomStream) -> u32 {
    random.below(u64::from(draft.nodes())) as u32
}
