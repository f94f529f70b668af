//! Scenarios for the traces of protocol M (removing, moving and replacing sources).

use featuregrid_protocol::mutations::Mutation;

use super::script::ALWAYS;
use super::sinks::{self, HEALTHY};
use super::{RunPlanBuilder, Scenario, random_of};
use crate::environment::net::{MessageClass, NetRuleAction};
use crate::environment::store::{StoreRuleAction, WriteClass};
use crate::plan::{RunPlan, ScheduledFault, SimFaultKind, SinkWorkload};
use crate::random::RandomStream;

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "sources",
        about: "the source moves to a mirror or loses its topic, under the faults of the random scenarios",
        mutations: &[],
        expand: mixed,
    },
    Scenario {
        name: "m1_replicas_differ",
        about: "the topic is lost while the replicas of a range are at different offsets",
        mutations: &[Mutation::M1ReplicaSkips, Mutation::M2ReusesOffsets, Mutation::M3FeedContinues],
        expand: replicas_differ,
    },
    Scenario {
        name: "m4_late_snapshot",
        about: "snapshots advance, and restores are slow, while a source with a lost topic is resumed",
        mutations: &[Mutation::M4LateSnapshot, Mutation::M5OldSnapshot],
        expand: late_snapshot,
    },
    Scenario {
        name: "m6_mirror_epochs",
        about: "ranges reach the stop through a mirror, whose leader epochs differ from those that others have read",
        mutations: &[Mutation::M6ComparesEpochs],
        expand: mirror_epochs,
    },
];

fn mixed(seed: u64) -> RunPlan {
    if seed.is_multiple_of(5) {
        return [replicas_differ, late_snapshot][(seed / 5 % 2) as usize](seed);
    }
    let mut plan = (random_of(seed / 5).expand)(seed);
    plan.cluster.begins_at_level_one = false;
    plan.cluster.old_nodes.clear();
    plan.faults.retain(|fault| !matches!(fault.kind, SimFaultKind::AddPartition));

    let loses_topic = seed % 5 > 2;
    // An unread record must not be further ahead than the offsets that a new topic leaves unused.
    plan.workload.leaps = 0;
    if !loses_topic {
        // A mirror has no transaction markers, and the simulated one has the offsets of the log.
        plan.workload.holes = 0;
    }
    if seed % 5 == 1 {
        sinks::add_sinks(&mut plan, SinkWorkload { delays: 5, may_skip: true, ..HEALTHY });
    }

    let mut random = RandomStream::new(seed).fork("source moves");
    for _ in 0..2 {
        // Mostly just before another fault.
        let other = random.pick(&plan.faults).map(|fault| fault.at_ms).filter(|at| *at > 6_000 && random.chance(700));
        let at_ms =
            other.unwrap_or_else(|| random.between(6_000, plan.safety_ms.into()) as u32) - random.below(800) as u32;
        let node = random.below(plan.cluster.nodes.into()) as u32;
        let kind = if loses_topic { SimFaultKind::LoseTopic { node } } else { SimFaultKind::Mirror { node } };
        plan.faults.push(ScheduledFault { at_ms, kind });
    }
    plan.faults.sort_by_key(|fault| fault.at_ms);
    RunPlan { scenario: "sources".to_owned(), ..plan }
}

/// Every node has a replica of each range.
fn losing_topic(name: &'static str, seed: u64, owners: [u32; 4]) -> RunPlanBuilder {
    let mut draft = RunPlanBuilder::script(name, seed, owners, [0, 2]);
    draft.plan().cluster.standbys = 2;
    draft.plan().workload.leaps = 0;
    draft.at(8_500, SimFaultKind::LoseTopic { node: 0 });
    draft
}

fn replicas_differ(seed: u64) -> RunPlan {
    let mut draft = losing_topic("m1_replicas_differ", seed, [0, 1, 2, 0]);
    // Node 1 misses the last records, and the very last ones reach no node.
    draft.to(7_500, 6_000, MessageClass::Frame, 1, NetRuleAction::Drop);
    for (at_ms, node) in [(7_500, 1), (8_300, 0), (8_300, 2)] {
        (0..2).for_each(|partition| draft.at(at_ms, SimFaultKind::FetchStall { node, partition, for_ms: 1_500 }));
    }
    draft.finish()
}

fn late_snapshot(seed: u64) -> RunPlan {
    let mut draft = losing_topic("m4_late_snapshot", seed, [0; 4]);
    draft.plan().cluster.switches_early = true;
    draft.plan().cluster.snapshot_ms = 1_500;
    draft.write(8_000, None, WriteClass::Commit, ALWAYS, StoreRuleAction::DelayMs(700));
    draft.at(draft.jittered(8_700, "crash"), SimFaultKind::ShardCrash { node: 2 });
    draft.finish()
}

fn mirror_epochs(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("m6_mirror_epochs", seed, [0, 1, 2, 0], [0, 2]);
    draft.plan().cluster.standbys = 2;
    draft.plan().workload.leaps = 0;
    draft.plan().workload.holes = 0;
    // Node 1 misses the last records before the stop.
    draft.to(7_500, 6_000, MessageClass::Frame, 1, NetRuleAction::Drop);
    (0..2).for_each(|partition| draft.at(7_500, SimFaultKind::FetchStall { node: 1, partition, for_ms: 6_000 }));
    draft.at(8_500, SimFaultKind::Mirror { node: 0 });
    draft.finish()
}
