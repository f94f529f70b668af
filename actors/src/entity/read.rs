//! Evaluates the windows of one entity from its state, which is called a *page*.
//!
//! A page has the newest events as *raw rows*, and the older ones in *tiles*, each of which aggregates one time slice.
//! The page must be *folded*, which means that each tile is in the level for its age:
//!
//! ```text
//! oldest   | tiles of coarser levels | tiles of level 0, the finest | raw rows |   newest
//! ```
//!
//! A tile has two kinds of statistics. *Cells*, such as sums, have a fixed size, and the cell of column 0 counts all
//! rows. *Collections*, such as sets of distinct values, vary in size.
//!
//! A `WindowPass` evaluates a *group* of nested windows in one sweep from right to left. This file *feeds* the pass: it
//! adds cells to the totals `pass.running()`, and collections to `pass.collected()`. When the sweep crosses the edge of
//! a window, the pass records the totals as that window's result.
//!
//! The edge of an *exact* window may lie inside a tile, so such tiles also store their individual rows. The exception
//! is a *crowded* interval, which has too many. The totals of the rows on either side of that edge are cached, and slide
//! with it.

use std::ops::Range;

use featuregrid_protocol::time::Timestamp;

use super::cell_cache::{CutSide, RowBatchOfTile};
use super::merge_cache::{CACHED_TILES_MIN, MergeCache, SegmentId};
use super::page::{EntityPage, PageMemory};
use super::rows::{StoredRows, TileRows};
use super::tiles::TileSlice;
use crate::aggregate::{CellForm, merge};
use crate::window::{
    LadderShape, PassInterval, SessionExtent, SessionPiece, WindowGroup, WindowPass, WindowResults, WindowTail,
};

/// Cells are cached only for more tiles or rows than this. Merging fewer is faster than a cache lookup.
const CACHED_CELLS_MIN: usize = 32;

/// Consecutive tiles that are merged in one step. The tiles `start..closed_end` are *closed*, and may come from a
/// cache. The rest, up to `end`, is at most one *open* tile, which can still change.
#[derive(Clone, Copy)]
struct TileBatch {
    /// Identifies the batch in the cache.
    id: SegmentId,
    start: usize,
    closed_end: usize,
    end: usize,
}

/// A tile that contains the edge of an exact window of `group`.
#[derive(Clone, Copy)]
struct CutTile<'a> {
    group: usize,
    start: Timestamp,
    rows: &'a StoredRows,
    /// Whether the lifetime aggregate needs the rows that lie in no window.
    is_needed_whole: bool,
}

impl<M: PageMemory> EntityPage<'_, M> {
    /// Evaluates all windows of the ladder's `group` at `at` into `out`. With `may_cache`, the page may grow.
    #[inline]
    pub(crate) fn read(&mut self, group: usize, at: Timestamp, may_cache: bool, out: &mut WindowResults) {
        if !may_cache || !self.gains_by_cache(&self.shape.groups[group]) {
            return self.run_pass(group, at, None, out);
        }
        let mut cache = std::mem::take(&mut self.memory.heap_mut().cache);
        self.run_pass(group, at, Some(&mut cache), out);
        self.memory.heap_mut().cache = cache;
    }

    /// Whether a cache would pay off. The cells of plain windows merge so fast that a cache is not worth its memory.
    /// Beside the rows that exact windows store, that memory is negligible.
    #[inline]
    fn gains_by_cache(&self, WindowGroup { anchor, .. }: &WindowGroup) -> bool {
        let is_costly_to_merge = !self.shape.collection_specs.is_empty() || anchor.is_decaying();
        if self.shape.exact {
            self.tiles_len() > 0
        } else if is_costly_to_merge {
            self.tiles_len() > CACHED_TILES_MIN
        } else {
            anchor.session().is_some() && self.tiles_len() > CACHED_CELLS_MIN
        }
    }

    fn run_pass(&self, group_index: usize, at: Timestamp, mut cache: Option<&mut MergeCache>, out: &mut WindowResults) {
        let shape: &LadderShape = self.shape;
        let group = &shape.groups[group_index];
        if let Some(half_life) = group.anchor.half_life() {
            return self.read_decayed(group_index, half_life, at, cache, out);
        }

        let form = self.form();
        let mut pass = match self.session(group_index, at, cache.as_deref_mut()) {
            Some(session) => WindowPass::for_session(out, shape, group, form, session),
            None => WindowPass::start(out, shape, group, form, at, |piece| self.is_crowded(piece)),
        };
        self.read_rows(&mut pass);
        self.read_tiles(group_index, cache, &mut pass);
        pass.finish();
    }

    /// Feeds the tiles, newest first, in one batch per interval between two window edges.
    ///
    /// For example, a level has the tiles 0..10. A sum has a window that begins at tile 7, and a distinct count one
    /// that begins at tile 2.
    ///
    /// ```text
    /// batch   cells merged   collections merged
    /// 7..10   7..10          2..10, because the shorter window needs none
    /// 2..7    2..7           none, because the first batch has covered them
    /// ```
    #[inline]
    fn read_tiles(&self, group: usize, mut cache: Option<&mut MergeCache>, pass: &mut WindowPass<'_>) {
        let shape = self.shape;
        let form = self.form();
        let has_collections = !shape.collection_specs.is_empty();
        let heap = self.memory.heap();
        let tiles = self.tiles();
        // The tiles before this index are still to be visited.
        let mut batch_end = self.tiles_len();
        // The collections of the tiles from this index on are already merged. Collections can be ahead of the cells.
        let mut collections_from = batch_end;

        // Visit two parts: the finest level, and then all coarser ones. The parts are cached separately, because late
        // rows mostly change the finest level.
        let finest_start = batch_end - self.level_len(0);
        for (is_finest, part_start) in [(true, finest_start), (false, 0)] {
            // Only the newest tile of each part is open.
            let open_tile = batch_end.saturating_sub(1);
            // The lifetime aggregate needs all of level 0.
            let needs_whole_level = is_finest && shape.lifetime;
            while part_start < batch_end {
                // If a window edge cuts the tile, feed its rows. A tile without stored rows contains no edge, because
                // edges in crowded intervals are rounded.
                let start = tiles.start(batch_end - 1);
                if shape.exact
                    && pass.cuts(start)
                    && let TileRows::Stored(rows) = heap.rows(batch_end - 1)
                {
                    let tile = CutTile { group, start, rows, is_needed_whole: needs_whole_level };
                    self.read_cut_tile(tile, cache.as_deref_mut(), pass);
                    batch_end -= 1;
                    continue;
                }

                // `down_to` is the next window edge. `is_within` is false if the tiles down to it are newer than the
                // window's end.
                let PassInterval { is_within, down_to } = pass.advance_to(start);
                if pass.is_past_all() && !needs_whole_level {
                    return;
                }
                let batch_start = tiles.first_from(down_to, part_start..batch_end);
                if is_within {
                    let id = SegmentId { group, window: pass.closed_windows(), is_finest };
                    let batch =
                        TileBatch { id, start: batch_start, closed_end: batch_end.min(open_tile), end: batch_end };
                    feed_cells(shape, form, tiles, batch, cache.as_deref_mut(), pass);

                    // Merge collections in one step down to the edge of the next window that needs them.
                    if has_collections
                        && batch_end <= collections_from
                        && let Some(edge) = pass.gathering_edge()
                    {
                        collections_from = tiles.first_from(edge, part_start..batch_end);
                        self.feed_collections(
                            TileBatch { start: collections_from, ..batch },
                            cache.as_deref_mut(),
                            pass,
                        );
                    }
                }
                batch_end = batch_start;
            }

            if needs_whole_level {
                // The lifetime aggregate is the totals so far plus the page's lifetime cells, which sum up all tiles
                // that have left level 0. These tiles precede every valid evaluation time.
                pass.close_lifetime(shape, self.lifetime(), heap.lifetime());
            }
        }
    }

    /// Feeds the rows of a tile, newest first, in one batch per interval between two window edges.
    fn read_cut_tile(&self, tile: CutTile<'_>, mut cache: Option<&mut MergeCache>, pass: &mut WindowPass<'_>) {
        let shape = self.shape;
        let form = self.form();
        let CutTile { group, start, rows, is_needed_whole } = tile;
        let row_count = rows.len(shape);
        let mut batch_end = row_count;
        while batch_end > 0 {
            let PassInterval { is_within, down_to } = pass.advance_to(rows.ts(shape, batch_end - 1));
            if pass.is_past_all() && !is_needed_whole {
                return;
            }
            let range = rows.first_from(shape, down_to, batch_end)..batch_end;
            batch_end = range.start;
            if !is_within {
                continue;
            }

            if !shape.collection_specs.is_empty() {
                for (row, texts) in rows.with_texts(shape, range.clone()).rev() {
                    row.gather(shape, texts, pass.collected());
                }
            }
            match cache.as_deref_mut().filter(|_| range.len() > CACHED_CELLS_MIN) {
                Some(cache) => {
                    let id = CutSide { group, window: pass.closed_windows(), has_newest_row: range.end == row_count };
                    let batch = RowBatchOfTile { id, tile_start: start, stored: rows, range };
                    cache.cells.add_rows(pass.running(), shape, form, batch);
                }
                None => rows.slice(shape, range).add_to(form, pass.running()),
            }
        }
    }

    /// Feeds the collections of a batch: first those of the open tile, and then those of the closed ones.
    fn feed_collections(&self, batch: TileBatch, cache: Option<&mut MergeCache>, pass: &mut WindowPass<'_>) {
        let TileBatch { id, start, closed_end, end } = batch;
        let heap = self.memory.heap();
        for index in closed_end..end {
            merge(pass.collected(), heap.tile(index));
        }

        let range = start..closed_end;
        let collections = heap.tiles();
        let merged = match cache.filter(|_| range.len() >= CACHED_TILES_MIN) {
            Some(cache) => cache.merge_into(pass.collected(), id, self.tiles(), collections, range),
            None => {
                for tile in collections[range.clone()].iter().rev() {
                    merge(pass.collected(), tile);
                }
                range.len()
            }
        };
        pass.count_merged(merged);
    }

    /// Feeds the raw rows, in one batch per interval between two window edges.
    fn read_rows(&self, pass: &mut WindowPass<'_>) {
        let has_collections = !self.shape.collection_specs.is_empty();
        let heap = self.memory.heap();
        let mut left = self.raw_rows();
        while let Some(newest) = left.iter().next() {
            let PassInterval { is_within, down_to } = pass.advance_to(newest.ts());
            let batch_len = left.iter().take_while(|row| row.ts() >= down_to).count();
            let (rows, others) = left.split_at(batch_len);
            if is_within {
                rows.add_to(self.form(), pass.running());
                if has_collections {
                    // Rows are iterated newest first, but their texts are indexed from the oldest row.
                    let older = others.iter().len();
                    for (row, index) in rows.iter().zip((older..older + batch_len).rev()) {
                        row.gather(self.shape, heap.texts(index), pass.collected());
                    }
                }
            }
            left = others;
        }
    }

    /// Whether an event at `ts`, before the evaluation time, lies in the longest window.
    pub(crate) fn is_in_longest_window(&self, ts: Timestamp, evaluation_time: Timestamp) -> bool {
        // An edge within a crowded interval is rounded down to the start of that interval.
        let window_start = |tail: &WindowTail| match tail.edge_hop(evaluation_time) {
            Some(interval) if self.is_crowded(&interval) => interval.start,
            _ => tail.edge(evaluation_time),
        };
        self.shape.lifetime || self.shape.longest().is_some_and(|tail| window_start(tail) <= ts)
    }

    /// Whether the newest tile alone shows that the longest window has a row, which saves a pass over all tiles.
    pub(crate) fn has_recent_tile(&self, evaluation_time: Timestamp) -> bool {
        let Some(newest) = self.tiles_len().checked_sub(1) else { return false };
        let (start, cells) = self.tile(newest);
        self.newest_tiled() < evaluation_time
            && self.shape.cells.n(cells, self.form(), 0) > 0
            && self.is_in_longest_window(start, evaluation_time)
    }

    /// Whether an event lies in a tile-aligned interval.
    pub(crate) fn has_event_in(&self, times: &Range<Timestamp>) -> bool {
        let has_lifetime_rows = || self.shape.lifetime && self.shape.cells.n(self.lifetime(), self.form(), 0) > 0;
        (0..self.raw_len()).any(|index| times.contains(&self.raw(index).ts()))
            || self.tiles_before(times.start) < self.tiles_before(times.end)
            // The newest event's tile may have been merged into one that starts earlier.
|| (self.newest_tiled() > Timestamp::MIN && times.contains(&self.newest_tiled()))
|| (times.start == Timestamp::MIN && has_lifetime_rows())
    }

    /// Whether a tile-aligned interval has too many rows to store them individually.
    fn is_crowded(&self, piece: &Range<Timestamp>) -> bool {
        let raw = (0..self.raw_len()).filter(|index| piece.contains(&self.raw(*index).ts())).count();
        let tiles = self.tiles();
        let from_start = tiles.first_from(piece.start, 0..self.tiles_len())..self.tiles_len();
        let within = from_start.take_while(|index| tiles.start(*index) < piece.end);
        let tiled: u64 = within.map(|index| self.shape.cells.n(tiles.cells(index), self.form(), 0)).sum();
        raw as u64 + tiled > self.shape.exact_rows_max as u64
    }

    /// The extent of the group's session, found from the times of rows and tiles. `None` for other windows.
    fn session(&self, group: usize, at: Timestamp, cache: Option<&mut MergeCache>) -> Option<SessionExtent> {
        let (session, wants_last_closed) = self.shape.groups[group].anchor.session()?;
        let tiles = self.tiles();
        let tiled = self.tiles_len();
        let times_of = self.shape.cells.times(self.form(), 0);
        // Pieces are numbered oldest first: all tiles, then the raw rows.
        let piece = |index: usize| {
            if index < tiled {
                let (first, last) = times_of(tiles.cells(index));
                SessionPiece { place: tiles.start(index), first, last }
            } else {
                let ts = self.raw(index - tiled).ts();
                SessionPiece { place: ts, first: ts, last: ts }
            }
        };
        // `unbroken` is a range of pieces that is known to have no session gap, so the search can skip it. The cache
        // remembers this range between reads. Without a cache, the range starts empty.
        let find = |unbroken: &mut Range<usize>| {
            SessionExtent::find(session, wants_last_closed, at, tiled + self.raw_len(), piece, unbroken)
        };
        let Some(cache) = cache.filter(|_| tiled > CACHED_CELLS_MIN) else { return Some(find(&mut (0..0))) };

        // Cache only stable tiles. Late rows change the finest level, and a fold changes the newest coarse tile. So
        // prefer the other coarse tiles, if there are enough of them.
        let coarse = tiled - self.level_len(0);
        let closed = if coarse > CACHED_CELLS_MIN { coarse - 1 } else { tiled - 1 };
        let range = self.tiles_before(session.lookback_start(at))..closed;
        Some(cache.cells.with_unbroken(group, session.gap, tiles, range, find))
    }
}

/// Feeds the cells of a batch. Only a long batch uses the cache.
#[inline(always)]
fn feed_cells(
    shape: &LadderShape,
    form: CellForm,
    tiles: TileSlice<'_>,
    batch: TileBatch,
    cache: Option<&mut MergeCache>,
    pass: &mut WindowPass<'_>,
) {
    let TileBatch { id, start, closed_end, end } = batch;
    if let Some(cache) = cache
        && end - start > CACHED_CELLS_MIN
    {
        cache.cells.merge_into(pass.running(), id, &shape.cells, form, tiles, start..closed_end);
        shape.cells.merge_tiles(pass.running(), form, tiles.words(closed_end..end));
    } else {
        shape.cells.merge_tiles(pass.running(), form, tiles.words(start..end));
    }
}
