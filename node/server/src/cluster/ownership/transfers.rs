//! Tracks range transfers in progress: the offsets and final snapshots they need from this node, and how long they
//! pause a range's effects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct TransferTracker {
    requests: Mutex<TransferRequests>,
    /// Ranges with paused effects, and when each pause began.
    stopped: Mutex<BTreeMap<RangeId, MonotonicTime>>,
    longest: AtomicI64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransferRequests {
    /// Ranges whose offsets must be reported.
    pub followed: BTreeSet<RangeId>,
    /// Ranges that need a final snapshot; their effects are paused.
    pub cuts: BTreeSet<RangeId>,
}

impl TransferTracker {
    #[must_use]
    pub fn requests(&self) -> TransferRequests {
        self.requests.lock().clone()
    }

    /// The longest pause of any outgoing transfer so far.
    #[must_use]
    pub fn longest_pause(&self) -> Span {
        Span(self.longest.load(Ordering::Relaxed))
    }

    pub(super) fn follow(&self, ranges: BTreeSet<RangeId>) {
        self.requests.lock().followed = ranges;
    }

    /// Records that a range's effects are paused, and requests its final snapshot.
    pub(super) fn stop(&self, now: MonotonicTime, range: RangeId) {
        self.requests.lock().cuts.insert(range);
        self.stopped.lock().insert(range, now);
    }

    /// Withdraws the request for the final snapshot.
    pub(super) fn end_cut(&self, range: RangeId) {
        self.requests.lock().cuts.remove(&range);
    }

    /// Records that effects have resumed, on any node. Returns the length of the pause, if there was one.
    pub(super) fn resume(&self, now: MonotonicTime, range: RangeId) -> Option<Span> {
        self.end_cut(range);
        let since = self.stopped.lock().remove(&range)?;
        self.longest.fetch_max((now - since).0, Ordering::Relaxed);
        Some(now - since)
    }
}
