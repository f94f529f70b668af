//! Scenarios for value semantics, without node failures: windows, edges, ties, lateness, rounding, snapshots.

use featuregrid_protocol::mutations::Mutation;

use super::{RunPlanBuilder, Scenario};
use crate::plan::{RunPlan, SimFaultKind, WorkloadPlan};

/// One scenario per semantic rule.
pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "tail_edges",
        about: "reads at the start of windows",
        mutations: &[Mutation::TailOffByOne, Mutation::ExactNotCut],
        expand: tails,
    },
    Scenario {
        name: "head_edges",
        about: "reads at the times of events",
        mutations: &[Mutation::HeadInclusive, Mutation::CurrentIncluded],
        expand: heads,
    },
    Scenario {
        name: "slow_and_fast_clocks",
        about: "nodes with different clocks return equal values",
        mutations: &[Mutation::TFromWallClock],
        expand: clocks,
    },
    Scenario {
        name: "late_records",
        about: "many records are late",
        mutations: &[Mutation::LateMovesPrefix],
        expand: late,
    },
    Scenario {
        name: "frequent_snapshots",
        about: "frequent snapshots and restores",
        mutations: &[Mutation::TornSnapshot],
        expand: snapshots,
    },
    Scenario {
        name: "coarse_tiles",
        about: "old tiles are merged into larger ones",
        mutations: &[Mutation::FoldWrongHop],
        expand: tiles,
    },
    Scenario {
        name: "ties",
        about: "one hot key, many out-of-order events",
        mutations: &[Mutation::RawByArrival],
        expand: ties,
    },
    Scenario {
        name: "retries",
        about: "producers send duplicate records and reuse event ids",
        mutations: &[Mutation::IdKeptTooShort, Mutation::IdKeptByArrival],
        expand: retries,
    },
    Scenario {
        name: "half_cents",
        about: "amounts that are rounded",
        mutations: &[Mutation::RoundHalfUp],
        expand: halves,
    },
    Scenario {
        name: "late_rows",
        about: "records of several rows, some late or sent twice",
        mutations: &[Mutation::RowsAcceptedSingly, Mutation::NewestRowDecidesLateness],
        expand: late_rows,
    },
    Scenario {
        name: "tied_rows",
        about: "rows of one record with the same key and event time",
        mutations: &[Mutation::RowsSharePlace],
        expand: tied_rows,
    },
];

fn fault_free(name: &'static str, seed: u64) -> RunPlanBuilder {
    let mut draft = RunPlanBuilder::script(name, seed, [0, 1, 2, 0], [0, 1]);
    let workload = &mut draft.plan().workload;
    (workload.reads_per_s, workload.keys) = (40, 12);
    draft
}

fn tails(seed: u64) -> RunPlan {
    fault_free("tail_edges", seed).finish()
}

fn heads(seed: u64) -> RunPlan {
    let mut draft = fault_free("head_edges", seed);
    draft.plan().workload.disorder_ms = 300;
    draft.plan().workload.events_per_s = 110;
    draft.finish()
}

fn clocks(seed: u64) -> RunPlan {
    let mut draft = fault_free("slow_and_fast_clocks", seed);
    draft.plan().cluster.clock_ppm = vec![50_000, 0, -50_000];
    draft.finish()
}

fn late(seed: u64) -> RunPlan {
    let mut draft = fault_free("late_records", seed);
    draft.plan().workload.odd = 60;
    draft.finish()
}

fn snapshots(seed: u64) -> RunPlan {
    let mut draft = fault_free("frequent_snapshots", seed);
    draft.plan().cluster.snapshot_ms = 1_000;
    for (step, range) in [0, 1, 2].into_iter().enumerate() {
        draft.at(7_000 + 5_000 * step as u32, SimFaultKind::Move { range, to: (range + 1) % 3 });
    }
    draft.finish()
}

fn tiles(seed: u64) -> RunPlan {
    let mut draft = fault_free("coarse_tiles", seed);
    draft.plan().safety_ms = 45_000;
    draft.finish()
}

fn ties(seed: u64) -> RunPlan {
    let mut draft = fault_free("ties", seed);
    (draft.plan().workload.keys, draft.plan().workload.disorder_ms) = (2, 1_400);
    draft.finish()
}

fn retries(seed: u64) -> RunPlan {
    let mut draft = fault_free("retries", seed);
    (draft.plan().workload.repeats, draft.plan().workload.leaps) = (200, 20);
    draft.plan().workload.disorder_ms = 600;
    for (step, range) in [0, 1, 2].into_iter().enumerate() {
        draft.at(7_000 + 5_000 * step as u32, SimFaultKind::Move { range, to: (range + 1) % 3 });
    }
    draft.finish()
}

fn late_rows(seed: u64) -> RunPlan {
    let mut draft = fault_free("late_rows", seed);
    let workload = &mut draft.plan().workload;
    *workload = WorkloadPlan { rows: 6, events_per_s: 30, disorder_ms: 900, odd: 10, repeats: 200, ..*workload };
    draft.finish()
}

fn tied_rows(seed: u64) -> RunPlan {
    let mut draft = fault_free("tied_rows", seed);
    let workload = &mut draft.plan().workload;
    *workload = WorkloadPlan { rows: 6, events_per_s: 30, disorder_ms: 0, odd: 2, ..*workload };
    draft.finish()
}

fn halves(seed: u64) -> RunPlan {
    fault_free("half_cents", seed).finish()
}
