//! Adds and retracts the rows of a source with `row_key`, in which a record replaces the earlier row with its key. See
//! `docs/internals/protocols.md`, section U, for rule R4 and the failure traces U5 and U7.
//!
//! When a row changes, its old version is *retracted*: subtracted from the tile (time slice) that it was added to.
//! A *page* (the state of one entity) normally buffers its newest rows, but changing rows go into a tile immediately.
//! Replicas flush their buffers at different times, and a retraction would make that difference visible (trace U5).
//!
//! Tiles are grouped in levels from fine (0) to coarse, and *folding* moves them to the level for their age. *Cells*
//! are a tile's statistics, one per column. Column 0 counts all rows. `Mutation` branches are deliberate bugs that only
//! tests enable.

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::time::Timestamp;
use smallvec::SmallVec;

use super::cell;
use super::page::{EntityPage, PageMemory};
use super::raw::{self, IncomingRow, RawRows};
use crate::aggregate::{CellForm, CellShape};
use crate::window::LadderBounds;

type WideCells = SmallVec<u64, 32>;

/// A retraction has found no such row, which is a bug. The aggregates are unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnmatchedRetraction;

impl<M: PageMemory> EntityPage<'_, M> {
    /// Applies an addition or a retraction. `words` is a scratch buffer.
    pub(crate) fn apply_change(
        &mut self,
        bounds: &LadderBounds,
        words: &mut Vec<u64>,
        arrival: IncomingRow<'_>,
    ) -> Result<(), UnmatchedRetraction> {
        let head = arrival.row.head;
        // Always use wide (128-bit) sums. Large numbers may cancel in a narrow sum, which could then overflow after a
        // retraction (trace U7).
        self.make_wide();
        if !enabled(Mutation::U5UnfoldedTile) {
            self.fold_tiles(bounds);
        }
        self.record_position(arrival.partition.0, head.place.word(), head.ts);
        self.set_newest_tiled(self.newest_tiled().max(head.ts));

        // Tiles take their input in the format of the page's buffer, so encode the row as a buffer of one row.
        words.resize(self.shape.row_words(), 0);
        raw::write(self.shape, arrival, words);
        let row = RawRows::new(self.shape, words, 1);
        if !head.place.is_retraction() {
            self.tile_rows(bounds, row, /* texts */ &[]);
            return Ok(());
        }

        // Aggregate the row into empty cells, which then hold exactly what the row has contributed to its tile.
        let mut retracted: WideCells = std::iter::repeat_n(0, self.shape.cells.words(CellForm::Wide)).collect();
        row.add_to(CellForm::Wide, &mut retracted);
        self.retract(bounds, head.ts, &retracted).ok_or(UnmatchedRetraction)
    }

    /// Subtracts the cells of one row. Returns `None`, and changes nothing, if the page cannot contain that row.
    fn retract(&mut self, bounds: &LadderBounds, time: Timestamp, row: &[u64]) -> Option<()> {
        let shape = self.shape;
        // The level and start of the row's tile, or `None` if that tile has expired.
        let place = bounds.place(shape, time);
        // The lifetime aggregate includes only the rows that have left level 0.
        let is_in_lifetime = shape.lifetime && place.is_none_or(|(level, _)| level > 0);
        // The new lifetime cells are stored last, because the subtraction from the tile may still fail.
        let lifetime = if is_in_lifetime { Some(subtract(&shape.cells, self.lifetime(), row)?) } else { None };

        if let Some((level, start)) = place {
            // The level must have a tile that begins exactly at `start`.
            let tiles = self.level_start(level)..self.level_start(level) + self.level_len(level);
            let index = self.tiles().first_from(start, tiles.clone());
            if !tiles.contains(&index) {
                return None;
            }
            let (found_start, cells) = self.tile(index);
            if found_start != start {
                return None;
            }

            let rest = subtract(&shape.cells, cells, row)?;
            if self.memory.heap().has_cache() {
                self.memory.heap_mut().cache.invalidate(start);
            }
            let remaining_rows = shape.cells.n(&rest, CellForm::Wide, 0);
            match remaining_rows {
                0 => self.remove_tile(level, index),
                _ => self.tile_mut(index).copy_from_slice(&rest),
            }
        }

        if let Some(rest) = lifetime {
            self.lifetime_mut().copy_from_slice(&rest);
        }
        Some(())
    }

    /// Removes a tile's words. Tiles of changing rows have no heap data to remove.
    fn remove_tile(&mut self, level: usize, index: usize) {
        let words = self.tile_words();
        let at = self.tiles_at() + index * words;
        let end = self.tiles_end();
        self.memory.words_mut().copy_within(at + words..end, at);
        self.set_tiles_end(end - words);
        self.set_level_len(level, self.level_len(level) - 1);
    }
}

/// Returns `cells` minus `row`, or `None` if no set of rows could produce the result, which would make a snapshot
/// unreadable.
fn subtract(shape: &CellShape, cells: &[u64], row: &[u64]) -> Option<WideCells> {
    let mut rest: WideCells = std::iter::repeat_n(0, cells.len()).collect();
    let mut buffer = Vec::with_capacity(size_of_val(cells));
    for column in 0..shape.columns() {
        let [all, part] = [cells, row].map(|cells| shape.load(cells, CellForm::Wide, column));
        let left = all.without(&part)?;
        shape.store(&mut rest, CellForm::Wide, column, &left);
        // The new row count is in column 0, which the first iteration has stored.
        let rows = shape.n(&rest, CellForm::Wide, 0);
        let spec = shape.cell_spec(column);
        if !spec.fits_rows(&left, rows) || !cell::is_possible(spec, &left, &mut buffer) {
            return None;
        }
    }
    Some(rest)
}
