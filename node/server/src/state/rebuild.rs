//! Tracks the initial replay, from the snapshots to the log ends at node start: records read and time taken.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;
use tokio::sync::{Notify, SetOnce};

#[derive(Debug, Default)]
pub struct RebuildProgress {
    /// The node's start time and the log ends at that time.
    begun: SetOnce<(MonotonicTime, OffsetVector)>,
    records: AtomicU64,
    /// The duration of the replay, set when it ends.
    took: OnceLock<Span>,
    /// See [`Self::stop_at`].
    stops: Mutex<OffsetVector>,
    /// Notified when a partition stops or is blocked, so that fewer offsets can be reached.
    pub stopped: Notify,
}

/// A point-in-time copy of [`RebuildProgress`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RebuildStats {
    /// Records of the log that were read.
    pub records: u64,
    /// How long the replay took, or has taken so far.
    pub took: Span,
    /// Whether everything that the log held is applied.
    pub is_done: bool,
}

impl RebuildProgress {
    /// Records the node's start time and the log ends at that time.
    pub fn begin(&self, at: MonotonicTime, ends: OffsetVector) {
        let _ = self.begun.set((at, ends));
    }

    /// Whether the log has answered, and the ids of its topics were checked. No record may be read before.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.begun.initialized()
    }

    /// Waits until [`Self::has_begun`].
    pub async fn begun(&self) {
        self.begun.wait().await;
    }

    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.took.get().is_some()
    }

    /// The log ends at the node's start.
    #[must_use]
    pub fn ends(&self) -> OffsetVector {
        self.begun.get().map(|(_, ends)| ends.clone()).unwrap_or_default()
    }

    /// Records before this offset belong to the initial replay.
    #[must_use]
    pub fn until(&self, partition: PartitionId) -> Offset {
        self.begun.get().map_or(0, |(_, ends)| ends.get(partition))
    }

    /// Whether the log held any record at or after the start offsets.
    #[must_use]
    pub fn had_records(&self, start_offset: impl Fn(PartitionId) -> Offset) -> bool {
        self.begun.get().is_some_and(|(_, ends)| ends.0.iter().any(|(partition, end)| *end > start_offset(*partition)))
    }

    /// Counts replayed records. Later replays, after a shard failure, are not counted.
    pub fn add_records(&self, records: u64) {
        if records > 0 && !self.has_ended() {
            self.records.fetch_add(records, Ordering::Relaxed);
        }
    }

    /// Ends the initial replay of a partition early, at a record whose schema is not in the object store. No earlier
    /// process can have decoded that record either, so the node may serve without returning older values than before.
    pub fn stop_at(&self, partition: PartitionId, offset: Offset) {
        self.stops.lock().0.entry(partition).or_insert(offset);
        self.stopped.notify_waiters();
    }

    /// Stops waiting for a partition, whose end at the start was that of a log that is no longer read.
    pub(super) fn leave_out(&self, partition: PartitionId) {
        self.stops.lock().0.insert(partition, 0);
    }

    /// The offsets that an earlier process may have served: the log ends at the start, lowered by `stop_at`.
    #[must_use]
    pub fn target(&self) -> OffsetVector {
        let mut target = self.ends();
        for (partition, stop) in &self.stops.lock().0 {
            target.0.entry(*partition).and_modify(|end| *end = (*end).min(*stop));
        }
        target
    }

    /// Marks the replay as complete.
    pub fn end(&self, now: MonotonicTime) {
        if let Some((begun, _)) = self.begun.get() {
            // Only the first call counts.
            let _ = self.took.set(now - *begun);
        }
    }

    #[must_use]
    pub fn stats(&self, now: MonotonicTime) -> RebuildStats {
        let so_far = || self.begun.get().map_or(Span(0), |(begun, _)| now - *begun);
        RebuildStats {
            records: self.records.load(Ordering::Relaxed),
            took: self.took.get().copied().unwrap_or_else(so_far),
            is_done: self.has_ended(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_read_after_completion_are_not_counted() {
        let rebuild = RebuildProgress::default();
        assert_eq!((rebuild.until(PartitionId(0)), rebuild.stats(MonotonicTime(9))), (0, RebuildStats::default()));
        rebuild.begin(MonotonicTime(10), OffsetVector([(PartitionId(0), 70)].into()));
        assert_eq!((rebuild.until(PartitionId(0)), rebuild.until(PartitionId(1))), (70, 0));
        assert!(rebuild.had_records(|_| 69) && !rebuild.had_records(|_| 70));
        rebuild.add_records(30);
        assert_eq!(rebuild.stats(MonotonicTime(15)), RebuildStats { records: 30, took: Span(5), is_done: false });
        rebuild.end(MonotonicTime(17));
        rebuild.add_records(30);
        rebuild.end(MonotonicTime(18));
        assert_eq!(rebuild.stats(MonotonicTime(99)), RebuildStats { records: 30, took: Span(7), is_done: true });
    }
}
