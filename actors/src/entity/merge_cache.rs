//! Caches the merged collections of closed tiles, so that the reads of a busy entity do not merge them again.
//!
//! A sketch cannot be subtracted from, and a window loses its oldest tile at each hop. So a segment has two runs: the
//! whole, which serves reads until the next hop, and a core without the oldest √n tiles. The core outlasts as many
//! hops, and grows at its new end. A hop thus costs about √n merges instead of n.
//!
//! Invariant: a run equals the merge of the tiles whose starts it spans. A change of one of them drops the run.

use std::ops::{Range, RangeInclusive};

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::time::{Span, Timestamp};

use super::tiles::TileSlice;
use crate::aggregate::{TileCollections, ValueCollection, merge};

/// Fewer tiles are not worth the memory of two more.
pub(super) const CACHED_TILES_MIN: usize = 8;

/// Names the tiles of one level that a pass adds before it closes a window. The plan thus bounds their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentId {
    pub(super) group: usize,
    pub(super) window: usize,
    pub(super) level: usize,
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
}

impl MergeCache {
    pub(super) const EMPTY: Self = Self { segments: Vec::new(), bytes: 0 };

    /// Heap bytes in use.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.segments.capacity() * size_of::<CachedSegment>()
    }

    /// Merges the tiles in `range` into `running`. Returns how many of them were not cached.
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
        if segment.whole.as_ref().is_none_or(|whole| whole.starts != starts(tiles, &range)) {
            self.bytes -= segment.bytes();
            merged = segment.update(tiles, collections, range);
            self.bytes += segment.bytes();
        }
        segment.whole.iter().for_each(|whole| merge(running, &whole.collections));
        merged
    }

    /// Drops the runs that span the tile at `start`.
    #[inline]
    pub(super) fn invalidate(&mut self, start: Timestamp) {
        if self.segments.is_empty() || enabled(Mutation::StaleMergeCache) {
            return;
        }
        self.segments.retain_mut(|segment| {
            for run in [&mut segment.whole, &mut segment.core] {
                self.bytes -= run.take_if(|run| run.starts.contains(&start)).map_or(0, |run| run.collections.bytes());
            }
            segment.whole.is_some() || segment.core.is_some()
        });
        if self.segments.is_empty() {
            *self = Self::EMPTY;
        }
    }
}

impl CachedSegment {
    fn bytes(&self) -> usize {
        self.whole.iter().chain(&self.core).map(|run| run.collections.bytes()).sum()
    }

    /// Makes `range` the whole. Returns the number of tiles that it had to merge.
    fn update(&mut self, tiles: TileSlice<'_>, collections: &[TileCollections], range: Range<usize>) -> usize {
        let wanted = starts(tiles, &range);
        let is_within = |core: &MergedRun| wanted.contains(core.starts.start()) && wanted.contains(core.starts.end());
        let index = |start: Timestamp| tiles.first_from(start, range.clone());
        let (mut core, known, cloned) = match self.core.take().filter(is_within) {
            Some(core) => (core.collections, index(*core.starts.start())..index(*core.starts.end() + Span::TICK), 0),
            None => {
                let first = range.start + range.len().isqrt();
                (collections[first].clone(), first..first + 1, 1)
            }
        };
        collections[known.end..range.end].iter().for_each(|tile| merge(&mut core, tile));
        let mut whole = core.clone();
        collections[range.start..known.start].iter().for_each(|tile| merge(&mut whole, tile));
        self.core = Some(MergedRun { starts: starts(tiles, &(known.start..range.end)), collections: core });
        self.whole = Some(MergedRun { starts: wanted, collections: whole });
        range.len() - known.len() + cloned
    }
}

fn starts(tiles: TileSlice<'_>, range: &Range<usize>) -> RangeInclusive<Timestamp> {
    tiles.start(range.start)..=tiles.start(range.end - 1)
}
