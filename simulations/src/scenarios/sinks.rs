//! Scenarios for the traces of protocol S (sinks).

use featuregrid_protocol::mutations::Mutation;

use super::{RunPlanBuilder, Scenario, random_of};
use crate::plan::{RunPlan, SimFaultKind, SinkWorkload};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "sinks",
        about: "sinks under the faults of the random scenarios, and the four below",
        mutations: &[],
        expand: mixed,
    },
    Scenario {
        name: "sinks_steady",
        about: "late events, duplicates and changes of definitions reach sinks",
        mutations: &[Mutation::S9OlderRowsIgnored, Mutation::S11CacheAtEventTime, Mutation::S12CopiesTrigger],
        expand: steady,
    },
    Scenario {
        name: "sinks_change_owners",
        about: "owners die, freeze, hand over and lose their shard while they send",
        mutations: &[
            Mutation::S1StartsAtState,
            Mutation::S2SendsWithoutRights,
            Mutation::S4PositionOfOtherRange,
            Mutation::S6StartsAtSnapshot,
            Mutation::S10NoCorrection,
            Mutation::S16NoFencing,
        ],
        expand: change_owners,
    },
    Scenario {
        name: "sinks_backlog",
        about: "all nodes are down for much longer than the slack",
        mutations: &[Mutation::S7NoPacing],
        expand: backlog,
    },
    Scenario {
        name: "sinks_lenient",
        about: "intervals close although the allowed lateness is the slack",
        mutations: &[Mutation::S18WaitWholeSlack],
        expand: lenient,
    },
    Scenario {
        name: "sinks_resend",
        about: "an owner dies after a resend was accepted, and before its position shows it",
        mutations: &[Mutation::S19ResendEndsEarly],
        expand: resend,
    },
    Scenario {
        name: "sinks_lagging",
        about: "all nodes restart while a partition lags by more than the slack",
        mutations: &[Mutation::S20PacesBeforePosition],
        expand: lagging,
    },
];

pub(super) const HEALTHY: SinkWorkload = SinkWorkload {
    failures: 0,
    delays: 0,
    buffer_bytes: 1 << 20,
    is_lenient: false,
    may_skip: false,
    may_send_duplicates: true,
    lag_ms: 0,
    hold_ms_max: None,
};

fn mixed(seed: u64) -> RunPlan {
    if seed.is_multiple_of(4) {
        return [steady, change_owners, backlog, lenient][(seed / 4 % 4) as usize](seed);
    }
    let mut plan = (random_of(seed / 4).expand)(seed);
    let buffer_bytes = if seed.is_multiple_of(3) { 4 << 10 } else { HEALTHY.buffer_bytes };
    add_sinks(
        &mut plan,
        SinkWorkload { failures: (seed % 5 * 10) as u32, delays: 5, buffer_bytes, may_skip: true, ..HEALTHY },
    );
    RunPlan { scenario: "sinks".to_owned(), ..plan }
}

pub(super) fn add_sinks(plan: &mut RunPlan, sinks: SinkWorkload) {
    plan.cluster.begins_at_level_one = false;
    plan.cluster.old_nodes.clear();
    plan.workload = crate::plan::WorkloadPlan {
        events_per_s: 20,
        reads_per_s: 1,
        odd: 25,
        rows: 0,
        schema_ms: 0,
        sinks: Some(sinks),
        ..plan.workload
    };
    plan.cluster.turn_ms = plan.cluster.turn_ms.max(30);
    // A write of dead letters may hang for a minute.
    plan.liveness_ms = 120_000;
}

pub(super) fn script(name: &'static str, seed: u64, safety_ms: u32, sinks: SinkWorkload) -> RunPlanBuilder {
    let mut draft = RunPlanBuilder::script(name, seed, [0, 1, 2, 0], [0, 1]);
    add_sinks(draft.plan(), sinks);
    draft.plan().safety_ms = safety_ms;
    draft.plan().workload.repeats = 40;
    draft
}

fn steady(seed: u64) -> RunPlan {
    let mut draft = script("sinks_steady", seed, 20_000, SinkWorkload { may_send_duplicates: false, ..HEALTHY });
    draft.plan().cluster.snapshot_ms = 1_500;
    (1..4).for_each(|round| draft.at(2_000 + round * 4_000, SimFaultKind::Apply { node: round % 3 }));
    draft.finish()
}

fn change_owners(seed: u64) -> RunPlan {
    let mut draft = script("sinks_change_owners", seed, 49_000, SinkWorkload { delays: 20, may_skip: true, ..HEALTHY });
    draft.at(draft.jittered(7_000, "move"), SimFaultKind::Move { range: 1, to: 2 });
    draft.at(draft.jittered(12_000, "crash"), SimFaultKind::Crash { node: 0, for_ms: 7_000 });
    draft.at(draft.jittered(26_000, "freeze"), SimFaultKind::Freeze { node: 2, for_ms: 8_000 });
    draft.at(36_000, SimFaultKind::ShardCrash { node: 1 });
    // Replicas stay at their snapshots, which are behind the positions.
    (0..3).for_each(|node| draft.at(41_000, SimFaultKind::Crash { node, for_ms: 200 }));
    (0..6).for_each(|at| draft.at(40_000, SimFaultKind::FetchStall { node: at % 3, partition: at / 3, for_ms: 8_000 }));
    draft.finish()
}

fn backlog(seed: u64) -> RunPlan {
    let mut draft = script("sinks_backlog", seed, 320_000, HEALTHY);
    draft.plan().workload.events_per_s = 3;
    draft.plan().workload.repeats = 0;
    (0..3).for_each(|node| draft.at(10_000, SimFaultKind::Crash { node, for_ms: 300_000 }));
    draft.at(100_000, SimFaultKind::Quiet { for_ms: 100_000 });
    draft.finish()
}

fn resend(seed: u64) -> RunPlan {
    let mut draft = script("sinks_resend", seed, 24_000, HEALTHY);
    // Without events, only the resend sends records.
    draft.at(8_000, SimFaultKind::Quiet { for_ms: 1_000_000 });
    draft.at(12_000, SimFaultKind::Resend);
    draft.at(12_040 + (seed % 8) as u32 * 15, SimFaultKind::Crash { node: 0, for_ms: 7_000 });
    draft.finish()
}

fn lagging(seed: u64) -> RunPlan {
    // Giving up on a sink takes at least 30 seconds.
    let sinks = SinkWorkload { lag_ms: 100_000, hold_ms_max: Some(20_000), may_skip: true, ..HEALTHY };
    let mut draft = script("sinks_lagging", seed, 40_000, sinks);
    draft.plan().workload.repeats = 0;
    draft.plan().cluster.snapshot_ms = 20_000;
    (0..3).for_each(|node| draft.at(draft.jittered(10_000, "crash"), SimFaultKind::Crash { node, for_ms: 1_000 }));
    draft.finish()
}

fn lenient(seed: u64) -> RunPlan {
    script("sinks_lenient", seed, 75_000, SinkWorkload { is_lenient: true, ..HEALTHY }).finish()
}
