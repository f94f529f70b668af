//! Tracks which ranges a starting node has restored, and picks the next. Ranges with waiting reads go first.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_protocol::range::RangeId;
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Debug)]
pub struct RecoveryTracker {
    awaited: Mutex<PendingRanges>,
    /// `None` until every range is restored or one has failed.
    ended: watch::Sender<Option<Result<(), String>>>,
    ranges: AtomicU64,
    bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct PendingRanges {
    /// Ranges not restored yet.
    all: BTreeSet<RangeId>,
    /// Those of them that a read has requested.
    hot: BTreeSet<RangeId>,
}

impl RecoveryTracker {
    /// Tracks the recovery of these ranges.
    #[must_use]
    pub fn of(ranges: impl IntoIterator<Item = RangeId>) -> Self {
        let all: BTreeSet<RangeId> = ranges.into_iter().collect();
        let ended = watch::Sender::new(all.is_empty().then_some(Ok(())));
        let awaited = Mutex::new(PendingRanges { all, hot: BTreeSet::new() });
        let ranges = 0.into();
        let bytes = 0.into();
        Self { awaited, ended, ranges, bytes }
    }

    /// Whether a range has yet to be restored. If so, it is prioritized.
    pub fn awaits(&self, range: RangeId) -> bool {
        let mut awaited = self.awaited.lock();
        let awaits = awaited.all.contains(&range);
        if awaits {
            awaited.hot.insert(range);
        }
        awaits
    }

    /// Removes and returns the next range to restore from `left`.
    pub(crate) fn next_of(&self, left: &mut Vec<RangeId>) -> Option<RangeId> {
        let awaited = self.awaited.lock();
        let hot = left.iter().position(|range| awaited.hot.contains(range));
        (!left.is_empty()).then(|| left.remove(hot.unwrap_or(0)))
    }

    /// Records that a range was restored from `bytes` bytes of parts.
    pub(crate) fn mark_restored(&self, range: RangeId, bytes: u64) {
        if bytes > 0 {
            self.ranges.fetch_add(1, Ordering::Relaxed);
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        let mut awaited = self.awaited.lock();
        let was_awaited = awaited.all.remove(&range);
        awaited.hot.remove(&range);
        if was_awaited && awaited.all.is_empty() {
            self.ended.send_if_modified(|ended| ended.is_none() && ended.replace(Ok(())).is_none());
        }
    }

    /// Records that a range cannot be restored, which is fatal for the node.
    pub fn fail(&self, why: String) {
        self.ended.send_if_modified(|ended| ended.is_none() && ended.replace(Err(why)).is_none());
    }

    /// Whether every range is restored.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        matches!(&*self.ended.borrow(), Some(Ok(())))
    }

    /// Why recovery failed, if it did.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.ended.borrow().as_ref().and_then(|ended| ended.clone().err())
    }

    /// Waits until every range is restored, or returns why recovery failed.
    pub async fn complete(&self) -> Result<(), String> {
        let mut ended = self.ended.subscribe();
        // `self` holds the sender, so the channel stays open.
        let ended = ended.wait_for(Option::is_some).await.map(|ended| ended.clone());
        ended.ok().flatten().unwrap_or(Ok(()))
    }

    /// Ranges that had parts, those of restarted shards included.
    #[must_use]
    pub fn ranges(&self) -> u64 {
        self.ranges.load(Ordering::Relaxed)
    }

    /// Bytes of their parts.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requested_ranges_are_restored_first() {
        let ranges = RangeId::split_evenly(4);
        let recovery = RecoveryTracker::of(ranges.clone());
        let mut left = ranges.clone();
        assert_eq!(recovery.next_of(&mut left), Some(ranges[0]));
        assert!(recovery.awaits(ranges[3]) && !recovery.is_complete());
        assert_eq!(recovery.next_of(&mut left), Some(ranges[3]));
        for range in &ranges {
            assert!(!recovery.is_complete());
            recovery.mark_restored(*range, 5);
        }
        assert!(!recovery.awaits(ranges[3]));
        assert_eq!(recovery.complete().await, Ok(()));
        recovery.fail("too late".to_owned());
        assert_eq!((recovery.failure(), recovery.ranges(), recovery.bytes()), (None, 4, 20));
    }

    #[tokio::test]
    async fn one_failed_range_fails_recovery() {
        let recovery = RecoveryTracker::of(RangeId::split_evenly(2));
        recovery.fail("damaged".to_owned());
        assert_eq!(recovery.complete().await, Err("damaged".to_owned()));
        assert!(!recovery.is_complete());
    }
}
