//! Scenarios for the traces of protocol G (backfills and a growing lateness).

use featuregrid_protocol::mutations::Mutation;

use super::{RunPlanBuilder, Scenario, random_of, sinks};
use crate::environment::net::{MessageClass, NetRuleAction};
use crate::plan::{RunPlan, SimFaultKind};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "backfill",
        about: "backfills under the faults of the random scenarios, with sinks, and the six below",
        mutations: &[],
        expand: mixed,
    },
    Scenario {
        name: "backfill_retries",
        about: "views are rebuilt and the lateness grows, while many events are sent twice",
        mutations: &[Mutation::G1IdsNotHandedOver, Mutation::G15ExpiredIdsReturn],
        expand: retries,
    },
    Scenario {
        name: "backfill_restores",
        about: "shards fail and ranges move in every phase of a backfill",
        mutations: &[Mutation::G4FrameAfterGap, Mutation::G6DeltaLacksIds],
        expand: restores,
    },
    Scenario {
        name: "backfill_overtakes",
        about: "a backfill reads records that live frames have not brought yet",
        mutations: &[Mutation::G3PassesLive],
        expand: overtakes,
    },
    Scenario {
        name: "backfill_replaced",
        about: "backfills are cancelled and replaced while their frames are under way",
        mutations: &[Mutation::G5CancelledFrame],
        expand: replaced,
    },
    Scenario {
        name: "backfill_slow_replicas",
        about: "the switch does not wait for replicas that read nothing or are being restored",
        mutations: &[Mutation::G2IncompleteReplica],
        expand: slow_replicas,
    },
    Scenario {
        name: "backfill_crashes",
        about: "nodes die soon after the switch",
        mutations: &[Mutation::G7SwitchBeforeDurable],
        expand: crashes,
    },
];

fn mixed(seed: u64) -> RunPlan {
    match seed % 10 {
        0 => retries(seed),
        1 => restores(seed),
        2 => replaced(seed),
        3 => crashes(seed),
        5 => slow_replicas(seed),
        6 if seed % 20 == 6 => overtakes(seed),
        4 => with_backfills((sinks::ALL[0].expand)(seed / 10)),
        _ => with_faults(seed),
    }
}

/// Every change of the definitions becomes a backfill.
fn with_backfills(mut plan: RunPlan) -> RunPlan {
    for fault in &mut plan.faults {
        if let SimFaultKind::Apply { node } = fault.kind {
            fault.kind = SimFaultKind::Backfill { node, rebuilds: fault.at_ms % 3 == 0 };
        }
    }
    plan
}

pub(super) fn with_faults(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder { plan: (random_of(seed / 10 + seed).expand)(seed) };
    let mut random = draft.random("backfills");
    draft.plan().cluster.switches_early = random.chance(300);
    draft.plan().workload.lateness_step_s = random.below(2) as u32;
    draft.plan().workload.has_dedup_window = random.chance(300);
    for _ in 0..random.between(1, 4) {
        let at = random.between(2_000, i64::from(draft.safety_ms()) - 2_000) as u32;
        let node = random.below(draft.nodes().into()) as u32;
        draft.at(at, SimFaultKind::Backfill { node, rebuilds: random.chance(400) });
        match random.below(6) {
            0 => draft.at(at + random.below(3_000) as u32, SimFaultKind::Cancel { node }),
            1 => draft.at(at + random.below(3_000) as u32, SimFaultKind::Retention),
            _ => {}
        }
    }
    draft.finish()
}

/// A short run with a rebuild every `every_ms`.
fn rebuilding(name: &'static str, seed: u64, every_ms: usize) -> RunPlanBuilder {
    let mut draft = RunPlanBuilder::new(name, seed);
    let plan = draft.plan();
    plan.safety_ms = 20_000;
    plan.cluster.partitions = 2;
    plan.workload.repeats = 200;
    plan.workload.leaps = 0;
    for (at, node) in (4_000..18_000).step_by(every_ms).zip((0..3).cycle()) {
        draft.at(at, SimFaultKind::Backfill { node, rebuilds: true });
    }
    draft
}

fn retries(seed: u64) -> RunPlan {
    let mut draft = rebuilding("backfill_retries", seed, 5_000);
    let workload = &mut draft.plan().workload;
    workload.keys = 4;
    workload.events_per_s = 60;
    workload.disorder_ms = 900;
    workload.lateness_step_s = 1;
    draft.finish()
}

fn restores(seed: u64) -> RunPlan {
    let mut draft = rebuilding("backfill_restores", seed, 7_000);
    let mut random = draft.random("restores");
    draft.plan().cluster.snapshot_ms = 400;
    draft.plan().cluster.standbys = 1;
    draft.plan().workload.lateness_step_s = 8;

    for at in (4_000..18_000).step_by(700) {
        let node = random.below(3) as u32;
        let range = random.below(draft.ranges().into()) as u32;
        draft.at(
            at,
            if random.chance(600) { SimFaultKind::ShardCrash { node } } else { SimFaultKind::Move { range, to: node } },
        );
    }
    draft.finish()
}

fn overtakes(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("backfill_overtakes", seed, [0, 1, 2, 1], [0; 2]);
    draft.plan().safety_ms = 14_000;
    // Rows with an id would be duplicates the second time.
    draft.plan().workload.odd = 100;
    for at in [4_000, 9_000] {
        draft.at(at, SimFaultKind::Backfill { node: 0, rebuilds: true });
        for node in 1..3 {
            draft.to(at + 300, 2_000, MessageClass::Frame, node, NetRuleAction::Drop);
        }
    }
    draft.finish()
}

fn replaced(seed: u64) -> RunPlan {
    let mut draft = rebuilding("backfill_replaced", seed, 600);
    draft.plan().cluster.snapshot_ms = 400;
    draft.at(draft.jittered(9_000, "cancel"), SimFaultKind::Cancel { node: 1 });
    draft.finish()
}

fn crashes(seed: u64) -> RunPlan {
    let mut draft = rebuilding("backfill_crashes", seed, 7_000);
    let mut random = draft.random("crashes");
    let cluster = &mut draft.plan().cluster;
    cluster.switches_early = true;
    cluster.standbys = (seed / 10 % 2 + seed) as u32 % 2;
    for node in 0..2 {
        draft.at(random.between(5_000, 15_000) as u32, SimFaultKind::Crash { node: node + 1, for_ms: 500 });
    }
    draft.finish()
}

fn slow_replicas(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::script("backfill_slow_replicas", seed, [0; 4], [0; 2]);
    draft.plan().cluster.switches_early = true;
    draft.plan().cluster.standbys = 2;
    draft.plan().safety_ms = 20_000;
    for partition in 0..2 {
        draft.at(5_000, SimFaultKind::FetchStall { node: 1, partition, for_ms: 6_000 });
    }
    draft.at(5_000, SimFaultKind::Backfill { node: 0, rebuilds: true });
    draft.at(12_000, SimFaultKind::Backfill { node: 0, rebuilds: true });
    for at in (12_000..20_000).step_by(900) {
        draft.at(at, SimFaultKind::ShardCrash { node: 1 + at / 900 % 2 });
    }
    draft.finish()
}
