//! Folds a page to T: old tiles move to the next coarser level and are pruned from the last. Folding never changes the
//! result of a valid read.

use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::{Span, Timestamp};

use super::heap::HeapFold;
use super::page::{EntityPage, PageMemory};
use crate::aggregate::{ValueCollection, merge};
use crate::window::{LadderBounds, LadderShape};

impl<M: PageMemory> EntityPage<'_, M> {
    /// Brings the page to its canonical form at T.
    pub(crate) fn fold(&mut self, bounds: &LadderBounds, leaving: &mut Vec<u64>) {
        if let Some(table) = &self.shape.table {
            return self.fold_versions(table, bounds.raw);
        }
        self.flush_raw_rows(bounds, leaving);
        self.fold_tiles(bounds);
        if !self.shape.lifetime {
            // Without lifetime cells a fully expired page is deleted. A page that escaped deletion must look the same.
            if self.newest_tiled() < bounds.prune() {
                self.set_newest_tiled(Timestamp::MIN);
            }
            self.prune_positions(bounds.prune());
        }
        self.shrink();
    }

    /// Whether any level has a tile that is too old for it.
    fn is_due(&self, bounds: &LadderBounds) -> bool {
        let mut first = 0;
        (0..self.shape.levels.len()).rev().any(|level| {
            let at = first;
            first += self.level_len(level);
            first > at && self.tile(at).0 < bounds.levels[level]
        })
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
        let total = self.tiles_len();
        let levels = shape.levels.len();
        // (level, start) of the tile written last, and how many were written.
        let mut last: Option<(usize, Timestamp)> = None;
        let mut written = 0;
        let mut read = 0;
        let mut lens = [0usize; featuregrid_protocol::limits::LEVELS_MAX];
        let is_gathered = !shape.collection_specs.is_empty() || shape.exact;
        let mut gathered = is_gathered.then(|| self.memory.heap_mut().start_fold());
        for from in (0..levels).rev() {
            for _ in 0..self.level_len(from) {
                let source = at + read * words;
                read += 1;
                let start = Timestamp(self.word(source) as i64);
                let place = target_tile(shape, bounds, from, start);
                let tile = gathered.as_mut().map(HeapFold::take).unwrap_or_default();
                if shape.lifetime && from == 0 && place.is_none_or(|(level, _)| level > 0) {
                    self.merge_into_lifetime(source + 1, tile.collections());
                }
                let Some(place) = place else { continue };
                match &mut gathered {
                    Some(gathered) if last == Some(place) => gathered.merge_into_last(shape, tile),
                    Some(gathered) => gathered.push(tile),
                    None => {}
                }
                if last == Some(place) {
                    let target = at + (written - 1) * words;
                    let (before, after) = self.memory.words_mut().split_at_mut(source);
                    shape.cells.merge(&mut before[target + 1..target + words], form, &after[1..words]);
                    continue;
                }
                let target = at + written * words;
                let all = self.memory.words_mut();
                if target != source {
                    all.copy_within(source..source + words, target);
                }
                all[target] = place.1.0 as u64;
                last = Some(place);
                lens[place.0] += 1;
                written += 1;
            }
        }
        debug_assert_eq!(read, total, "every tile belongs to a level");
        if let Some(gathered) = gathered {
            self.memory.heap_mut().finish_fold(gathered);
        }
        self.set_tiles_end(at + written * words);
        for (level, len) in lens.iter().enumerate().take(levels) {
            self.set_level_len(level, *len);
        }
    }

    /// Merges the cells at `cells_at` and their collections into the lifetime aggregate. Happens once per tile, when it
    /// leaves level 0.
    fn merge_into_lifetime(&mut self, cells_at: usize, collections: &[ValueCollection]) {
        let shape = self.shape;
        let form = self.form();
        let words = self.tile_words() - 1;
        let lifetime = self.tiles_at() - words;
        let (before, after) = self.memory.words_mut().split_at_mut(cells_at);
        shape.cells.merge(&mut before[lifetime..lifetime + words], form, &after[..words]);
        if !collections.is_empty() {
            self.memory.heap_mut().add_to_lifetime(|lifetime| merge(lifetime, collections));
        }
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
