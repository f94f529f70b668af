//! Scenarios for the traces of protocol H (splits).

use featuregrid_protocol::mutations::Mutation;

use super::ownership::quiet;
use super::script::ALWAYS;
use super::sinks::{self, HEALTHY};
use super::{RunPlanBuilder, Scenario, random_of};
use crate::environment::store::{StoreRuleAction, WriteClass};
use crate::plan::{RunPlan, ScheduledFault, SimFaultKind, SinkWorkload};
use crate::random::RandomStream;

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "split",
        about: "splits under the faults of the random scenarios, some with sinks, and the four below",
        mutations: &[],
        expand: mixed,
    },
    Scenario {
        name: "h1_late_commit",
        about: "commits of the parents land late, during the hold of a split",
        mutations: &[Mutation::H1ReportsWithPendingWrite],
        expand: late_commit,
    },
    Scenario {
        name: "h2_owner_dies",
        about: "the owner of idle ranges dies after a split, before their children have manifests",
        mutations: &[Mutation::H2ChildStartsEmpty, Mutation::H5ChildLacksIdlePositions],
        expand: owner_dies,
    },
    Scenario {
        name: "h3_slow_sibling",
        about: "some children of a split keep the parts of their parents for long",
        mutations: &[Mutation::H3DeletesPartsOfSibling],
        expand: slow_sibling,
    },
    Scenario {
        name: "h4_sinks_continue",
        about: "ranges are split while sinks send and resend",
        mutations: &[Mutation::H4SinkIgnoresParent],
        expand: sinks_continue,
    },
];

fn mixed(seed: u64) -> RunPlan {
    if seed.is_multiple_of(5) {
        return [late_commit, owner_dies, slow_sibling, sinks_continue][(seed / 5 % 4) as usize](seed);
    }
    let mut plan = (random_of(seed / 5).expand)(seed);
    plan.cluster.begins_at_level_one = false;
    plan.cluster.old_nodes.clear();
    if seed % 5 == 1 {
        sinks::add_sinks(&mut plan, SinkWorkload { delays: 5, may_skip: true, ..HEALTHY });
    }
    let mut random = RandomStream::new(seed).fork("splits");
    for factor in if random.chance(500) { &[2, 2][..] } else { &[4] } {
        // Mostly just before another fault.
        let other = random.pick(&plan.faults).map(|fault| fault.at_ms).filter(|at| *at > 3_000 && random.chance(700));
        let at_ms =
            other.unwrap_or_else(|| random.between(3_000, plan.safety_ms.into()) as u32) - random.below(400) as u32;
        let node = random.below(plan.cluster.nodes.into()) as u32;
        plan.faults.push(ScheduledFault { at_ms, kind: SimFaultKind::Split { node, factor: *factor } });
    }
    plan.faults.sort_by_key(|fault| fault.at_ms);
    RunPlan { scenario: "split".to_owned(), ..plan }
}

fn late_commit(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("h1_late_commit", seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().cluster.snapshot_ms = 400;
    draft.write(8_000, None, WriteClass::Commit, 4, StoreRuleAction::DelayMs(1_500));
    draft.at(draft.jittered(8_400, "split"), SimFaultKind::Split { node: 0, factor: 2 });
    draft.finish()
}

fn owner_dies(seed: u64) -> RunPlan {
    let mut draft = quiet("h2_owner_dies", seed);
    let split = draft.jittered(11_000, "split");
    // In some runs, the first claims arrive.
    draft.write(split + (seed % 3) as u32 * 60, Some(1), WriteClass::Claim, 32, StoreRuleAction::UnknownLost);
    draft.at(split, SimFaultKind::Split { node: 0, factor: 2 });
    draft.at(split + 900, SimFaultKind::Crash { node: 1, for_ms: 8_000 });
    draft.finish()
}

fn slow_sibling(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("h3_slow_sibling", seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().cluster.snapshot_ms = 4_000;
    draft.at(9_000, SimFaultKind::Split { node: 0, factor: 4 });
    draft.write(9_000, None, WriteClass::Part, ALWAYS, StoreRuleAction::DelayMs(700));
    draft.at(draft.jittered(12_000, "crash"), SimFaultKind::ShardCrash { node: 1 });
    draft.finish()
}

fn sinks_continue(seed: u64) -> RunPlan {
    let mut draft = sinks::script("h4_sinks_continue", seed, 24_000, HEALTHY);
    draft.at(draft.jittered(8_000, "first"), SimFaultKind::Split { node: 0, factor: 2 });
    draft.at(16_000, SimFaultKind::Resend);
    draft.at(15_900 + (seed % 8) as u32 * 20, SimFaultKind::Split { node: 1, factor: 2 });
    draft.finish()
}
