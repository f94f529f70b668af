//! Applies a row to a *page*, the state of one entity. As a row ages, it passes through three forms:
//!
//! 1. The row is first stored individually, as a *raw* row.
//! 2. A flush adds the row to a *tile*, the aggregate of one time slice. Level 0 has the shortest slices (`hop`).
//! 3. *Folding* merges old tiles into the longer ones of higher levels. Rows that leave level 0 are also added to the
//!    *lifetime* aggregate, if the page has one.
//!
//! `LadderBounds` has the times at which the raw rows and each level begin.
//!
//! The raw rows lie at the end of the page's words, and grow towards the front:
//!
//! ```text
//! ... free words | raw(2), the newest | raw(1) | raw(0), the oldest |
//!                ^ raw_at()                                         ^ end of the words
//! ```
//!
//! `tile(index).0` is the start time of a tile. Texts and *collections* (sketches and lists) vary in size, so they are
//! not in the words but in the page's `heap`.
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use featuregrid_protocol::limits::RAW_ROWS_MAX;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::Timestamp;

use super::heap::RowTexts;
use super::page::{EntityPage, PageMemory, tail_words};
use super::raw::{self, IncomingRow, RawRow, RawRows, RowOrder};
use crate::aggregate::ValueCollection;
use crate::window::{LadderBounds, LadderShape};

/// Raw rows that accumulate before tiling. Most updates then write only one row, and a page with few events needs no
/// tiles.
pub(super) const RAW_FLUSH_THRESHOLD: usize = RAW_ROWS_MAX + 16;

/// Whether the page in `words` has so many raw rows from `recent_from` on that one more would move one into a tile.
pub(crate) fn is_crowded(shape: &LadderShape, words: &[u64], recent_from: Timestamp) -> bool {
    let newest_first = &words[words.len() - tail_words(shape, words)..];
    // The first word of a raw row is its event time.
    newest_first.get((RAW_ROWS_MAX - 1) * shape.row_words()).is_some_and(|time| *time as i64 >= recent_from.0)
}

#[derive(Clone, Copy, Debug)]
struct TargetTile {
    level: usize,
    index: usize,
}

impl<M: PageMemory> EntityPage<'_, M> {
    /// Applies one row. `bounds` must be those after the row's whole batch, so that no row is tiled earlier than a read
    /// or snapshot would tile it. `scratch` is a reusable buffer for the rows that move into tiles.
    pub(crate) fn apply_row(&mut self, bounds: &LadderBounds, scratch: &mut Vec<u64>, arrival: IncomingRow<'_>) {
        let IncomingRow { partition, row, .. } = arrival;
        // The page of a table stores row versions instead of aggregates.
        if let Some(table) = &self.shape.table {
            self.add_version(row);
            return self.fold_versions(table, bounds.raw);
        }

        // The page tracks a bound on its counts and sums, the weight. If this row takes the bound beyond what narrow
        // counters hold, recount the rows, and switch to wide counters if necessary.
        let fits_narrow = self.add_weight(raw::magnitude(self.shape, row));
        if !fits_narrow {
            self.recount_or_widen();
        }
        self.record_position(partition.0, row.head.place.word(), row.head.ts);
        if self.raw_len() >= RAW_FLUSH_THRESHOLD {
            self.flush_raw_rows(bounds, scratch);
        }

        let shape = self.shape;
        let (words, index) = self.insert_raw(raw::order(partition, row));
        raw::write(shape, arrival, words);
        if shape.text_columns > 0 {
            self.memory.heap_mut().insert_texts(index, raw::texts(shape, arrival));
        }
    }

    /// Inserts space for a row, in order of event time and source position. Returns the words to fill, and the index
    /// (counted from the oldest row) at which to insert its texts.
    #[inline]
    pub(super) fn insert_raw(&mut self, order: RowOrder) -> (&mut [u64], usize) {
        let row_words = self.shape.row_words();
        self.reserve(row_words);
        let shape = self.shape;
        let len = self.raw_len();
        let at = self.raw_at();
        self.set_raw_len(len + 1);

        let all = self.memory.words_mut();
        let is_newer = |row: &RawRow<'_>| row.order() > order && !mutations::enabled(Mutation::RawByArrival);
        let newer_count = RawRows::new(shape, &all[at..], len).iter().take_while(is_newer).count();
        let newer_end = at + newer_count * row_words;
        // Shift the newer rows, if any, one row towards the front, which opens a gap after them.
        all.copy_within(at..newer_end, at - row_words);
        (&mut all[newer_end - row_words..newer_end], len - newer_count)
    }

    /// Moves raw rows into tiles: those older than `bounds.raw`, and the oldest beyond the row limit.
    pub(super) fn flush_raw_rows(&mut self, bounds: &LadderBounds, scratch: &mut Vec<u64>) {
        let len = self.raw_len();
        let old_count = (0..len).position(|index| self.raw(index).ts() >= bounds.raw).unwrap_or(len);
        let flush_count = old_count.max(len.saturating_sub(RAW_ROWS_MAX));
        if flush_count == 0 {
            return;
        }

        // Copy out the oldest rows, and move the others to the end in their place.
        let flushed_words = flush_count * self.shape.row_words();
        let raw_at = self.raw_at();
        let flushed_at = self.memory.words().len() - flushed_words;
        let all = self.memory.words_mut();
        scratch.clear();
        scratch.extend_from_slice(&all[flushed_at..]);
        all.copy_within(raw_at..flushed_at, raw_at + flushed_words);
        self.set_raw_len(len - flush_count);
        let texts =
            if self.shape.text_columns > 0 { self.memory.heap_mut().take_texts(flush_count) } else { Vec::new() };

        let rows = RawRows::new(self.shape, scratch, flush_count);
        let times = rows.iter().map(RawRow::ts);
        let newest = times.clone().fold(self.newest_tiled(), Ord::max);
        let oldest = times.clone().next_back();
        // A row from before the start of level 0 goes directly to a coarser level, which must be folded first.
        if oldest.is_some_and(|oldest| oldest < bounds.levels[0]) {
            self.fold_tiles(bounds);
        }
        self.set_newest_tiled(newest);
        self.tile_rows(bounds, rows, &texts);

        // Folding is deferred until the oldest tile of level 0 is old enough to justify the cost.
        if self.level_len(0) > 0 && self.tile(self.level_start(0)).0 < bounds.overdue {
            self.fold_tiles(bounds);
        }
    }

    /// Adds `rows` (newest first) to their tiles in one batch per tile, starting with the oldest.
    pub(super) fn tile_rows(&mut self, bounds: &LadderBounds, rows: RawRows<'_>, texts: &[RowTexts]) {
        let mut remaining = rows;
        let mut tiled_count = 0;
        while let Some(oldest) = remaining.iter().next_back() {
            let (target, end) = self.tile_of(bounds, oldest.ts());
            // Always include the oldest row, since `end` may have saturated.
            let batch_len = 1 + remaining.iter().rev().skip(1).take_while(|row| row.ts() < end).count();
            let (newer, batch) = remaining.split_at(remaining.iter().len() - batch_len);
            self.add_to_tile(target, batch, texts.get(tiled_count..tiled_count + batch_len).unwrap_or_default());
            remaining = newer;
            tiled_count += batch_len;
        }
    }

    /// The tile for time `oldest`, and the time at which that tile ends. If the time is too old for any tile, returns
    /// `None` and the time from which tiles are retained.
    fn tile_of(&mut self, bounds: &LadderBounds, oldest: Timestamp) -> (Option<TargetTile>, Timestamp) {
        let Some((level, start)) = bounds.place(self.shape, oldest) else { return (None, bounds.prune()) };
        let hop = self.shape.levels[level].hop;
        let hop_end = oldest.floor(hop) + hop;
        // A coarse tile ends early where a finer level begins.
        let end = if level == 0 { hop_end } else { hop_end.min(bounds.levels[level - 1]) };
        (Some(TargetTile { level, index: self.find_or_insert(level, start) }), end)
    }

    /// Adds rows to a tile and, unless it is in level 0, to the lifetime aggregate. `rows` are newest first, but
    /// `texts` oldest first.
    fn add_to_tile(&mut self, target: Option<TargetTile>, rows: RawRows<'_>, texts: &[RowTexts]) {
        let shape = self.shape;
        let form = self.form();
        let with_texts =
            || rows.iter().rev().enumerate().map(|(at, row)| (row, texts.get(at).map_or(&[][..], |texts| texts)));
        let gather = |collections: &mut [ValueCollection]| {
            for (row, texts) in with_texts() {
                row.gather(shape, texts, collections);
            }
        };
        let has_collections = !shape.collection_specs.is_empty();

        if shape.lifetime && target.is_none_or(|target| target.level > 0) {
            rows.add_to(form, self.lifetime_mut());
            if has_collections {
                self.memory.heap_mut().add_to_lifetime(gather);
            }
        }

        let Some(TargetTile { index, .. }) = target else { return };
        rows.add_to(form, self.tile_mut(index));
        if self.memory.heap().has_cache() {
            let start = self.tile(index).0;
            self.memory.heap_mut().cache.invalidate(start);
        }
        if has_collections {
            self.memory.heap_mut().add_to_tile(index, gather);
        }
        // For exact windows, a tile also stores its individual rows.
        if shape.exact {
            for (row, texts) in with_texts() {
                self.memory.heap_mut().add_row(index, shape, row, texts);
            }
        }
    }

    /// Returns the index of the tile of `level` at `start`, which is inserted if absent. Rows are tiled in order, so
    /// the newest tile is checked before the binary search.
    pub(super) fn find_or_insert(&mut self, level: usize, start: Timestamp) -> usize {
        let first = self.level_start(level);
        let len = self.level_len(level);
        let mut low = first;
        let mut high = first + len;
        if len > 0 {
            let newest = self.tile(high - 1).0;
            if newest == start {
                return high - 1;
            }
            if newest < start {
                low = high;
            }
        }

        while low < high {
            let middle = low.midpoint(high);
            match self.tile(middle).0.cmp(&start) {
                std::cmp::Ordering::Equal => return middle,
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        self.insert_tile(level, low, start);
        low
    }
}
