//! Converts a page (the state of one entity) to the column layout of new definitions. Retained columns move with their
//! collections and rows, dropped columns are discarded, and new ones start empty.
//!
//! A page has *tiles* (aggregates of time slices) in levels from coarse to fine, which form its *ladder*, and its
//! newest rows individually, as *raw* rows. *Cells* are the fixed-size statistics of each column (aggregated input),
//! and *collections* are the variable-size ones, such as sketches.

use super::heap::RowTexts;
use super::page::{EntityPage, POSITION_WORDS, PageMemory, StandalonePage, initial_words};
use super::raw::{RawHead, RawRow};
use super::rows::TileRows;
use crate::aggregate::{TileCollections, ValueCollection};
use crate::window::{CollectionSpec, ColumnInput, LadderShape};

/// For each new column of a ladder, its old index; `None` for an added column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ColumnRemap(pub(crate) Vec<Option<usize>>);

impl ColumnRemap {
    /// Whether no page needs to change.
    pub(crate) fn is_identity(&self, old: &LadderShape, new: &LadderShape) -> bool {
        old.inputs.len() == new.inputs.len()
            && self.0.iter().enumerate().all(|(column, from)| *from == Some(column))
            && old.cells == new.cells
            && old.collection_specs == new.collection_specs
    }

    /// Converts a mask with one bit per old column into one with a bit per new column.
    fn convert_mask(&self, old_mask: u64) -> u64 {
        let mut new_mask = 0;
        for (column, old_column) in self.0.iter().enumerate() {
            if let Some(old_column) = old_column {
                new_mask |= ((old_mask >> old_column) & 1) << column;
            }
        }
        new_mask
    }
}

/// Returns a standalone copy of `old` in the layout `new`. Both ladders must have the same levels.
pub(crate) fn remap<M: PageMemory>(old: &EntityPage<'_, M>, new: &LadderShape, map: &ColumnRemap) -> StandalonePage {
    let key = old.key();
    let mut memory = StandalonePage { words: vec![0; initial_words(new, &key)], ..StandalonePage::default() };
    let mut page = EntityPage::create(new, &mut memory, &key);
    page.set_newest_tiled(old.newest_tiled());
    // A position is a partition, its last applied row and its newest event time.
    for entry in
        old.memory.words()[old.positions_at()..].as_chunks::<POSITION_WORDS>().0.iter().take(old.positions_len())
    {
        page.record_position(entry[0] as u32, entry[1], featuregrid_protocol::time::Timestamp(entry[2] as i64));
    }
    // Carry over the overflow bounds and the cell width. A new page starts narrow.
    page.copy_weight(old);
    if old.form() != page.form() {
        page.widen();
    }

    copy_aggregates(old, &mut page, map);
    copy_raw_rows(old, &mut page, map);
    memory
}

/// Converts the lifetime aggregates (those without a window), and then the tiles from the oldest to the newest. Both
/// pages must have the same cell width.
fn copy_aggregates<M: PageMemory>(
    old: &EntityPage<'_, M>,
    page: &mut EntityPage<'_, StandalonePage>,
    map: &ColumnRemap,
) {
    let new = page.shape;
    let form = old.form();
    let copy_cells = |cells: &[u64], out: &mut [u64]| {
        for (column, from) in map.0.iter().enumerate() {
            if let Some(from) = from {
                new.cells.store(out, form, column, &old.shape.cells.load(cells, form, *from));
            }
        }
    };
    let old_heap = old.memory.heap();
    let copy_collections = |old_collections: &[ValueCollection]| move_collections(old.shape, new, map, old_collections);

    let has_collections = !new.collection_specs.is_empty();
    if new.lifetime {
        copy_cells(old.lifetime(), page.lifetime_mut());
        if has_collections {
            page.memory.heap_mut().set_lifetime(copy_collections(old_heap.lifetime()));
        }
    }

    // `index` counts the tiles of all levels. The last level has the oldest tiles.
    let mut index = 0;
    for level in (0..new.levels.len()).rev() {
        for _ in 0..old.level_len(level) {
            let (start, cells) = old.tile(index);
            page.insert_tile(level, index, start);
            copy_cells(cells, page.tile_mut(index));
            if has_collections {
                let before = if old.shape.collection_specs.is_empty() { &[] } else { old_heap.tile(index) };
                page.memory.heap_mut().set_tile(index, copy_collections(before));
            }
            // For exact windows, a tile also stores its individual rows.
            if new.exact {
                page.memory.heap_mut().set_rows(index, move_rows(old.shape, new, map, old_heap.rows(index)));
            }
            index += 1;
        }
    }
}

fn copy_raw_rows<M: PageMemory>(old: &EntityPage<'_, M>, page: &mut EntityPage<'_, StandalonePage>, map: &ColumnRemap) {
    let new = page.shape;
    let old_heap = old.memory.heap();
    let mut words = vec![0; new.row_words()];
    for index in 0..old.raw_len() {
        let row = old.raw(index);
        let texts = move_row(old.shape, new, map, row, old_heap.texts(index), &mut words);
        let (inserted_words, new_index) = page.insert_raw(row.order());
        inserted_words.copy_from_slice(&words);
        if new.text_columns > 0 {
            page.memory.heap_mut().insert_texts(new_index, texts);
        }
    }
}

/// Converts the collections of a tile or of the lifetime aggregate. A collection that is new starts empty.
fn move_collections(
    old: &LadderShape,
    new: &LadderShape,
    map: &ColumnRemap,
    old_collections: &[ValueCollection],
) -> TileCollections {
    let mut collections = new.empty_collections();
    for (CollectionSpec { column, collects }, collection) in new.collection_specs.iter().zip(&mut *collections) {
        if let Some(old_column) = map.0[*column]
            && let Some(old_index) = old.collection_index(old_column, *collects)
        {
            collection.clone_from(&old_collections[old_index]);
            // The new definition may allow fewer rows in a list, as with a smaller `last_n`.
            collection.truncate(*collects);
        }
    }
    collections
}

/// Converts the stored rows of a tile. A tile that had too many rows to store them stays without rows.
fn move_rows(old: &LadderShape, new: &LadderShape, map: &ColumnRemap, rows: &TileRows) -> TileRows {
    let Some(stored) = rows.stored(old) else { return TileRows::TooMany };
    let mut moved = TileRows::default();
    let mut words = vec![0; new.row_words()];
    for (row, texts) in stored {
        let texts = move_row(old, new, map, row, texts, &mut words);
        moved.add(new, RawRow::new(new, &words), &texts);
    }
    moved
}

/// Writes a row in the new layout and returns its texts.
fn move_row(
    old: &LadderShape,
    new: &LadderShape,
    map: &ColumnRemap,
    row: RawRow<'_>,
    texts: &[Option<Box<str>>],
    words: &mut [u64],
) -> RowTexts {
    let present = map.convert_mask(row.present());
    let bad = map.convert_mask(row.bad());
    RawHead { order: row.order(), present, bad }.write(new, words);

    // `value` and `text` are a column's indexes among the row's numbers and texts, if it has any.
    for (column, input) in new.inputs.iter().enumerate() {
        let Some(value) = input.value else { continue };
        let old_index = map.0[column].and_then(|old_column| old.inputs[old_column].value);
        let number = old_index.map_or(0, |index| row.number(index));
        words[new.row_head_words() + value] = number as u64;
    }

    let with_texts = new.inputs.iter().enumerate().filter(|(_, input)| input.text.is_some());
    let old_text = |(column, _): (usize, &ColumnInput)| {
        let old_column = map.0[column]?;
        let old_index = old.inputs[old_column].text?;
        texts.get(old_index).cloned().flatten()
    };
    with_texts.map(old_text).collect()
}
