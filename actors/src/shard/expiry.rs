//! The expiry sweep, with which every replica frees its expired entities, both resident and evicted.
//!
//! A *page* is the state of one entity in one *ladder*, a series of tiles that each aggregate a slice of time. A range
//! has one hash index for its evicted entities and one per ladder. A *pass* visits the buckets of all these indexes, in
//! short *slices*. A *run* is a series of slices within a budget. A *clock* is the maximum event time of a source.
//!
//! An entity expires by the event time of its own sources. Reads, snapshots and digests already treat an expired page
//! as absent, so replicas may sweep at different times (law 1 in docs/internals/architecture.md).

use std::ops::Range;

use super::Shard;
use super::eviction::EvictionState;
use super::frontier::FrontierTable;
use super::range::RangeState;
use super::ranges::ShardRanges;
use super::slab::PageSlab;
use crate::entity::EntityPage;
use crate::window::LadderBounds;
use featuregrid_protocol::time::Timestamp;

/// Index buckets per slice. Like a snapshot slice, it delays queued rows and reads by about 0.1 ms.
const SLICE_BUCKETS: usize = 1024;
/// A slice that frees this many entities does not count against the budget. So the sweep keeps up with any rate of
/// expiry, and costs little while most entities are alive.
const PRODUCTIVE_SLICE_ENTITIES: usize = SLICE_BUCKETS / 32;

/// The number of unproductive slices, which free few entities, that a run of the sweep may still take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SweepBudget(pub(super) u32);

impl SweepBudget {
    /// For a run every second, this takes about 0.2 % of a core.
    pub const PER_RUN: Self = Self(16);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SweepProgress {
    FreedMany,
    FreedFew,
    /// The pass has reached the last range. The next slice begins a new pass.
    PassEnded,
}

/// The position of the sweep. Ranges and buckets may move between slices, which only leaves entities to a later pass.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SweepCursor {
    range: usize,
    index: SweptIndex,
    bucket: usize,
}

/// The hash index of a range that the sweep is in. The variants are in the order of the sweep.
#[derive(Clone, Copy, Debug, Default)]
enum SweptIndex {
    #[default]
    NotBegun,
    Evicted,
    Ladder(usize),
}

impl SweptIndex {
    /// The number of buckets to visit in this index of a range.
    fn bucket_count(self, state: &RangeState) -> usize {
        if state.is_loading {
            return 0;
        }
        match self {
            Self::Evicted => state.evicted.buckets(),
            Self::Ladder(ladder) if ladder < state.tables.len() => state.tables[ladder].num_buckets(),
            Self::NotBegun | Self::Ladder(_) => 0,
        }
    }
}

/// Moves on from a `finished` index, and returns the range's next index, or `None` to continue with the next range.
///
/// The step into a range records its `clocks`. The step out of a swept range shrinks its indexes.
fn step_past(finished: SweptIndex, state: &mut RangeState, clocks: &[Timestamp]) -> Option<SweptIndex> {
    if state.is_loading {
        return None;
    }
    match finished {
        // No clock has advanced since the last visit, so nothing more has expired.
        SweptIndex::NotBegun if state.swept_at == clocks => None,
        SweptIndex::NotBegun => {
            clocks.clone_into(&mut state.swept_at);
            Some(SweptIndex::Evicted)
        }
        SweptIndex::Evicted => Some(SweptIndex::Ladder(0)),
        SweptIndex::Ladder(ladder) if ladder < state.tables.len() => Some(SweptIndex::Ladder(ladder + 1)),
        // The cursor is past the last ladder.
        SweptIndex::Ladder(_) => {
            state.shrink();
            state.evicted.shrink();
            None
        }
    }
}

/// Runs the expiry sweep over the ranges of a shard.
#[derive(Debug)]
pub(super) struct ExpirySweeper<'s> {
    cursor: &'s mut SweepCursor,
    ranges: &'s mut ShardRanges,
    frontiers: &'s FrontierTable,
    slab: &'s mut PageSlab,
    eviction: &'s mut EvictionState,
    /// Working space for `fold`.
    leaving: &'s mut Vec<u64>,
}

impl Shard {
    pub(super) fn sweeper(&mut self) -> ExpirySweeper<'_> {
        ExpirySweeper {
            cursor: &mut self.sweep,
            ranges: &mut self.ranges,
            frontiers: &self.frontiers,
            slab: &mut self.slab,
            eviction: &mut self.records,
            leaving: &mut self.scratch.leaving,
        }
    }
}

impl ExpirySweeper<'_> {
    /// Frees the expired entities in the next index buckets.
    pub(super) fn sweep_slice(&mut self) -> SweepProgress {
        let mut buckets_left = SLICE_BUCKETS;
        let mut freed = 0;
        while buckets_left > 0 {
            let SweepCursor { range, index, bucket } = *self.cursor;
            let Some(state) = self.ranges.get_mut(range) else {
                *self.cursor = SweepCursor::default();
                return SweepProgress::PassEnded;
            };
            let clocks = self.frontiers.clocks(state.frontier);

            let bucket_count = index.bucket_count(state);
            if bucket >= bucket_count {
                *self.cursor = match step_past(index, state, clocks) {
                    Some(next_index) => SweepCursor { range, index: next_index, bucket: 0 },
                    None => SweepCursor { range: range + 1, ..SweepCursor::default() },
                };
                // A move counts as one bucket, so that a slice ends even if it only skips ranges.
                buckets_left -= 1;
                continue;
            }

            let buckets = bucket..bucket_count.min(bucket + buckets_left);
            buckets_left -= buckets.len();
            self.cursor.bucket = buckets.end;
            let freed_here = match index {
                SweptIndex::Ladder(ladder) => self.free_expired_pages(range, ladder, buckets),
                // `NotBegun` has no buckets, and never gets this far.
                SweptIndex::NotBegun | SweptIndex::Evicted => self.eviction.discard_expired(state, clocks, buckets),
            };
            if freed_here > 0 {
                // Make the next pass visit this range again, in case a resized index has moved expired entities behind
                // the cursor.
                self.ranges[range].swept_at.clear();
            }
            freed += freed_here;
        }
        if freed >= PRODUCTIVE_SLICE_ENTITIES { SweepProgress::FreedMany } else { SweepProgress::FreedFew }
    }

    /// Frees the expired pages in some buckets of a ladder's index, and returns their number.
    fn free_expired_pages(&mut self, at: usize, ladder: usize, buckets: Range<usize>) -> usize {
        let state = &mut self.ranges[at];
        let shape = &state.layout.shapes[ladder];
        let clock = state.layout.view_of_ladder(ladder).t_max(self.frontiers.clocks(state.frontier));
        let bounds = LadderBounds::at(shape, clock);

        let mut freed = 0;
        for bucket in buckets {
            let Ok(mut occupied) = state.tables[ladder].get_bucket_entry(bucket) else { continue };
            let entry = occupied.get_mut();
            if EntityPage::open(shape, &mut self.slab.lend(&mut entry.slot)).expires_at() > clock {
                continue;
            }
            // A running snapshot is at earlier offsets, at which the page may have been alive.
            if let Some(scan) = &mut state.scan {
                scan.before_change(ladder, &state.layout, entry, self.slab);
            }

            // Folding drops the expired rows and tiles, which must leave nothing.
            let is_empty = {
                let mut memory = self.slab.lend(&mut entry.slot);
                let mut page = EntityPage::open(shape, &mut memory);
                page.fold(&bounds, self.leaving);
                page.is_empty()
            };
            debug_assert!(is_empty, "evicted entities are dropped by their expiry time alone");
            if is_empty {
                self.slab.free(occupied.remove().0.slot);
                freed += 1;
            }
        }
        freed
    }
}
