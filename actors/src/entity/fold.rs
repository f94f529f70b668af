//! Folds a page (the state of one entity) to the maximum event time T.
//!
//! A page stores tiles, which are aggregates of time slices, in levels from fine (level 0) to coarse. Folding moves old
//! tiles to a coarser level, and prunes them from the last one. Folding never changes the result of a valid read.
//!
//! A tile is one word for its start time, followed by its statistics (cells). Variable-size data is in the page's
//! *heap*. Tiles are stored oldest first, so the coarsest level comes first. `bounds.levels[i]` is the oldest start
//! that level `i` retains. `Mutation` branches are deliberate bugs that only tests enable.
//!
//! For example, level 0 has tiles of a minute and now retains starts from 10:02, and level 1 has tiles of an hour. The
//! tile 10:00 moves to level 1, the tile 10:01 is merged into it, and the tile 10:02 shifts left to close the gap:
//!
//! ```text
//!           level 1         level 0
//! before    09:00           10:00  10:01  10:02
//! after     09:00  10:00    10:02
//! ```
//!
//! The newest rows are stored individually, as *raw rows*. The *lifetime* aggregate, if the page has one, sums up all
//! tiles that have left level 0.

use featuregrid_protocol::limits::LEVELS_MAX;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::{Span, Timestamp};

use super::page::{EntityPage, PageMemory};
use crate::window::{LadderBounds, LadderShape};

/// The progress of `fold_tiles`, which compacts the tiles in place.
struct TileCompaction {
    /// The index of the next tile to read.
    read: usize,
    /// The number of tiles written, which never exceeds `read`.
    written: usize,
    /// The level and start of the tile written last.
    last_written: Option<(usize, Timestamp)>,
    /// The number of tiles written to each level.
    level_lens: [usize; LEVELS_MAX],
    /// The word offset of the first tile.
    tiles_at: usize,
    tile_words: usize,
    /// Whether the heap has cached data for reads, which must be told of each tile that moves.
    has_cache: bool,
}

impl TileCompaction {
    /// The word offset of the tile at `index`.
    #[inline]
    fn offset(&self, index: usize) -> usize {
        self.tiles_at + index * self.tile_words
    }
}

impl<M: PageMemory> EntityPage<'_, M> {
    /// Brings the page to its canonical form at T. `scratch` is a reusable buffer for raw rows that move into tiles.
    pub(crate) fn fold(&mut self, bounds: &LadderBounds, scratch: &mut Vec<u64>) {
        // The page of a table stores row versions instead of tiles.
        if let Some(table) = &self.shape.table {
            return self.fold_versions(table, bounds.raw);
        }

        self.flush_raw_rows(bounds, scratch);
        self.fold_tiles(bounds);
        if !self.shape.lifetime {
            // A fully expired page may or may not have been deleted before its next row. Drop the traces of expired
            // rows, so that both cases yield the same state.
            if self.newest_tiled() < bounds.prune() {
                self.set_newest_tiled(Timestamp::MIN);
            }
            self.prune_positions(bounds.prune());
        }
        self.shrink();
    }

    /// A T at which folding leaves the page empty, unless it gets another row; [`Timestamp::MAX`] if there is none.
    pub(crate) fn expires_at(&self) -> Timestamp {
        let Some(table) = &self.shape.table else { return self.shape.expires_at(self.newest()) };
        let Some(last) = self.versions().last() else { return Timestamp::MIN };
        // A row must stay for `slack` after its end, because a read may be evaluated that far behind T.
        if table.is_dated {
            // The rows have timestamps of their own, and end only by a `ttl`.
            table.ttl.map_or(Timestamp::MAX, |ttl| last.time + ttl + self.shape.slack + Span::TICK)
        } else {
            let is_deleted = last.words.is_empty();
            if is_deleted { last.time + self.shape.slack } else { Timestamp::MAX }
        }
    }

    /// Whether any level has a tile that is too old for it.
    fn is_due(&self, bounds: &LadderBounds) -> bool {
        let mut first = 0;
        for level in (0..self.shape.levels.len()).rev() {
            let len = self.level_len(level);
            if len > 0 && self.tile(first).0 < bounds.levels[level] {
                return true;
            }
            first += len;
        }
        false
    }

    /// Moves every tile to the level it belongs to, in one pass from the oldest. Starts stay ascending: all starts of a
    /// coarser level lie before its finer neighbour's boundary, and rounding down keeps the order.
    pub(super) fn fold_tiles(&mut self, bounds: &LadderBounds) {
        if !self.is_due(bounds) {
            return;
        }

        let mut progress = TileCompaction {
            read: 0,
            written: 0,
            last_written: None,
            level_lens: [0; LEVELS_MAX],
            tiles_at: self.tiles_at(),
            tile_words: self.tile_words(),
            has_cache: self.memory.heap().has_cache(),
        };
        let level_count = self.shape.levels.len();
        for level in (0..level_count).rev() {
            let level_end = progress.read + self.level_len(level);
            self.fold_old_tiles(bounds, level, level_end, &mut progress);
            self.shift_remaining_tiles(level, level_end, &mut progress);
        }

        self.set_tiles_end(progress.offset(progress.written));
        for (level, len) in progress.level_lens.iter().enumerate().take(level_count) {
            self.set_level_len(level, *len);
        }
    }

    /// Moves the tiles that are too old for `level` to coarser levels, or prunes them.
    #[inline]
    fn fold_old_tiles(&mut self, bounds: &LadderBounds, level: usize, level_end: usize, progress: &mut TileCompaction) {
        let shape = self.shape;
        // Tiles have heap entries for collections, such as sketches, and for the individual rows that exact windows
        // need.
        let has_heap = !shape.collection_specs.is_empty() || shape.exact;
        // The heap has one entry per tile. The unused entries of earlier levels are already removed, so the entry of
        // the next tile directly follows those of the written tiles.
        let mut heap_index = progress.written;

        while progress.read < level_end {
            let source = progress.offset(progress.read);
            let start = Timestamp(self.word(source) as i64);
            if start >= bounds.levels[level] {
                break;
            }

            let target = target_tile(shape, bounds, level, start);
            if shape.lifetime && level == 0 {
                let cells_at = source + 1;
                self.merge_into_lifetime(cells_at);
            }
            if progress.has_cache {
                self.memory.heap_mut().move_cached(heap_index, start, target.map(|(_, new_start)| new_start));
            }
            if has_heap {
                self.fold_heap(heap_index, level, target, progress);
            }
            if let Some((new_level, new_start)) = target {
                self.write_folded_tile(new_level, new_start, progress);
            }
            progress.read += 1;
            heap_index += 1;
        }

        // Remove the heap entries of the tiles that were merged or pruned.
        if has_heap && progress.written < heap_index {
            self.memory.heap_mut().remove_tiles(progress.written..heap_index);
        }
    }

    /// Writes the tile at `progress.read` with its new `level` and `start`. If the tile written last has the same level
    /// and start, the two are merged.
    #[inline]
    fn write_folded_tile(&mut self, level: usize, start: Timestamp, progress: &mut TileCompaction) {
        let source = progress.offset(progress.read);
        let destination = progress.offset(progress.written);
        if progress.last_written == Some((level, start)) {
            let form = self.form();
            let last_cells = progress.offset(progress.written - 1) + 1..destination;
            let (before, after) = self.memory.words_mut().split_at_mut(source);
            self.shape.cells.merge(&mut before[last_cells], form, &after[1..progress.tile_words]);
            return;
        }

        let words = self.memory.words_mut();
        words.copy_within(source..source + progress.tile_words, destination);
        words[destination] = start.0 as u64;
        progress.last_written = Some((level, start));
        progress.level_lens[level] += 1;
        progress.written += 1;
    }

    /// Moves the tiles that stay in `level` as one block, so that they directly follow the written tiles.
    #[inline]
    fn shift_remaining_tiles(&mut self, level: usize, level_end: usize, progress: &mut TileCompaction) {
        let count = level_end - progress.read;
        if count == 0 {
            return;
        }
        if progress.written < progress.read {
            let block = progress.offset(progress.read)..progress.offset(level_end);
            self.memory.words_mut().copy_within(block, progress.offset(progress.written));
        }

        progress.read = level_end;
        progress.written += count;
        progress.level_lens[level] += count;
        let last_start = Timestamp(self.word(progress.offset(progress.written - 1)) as i64);
        progress.last_written = Some((level, last_start));
    }

    /// Moves or merges the heap entry at `index`, whose tile leaves `level`. `target` is the tile's new level and
    /// start, or `None` if the tile is pruned.
    fn fold_heap(&mut self, index: usize, level: usize, target: Option<(usize, Timestamp)>, progress: &TileCompaction) {
        let heap = self.memory.heap_mut();
        if self.shape.lifetime && level == 0 {
            heap.merge_into_lifetime(index);
        }
        // This mirrors `write_folded_tile`. Entries that are no longer needed collect after the written ones, where
        // `fold_old_tiles` removes them.
        match target {
            None => {}
            Some(_) if target == progress.last_written => heap.merge_tiles(self.shape, progress.written - 1, index),
            Some(_) => heap.swap_tiles(progress.written, index),
        }
    }

    /// Merges the cells at `cells_at` into the lifetime aggregate. Happens once per tile, when it leaves level 0.
    fn merge_into_lifetime(&mut self, cells_at: usize) {
        let shape = self.shape;
        let form = self.form();
        let words = self.tile_words() - 1;
        // The lifetime cells directly precede the tiles.
        let lifetime = self.tiles_at() - words;
        let (before, after) = self.memory.words_mut().split_at_mut(cells_at);
        shape.cells.merge(&mut before[lifetime..lifetime + words], form, &after[..words]);
    }
}

/// The level and start a tile of level `from` has at these bounds; `None` where it is pruned.
fn target_tile(
    shape: &LadderShape,
    bounds: &LadderBounds,
    from: usize,
    start: Timestamp,
) -> Option<(usize, Timestamp)> {
    let mut level = from;
    let mut start = start;
    while start < bounds.levels[level] {
        level += 1;
        let hop = shape.levels.get(level)?.hop;
        start = match mutations::enabled(Mutation::FoldWrongHop) {
            true => start.floor(Span(hop.0.saturating_mul(2))),
            false => shape.tile_start(level, start),
        };
    }
    Some((level, start))
}
