//! Merges two pages of the same entity and layout. A page is an entity's aggregated state: tiles for past time slices,
//! and its newest rows unaggregated (raw). The result is the same as applying the rows of both pages to one.
//!
//! Tiles are grouped in levels from fine to coarse. *Cells* are the fixed-size statistics of each column (aggregated
//! input), and *collections* are the variable-size ones, such as sketches. Cells are *narrow* until they could
//! overflow, and then *wide*.

use featuregrid_protocol::time::Timestamp;

use super::heap::RowTexts;
use super::page::{EntityPage, POSITION_WORDS, PageMemory};
use super::rows::TileRows;
use crate::aggregate::{CellForm, merge};
use crate::window::LadderBounds;

impl<M: PageMemory> EntityPage<'_, M> {
    /// Adds all rows of `other` to this page. Neither page may have been folded (coarsened) beyond `bounds`. `leaving`
    /// is a scratch buffer.
    pub(crate) fn absorb<N: PageMemory>(
        &mut self,
        other: &mut EntityPage<'_, N>,
        bounds: &LadderBounds,
        leaving: &mut Vec<u64>,
    ) {
        // After folding to the same bounds, tiles of the same time have the same level and start.
        self.fold(bounds, leaving);
        other.fold(bounds, leaving);

        // A page's *weight* is an upper bound for its counts and sums. Widen both pages if their combined weight could
        // overflow narrow cells, or if one is wide already, because only cells of the same form can be merged.
        self.add_weight_of(other);
        if !self.fits_narrow() || self.form() != other.form() {
            self.make_wide();
            other.make_wide();
        }

        self.set_newest_tiled(self.newest_tiled().max(other.newest_tiled()));
        // For each partition, a page records the last row applied and the newest event time.
        let positions = other.memory.words()[other.positions_at()..].as_chunks::<POSITION_WORDS>().0;
        for [partition, place, newest] in &positions[..other.positions_len()] {
            self.record_position(*partition as u32, *place, Timestamp(*newest as i64));
        }

        self.absorb_tiles(other);
        // Copy the raw rows with their texts, and then move the excess rows into tiles.
        for index in 0..other.raw_len() {
            let row = other.raw(index);
            let (words, at) = self.insert_raw(row.order());
            words.copy_from_slice(row.words());
            if self.shape.text_columns > 0 {
                self.memory.heap_mut().insert_texts(at, RowTexts::from(other.memory.heap().texts(index)));
            }
        }
        self.flush_raw_rows(bounds, leaving);
    }

    pub(super) fn make_wide(&mut self) {
        if self.form() == CellForm::Narrow {
            self.widen();
        }
    }

    fn absorb_tiles<N: PageMemory>(&mut self, other: &EntityPage<'_, N>) {
        let shape = self.shape;
        let form = self.form();
        let has_collections = !shape.collection_specs.is_empty();
        let other_heap = other.memory.heap();
        if self.memory.heap().has_cache() {
            self.memory.heap_mut().drop_cache();
        }

        // Lifetime windows have one more aggregate, which never expires.
        if shape.lifetime {
            shape.cells.merge(self.lifetime_mut(), form, other.lifetime());
            if has_collections {
                self.memory.heap_mut().add_to_lifetime(|collections| merge(collections, other_heap.lifetime()));
            }
        }

        for level in (0..shape.levels.len()).rev() {
            let level_start = other.level_start(level);
            for other_tile in level_start..level_start + other.level_len(level) {
                let (start, cells) = other.tile(other_tile);
                let own_tile = self.find_or_insert(level, start);
                shape.cells.merge(self.tile_mut(own_tile), form, cells);
                if has_collections {
                    self.memory
                        .heap_mut()
                        .add_to_tile(own_tile, |collections| merge(collections, other_heap.tile(other_tile)));
                }
                // For exact windows, a tile also stores its individual rows, unless there are too many.
                if !shape.exact {
                    continue;
                }
                let heap = self.memory.heap_mut();
                match other_heap.rows(other_tile).stored(shape) {
                    Some(rows) => {
                        for (row, texts) in rows {
                            heap.add_row(own_tile, shape, row, texts);
                        }
                    }
                    None => heap.set_rows(own_tile, TileRows::TooMany),
                }
            }
        }
    }
}
