//! Measures a node's progress in a backfill, which reads past events into hidden (prepared) views. The coordinator
//! collects the progress of all nodes to decide when these views can be served.
//!
//! A *replica* is the node's state for one range of keys. Each replica reads the past until it reaches its live offset,
//! and then continues with live ingest.

use featuregrid_protocol::codec::StoredRecord;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::limits::BACKFILL_TAIL_OFFSETS_MAX;
use featuregrid_protocol::plan::BackfillPlan;
use featuregrid_protocol::position::PartitionPositions;
use featuregrid_protocol::range::RangeSet;
use serde::{Deserialize, Serialize};

use super::BackfillEnvironment;

/// The reply to `Peer.Backfill`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillProgress {
    /// The control log entry that began the backfill.
    pub index: ControlIndex,
    /// The number of offsets read, summed over the partitions. Each partition counts the replica that is furthest
    /// behind.
    pub done: u64,
    /// The number of offsets still to read, counted in the same way.
    pub left: u64,
    /// Whether all of the node's replicas have caught up, so that live frames feed their prepared views.
    pub is_complete: bool,
    /// The ranges that the node owns and whose snapshots include the complete backfill.
    pub durable: RangeSet,
    /// The estimated remaining time. This field and the following ones are for display only.
    pub seconds_left: Option<u64>,
    pub rejected_rows: u64,
    pub waiting_for: String,
}

impl StoredRecord for BackfillProgress {
    const KIND: u16 = 44;
    const VERSION: u16 = 1;
    const NAME: &'static str = "progress of a backfill";
}

impl BackfillProgress {
    /// Computes the progress from replica positions and snapshots. The display-only fields keep their defaults.
    pub(super) fn measure(backfill: &BackfillPlan, node: &BackfillEnvironment<'_>) -> Self {
        let BackfillEnvironment { replicas, positions, owned, .. } = node;
        let mut progress = Self {
            index: backfill.index,
            is_complete: replicas.iter().all(|range| positions.get(&range).is_some_and(|at| backfill.is_complete(at))),
            durable: owned
                .iter()
                .filter(|snapshot| backfill.is_complete(&snapshot.positions))
                .map(|snapshot| snapshot.range)
                .collect(),
            ..Self::default()
        };
        progress.add_past_records(backfill, node);
        progress.add_new_sources(backfill, node);
        progress
    }

    /// Adds the progress in the partitions whose past the backfill reads.
    fn add_past_records(&mut self, backfill: &BackfillPlan, node: &BackfillEnvironment<'_>) {
        for (partition, read) in &backfill.partitions {
            let left_and_done = |at: &PartitionPositions| {
                // `end` is `None` until live ingest reaches the offset at which the backfill began (`backfill.at`).
                // `cursor` is `None` when the replica has finished the past.
                let end = backfill.end(*partition, at).unwrap_or(backfill.at.offsets.get(*partition));
                let next = backfill.cursor(*partition, at).map_or(end, |cursor| cursor.next);
                (end.saturating_sub(next), next.saturating_sub(read.start.next))
            };
            // The replica with the most offsets left is the furthest behind.
            let (left, done) = node.positions.values().map(left_and_done).max().unwrap_or_default();
            self.left += left;
            self.done += done;
        }
    }

    /// Adds the progress in the partitions of new sources, which live ingest reads. Such a partition is complete when
    /// ingest has reached the end offset from the time of the request, and is close to the current end.
    fn add_new_sources(&mut self, backfill: &BackfillPlan, node: &BackfillEnvironment<'_>) {
        for (partition, planned_end) in &backfill.request.ends.0 {
            let next_offset = |at: &PartitionPositions| at.get(partition).map_or(0, |position| position.next);
            let slowest_next = node.positions.values().map(next_offset).min().unwrap_or(0);
            let current_end = node.log_ends.get(*partition).max(*planned_end);
            let left = current_end.saturating_sub(slowest_next);
            self.left += left;
            self.done += slowest_next;

            let is_end_known = node.log_ends.0.contains_key(partition);
            self.is_complete &= is_end_known && slowest_next >= *planned_end && left <= BACKFILL_TAIL_OFFSETS_MAX;
        }
    }
}
