//! Scenarios for the traces of protocol X (erasure). Those of loaders and evicted entities run in the worlds of
//! `tables` and `changes`.

use featuregrid_protocol::mutations::Mutation;

use super::{RunPlanBuilder, Scenario, backfill};
use crate::environment::net::{MessageClass, NetRuleAction};
use crate::plan::{RunPlan, SimFaultKind};

pub(crate) const MIXED: Scenario = Scenario {
    name: "erasure",
    about: "erasures under the faults of the random scenarios, and the three scenarios `erasure_*`",
    mutations: &[],
    expand: mixed,
};

pub(crate) const TABLES: Scenario = Scenario {
    name: "erasure_tables",
    about: "users are erased from tables while they are evicted, and the sources are compared again",
    mutations: &[Mutation::X2EvictedReturns, Mutation::X5LoadsErased],
    expand: |seed| RunPlanBuilder::new("erasure_tables", seed).finish(),
};

pub(crate) const CHANGES: Scenario = Scenario {
    name: "erasure_changes",
    about: "customers are erased while their rows change, and all views are rebuilt",
    mutations: &[Mutation::X8KeepsRows],
    expand: |seed| RunPlanBuilder::new("erasure_changes", seed).finish(),
};

pub(super) const ALL: &[Scenario] = &[Scenario {
    name: "erasure_cluster",
    about: "users are erased while replicas lag, before a rebuild, and in idle ranges",
    mutations: &[Mutation::X1AppliesErasedRow, Mutation::X3DeltaOnOldBase, Mutation::X4ReadsErased],
    expand: scripted,
}];

/// The seeds of each world are consecutive, because their parity selects the kind of a topic.
fn mixed(seed: u64) -> RunPlan {
    [scripted, TABLES.expand, CHANGES.expand, with_faults][(seed % 4) as usize](seed / 4)
}

fn scripted(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("erasure_cluster", seed, [0, 1, 2, 1], [0; 2]);
    let plan = draft.plan();
    plan.safety_ms = 13_000;
    plan.cluster.snapshot_ms = 1_500;
    plan.workload.keys = 12;
    plan.workload.events_per_s = 100;
    plan.workload.repeats = 100;
    // These nodes switch before they have the last rows before the erasure (trace X1).
    let first = draft.jittered(4_000, "first");
    for node in 1..3 {
        draft.to(first - 500, 1_200, MessageClass::Frame, node, NetRuleAction::Drop);
    }
    draft.at(first, SimFaultKind::Erase { node: 0, users: vec![0, 1, 2, 9] });
    draft.at(draft.jittered(first + 600, "restore"), SimFaultKind::ShardCrash { node: (seed % 3) as u32 });
    draft.at(draft.jittered(first + 600, "move"), SimFaultKind::Move { range: 1, to: 2 });
    draft.at(7_000, SimFaultKind::Backfill { node: 0, rebuilds: true });
    // No row makes a range write after the second erasure (trace X3).
    draft.at(11_500, SimFaultKind::Quiet { for_ms: 2_000 });
    draft.at(12_500, SimFaultKind::Erase { node: 1, users: vec![0, 3, 99] });
    draft.finish()
}

fn with_faults(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder { plan: backfill::with_faults(seed) };
    let mut random = draft.random("erasures");
    for _ in 0..random.between(1, 3) {
        // Mostly just before another fault.
        let other = random.pick(&draft.plan.faults).map(|it| it.at_ms).filter(|at| *at > 3_000 && random.chance(700));
        let at = other.unwrap_or_else(|| random.between(3_000, draft.safety_ms().into()) as u32);
        let node = random.below(draft.nodes().into()) as u32;
        let users = (0..3).map(|_| random.below(12) as u32).collect();
        draft.at(at - random.below(400) as u32, SimFaultKind::Erase { node, users });
    }
    draft.finish()
}
