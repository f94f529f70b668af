//! What a node holds and has read, and whether its books balance. Knows no wire.

use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::position::{PartitionCounters, PartitionPosition};

use super::Node;
use crate::clock;
use crate::cluster::snapshots::DurabilityFacts;
use crate::history::{self, Historian};
use crate::object_store::meter::Used;
use crate::state::rebuild::RebuildFacts;

/// One view's books: rows = applied + duplicate + rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewStatus {
    /// Its name.
    pub name: String,
    /// Records its filter took.
    pub rows: u64,
    /// Rows in the state.
    pub applied: u64,
    /// Rows that repeat the event id of another.
    pub duplicate: u64,
    /// Records it could not use.
    pub rejected: u64,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionStatus {
    /// Which.
    pub partition: PartitionId,
    /// Where the range that is furthest behind stands.
    pub position: PartitionPosition,
    /// Where the log ended when a reader last reached it.
    pub log_end: u64,
    /// Why it stands still, if it does.
    pub halted: Option<String>,
}

/// The object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreStatus {
    /// Where it is.
    pub place: String,
    /// What it was asked for.
    pub used: Used,
}

/// What a node began from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// What was durable, and then the log.
    Manifest,
    /// The log alone.
    Log,
    /// There was nothing.
    Nothing,
}

impl Origin {
    /// As it is printed.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Manifest => "manifest",
            Self::Log => "log",
            Self::Nothing => "nothing",
        }
    }
}

/// How a node came back to where its log ended when it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryStatus {
    /// From what.
    pub from: Origin,
    /// Ranges that had something durable.
    pub ranges: u64,
    /// Bytes of it.
    pub bytes: u64,
    /// The rest of the way.
    pub rebuild: RebuildFacts,
}

/// The whole node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Whose definitions.
    pub project: String,
    /// The control entry in force.
    pub index: ControlIndex,
    /// Ascending.
    pub partitions: Vec<PartitionStatus>,
    /// All partitions together.
    pub totals: PartitionCounters,
    /// In the plan's order.
    pub views: Vec<ViewStatus>,
    /// How many ranges the grid has.
    pub ranges: u32,
    /// How many of them this node holds.
    pub held: u32,
    /// Keys that have a page, counted once for each view.
    pub keys: u64,
    /// Of these, the ones on disk.
    pub passivated: u64,
    /// Bytes of entity state in memory.
    pub bytes: u64,
    /// Bytes of it on disk.
    pub passivated_bytes: u64,
    /// Bytes at which reading pauses.
    pub memory_budget: u64,
    /// Whether it does.
    pub paused: bool,
    /// Control log, leases, manifests.
    pub store: StoreStatus,
    /// What of the state is durable.
    pub durability: DurabilityFacts,
    /// What was written of the event history, where the node keeps one.
    pub history: Option<history::Facts>,
    /// How it came back.
    pub recovery: RecoveryStatus,
    /// Whether every equation holds. That of a view's rows can only be judged where all ranges are here and stand together, as they do
    /// once everything was read.
    pub accounting_holds: bool,
}

fn recovery(node: &Node) -> RecoveryStatus {
    let (ranges, bytes) = (node.recovery.ranges(), node.recovery.bytes());
    let rebuild = &node.progress.rebuild;
    let from = match ranges {
        0 if rebuild.had_records(|partition| node.progress.begin(partition)) => Origin::Log,
        0 => Origin::Nothing,
        _ => Origin::Manifest,
    };
    RecoveryStatus { from, ranges, bytes, rebuild: rebuild.facts(clock::monotonic()) }
}

/// Asks every shard.
pub async fn status(node: &Node) -> Status {
    let shards = node.grid.statuses().await;
    let mut partitions = Vec::new();
    let mut totals = PartitionCounters::default();
    let held = shards.iter().map(|shard| shard.ranges.len() as u32).sum();
    let mut together = held == node.grid.ranges();
    for partition in node.partitions() {
        // Where no frame has come yet, a partition found while the node runs stands at its beginning.
        let start = node.progress.start(partition);
        let ranges = || shards.iter().flat_map(|shard| shard.ranges.values());
        let positions = || ranges().map(|at| at.get(&partition).unwrap_or(&start));
        let position = positions().min_by_key(|position| position.next).unwrap_or(&start).clone();
        together &= positions().all(|other| *other == position);
        totals += &position.counters;
        partitions.push(PartitionStatus {
            partition,
            position,
            log_end: node.progress.log_end(partition),
            halted: node.progress.halted(partition),
        });
    }
    let plan = node.grid.plan();
    let views: Vec<ViewStatus> = plan
        .views
        .iter()
        .map(|view| {
            let counters = totals.views.get(&view.id).copied().unwrap_or_default();
            let of_shards = || shards.iter().filter_map(|shard| shard.rows.get(&view.id));
            ViewStatus {
                name: view.name.clone(),
                rows: counters.rows,
                applied: of_shards().map(|rows| rows.applied).sum(),
                duplicate: of_shards().map(|rows| rows.duplicate).sum(),
                rejected: counters.rejected,
            }
        })
        .collect();
    let balanced = partitions.iter().all(|partition| partition.position.counters.balanced());
    let applied = views.iter().all(|view| view.rows == view.applied + view.duplicate + view.rejected);
    Status {
        project: plan.project.clone(),
        index: plan.index,
        partitions,
        totals,
        views,
        ranges: node.grid.ranges(),
        held,
        keys: shards.iter().map(|shard| shard.entities as u64).sum(),
        passivated: shards.iter().map(|shard| shard.passivated as u64).sum(),
        bytes: shards.iter().map(|shard| shard.bytes as u64).sum(),
        passivated_bytes: shards.iter().map(|shard| shard.passivated_bytes).sum(),
        memory_budget: node.memory_budget as u64,
        paused: node.progress.is_paused(),
        store: StoreStatus { place: node.objects.place(), used: node.objects.used() },
        durability: node.snapshots.durability(),
        history: node.historian.as_ref().map(Historian::facts),
        recovery: recovery(node),
        accounting_holds: balanced && (applied || !together),
    }
}
