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
            *next = chunk.to;
            self.records.fetch_add(chunk.to - chunk.from, Ordering::Relaxed);
        }
        drop(offsets);

        self.changed.notify_waiters();
        is_new
    }
}
