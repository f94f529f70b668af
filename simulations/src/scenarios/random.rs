//! Scenarios drawn from the seed: each seed takes a random subset of a scenario's kinds of fault (swarm), so that rare
//! combinations and long quiet stretches both occur.

use super::script::ALWAYS;
use super::{RunPlanBuilder, Scenario};
use crate::environment::net::{MessageClass, NetFaultRates, NetRule, NetRuleAction};
use crate::environment::store::{StoreFaultRates, StoreRule, StoreRuleAction, WriteClass};
use crate::plan::{RunPlan, SimFaultKind};
use crate::random::RandomStream;

/// Every random scenario, gentlest first.
pub const ALL: &[Scenario] = &[
    scenario::<0>(),
    scenario::<1>(),
    scenario::<2>(),
    scenario::<3>(),
    scenario::<4>(),
    scenario::<5>(),
    scenario::<6>(),
    scenario::<7>(),
    scenario::<8>(),
    scenario::<9>(),
];

const fn scenario<const INDEX: usize>() -> Scenario {
    let FaultSwarm { name, about, .. } = SWARMS[INDEX];
    Scenario { name, about, mutations: &[], expand: |seed| SWARMS[INDEX].plan(seed, ClusterSize::default()) }
}

/// The plan of a random scenario for a cluster of this size; `None` for other scenarios.
#[must_use]
pub fn sized(name: &str, seed: u64, size: ClusterSize) -> Option<RunPlan> {
    SWARMS.iter().find(|swarm| swarm.name == name).map(|swarm| swarm.plan(seed, size))
}

/// What is absent is drawn from the seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterSize {
    /// At least 2.
    pub nodes: Option<u32>,
    pub ranges: Option<u32>,
    pub partitions: Option<u32>,
    pub copies: Option<u32>,
}

/// A run has every kind of `always`, and each of `sometimes` with even odds.
#[derive(Clone, Copy)]
struct FaultSwarm {
    name: &'static str,
    about: &'static str,
    adjust: fn(&mut RunPlanBuilder),
    always: &'static [FaultFamily],
    sometimes: &'static [FaultFamily],
}

const STEADY: FaultSwarm =
    FaultSwarm { name: "steady", about: "no faults", adjust: |_| {}, always: &[], sometimes: &[] };

const SWARMS: [FaultSwarm; 10] = {
    use FaultFamily::{
        Apply, Clocks, Crash, Cut, Freeze, FrozenReader, Join, Log, LoneLeader, LossyNet, Move, Outage, Quiet, Readers,
        RepeatedCrash, ShardCrash, ShortRetention, StoreCut, Suspend, Unknown, Write,
    };
    [
        STEADY,
        FaultSwarm {
            name: "crash_loop",
            about: "nodes crash, lose their memory and restart",
            always: &[Crash, Suspend, Readers],
            sometimes: &[Clocks, Log, Apply, ShardCrash],
            ..STEADY
        },
        FaultSwarm {
            name: "zombies",
            about: "nodes freeze and resume after their ranges have moved",
            always: &[Freeze, Freeze],
            sometimes: &[FrozenReader, Quiet, StoreCut, Clocks, Apply, Cut, Move],
            ..STEADY
        },
        FaultSwarm {
            name: "store_brownout",
            about: "object store: unknown results, 409, delays, outages",
            always: &[Unknown, Outage],
            sometimes: &[Write, Crash, Move, Apply],
            ..STEADY
        },
        FaultSwarm {
            name: "lossy_net",
            about: "network: loss, duplicates, reordering, one-way disconnections",
            always: &[LossyNet, Cut],
            sometimes: &[Readers, Move, Log],
            ..STEADY
        },
        FaultSwarm {
            name: "moves_and_joins",
            about: "ranges move under load, nodes join",
            always: &[Move, Move, Write, Join],
            sometimes: &[LossyNet, Readers, Crash, ShardCrash],
            ..STEADY
        },
        FaultSwarm {
            name: "definitions_under_load",
            about: "definitions change while everything runs",
            always: &[Apply, Apply],
            sometimes: &[LoneLeader, FrozenReader, Crash, LossyNet, Log, Move, Freeze, Quiet],
            ..STEADY
        },
        FaultSwarm {
            name: "durable",
            about: "crashes, also during recovery, object store faults, and a log that deletes old records",
            adjust: snapshot_often,
            always: &[ShortRetention, Unknown, RepeatedCrash],
            sometimes: &[RepeatedCrash, Crash, Outage, Write, StoreCut, Freeze, Move, Apply],
        },
        FaultSwarm {
            name: "exploded_records",
            about: "records of several rows and wide decimals, with crashes, moves and changes of definitions",
            adjust: explode_records,
            always: &[Crash, Move, Readers],
            sometimes: &[Apply, LossyNet, Freeze, Log],
        },
        FaultSwarm {
            name: "everything",
            about: "all faults at once",
            sometimes: &[
                Crash, Suspend, Freeze, Clocks, LossyNet, Cut, Unknown, Outage, Apply, Move, Join, Log, Readers,
                StoreCut, Quiet, Write, ShardCrash,
            ],
            ..STEADY
        },
    ]
};

/// Write classes that faults target. Releases are listed twice, because losing one costs most.
const WRITES: [WriteClass; 8] = [
    WriteClass::Release,
    WriteClass::Release,
    WriteClass::Claim,
    WriteClass::Commit,
    WriteClass::Lease,
    WriteClass::Fence,
    WriteClass::Entry,
    WriteClass::Decision,
];

/// A kind of fault a seed may take.
#[derive(Clone, Copy)]
enum FaultFamily {
    Crash,
    ShardCrash,
    Suspend,
    Freeze,
    Clocks,
    LossyNet,
    Cut,
    Unknown,
    Outage,
    StoreCut,
    Quiet,
    Apply,
    Move,
    Join,
    Log,
    Readers,
    RepeatedCrash,
    ShortRetention,
    LoneLeader,
    FrozenReader,
    Write,
}

/// Short runs with frequent snapshots; in most seeds some ranges are idle.
fn snapshot_often(draft: &mut RunPlanBuilder) {
    let mut random = draft.random("state");
    let plan = draft.plan();
    plan.safety_ms = random.between(12_000, 16_000) as u32;
    plan.cluster.nodes = 3;
    plan.cluster.partitions = 2;
    plan.cluster.snapshot_ms = *random.pick(&[400, 1_000, 2_500]).unwrap_or(&1_000);
    plan.workload.spell_ms = *random.pick(&[0, 1_500, 5_000]).unwrap_or(&0);
    (plan.workload.events_per_s, plan.workload.reads_per_s) = (110, 40);
}

fn explode_records(draft: &mut RunPlanBuilder) {
    let workload = &mut draft.plan().workload;
    workload.rows = 4;
    workload.disorder_ms /= 2;
}

impl FaultSwarm {
    fn plan(&self, seed: u64, size: ClusterSize) -> RunPlan {
        let mut draft = RunPlanBuilder::new(self.name, seed);
        (self.adjust)(&mut draft);
        let cluster = &mut draft.plan().cluster;
        cluster.nodes = size.nodes.unwrap_or(cluster.nodes);
        cluster.ranges = size.ranges.unwrap_or(cluster.ranges);
        cluster.partitions = size.partitions.unwrap_or(cluster.partitions);
        cluster.standbys = size.copies.map_or(cluster.standbys, |copies| copies - 1);
        let mut random = draft.random("swarm");
        for kind in self.always {
            schedule_faults(&mut draft, &mut random, *kind);
        }
        for kind in self.sometimes {
            if random.chance(500) {
                schedule_faults(&mut draft, &mut random, *kind);
            }
        }
        draft.finish()
    }
}

/// Schedules faults of one kind at random times.
fn schedule_faults(draft: &mut RunPlanBuilder, random: &mut RandomStream, kind: FaultFamily) {
    let times = match kind {
        FaultFamily::Clocks
        | FaultFamily::Join
        | FaultFamily::LoneLeader
        | FaultFamily::FrozenReader
        | FaultFamily::ShortRetention => 1,
        FaultFamily::Outage => random.between(1, 2),
        FaultFamily::Apply => random.between(1, 3),
        FaultFamily::Move => random.between(3, 9),
        _ => random.between(1, 4),
    };
    let partitions = draft.partitions().min(2);
    let partition = |random: &mut RandomStream| random.below(partitions.into()) as u32;
    for _ in 0..times {
        let at = random.between(2_000, i64::from(draft.safety_ms()) - 4_000) as u32;
        let node = random.below(u64::from(draft.nodes())) as u32;
        let for_ms = random.between(300, 9_000) as u32;
        match kind {
            FaultFamily::Crash => draft.at(at, SimFaultKind::Crash { node, for_ms }),
            FaultFamily::ShardCrash => draft.at(at, SimFaultKind::ShardCrash { node }),
            FaultFamily::Suspend => draft.at(at, SimFaultKind::Suspend { node, for_ms }),
            FaultFamily::Freeze => draft.at(at, SimFaultKind::Freeze { node, for_ms }),
            FaultFamily::Clocks => {
                for node in 0..draft.nodes() {
                    draft.at(0, SimFaultKind::ClockRate { node, ppm: random.between(-50_000, 50_000) as i32 });
                }
            }
            FaultFamily::LossyNet => {
                let weather = NetFaultRates {
                    loss: random.below(150) as u32,
                    duplicate: random.below(150) as u32,
                    reorder: random.below(300) as u32,
                    delay_ms: random.between(1, 600) as u32,
                };
                draft.at(at, SimFaultKind::Net { weather, for_ms: for_ms * 2 });
            }
            FaultFamily::Cut => {
                let to = (node + 1 + random.below(u64::from(draft.nodes() - 1)) as u32) % draft.nodes();
                draft.at(at, SimFaultKind::Cut { from: node, to, for_ms });
                if random.chance(500) {
                    draft.at(at, SimFaultKind::Cut { from: to, to: node, for_ms });
                }
            }
            FaultFamily::Unknown => {
                let weather = StoreFaultRates {
                    outage: false,
                    unknown_applied: random.below(250) as u32,
                    unknown_lost: random.below(250) as u32,
                    conflict: random.below(150) as u32,
                    slow: random.below(400) as u32,
                    delay_ms: random.between(1, 1_200) as u32,
                };
                draft.at(at, SimFaultKind::Store { weather, for_ms: for_ms * 2 });
            }
            FaultFamily::Outage => {
                let weather = StoreFaultRates { outage: true, ..StoreFaultRates::default() };
                draft.at(at, SimFaultKind::Store { weather, for_ms: for_ms.min(6_000) });
            }
            FaultFamily::StoreCut => draft.at(at, SimFaultKind::StoreCut { node, for_ms }),
            FaultFamily::Quiet => draft.at(at, SimFaultKind::Quiet { for_ms: for_ms / 3 }),
            FaultFamily::Apply => draft.at(at, SimFaultKind::Apply { node }),
            FaultFamily::Move => {
                let range = random.below(u64::from(draft.ranges())) as u32;
                draft.at(at, SimFaultKind::Move { range, to: node });
                if random.chance(400) {
                    // Change the target during the move.
                    let to = random.below(u64::from(draft.nodes())) as u32;
                    draft.at(at + random.between(200, 1_500) as u32, SimFaultKind::Move { range, to });
                }
            }
            FaultFamily::Join => {
                let node = draft.spare();
                draft.at(at, SimFaultKind::Join { node });
            }
            FaultFamily::Log => match random.below(4) {
                0 => draft.at(at, SimFaultKind::AddPartition),
                1 => draft.at(at, SimFaultKind::Retention),
                2 => draft.at(at, SimFaultKind::LeaderChange { partition: partition(random) }),
                _ => draft.at(at, SimFaultKind::FetchStall { node, partition: partition(random), for_ms }),
            },
            FaultFamily::RepeatedCrash => {
                // Crash twice more, during recovery.
                let mut crash = at;
                for _ in 0..3 {
                    draft.at(crash, SimFaultKind::Crash { node, for_ms: 50 });
                    crash += 50 + random.between(1, 2_500) as u32;
                }
            }
            FaultFamily::ShortRetention => draft.at(at / 2, SimFaultKind::ShortRetention { for_ms: ALWAYS }),
            FaultFamily::LoneLeader => lone_leader(draft, random, node),
            FaultFamily::FrozenReader => frozen_reader(draft, random, node),
            FaultFamily::Write => {
                let class = random.pick(&WRITES).copied().unwrap_or(WriteClass::Release);
                let treat = match random.below(4) {
                    0 => StoreRuleAction::UnknownLost,
                    1 => StoreRuleAction::Conflict,
                    _ => StoreRuleAction::UnknownLandsMs(random.between(100, 3_000) as u32),
                };
                let rule = StoreRule { node: None, class, skip: 0, count: random.between(1, 4) as u32, treat };
                draft.at(at, SimFaultKind::Write { rule, for_ms: 20_000 });
            }
            FaultFamily::Readers => draft.at(at, SimFaultKind::ReaderTo { partition: partition(random), node }),
        }
    }
}

/// Only one node receives rows; it snapshots them and dies. Definitions change while the other nodes lag, and then its
/// snapshots are restored.
fn lone_leader(draft: &mut RunPlanBuilder, random: &mut RandomStream, leader: u32) {
    let at = random.between(5_000, i64::from(draft.safety_ms()) - 16_000) as u32;
    let for_ms = random.between(8_000, 13_000) as u32;
    for node in (0..draft.nodes()).filter(|node| *node != leader) {
        let rule = NetRule {
            from: None,
            to: Some(node),
            class: Some(MessageClass::Frame),
            skip: 0,
            count: u32::MAX,
            treat: NetRuleAction::Drop,
        };
        draft.at(at, SimFaultKind::Message { rule, for_ms });
        for partition in 0..draft.partitions() {
            draft.at(at, SimFaultKind::FetchStall { node, partition, for_ms });
            draft.at(at.saturating_sub(2_000), SimFaultKind::ReaderTo { partition, node: leader });
        }
    }
    let crash = at + random.between(1_500, 4_000) as u32;
    draft.at(crash, SimFaultKind::Crash { node: leader, for_ms: random.between(500, 15_000) as u32 });
    let other = (leader + 1) % draft.nodes();
    draft.at(crash + random.between(4_500, 7_000) as u32, SimFaultKind::Apply { node: other });
    let late = crash + random.between(6_000, 9_500) as u32;
    if random.chance(500) {
        draft.at(late, SimFaultKind::Crash { node: other, for_ms: 300 });
    } else {
        let node = draft.spare();
        draft.at(late, SimFaultKind::Join { node });
    }
}

/// A reader is frozen while the log is idle and definitions change, and resumes when records arrive.
fn frozen_reader(draft: &mut RunPlanBuilder, random: &mut RandomStream, node: u32) {
    let at = random.between(5_000, i64::from(draft.safety_ms()) - 12_000) as u32;
    let sleep = random.between(6_000, 9_000) as u32;
    for partition in 0..draft.partitions() {
        draft.at(at.saturating_sub(2_000), SimFaultKind::ReaderTo { partition, node });
    }
    for range in 0..draft.ranges() {
        let to = (node + 1 + random.below(u64::from(draft.nodes() - 1)) as u32) % draft.nodes();
        draft.at(at.saturating_sub(4_000), SimFaultKind::Move { range, to });
    }
    draft.at(at.saturating_sub(800), SimFaultKind::Quiet { for_ms: sleep + 700 });
    draft.at(at, SimFaultKind::Freeze { node, for_ms: sleep });
    draft.at(at + random.between(2_800, 5_000) as u32, SimFaultKind::Apply { node: (node + 1) % draft.nodes() });
    for other in (0..draft.nodes()).filter(|other| *other != node) {
        for partition in 0..draft.partitions() {
            draft.at(at + sleep - 200, SimFaultKind::FetchStall { node: other, partition, for_ms: 600 });
        }
    }
}
