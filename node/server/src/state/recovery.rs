//! Tracks the restore of ranges from their snapshots: the order, the totals, and a failure that stops the node. Ranges
//! with waiting reads are restored first.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_protocol::range::RangeId;
use parking_lot::Mutex;
use tokio::sync::SetOnce;

#[derive(Debug, Default)]
pub struct RecoveryTracker {
    /// The ranges for which a read is waiting.
    requested: Mutex<BTreeSet<RangeId>>,
    /// Why a range of a starting node or a restarted shard cannot be restored.
    pub failure: SetOnce<String>,
    ranges: AtomicU64,
    bytes: AtomicU64,
}

impl RecoveryTracker {
    /// Prioritizes a range because a read is waiting for it.
    pub(crate) fn prefer(&self, range: RangeId) {
        self.requested.lock().insert(range);
    }

    /// Removes and returns the next range to restore from `left`.
    pub(crate) fn next_of(&self, left: &mut Vec<RangeId>) -> Option<RangeId> {
        let mut requested = self.requested.lock();
        if left.is_empty() {
            return None;
        }

        let index = left.iter().position(|range| requested.contains(range)).unwrap_or(0);
        let range = left.remove(index);
        requested.remove(&range);
        Some(range)
    }

    /// Counts a range that was restored from `bytes` bytes of snapshot files (*parts*). A range without parts is not
    /// counted.
    pub(crate) fn count(&self, bytes: u64) {
        self.ranges.fetch_add(u64::from(bytes > 0), Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The number of ranges restored from snapshot parts, including the ranges of restarted shards.
    #[must_use]
    pub fn ranges(&self) -> u64 {
        self.ranges.load(Ordering::Relaxed)
    }

    /// The total size of the restored parts.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_ranges_are_restored_first() {
        let ranges = RangeId::split_evenly(4);
        let recovery = RecoveryTracker::default();
        let mut left = ranges.clone();
        assert_eq!(recovery.next_of(&mut left), Some(ranges[0]));
        recovery.prefer(ranges[3]);
        let order: Vec<_> = std::iter::from_fn(|| recovery.next_of(&mut left)).collect();
        assert_eq!(order, [ranges[3], ranges[1], ranges[2]]);
    }
}
