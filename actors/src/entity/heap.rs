//! The variable-size data of a page, stored outside its words: collections, the rows of tiles and the texts of raw
//! rows.

use super::raw::RawRow;
use super::rows::TileRows;
use crate::aggregate::{TileCollections, ValueCollection, merge};
use crate::window::LadderShape;

/// The texts of one raw row, one per text column.
pub(crate) type RowTexts = Box<[Option<Box<str>>]>;

/// The heap data of one page. Empty if its ladder needs none.
#[derive(Debug, Default)]
pub(crate) struct PageHeap {
    /// Empty unless the ladder has a lifetime aggregate.
    lifetime: TileCollections,
    /// One entry per tile, oldest first.
    tiles: Vec<TileCollections>,
    /// One entry per tile; empty if the ladder keeps no rows.
    rows: Vec<TileRows>,
    /// One entry per raw row, oldest first; empty without text columns.
    texts: Vec<RowTexts>,
    bytes: usize,
}

/// Applies `add` and updates the byte count.
fn change(collections: &mut TileCollections, bytes: &mut usize, add: impl FnOnce(&mut [ValueCollection])) {
    *bytes -= collections.bytes();
    add(collections);
    *bytes += collections.bytes();
}

impl PageHeap {
    pub(crate) const EMPTY: &Self =
        &Self { lifetime: TileCollections::NONE, tiles: Vec::new(), rows: Vec::new(), texts: Vec::new(), bytes: 0 };

    /// Heap bytes in use.
    pub(crate) fn bytes(&self) -> usize {
        let lists = (self.tiles.capacity() + self.texts.capacity()) * size_of::<TileCollections>();
        self.bytes + lists + self.rows.capacity() * size_of::<TileRows>()
    }

    pub(super) fn lifetime(&self) -> &[ValueCollection] {
        &self.lifetime
    }

    pub(super) fn add_to_lifetime(&mut self, add: impl FnOnce(&mut [ValueCollection])) {
        change(&mut self.lifetime, &mut self.bytes, add);
    }

    pub(super) fn set_lifetime(&mut self, collections: TileCollections) {
        self.bytes = self.bytes + collections.bytes() - self.lifetime.bytes();
        self.lifetime = collections;
    }

    pub(super) fn tile(&self, index: usize) -> &[ValueCollection] {
        &self.tiles[index]
    }

    pub(super) fn set_tile(&mut self, index: usize, collections: TileCollections) {
        self.bytes = self.bytes + collections.bytes() - self.tiles[index].bytes();
        self.tiles[index] = collections;
    }

    pub(super) fn add_to_tile(&mut self, index: usize, add: impl FnOnce(&mut [ValueCollection])) {
        change(&mut self.tiles[index], &mut self.bytes, add);
    }

    pub(super) fn insert_tile(&mut self, index: usize, collections: TileCollections) {
        self.bytes += collections.bytes();
        self.tiles.insert(index, collections);
    }

    pub(super) fn rows(&self, index: usize) -> &TileRows {
        &self.rows[index]
    }

    pub(super) fn set_rows(&mut self, index: usize, rows: TileRows) {
        self.bytes = self.bytes + rows.bytes() - self.rows[index].bytes();
        self.rows[index] = rows;
    }

    pub(super) fn add_row(&mut self, index: usize, shape: &LadderShape, row: RawRow<'_>, texts: &[Option<Box<str>>]) {
        let rows = &mut self.rows[index];
        let before = rows.bytes();
        rows.add(shape, row, texts);
        self.bytes = self.bytes + rows.bytes() - before;
    }

    /// Inserts an empty row list for a new tile at `index`.
    pub(super) fn insert_rows(&mut self, index: usize) {
        self.rows.insert(index, TileRows::default());
    }

    /// Texts of raw row `index`; empty without text columns.
    pub(super) fn texts(&self, index: usize) -> &[Option<Box<str>>] {
        self.texts.get(index).map_or(&[], |texts| texts)
    }

    pub(super) fn insert_texts(&mut self, index: usize, texts: RowTexts) {
        self.bytes += bytes_of(&texts);
        self.texts.insert(index, texts);
    }

    /// Removes and returns the texts of the `count` oldest raw rows.
    pub(super) fn take_texts(&mut self, count: usize) -> Vec<RowTexts> {
        let leaving: Vec<RowTexts> = self.texts.drain(..count.min(self.texts.len())).collect();
        self.bytes -= leaving.iter().map(bytes_of).sum::<usize>();
        leaving
    }

    /// Moves the tiles' data out, to be folded oldest first.
    pub(super) fn start_fold(&mut self) -> HeapFold {
        let collections = std::mem::take(&mut self.tiles).into_iter();
        let rows = std::mem::take(&mut self.rows).into_iter();
        HeapFold { left: (collections, rows), collections: Vec::new(), rows: Vec::new() }
    }

    /// Stores the folded tiles and recounts the bytes.
    pub(super) fn finish_fold(&mut self, fold: HeapFold) {
        (self.tiles, self.rows) = (fold.collections, fold.rows);
        let texts: usize = self.texts.iter().map(bytes_of).sum();
        let tiles: usize = self.tiles.iter().map(TileCollections::bytes).sum();
        let rows: usize = self.rows.iter().map(TileRows::bytes).sum();
        self.bytes = self.lifetime.bytes() + tiles + rows + texts;
    }
}

/// Heap bytes of the texts of a row.
pub(super) fn bytes_of(texts: &RowTexts) -> usize {
    size_of_val(&**texts) + texts.iter().flatten().map(|text| text.len()).sum::<usize>()
}

/// The heap data of tiles during a fold.
#[derive(Debug)]
pub(super) struct HeapFold {
    left: (std::vec::IntoIter<TileCollections>, std::vec::IntoIter<TileRows>),
    collections: Vec<TileCollections>,
    rows: Vec<TileRows>,
}

/// The heap data of one tile.
#[derive(Debug, Default)]
pub(super) struct TileHeap {
    collections: Option<TileCollections>,
    rows: Option<TileRows>,
}

impl TileHeap {
    pub(super) fn collections(&self) -> &[ValueCollection] {
        self.collections.as_deref().unwrap_or_default()
    }
}

impl HeapFold {
    /// The next tile.
    pub(super) fn take(&mut self) -> TileHeap {
        TileHeap { collections: self.left.0.next(), rows: self.left.1.next() }
    }

    /// Appends `tile` as a separate tile.
    pub(super) fn push(&mut self, tile: TileHeap) {
        self.collections.extend(tile.collections);
        self.rows.extend(tile.rows);
    }

    /// Merges `tile` into the last appended one.
    pub(super) fn merge_into_last(&mut self, shape: &LadderShape, tile: TileHeap) {
        if let (Some(last), Some(later)) = (self.collections.last_mut(), tile.collections) {
            merge(last, &later);
        }
        if let (Some(last), Some(later)) = (self.rows.last_mut(), tile.rows) {
            last.join(shape, later);
        }
    }
}
