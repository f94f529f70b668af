//! Prefetches the pages of upcoming rows or reads while earlier ones are processed.
//!
//! A *page* is the state of one entity in one *ladder*, a series of tiles that each aggregate a slice of time. A page
//! starts with a header, and its raw rows grow backwards from its end. An *item* is one row to apply or one read.
//!
//! Reaching a page takes three dependent loads: the index entry, the page header, and the raw rows that the header
//! locates. So items pass through a pipeline of three *stages*, in blocks. Step n prefetches the index entries of block
//! n, the headers of block n - 1 and the raw rows of block n - 2. Handling a whole block in one loop also lets the
//! remaining cache misses overlap.

use branches::prefetch_read_data;
use featuregrid_protocol::key::KeyHash;

use super::range::{PageEntry, bucket_hint};
use super::ranges::ShardRanges;
use super::slab::PageSlab;
use crate::entity::tail_words;
use crate::window::LadderShape;

/// The number of items that pass a prefetch stage together.
const BLOCK: usize = 8;
const STAGES: usize = 3;
/// The number of remembered locations: one block for each stage, and the block in use.
const RING: usize = (STAGES + 1) * BLOCK;
/// The number of 64-bit words in a cache line.
const LINE_WORDS: usize = 8;
/// Pages up to this total size stay in the CPU cache and need no prefetching, like the one entity that training
/// replays.
pub(super) const CACHED_BYTES: usize = 64 << 10;
/// The level of `prefetch_read_data` for the innermost cache.
const L1: i32 = 0;

/// The cache lines of a page that will be needed.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageAccess {
    /// The number of lines from the start of the page.
    front: usize,
    /// The number of lines from where the next raw row will be written.
    back: usize,
}

impl PageAccess {
    /// Appending a row accesses the header, the new row and the row before it.
    pub(super) const APPEND: Self = Self { front: 3, back: 2 };
    /// A read starts at the first tiles and raw rows. The hardware prefetcher continues from there.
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
    /// The number of steps taken. Step n locates block n.
    steps: usize,
    /// The locations of the items in the pipeline, at index `item % RING`.
    ring: [Option<PageLocation>; RING],
}

impl PageLookahead {
    pub(super) fn new(access: PageAccess, items: usize) -> Self {
        Self { access, items, steps: 0, ring: [None; RING] }
    }

    /// The location of `item`; `None` if the shard lacks its range. Items must be asked for in order. `key_of` gives
    /// the view and the key hash of any item.
    #[inline]
    pub(super) fn locate(
        &mut self,
        ranges: &ShardRanges,
        slab: &PageSlab,
        item: usize,
        key_of: impl Fn(usize) -> (usize, KeyHash),
    ) -> Option<PageLocation> {
        // Run ahead until the item's block has passed all stages.
        while self.steps <= item / BLOCK + STAGES {
            self.step(ranges, slab, &key_of);
        }
        self.ring[item % RING]
    }

    #[inline]
    fn step(&mut self, ranges: &ShardRanges, slab: &PageSlab, key_of: impl Fn(usize) -> (usize, KeyHash)) {
        // The blocks whose index entries, page headers and raw rows this step prefetches.
        let [entry_block, header_block, row_block] = [0, 1, 2].map(|stage| match self.steps.checked_sub(stage) {
            Some(block) => block * BLOCK..self.items.min((block + 1) * BLOCK),
            None => 0..0,
        });
        for at in entry_block {
            let (view, hash) = key_of(at);
            self.ring[at % RING] = ranges.locate(view, hash);
        }

        let page = |at: usize| ranges.page_at(slab, self.ring[at % RING]?);
        for (shape, words) in row_block.filter_map(page) {
            // The existing raw rows are the last `tail_words` words, and the next row goes just before them.
            let next_row = (words.len() - tail_words(shape, words)).saturating_sub(shape.row_words());
            prefetch(&words[next_row..], self.access.back);
        }
        for (_, words) in header_block.filter_map(page) {
            prefetch(words, self.access.front);
        }
        self.steps += 1;
    }
}

#[inline(always)]
fn prefetch(words: &[u64], lines: usize) {
    for line in 0..lines.min(words.len().div_ceil(LINE_WORDS)) {
        prefetch_read_data::<_, L1>(words.as_ptr().wrapping_add(line * LINE_WORDS));
    }
}

impl ShardRanges {
    /// Finds the likely index entry of a key's page, and prefetches that entry.
    #[inline(always)]
    pub(super) fn locate(&self, view: usize, hash: KeyHash) -> Option<PageLocation> {
        let range = self.find(hash)?;
        let state = &self[range];
        let Some(view) = state.layout.views.get(view) else {
            // The range's plan has no such view. Without a hint, `ladder` is never used.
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
        self[range].tables[ladder].get_bucket(bucket)
    }

    #[inline(always)]
    fn page_at<'s>(&'s self, slab: &'s PageSlab, location: PageLocation) -> Option<(&'s LadderShape, &'s [u64])> {
        let words = slab.words(self.entry_at(location)?.slot);
        Some((&self[location.range].layout.shapes[location.ladder], words))
    }
}
