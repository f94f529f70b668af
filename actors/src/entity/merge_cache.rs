//! Caches the merged *collections* (variable-size statistics, such as sketches) of closed tiles, so that the reads of a
//! busy entity do not merge them again.
//!
//! A tile is the aggregate of one time slice, and is closed when a newer one exists. A *segment* is the n consecutive
//! tiles that a read merges for one window, and a *run* is a cached merge of consecutive tiles.
//!
//! A window loses its oldest tile each time it advances (a hop), but a sketch does not support subtraction. So each
//! segment has two runs. The *whole* serves reads until the next hop. The *core* omits the oldest √n tiles, so it stays
//! valid for that many hops, and grows at its new end. A hop thus costs about √n merges instead of n.
//!
//! For example, with n = 9:
//!
//! ```text
//! whole    core     work
//! 0..9     3..9     build the core, copy it, and add the tiles 0, 1 and 2 to the copy
//! 1..10    3..10    add tile 9 to the core, copy it, and add the tiles 1 and 2
//! 2..11    3..11    add tile 10 to the core, copy it, and add tile 2
//! 3..12    3..12    add tile 11 to the core, and copy it
//! 4..13    7..13    tile 3 has left the window, so build a new core
//! ```
//!
//! Invariant: a run equals the merge of all tiles whose start times lie in its interval `starts`. A run is dropped when
//! one of these tiles gets a new row or leaves the interval. A *fold* merges an old tile into a coarser one, which
//! changes nothing if both lie within the interval.
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use std::ops::{Range, RangeInclusive};

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::time::Timestamp;

use super::cell_cache::CellCache;
use super::tiles::TileSlice;
use crate::aggregate::{TileCollections, ValueCollection, merge};

/// The fewest tiles that are worth caching, since the two runs take as much memory as two more tiles.
pub(super) const CACHED_TILES_MIN: usize = 8;

/// Identifies a segment. Each window of each group of windows has at most two: one for its finest tiles, and one for
/// all coarser ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentId {
    pub(super) group: usize,
    pub(super) window: usize,
    pub(super) is_finest: bool,
}

#[derive(Debug)]
struct MergedRun {
    starts: RangeInclusive<Timestamp>,
    collections: TileCollections,
}

#[derive(Debug)]
struct CachedSegment {
    id: SegmentId,
    whole: Option<MergedRun>,
    core: Option<MergedRun>,
}

#[derive(Debug, Default)]
pub(super) struct MergeCache {
    segments: Vec<CachedSegment>,
    bytes: usize,
    /// The corresponding cache for fixed-size statistics.
    pub(super) cells: CellCache,
}

impl MergeCache {
    pub(super) const EMPTY: Self = Self { segments: Vec::new(), bytes: 0, cells: CellCache::EMPTY };

    /// Heap bytes in use.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.segments.capacity() * size_of::<CachedSegment>() + self.cells.bytes()
    }

    /// Merges the tiles in `range` into `running`, the result of the read so far. Returns how many of them were not
    /// cached. `range` indexes both `tiles`, which has the start times, and `collections`, which has the contents.
    pub(super) fn merge_into(
        &mut self,
        running: &mut [ValueCollection],
        id: SegmentId,
        tiles: TileSlice<'_>,
        collections: &[TileCollections],
        range: Range<usize>,
    ) -> usize {
        let at = self.segments.iter().position(|segment| segment.id == id).unwrap_or_else(|| {
            self.segments.reserve_exact(1);
            self.segments.push(CachedSegment { id, whole: None, core: None });
            self.segments.len() - 1
        });

        let segment = &mut self.segments[at];
        let mut merged = 0;
        if segment.whole.as_ref().is_none_or(|whole| whole.starts != tiles.starts(&range)) {
            self.bytes -= segment.bytes();
            merged = segment.update(tiles, collections, range);
            self.bytes += segment.bytes();
        }

        if let Some(whole) = &segment.whole {
            merge(running, &whole.collections);
        }
        merged
    }

    /// Drops the runs that span the tile at `start`.
    pub(super) fn invalidate(&mut self, start: Timestamp) {
        self.drop_runs(|starts| starts.contains(&start));
    }

    /// Updates the runs when a fold moves a tile from the start `from` to `to`, or prunes it (`to` is `None`).
    pub(super) fn follow(&mut self, from: Timestamp, to: Option<Timestamp>, collections: &[ValueCollection]) {
        let spans_new_start = |starts: &RangeInclusive<Timestamp>| to.is_some_and(|to| starts.contains(&to));
        let enters = |starts: &RangeInclusive<Timestamp>| spans_new_start(starts) && !starts.contains(&from);
        let leaves = |starts: &RangeInclusive<Timestamp>| starts.contains(&from) && !spans_new_start(starts);
        // A run that the tile leaves is dropped. A run that the tile enters is extended below, except in the cell
        // cache, which drops such a run too.
        self.drop_runs(leaves);
        self.cells.invalidate(enters);

        let runs = self.segments.iter_mut().flat_map(|segment| segment.whole.iter_mut().chain(&mut segment.core));
        for run in runs.filter(|run| enters(&run.starts)) {
            self.bytes -= run.collections.bytes();
            merge(&mut run.collections, collections);
            self.bytes += run.collections.bytes();
        }
    }

    fn drop_runs(&mut self, is_outdated: impl Fn(&RangeInclusive<Timestamp>) -> bool) {
        if enabled(Mutation::StaleMergeCache) {
            return;
        }

        self.cells.invalidate(&is_outdated);
        for segment in &mut self.segments {
            for run in [&mut segment.whole, &mut segment.core] {
                if let Some(dropped) = run.take_if(|run| is_outdated(&run.starts)) {
                    self.bytes -= dropped.collections.bytes();
                }
            }
        }

        self.segments.retain(|segment| segment.whole.is_some() || segment.core.is_some());
        if self.segments.is_empty() {
            // Free the allocation.
            self.segments = Vec::new();
        }
    }
}

impl CachedSegment {
    fn bytes(&self) -> usize {
        self.whole.iter().chain(&self.core).map(|run| run.collections.bytes()).sum()
    }

    /// Rebuilds the whole run for `range`. Returns the number of tiles that had to be merged or cloned.
    fn update(&mut self, tiles: TileSlice<'_>, collections: &[TileCollections], range: Range<usize>) -> usize {
        let (mut whole, read_for_core) = match GrowingRun::reuse(self.whole.take(), tiles, &range) {
            Some(old_whole) => (old_whole, 0),
            None => self.update_core(tiles, collections, &range),
        };
        let read_for_whole = whole.extend_to(range, collections);
        self.whole = Some(whole.finish(tiles));
        read_for_core + read_for_whole
    }

    /// Extends the core to the end of `range`, or builds a new one. Returns a copy of the core, and the number of tiles
    /// that were read.
    fn update_core(
        &mut self,
        tiles: TileSlice<'_>,
        collections: &[TileCollections],
        range: &Range<usize>,
    ) -> (GrowingRun, usize) {
        let mut tiles_read = 0;
        let mut core = if let Some(old_core) = GrowingRun::reuse(self.core.take(), tiles, range) {
            old_core
        } else {
            let first = range.start + range.len().isqrt();
            tiles_read += 1;
            GrowingRun { covered: first..first + 1, collections: collections[first].clone() }
        };
        tiles_read += core.extend_to(core.covered.start..range.end, collections);

        let copy = core.clone();
        self.core = Some(core.finish(tiles));
        (copy, tiles_read)
    }
}

/// A run that is being extended.
#[derive(Clone)]
struct GrowingRun {
    /// The indexes of the tiles that are merged so far.
    covered: Range<usize>,
    collections: TileCollections,
}

impl GrowingRun {
    /// Continues a cached run, if all its tiles are within `range`.
    fn reuse(cached: Option<MergedRun>, tiles: TileSlice<'_>, range: &Range<usize>) -> Option<Self> {
        let MergedRun { starts, collections } = cached?;
        Some(Self { covered: tiles.spanned_within(&starts, range)?, collections })
    }

    /// Merges the tiles of `range` that are not covered yet, and returns their number.
    fn extend_to(&mut self, range: Range<usize>, all_tiles: &[TileCollections]) -> usize {
        let older = &all_tiles[range.start..self.covered.start];
        let newer = &all_tiles[self.covered.end..range.end];
        for tile in older.iter().chain(newer) {
            merge(&mut self.collections, tile);
        }
        self.covered = range;
        older.len() + newer.len()
    }

    fn finish(self, tiles: TileSlice<'_>) -> MergedRun {
        MergedRun { starts: tiles.starts(&self.covered), collections: self.collections }
    }
}
