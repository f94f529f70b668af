//! How far a node is with a backfill.

use featuregrid_protocol::codec::StoredRecord;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::limits::BACKFILL_TAIL_OFFSETS_MAX;
use featuregrid_protocol::plan::BackfillPlan;
use featuregrid_protocol::position::PartitionPositions;
use featuregrid_protocol::range::RangeSet;
use serde::{Deserialize, Serialize};

use super::BackfillEnvironment;

/// The reply to `Peer.Backfill`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillProgress {
    /// The entry that began the backfill.
    pub index: ControlIndex,
    /// Offsets, for the replica that is furthest behind in each partition.
    pub done: u64,
    pub left: u64,
    /// Whether live frames feed the prepared views of all its replicas.
    pub is_complete: bool,
    /// Its owned ranges whose snapshots are complete.
    pub durable: RangeSet,
    /// The following fields are only shown.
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
    /// What the positions and snapshots alone say.
    pub(super) fn measure(backfill: &BackfillPlan, node: &BackfillEnvironment<'_>) -> Self {
        let BackfillEnvironment { replicas, positions, owned, log_ends, .. } = node;
        let mut progress = Self {
            index: backfill.index,
            is_complete: replicas.iter().all(|range| positions.get(&range).is_some_and(|at| backfill.is_complete(at))),
            durable: owned.iter().filter(|it| backfill.is_complete(&it.positions)).map(|it| it.range).collect(),
            ..Self::default()
        };
        let live = |partition: &PartitionId, at: &PartitionPositions| at.get(partition).map_or(0, |it| it.next);
        for (partition, read) in &backfill.partitions {
            let offsets = |at: &PartitionPositions| {
                let end = backfill.end(*partition, at).unwrap_or(backfill.at.offsets.get(*partition));
                let next = backfill.cursor(*partition, at).map_or(end, |cursor| cursor.next);
                (end.saturating_sub(next), next.saturating_sub(read.start.next))
            };
            let (left, done) = positions.values().map(offsets).max().unwrap_or_default();
            progress.left += left;
            progress.done += done;
        }
        for (partition, planned_end) in &backfill.request.ends.0 {
            let next = positions.values().map(|at| live(partition, at)).min().unwrap_or(0);
            let left = log_ends.get(*partition).max(*planned_end).saturating_sub(next);
            progress.left += left;
            progress.done += next;
            let is_read = log_ends.0.contains_key(partition) && next >= *planned_end;
            progress.is_complete &= is_read && left <= BACKFILL_TAIL_OFFSETS_MAX;
        }
        progress
    }
}
