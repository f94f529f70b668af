//! Folds a page (the state of one entity) to the maximum event time T.
//!
//! A page stores tiles, which are aggregates of time slices, in levels from fine (level 0) to coarse. Folding moves old
//! tiles to a coarser level, and prunes them from the last one. Folding never changes the result of a valid read.
//!
//! A tile is one word for its start time, followed by its statistics (cells). Variable-size data is in the page's
//! *heap*. Tiles are stored oldest first, so the coarsest level comes first. `bounds.levels[i]` is the oldest start
//! that level `i` retains. `Mutation` branches are deliberate bugs that only tests enable.

use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::{Span, Timestamp};

use super::page::{EntityPage, PageMemory};
use crate::window::{LadderBounds, LadderShape};

impl<M: PageMemory> EntityPage<'_, M> {
    /// Brings the page to its canonical form at T. `leaving` is a scratch buffer.
    pub(crate) fn fold(&mut self, bounds: &LadderBounds, leaving: &mut Vec<u64>) {
        // The page of a table stores row versions instead of tiles.
        if let Some(table) = &self.shape.table {
            return self.fold_versions(table, bounds.raw);
        }

        self.flush_raw_rows(bounds, leaving);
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
        // A dated table has a timestamp field. `slack` is how far behind T a read may be evaluated.
        match table.ttl {
            Some(ttl) if table.is_dated => last.time + ttl + self.shape.slack + Span::TICK,
            // The row was deleted.
            _ if !table.is_dated && last.words.is_empty() => last.time + self.shape.slack,
            _ => Timestamp::MAX,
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

        let shape: &LadderShape = self.shape;
        let form = self.form();
        let words = self.tile_words();
        let at = self.tiles_at();
        let has_heap = !shape.collection_specs.is_empty() || shape.exact;
        let has_cache = self.memory.heap().has_cache();

        // The tiles are compacted in place, from index `read` to index `written`. `last` is the level and start of the
        // tile written last.
        let mut last: Option<(usize, Timestamp)> = None;
        let mut written = 0;
        let mut read = 0;
        let mut lens = [0usize; featuregrid_protocol::limits::LEVELS_MAX];
        for from in (0..shape.levels.len()).rev() {
            let end = read + self.level_len(from);
            // The heap index of the tile at `read`. Entries of merged or pruned tiles collect in `written..heap_at`,
            // and are removed after each level.
            let mut heap_at = written;
            while read < end {
                let source = at + read * words;
                let start = Timestamp(self.word(source) as i64);
                if start >= bounds.levels[from] {
                    break;
                }

                let place = target_tile(shape, bounds, from, start);
                if shape.lifetime && from == 0 {
                    self.merge_into_lifetime(source + 1);
                }
                if has_cache {
                    self.memory.heap_mut().move_cached(heap_at, start, place.map(|(_, new_start)| new_start));
                }
                if has_heap {
                    self.fold_heap(heap_at, from, place.map(|_| (written, last == place)));
                }
                read += 1;
                heap_at += 1;

                let Some(place) = place else { continue };
                let target = at + written * words;
                if last == Some(place) {
                    // The tile belongs to the same coarser tile as its predecessor.
                    let (before, after) = self.memory.words_mut().split_at_mut(source);
                    shape.cells.merge(&mut before[target - words + 1..target], form, &after[1..words]);
                    continue;
                }
                let all = self.memory.words_mut();
                all.copy_within(source..source + words, target);
                let (new_level, new_start) = place;
                all[target] = new_start.0 as u64;
                last = Some(place);
                lens[new_level] += 1;
                written += 1;
            }
            if has_heap && written < heap_at {
                self.memory.heap_mut().remove_tiles(written..heap_at);
            }

            // The remaining tiles stay in their level, and move as one block.
            if written < read {
                self.memory.words_mut().copy_within(at + read * words..at + end * words, at + written * words);
            }
            if read < end {
                lens[from] += end - read;
                written += end - read;
                last = Some((from, Timestamp(self.word(at + (written - 1) * words) as i64)));
            }
            read = end;
        }

        self.set_tiles_end(at + written * words);
        for (level, len) in lens.iter().enumerate().take(shape.levels.len()) {
            self.set_level_len(level, *len);
        }
    }

    /// Moves or merges the heap data at `index` along with a tile that leaves its level. `target` is `None` for a
    /// pruned tile. Otherwise it holds the number of tiles written so far, and whether this tile merges into the last
    /// of them.
    fn fold_heap(&mut self, index: usize, level: usize, target: Option<(usize, bool)>) {
        let heap = self.memory.heap_mut();
        if self.shape.lifetime && level == 0 {
            heap.merge_into_lifetime(index);
        }
        let Some((written, joins_last)) = target else { return };
        if joins_last { heap.merge_tiles(self.shape, written - 1, index) } else { heap.swap_tiles(written, index) }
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
