//! Scenarios for the traces of protocol F (replicas).

use featuregrid_protocol::mutations::Mutation;

use super::{RunPlanBuilder, Scenario};
use crate::environment::net::{MessageClass, NetRuleAction};
use crate::plan::{RunPlan, SimFaultKind};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "shard_restarts",
        about: "shards fail while they serve, restore, catch up and hand over, and during a change of definitions",
        mutations: &[Mutation::ReadWhileCatchingUp, Mutation::EffectsBeforeRestore, Mutation::LostShardServes],
        expand: shard_restarts,
    },
    Scenario {
        name: "replicas_move_first",
        about: "a new node serves its ranges long before they are transferred to it",
        mutations: &[Mutation::OwnedRangeDrains, Mutation::DropBeforeDetach],
        expand: replicas_move_first,
    },
    Scenario {
        name: "joint_restart",
        about: "all nodes stop, and start again within a few seconds of one another",
        mutations: &[],
        expand: joint_restart,
    },
    Scenario {
        name: "lone_restart",
        about: "all nodes stop, and only one starts again",
        mutations: &[],
        expand: lone_restart,
    },
];

fn shard_restarts(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("shard_restarts", seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().cluster.fetch_records = 4;
    draft.at(13_000, SimFaultKind::Move { range: 1, to: 2 });
    draft.at(19_000, SimFaultKind::Apply { node: 0 });
    for (at, node) in [(7_000, 0), (13_000, 1), (13_000, 2), (19_000, 1)] {
        for time in ["first", "second"] {
            let at = draft.jittered(at, &format!("{time} {at} {node}"));
            draft.at(at, SimFaultKind::ShardCrash { node });
        }
    }
    draft.finish()
}

fn replicas_move_first(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("replicas_move_first", seed, [0, 1, 2, 0], [0, 1]);
    (draft.plan().cluster.standbys, draft.plan().cluster.ranges) = (0, 16);
    let joiner = draft.spare();
    draft.at(6_000, SimFaultKind::Join { node: joiner });
    draft.to(6_000, 5_000, MessageClass::Move, joiner, NetRuleAction::Drop);
    draft.finish()
}

fn joint_restart(seed: u64) -> RunPlan {
    let mut draft = restart_draft("joint_restart", seed);
    let mut random = draft.random("starts");
    for node in 0..3 {
        draft.at(12_000, SimFaultKind::Crash { node, for_ms: random.between(500, 8_000) as u32 });
    }
    draft.finish()
}

fn lone_restart(seed: u64) -> RunPlan {
    let mut draft = restart_draft("lone_restart", seed);
    for node in 0..3 {
        let for_ms = if u64::from(node) == seed % 3 { 500 } else { 28_000 };
        draft.at(12_000, SimFaultKind::Crash { node, for_ms });
    }
    draft.finish()
}

/// Three nodes of equal weight, with two replicas of 16 ranges.
fn restart_draft(name: &'static str, seed: u64) -> RunPlanBuilder {
    let mut draft = RunPlanBuilder::new(name, seed);
    let plan = draft.plan();
    (plan.cluster.nodes, plan.cluster.ranges, plan.cluster.standbys) = (3, 16, 1);
    plan.cluster.weights.clear();
    plan.safety_ms = 42_000;
    draft
}
