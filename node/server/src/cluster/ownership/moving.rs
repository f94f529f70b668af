//! What planned moves want of a node: to say where some copies stand, and the state of some ranges at a cut; and for how long
//! they kept ranges from having effects. Moves nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, PoisonError};

use featuregrid_actors::ports::Monotonic;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;

/// See the module.
#[derive(Debug, Default)]
pub struct Moving {
    wanted: Mutex<Wanted>,
    /// Ranges that nobody acts for, and since when.
    stopped: Mutex<BTreeMap<RangeId, Monotonic>>,
    longest: AtomicI64,
}

/// What is wanted at an instant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// Where do these stand?
    pub followed: BTreeSet<RangeId>,
    /// What is the state of these? Their effects have stopped.
    pub cuts: BTreeSet<RangeId>,
}

impl Moving {
    /// Now.
    #[must_use]
    pub fn wanted(&self) -> Wanted {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The longest time so far for which a range that was to leave this node had nobody to act for it.
    #[must_use]
    pub fn longest_pause(&self) -> Span {
        Span(self.longest.load(Ordering::Relaxed))
    }

    pub(super) fn follow(&self, ranges: BTreeSet<RangeId>) {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner).followed = ranges;
    }

    /// Effects of a range have stopped here, and go on nowhere yet: its state at the cut is wanted.
    pub(super) fn stop(&self, now: Monotonic, range: RangeId) {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner).cuts.insert(range);
        self.stopped.lock().unwrap_or_else(PoisonError::into_inner).insert(range, now);
    }

    /// The state at the cut is not wanted any more.
    pub(super) fn end_cut(&self, range: RangeId) {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner).cuts.remove(&range);
    }

    /// Effects go on, here or elsewhere: after how long, if they had stopped.
    pub(super) fn go_on(&self, now: Monotonic, range: RangeId) -> Option<Span> {
        self.end_cut(range);
        let since = self.stopped.lock().unwrap_or_else(PoisonError::into_inner).remove(&range)?;
        self.longest.fetch_max((now - since).0, Ordering::Relaxed);
        Some(now - since)
    }
}
