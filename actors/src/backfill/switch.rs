//! Decides when a backfill may *switch*, that is, when the views that it has built start to serve reads
//! (`docs/internals/protocols.md`, section G, rule R4). Each node tracks its own progress, and one coordinator decides
//! from the progress of all nodes.
//!
//! A node is ready when its replicas have read all past events and staged loads, and its snapshots include them. A
//! *staged load* reloads a table under the new definitions.
//!
//! A *replica* is a node's state for one range of keys, and the range's *owner* writes its snapshots. `Mutation`
//! branches are deliberate bugs that only tests enable.

use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{BackfillPlan, Plan, ViewPlan};
use featuregrid_protocol::position::{OffsetVector, RangePositions};
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Span;

use super::BackfillProgress;
use crate::ports::MonotonicTime;
use crate::replicas::ReplicaView;
use crate::tables::TableStaging;

/// How often snapshots are requested. A snapshot can fail, or begin before its range is complete, so the request is
/// repeated. Most snapshots finish within this interval.
const SNAPSHOT_REQUEST_INTERVAL: Span = Span::seconds(1);

/// The state of the node that is the input to a tick of [`BackfillTracker`].
pub struct BackfillEnvironment<'a> {
    pub now: MonotonicTime,
    /// The plan in force.
    pub served: &'a Plan,
    /// Whether the node has restored its first replicas. Logs are read only after that.
    pub has_started: bool,
    /// The ranges that the node has or is restoring, and will keep.
    pub replicas: &'a RangeSet,
    /// The positions of the replicas that are loaded in the node's shards.
    pub positions: &'a RangePositions,
    /// The latest snapshot manifest of each range that the node owns.
    pub owned: Vec<&'a Manifest>,
    /// The end offsets of the partitions that the node reads.
    pub log_ends: &'a OffsetVector,
    /// The partitions whose ingest has stopped.
    pub halted: Vec<PartitionId>,
    /// Returns the offset after the staged load of a table, or `None` until that load has finished.
    pub load_end: &'a dyn Fn(&ViewPlan) -> Option<Offset>,
    /// Why the reader of past events is paused. Empty if the reader is running.
    pub reader_waits_for: String,
    pub rejected_rows: u64,
}

#[derive(Debug)]
pub struct BackfillTick {
    pub progress: BackfillProgress,
    /// Whether the node has read the past events. Served tables begin their staged loads only then.
    pub has_read: bool,
    /// Whether all owned ranges should take a snapshot now.
    pub wants_snapshots: bool,
}

/// Follows one backfill on one node.
#[derive(Debug)]
pub struct BackfillTracker {
    has_read: bool,
    next_snapshot_request: MonotonicTime,
    /// The baseline for measuring the speed: the time and `progress.done` at the first tick with a replica.
    first: Option<(MonotonicTime, u64)>,
}

impl Default for BackfillTracker {
    fn default() -> Self {
        Self { has_read: false, next_snapshot_request: MonotonicTime::MIN, first: None }
    }
}

impl BackfillTracker {
    /// Measures the node's progress, and decides whether to request snapshots.
    pub fn tick(&mut self, backfill: &BackfillPlan, node: BackfillEnvironment<'_>) -> BackfillTick {
        let mut progress = BackfillProgress::measure(backfill, &node);
        // `measure` checks only the past events. The other conditions of `is_complete` are added below.
        let has_past_events = progress.is_complete;
        self.has_read |= has_past_events;
        let loading = loading_table(backfill, &node);
        let has_all_data = has_past_events && loading.is_none();

        // `durable` has the owned ranges whose latest snapshot includes the backfill.
        let is_durable = progress.durable.len() == node.owned.len();
        let wants_snapshots = has_all_data && !is_durable && self.next_snapshot_request <= node.now;
        if wants_snapshots {
            self.next_snapshot_request = node.now + SNAPSHOT_REQUEST_INTERVAL;
        }

        let halted = node.halted.iter().find(|partition| backfill.reads(partition.source()));
        progress.is_complete = has_all_data && halted.is_none() && node.has_started;
        // Several reasons may apply. The user is shown the first.
        progress.waiting_for = match (halted, loading) {
            (Some(partition), _) => format!("{}, which is halted", node.served.sources.partition_name(*partition)),
            (_, Some(table)) if self.has_read => {
                format!("the load of `{}`; see `featuregrid tables`", backfill.target.source_of(table).name)
            }
            _ if progress.is_complete && is_durable => "the switch".to_owned(),
            _ if progress.is_complete => "snapshots".to_owned(),
            _ if node.positions.len() < node.replicas.len() => "replicas to be restored".to_owned(),
            _ => node.reader_waits_for,
        };

        progress.rejected_rows = node.rejected_rows;
        if !node.positions.is_empty() {
            progress.seconds_left = self.seconds_left(node.now, &progress);
        }
        BackfillTick { progress, has_read: self.has_read, wants_snapshots }
    }

    /// Estimates the remaining time from the average speed so far. Returns `None` until there is any progress.
    fn seconds_left(&mut self, now: MonotonicTime, progress: &BackfillProgress) -> Option<u64> {
        let (since, done_at_start) = *self.first.get_or_insert((now, progress.done));
        let elapsed_micros = u128::from((now - since).0.unsigned_abs());
        let done_since = u128::from(progress.done.saturating_sub(done_at_start));
        let micros_left = (elapsed_micros * u128::from(progress.left)).checked_div(done_since)?;
        Some((micros_left / 1_000_000) as u64)
    }
}

/// A table whose staged load has not reached all replicas of the node.
fn loading_table<'b>(backfill: &'b BackfillPlan, node: &BackfillEnvironment<'_>) -> Option<&'b ViewPlan> {
    let mut staged = backfill.target.tables().filter(|table| TableStaging::of(node.served, &table.name).is_some());
    staged.find(|table| {
        // While the load is running, no replica can have reached its end.
        let end = (node.load_end)(table).unwrap_or(Offset::MAX);
        let partition = PartitionId::of_table(table.source);
        node.positions.values().any(|at| at.get(&partition).is_none_or(|position| position.next < end))
    })
}

/// Whether this node proposes the switch, which falls to the owner of the first range. Any node could do so, but
/// further proposals would only pause ingest again.
#[must_use]
pub fn is_coordinator(view: &ReplicaView, now: MonotonicTime) -> bool {
    view.rights.is_leased(now) && view.owned.iter().any(|range| range.index() == 0)
}

/// Whether the backfill of entry `index` may end with its switch. `members` has the progress of every live node.
///
/// The snapshots of all ranges must include the backfill, for safety. Waiting for every replica too only avoids having
/// to restore the incomplete ones.
#[must_use]
pub fn may_switch(index: ControlIndex, members: &[BackfillProgress], ranges: usize) -> bool {
    let durable: RangeSet = members.iter().flat_map(|member| member.durable.iter()).collect();
    members.iter().all(|member| member.index == index && member.is_complete)
        && (durable.len() == ranges || enabled(Mutation::G7SwitchBeforeDurable))
}
