//! The ranges of a shard in sorted order, and the lookup of a range by its id or by a key hash.

use std::ops::{Deref, DerefMut};

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::range::RangeId;

use super::range::RangeState;
use super::router::{RangeLookup, RangeLookupTable};

/// Ranges that do not overlap, accessible as a slice. Lookups skip the ranges that are still loading.
#[derive(Debug, Default)]
pub(super) struct ShardRanges {
    /// The ranges in ascending order of prefix.
    states: Vec<RangeState>,
    /// An index over the loaded ranges. Every change to that set discards the index.
    router: Option<RangeLookupTable>,
}

impl ShardRanges {
    pub(super) fn insert(&mut self, state: RangeState) {
        let at = self.states.partition_point(|other| other.range < state.range);
        self.states.insert(at, state);
        self.router = None;
    }

    /// Inserts the sorted children of the range that was removed from index `at`.
    pub(super) fn insert_children(&mut self, at: usize, children: Vec<RangeState>) {
        self.states.splice(at..at, children);
        self.router = None;
    }

    pub(super) fn remove(&mut self, at: usize) -> RangeState {
        self.router = None;
        self.states.remove(at)
    }

    pub(super) fn remove_overlapping(&mut self, range: RangeId) -> Vec<RangeState> {
        let removed: Vec<RangeState> = self.states.extract_if(.., |state| state.range.overlaps(range)).collect();
        if !removed.is_empty() {
            self.router = None;
        }
        removed
    }

    /// Makes a restored range visible to lookups.
    pub(super) fn finish_loading(&mut self, at: usize) {
        self.states[at].is_loading = false;
        self.router = None;
    }

    /// Builds the index if it is missing. Without the index, [`Self::find`] uses a binary search.
    pub(super) fn build_router(&mut self) {
        let loaded = self.states.iter().enumerate().filter(|(_, state)| !state.is_loading);
        self.router.get_or_insert_with(|| RangeLookupTable::new(loaded.map(|(at, state)| (at, state.range))));
    }

    pub(super) fn find_range(&self, range: RangeId) -> Option<usize> {
        self.binary_search_by_key(&range, |state| state.range).ok().filter(|at| !self[*at].is_loading)
    }

    /// The index of the range that contains a hash.
    #[inline]
    pub(super) fn find(&self, hash: KeyHash) -> Option<usize> {
        match self.router.as_ref().map_or(RangeLookup::Search, |router| router.route(hash)) {
            RangeLookup::Absent => None,
            RangeLookup::Found(at) => Some(at),
            RangeLookup::Search => self.search(hash),
        }
    }

    /// Like `find`, by binary search. Ranges do not overlap, so only the last one that starts at or before the hash can
    /// contain it.
    pub(super) fn search(&self, hash: KeyHash) -> Option<usize> {
        let after = self.partition_point(|state| state.range.prefix <= hash.0);
        after.checked_sub(1).filter(|at| self[*at].range.contains(hash) && !self[*at].is_loading)
    }

    /// Whether all ranges have activated the control entry of this erasure.
    pub(super) fn has_switched_to(&self, erasure: ControlIndex) -> bool {
        self.iter().all(|state| state.layout.plan.index >= erasure)
    }
}

impl Deref for ShardRanges {
    type Target = [RangeState];

    #[inline(always)]
    fn deref(&self) -> &[RangeState] {
        &self.states
    }
}

impl DerefMut for ShardRanges {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut [RangeState] {
        &mut self.states
    }
}
