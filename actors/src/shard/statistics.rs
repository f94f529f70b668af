//! The counts and memory sizes of a shard, for its status, its memory limit and benchmarks.
//!
//! The state of an entity is stored in *pages*, each in a *slot* of the slab allocator. A *tile* is the aggregate of
//! one slice of time, and a *scan* is a snapshot in progress.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::ids::{PartitionId, SourceId, ViewId};
use featuregrid_protocol::range::RangeId;

use super::range::RangeState;
use super::ranges::ShardRanges;
use super::slab::PageSlab;
use super::{HotKey, PartitionCopies, RowCounts, Shard};
use crate::window::WindowResults;

/// Computes the statistics of a shard on demand.
#[derive(Debug)]
pub struct ShardStatistics<'s> {
    ranges: &'s ShardRanges,
    slab: &'s PageSlab,
    window_results: &'s [WindowResults],
    unmatched_retractions: u64,
    copies: &'s BTreeMap<SourceId, PartitionCopies>,
}

impl Shard {
    #[must_use]
    pub fn statistics(&self) -> ShardStatistics<'_> {
        ShardStatistics {
            ranges: &self.ranges,
            slab: &self.slab,
            window_results: &self.read_buffers.window_results,
            unmatched_retractions: self.scratch.unmatched_retractions,
            copies: &self.scratch.copies.found,
        }
    }
}

impl ShardStatistics<'_> {
    /// Rows of a view, over all ranges.
    #[must_use]
    pub fn rows(&self, view: ViewId) -> RowCounts {
        let all = self.ranges.iter().map(|state| state.rows_of(view));
        all.fold(RowCounts::default(), |sum, rows| RowCounts {
            applied: sum.applied + rows.applied,
            duplicate: sum.duplicate + rows.duplicate,
        })
    }

    /// Bytes of the slots in use, of the index and of event ids.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.page_bytes() + self.index_bytes()
    }

    /// The part of [`Self::bytes`] in pages, with their caches of merged tiles.
    #[must_use]
    pub fn page_bytes(&self) -> usize {
        self.slab.used_bytes()
    }

    /// How many times reads have merged the collections of a closed tile.
    #[must_use]
    pub fn merged_tiles(&self) -> u64 {
        self.window_results.iter().map(|results| results.merged_tiles).sum()
    }

    /// The part of [`Self::bytes`] that cannot be evicted: the index, event ids and the replay buffers.
    #[must_use]
    pub fn index_bytes(&self) -> usize {
        self.ranges.iter().map(RangeState::index_bytes).sum()
    }

    /// The part of [`Self::bytes`] used by event ids.
    #[must_use]
    pub fn id_bytes(&self) -> usize {
        self.ranges.iter().map(|state| state.ids.bytes()).sum()
    }

    /// Allocated bytes, including free slots.
    #[must_use]
    pub fn reserved_bytes(&self) -> usize {
        self.slab.reserved_bytes() + self.index_bytes()
    }

    /// Keys that have a page, in memory or not, counted once for each view.
    #[must_use]
    pub fn entities(&self) -> usize {
        self.ranges.iter().map(RangeState::entities).sum()
    }

    #[must_use]
    pub fn bytes_per_entity(&self) -> usize {
        self.bytes().div_ceil(self.entities().max(1))
    }

    /// The recent hot keys of a range, hottest first. Empty if no key dominates.
    #[must_use]
    pub fn hot_keys(&self, range: RangeId) -> Vec<HotKey> {
        self.ranges.find_range(range).map_or_else(Vec::new, |at| self.ranges[at].hot_keys.hot_keys())
    }

    /// The number of retractions that found no row to subtract. Each indicates a bug.
    #[must_use]
    pub fn unmatched_retractions(&self) -> u64 {
        self.unmatched_retractions
    }

    /// The copies of events that were found in different partitions.
    #[must_use]
    pub fn copies(&self) -> Vec<PartitionCopies> {
        self.copies.values().copied().collect()
    }

    /// The partitions in which the offset limit has made event ids expire before the end of their retention.
    #[must_use]
    pub fn ids_expired_early(&self) -> BTreeSet<PartitionId> {
        self.ranges.iter().flat_map(|state| &state.ids.expired_early).copied().collect()
    }

    /// The number of evicted keys, counted once per view.
    #[must_use]
    pub fn evicted(&self) -> usize {
        self.ranges.iter().map(|state| state.evicted.keys()).sum()
    }

    /// Bytes of encoded pages held by running scans.
    #[must_use]
    pub fn scan_bytes(&self) -> usize {
        self.ranges.iter().filter_map(|state| state.scan.as_ref()).map(|scan| scan.bytes).sum()
    }
}
