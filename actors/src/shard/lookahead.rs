//! Prefetches the pages of upcoming rows or reads while earlier ones are processed.
//!
//! A page is three dependent loads away: the entry of the index, the header, and the raw rows that the header locates.
//! Each is prefetched [`STAGE_DISTANCE`] items before the next one needs it, so no load waits for memory.

use branches::prefetch_read_data;
use featuregrid_protocol::key::KeyHash;

use super::Shard;
use super::range::{PageEntry, bucket_hint};
use crate::entity::tail_words;
use crate::window::LadderShape;

/// Enough items to cover one access to main memory.
const STAGE_DISTANCE: usize = 4;
const STAGES: usize = 3;
const RING: usize = (STAGES * STAGE_DISTANCE + 1).next_power_of_two();
const LINE_WORDS: usize = 8;
/// The level of `prefetch_read_data` for the innermost cache.
pub(crate) const L1: i32 = 0;

/// The cache lines of a page that will be needed.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageAccess {
    /// From its start.
    front: usize,
    /// From the place of the next raw row.
    back: usize,
}

impl PageAccess {
    /// The header with its positions; the new row and the one before it.
    pub(super) const APPEND: Self = Self { front: 3, back: 2 };
    /// Tiles and raw rows. The CPU continues from there by itself.
    pub(super) const READ: Self = Self { front: 8, back: 4 };
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PageLocation {
    /// Index into the shard's ranges.
    pub(super) range: usize,
    /// The view's first ladder.
    ladder: usize,
    /// The likely bucket of the page in that ladder's table.
    pub(super) hint: Option<usize>,
}

#[derive(Debug)]
pub(super) struct PageLookahead {
    access: PageAccess,
    items: usize,
    /// The number of steps taken. Step n locates item n.
    steps: usize,
    ring: [Option<PageLocation>; RING],
}

impl PageLookahead {
    pub(super) fn new(access: PageAccess, items: usize) -> Self {
        Self { access, items, steps: 0, ring: [None; RING] }
    }

    /// The location of `item`; `None` if the shard lacks its range. Items must be asked for in order. `key_of` gives the
    /// view and the key hash of any item.
    #[inline]
    pub(super) fn locate(
        &mut self,
        shard: &Shard,
        item: usize,
        key_of: impl Fn(usize) -> (usize, KeyHash),
    ) -> Option<PageLocation> {
        while self.steps <= item + STAGES * STAGE_DISTANCE {
            let at_stage = |stage: usize| self.steps.checked_sub(stage * STAGE_DISTANCE).filter(|at| *at < self.items);
            let page = |stage| shard.page_at(self.ring[at_stage(stage)? % RING]?);
            if let Some((shape, words)) = page(2) {
                let next_row = (words.len() - tail_words(shape, words)).saturating_sub(shape.row_words());
                prefetch(&words[next_row..], self.access.back);
            }
            if let Some((_, words)) = page(1) {
                prefetch(words, self.access.front);
            }
            if let Some(at) = at_stage(0) {
                self.ring[at % RING] = shard.locate(key_of(at));
            }
            self.steps += 1;
        }
        self.ring[item % RING]
    }
}

#[inline(always)]
fn prefetch(words: &[u64], lines: usize) {
    for line in 0..lines.min(words.len().div_ceil(LINE_WORDS)) {
        prefetch_read_data::<_, L1>(words.as_ptr().wrapping_add(line * LINE_WORDS));
    }
}

impl Shard {
    #[inline(always)]
    fn locate(&self, (view, hash): (usize, KeyHash)) -> Option<PageLocation> {
        let range = self.find(hash)?;
        let state = &self.ranges[range];
        let Some(view) = state.layout.views.get(view) else {
            return Some(PageLocation { range, ladder: 0, hint: None });
        };
        let ladder = view.ladders.start;
        let location = PageLocation { range, ladder, hint: bucket_hint(&state.tables[ladder], hash) };
        if let Some(entry) = self.entry_at(location) {
            // An entry may span two cache lines.
            prefetch_read_data::<_, L1>(entry);
            prefetch_read_data::<_, L1>(&entry.mark);
        }
        Some(location)
    }

    #[inline(always)]
    fn entry_at(&self, PageLocation { range, ladder, hint }: PageLocation) -> Option<&PageEntry> {
        let bucket = hint?;
        self.ranges[range].tables[ladder].get_bucket(bucket)
    }

    #[inline(always)]
    fn page_at(&self, location: PageLocation) -> Option<(&LadderShape, &[u64])> {
        let words = self.slab.words(self.entry_at(location)?.slot);
        Some((&self.ranges[location.range].layout.shapes[location.ladder], words))
    }
}
