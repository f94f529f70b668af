//! Tracks the offsets that are visible to reads on this node. A frame (a batch of rows) is visible once every shard has
//! accepted it, because later reads queue behind it.

use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::position::OffsetVector;
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub struct VisibleState {
    offsets: Mutex<OffsetVector>,
    records: AtomicU64,
    /// Notified when a frame or a restored range becomes visible, and when the replica table changes.
    pub changed: Notify,
}

impl VisibleState {
    /// Offsets that some read may have seen.
    #[must_use]
    pub fn offsets(&self) -> OffsetVector {
        self.offsets.lock().clone()
    }

    /// The number of offsets that became visible in this process.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    /// Adds offsets that became visible without a frame, through a restore.
    pub fn include(&self, restored: &OffsetVector) {
        self.offsets.lock().raise(restored);
    }

    /// Records a visible frame, and returns whether it has new offsets. A frame that is replayed for lagging ranges has
    /// none.
    pub fn advance(&self, Frame { partition, chunk, .. }: &Frame) -> bool {
        let mut offsets = self.offsets.lock();
        let next = offsets.0.entry(*partition).or_default();
        let is_new = chunk.to > *next;
        if is_new {
            let first_new = chunk.from.max(*next);
            self.records.fetch_add(chunk.to - first_new, Ordering::Relaxed);
            *next = chunk.to;
        }
        drop(offsets);

        self.changed.notify_waiters();
        is_new
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::frame::DecodedChunk;
    use featuregrid_protocol::ids::{ControlIndex, PartitionId};
    use featuregrid_protocol::position::PartitionCounters;
    use featuregrid_protocol::row::RowBatch;
    use featuregrid_protocol::time::Timestamp;

    use super::*;

    #[test]
    fn offsets_of_overlapping_frames_are_counted_one_time() {
        let visible = VisibleState::default();
        for (from, to) in [(10, 20), (10, 15), (15, 25)] {
            let chunk = DecodedChunk {
                index: ControlIndex(0),
                from,
                to,
                max_before: Timestamp::MIN,
                max_after: Timestamp::MIN,
                last_before: None,
                last_after: None,
                deltas: PartitionCounters::default(),
                rows: RowBatch::default(),
            };
            visible.advance(&chunk.into_local_frame(PartitionId(0)));
        }
        assert_eq!(visible.records(), 15);
    }
}
