//! Collects a node's status: its state, its ingest progress, and whether its record accounting balances.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_actors::shard::PartitionCopies;
use featuregrid_base::clock;
use featuregrid_object_store::meter::StoreUsage;
use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::position::{PartitionCounters, PartitionPosition};

use super::Node;
use super::memory::MemoryStatus;
use crate::cluster::snapshots::SnapshotStats;
use crate::history::{self, HistoryWriter};
use crate::state::rebuild::RebuildStats;

/// The accounting of one view: rows = applied + duplicate + rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewStatus {
    pub name: String,
    /// Records that matched the view's filter.
    pub rows: u64,
    /// Rows in the state.
    pub applied: u64,
    /// Rows that repeat the event id of another.
    pub duplicate: u64,
    /// Records that the view could not use.
    pub rejected: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionStatus {
    pub partition: PartitionId,
    /// The position of the range that is furthest behind.
    pub position: PartitionPosition,
    /// Where the log ended when a reader last reached it.
    pub log_end: u64,
    /// Why the partition is halted, if it is.
    pub halted: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreStatus {
    pub location: String,
    /// Request and byte counts.
    pub usage: StoreUsage,
}

/// What a node recovered its state from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoverySource {
    /// Snapshots, followed by the log.
    Manifest,
    /// The log alone.
    Log,
    /// There was nothing to recover.
    Nothing,
}

impl RecoverySource {
    /// The name that is shown to users.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Manifest => "manifest",
            Self::Log => "log",
            Self::Nothing => "nothing",
        }
    }
}

/// Progress of recovery up to the log ends at node start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryStatus {
    pub from: RecoverySource,
    /// Ranges restored from a snapshot.
    pub ranges: u64,
    /// Bytes of those snapshots.
    pub bytes: u64,
    /// The log replay after the restore.
    pub rebuild: RebuildStats,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    pub project: String,
    /// The control entry in force.
    pub index: ControlIndex,
    /// The partitions in ascending order.
    pub partitions: Vec<PartitionStatus>,
    /// The sum of the counters of all partitions.
    pub totals: PartitionCounters,
    /// The views in the plan's order.
    pub views: Vec<ViewStatus>,
    /// Number of ranges in the cluster.
    pub ranges: u32,
    /// Number of ranges that this node holds.
    pub held: u32,
    /// Keys that have state, counted once for each view.
    pub keys: u64,
    /// Keys that are evicted to disk.
    pub evicted: u64,
    /// Bytes of entity state in memory.
    pub bytes: u64,
    /// Bytes of entity state on disk.
    pub evicted_bytes: u64,
    /// How many times an evicted entity was brought back into memory.
    pub reloaded: u64,
    /// How many times an evicted entity was read for a snapshot.
    pub scanned_evicted: u64,
    /// How many times reads have merged the collections of a closed tile (the aggregate of a past time slice).
    pub merged_tiles: u64,
    /// How many times a replaced or deleted row was not found in the aggregate to subtract it from. Each indicates a
    /// bug.
    pub unmatched_retractions: u64,
    /// The copies of events that were found in different partitions since the start.
    pub copies: BTreeMap<SourceId, PartitionCopies>,
    /// The partitions in which the offset limit has made event ids expire before the end of their retention.
    pub ids_expired_early: BTreeSet<PartitionId>,
    /// Bytes at which reading pauses.
    pub memory_budget: u64,
    pub memory: MemoryStatus,
    /// Whether reading is paused.
    pub paused: bool,
    /// The object store, which holds the control log, leases and manifests.
    pub store: StoreStatus,
    pub durability: SnapshotStats,
    /// `None` if the event history is disabled.
    pub history: Option<history::HistoryStats>,
    pub recovery: RecoveryStatus,
    /// Whether every accounting equation holds. The equation for a view's rows is checked only if this node holds all
    /// ranges at the same positions, as it does once everything is read, and if the ranges were never split.
    pub accounting_holds: bool,
}

fn recovery(node: &Node) -> RecoveryStatus {
    let ranges = node.recovery.ranges();
    let bytes = node.recovery.bytes();
    let rebuild = &node.progress.rebuild;
    let from = match ranges {
        0 if rebuild.had_records(|partition| node.progress.start_offset(partition)) => RecoverySource::Log,
        0 => RecoverySource::Nothing,
        _ => RecoverySource::Manifest,
    };
    RecoveryStatus { from, ranges, bytes, rebuild: rebuild.stats(clock::monotonic()) }
}

/// Corrects the counters of a table's partition, and returns the number of rows of its first load.
///
/// A table is first loaded by a backfill, into a view that is not served yet. The rows of that load match no served
/// view, and so were counted as unmatched. The status reports them as routed to the table's view instead.
fn reclassify_first_load(counters: &mut PartitionCounters) -> u64 {
    let rows = std::mem::take(&mut counters.unmatched);
    counters.routed += rows;
    rows
}

/// Collects the status of the node by querying every shard.
pub async fn status(node: &Node) -> NodeStatus {
    let shards = node.router.statuses().await;
    let held = shards.iter().map(|shard| shard.ranges.len() as u32).sum();
    // A view's `rows` are counted per partition, over all ranges, whereas each range counts its own applied rows. So
    // the two can be compared only if this node holds all ranges, at the same positions. After a range was split, its
    // parts cannot tell how many of the earlier rows were theirs.
    let mut can_check_views = held == node.router.ranges() && !node.plans.has_split();
    let plan = node.router.plan();
    // Ranges that skip records take over counters whose rows they have not applied.
    can_check_views &= plan.skips().next().is_none();
    // The log of a derived source is copied from its parent's. Use the parent's end, so that records that are not
    // copied yet show as lag.
    let ends = plan.derivations().with_derived_ends(node.progress.log_ends());

    let mut partitions = Vec::new();
    let mut totals = PartitionCounters::default();
    let mut first_load_rows = BTreeMap::new();
    for partition in node.partitions() {
        // A newly discovered partition is at its start offset until its first frame.
        let start = node.progress.start_position(partition);
        let positions = || {
            let ranges = shards.iter().flat_map(|shard| shard.ranges.values());
            ranges.map(|range_positions| range_positions.get(&partition).unwrap_or(&start))
        };
        // Report the position of the range that is furthest behind.
        let mut position = positions().min_by_key(|candidate| candidate.next).unwrap_or(&start).clone();
        let are_ranges_aligned = positions().all(|other| *other == position);
        can_check_views &= are_ranges_aligned;

        if plan.sources.has_table_log(partition.source()) {
            first_load_rows.insert(partition.source(), reclassify_first_load(&mut position.counters));
        }

        totals += &position.counters;
        partitions.push(PartitionStatus {
            partition,
            position,
            log_end: ends.get(partition),
            halted: node.progress.halted(partition),
        });
    }

    let views: Vec<ViewStatus> = plan
        .views
        .iter()
        .map(|view| {
            let counters = totals.views.get(&view.id).copied().unwrap_or_default();
            let of_shards = || shards.iter().filter_map(|shard| shard.rows.get(&view.id));
            let first_load = match first_load_rows.get(&view.source) {
                Some(rows) if view.table.is_some() => *rows,
                _ => 0,
            };
            ViewStatus {
                name: view.name.clone(),
                rows: counters.rows + first_load,
                applied: of_shards().map(|rows| rows.applied).sum::<u64>() + first_load,
                duplicate: of_shards().map(|rows| rows.duplicate).sum(),
                rejected: counters.rejected,
            }
        })
        .collect();

    let mut copies = BTreeMap::new();
    for found in shards.iter().flat_map(|shard| &shard.copies) {
        found.add_to(&mut copies);
    }

    let are_partitions_balanced = partitions.iter().all(|partition| partition.position.counters.balanced());
    let are_views_balanced = views.iter().all(|view| view.rows == view.applied + view.duplicate + view.rejected);
    NodeStatus {
        project: plan.project.clone(),
        index: plan.index,
        partitions,
        totals,
        views,
        ranges: node.router.ranges(),
        held,
        keys: shards.iter().map(|shard| shard.entities as u64).sum(),
        evicted: shards.iter().map(|shard| shard.evicted as u64).sum(),
        bytes: shards.iter().map(|shard| shard.bytes as u64).sum(),
        reloaded: shards.iter().map(|shard| shard.reloaded).sum(),
        scanned_evicted: shards.iter().map(|shard| shard.scanned_evicted).sum(),
        unmatched_retractions: shards.iter().map(|shard| shard.unmatched_retractions).sum(),
        copies,
        ids_expired_early: shards.iter().flat_map(|shard| &shard.ids_expired_early).copied().collect(),
        merged_tiles: shards.iter().map(|shard| shard.merged_tiles).sum(),
        evicted_bytes: shards.iter().map(|shard| shard.evicted_bytes).sum(),
        memory_budget: node.memory_budget as u64,
        memory: MemoryStatus::of(
            &shards,
            &node.progress,
            node.snapshots.durability().pending_bytes,
            node.memory_budget,
        ),
        paused: node.progress.is_paused(),
        store: StoreStatus { location: node.objects.location(), usage: node.objects.usage() },
        durability: node.snapshots.durability(),
        history: node.history_writer.as_ref().map(HistoryWriter::stats),
        recovery: recovery(node),
        accounting_holds: are_partitions_balanced
            && (are_views_balanced || !can_check_views)
            && node.sinks.statuses().iter().all(|sink| sink.counts.is_balanced()),
    }
}
