//! The variable-size data of a page (the state of one entity): collections such as sketches, the individual rows of
//! tiles, and the texts of raw rows. The entries parallel the tiles and raw rows in the page's flat words.
//!
//! A *tile* is the aggregate of one time slice, and *raw* rows are the newest rows, which are not in a tile yet. The
//! *ladder* is the page's configuration of tiles and statistics.

use std::ops::Range;

use featuregrid_protocol::time::Timestamp;

use super::merge_cache::MergeCache;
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
    /// One entry per tile, oldest first; empty if the ladder has no collections.
    tiles: Vec<TileCollections>,
    /// One entry per tile; empty if the ladder keeps no rows.
    rows: Vec<TileRows>,
    /// One entry per raw row, oldest first; empty without text columns.
    texts: Vec<RowTexts>,
    /// The bytes that the entries above own, without the vectors themselves.
    bytes: usize,
    /// Merges of consecutive tiles, which speed up reads.
    pub(super) cache: MergeCache,
}

/// A copy has no cache. Its vectors may have less spare capacity, so `bytes` can overstate its size.
impl Clone for PageHeap {
    fn clone(&self) -> Self {
        Self {
            lifetime: self.lifetime.clone(),
            tiles: self.tiles.clone(),
            rows: self.rows.clone(),
            texts: self.texts.clone(),
            bytes: self.bytes,
            cache: MergeCache::EMPTY,
        }
    }
}

/// Applies `add` and updates the byte count.
fn change(collections: &mut TileCollections, bytes: &mut usize, add: impl FnOnce(&mut [ValueCollection])) {
    *bytes -= collections.bytes();
    add(collections);
    *bytes += collections.bytes();
}

impl PageHeap {
    pub(crate) const EMPTY: &Self = &Self {
        lifetime: TileCollections::NONE,
        tiles: Vec::new(),
        rows: Vec::new(),
        texts: Vec::new(),
        bytes: 0,
        cache: MergeCache::EMPTY,
    };

    /// Heap bytes in use.
    pub(crate) fn bytes(&self) -> usize {
        // An entry of `texts` is charged like one of `tiles`, which is slightly larger.
        let lists = (self.tiles.capacity() + self.texts.capacity()) * size_of::<TileCollections>();
        self.bytes + lists + self.rows.capacity() * size_of::<TileRows>() + self.cache.bytes()
    }

    #[inline]
    pub(super) fn has_cache(&self) -> bool {
        self.cache.bytes() > 0
    }

    /// Tells the cache that the tile at `index` moves into a coarser tile that starts at `to`, or expires (`None`).
    pub(super) fn move_cached(&mut self, index: usize, from: Timestamp, to: Option<Timestamp>) {
        self.cache.follow(from, to, self.tiles.get(index).map_or(&[], |tile| tile));
    }

    /// Drops the merge cache, and returns the number of bytes freed.
    pub(crate) fn drop_cache(&mut self) -> usize {
        std::mem::take(&mut self.cache).bytes()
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

    pub(super) fn tiles(&self) -> &[TileCollections] {
        &self.tiles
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

    /// Exchanges the data of two tiles.
    pub(super) fn swap_tiles(&mut self, one: usize, other: usize) {
        if !self.tiles.is_empty() {
            self.tiles.swap(one, other);
        }
        if !self.rows.is_empty() {
            self.rows.swap(one, other);
        }
    }

    /// Adds the data of the tile `later` to the tile `into`. The caller must remove `later` afterwards.
    pub(super) fn merge_tiles(&mut self, shape: &LadderShape, into: usize, later: usize) {
        // A lookup fails only if the ladder does not use that vector.
        if let Ok([target, source]) = self.tiles.get_disjoint_mut([into, later]) {
            change(target, &mut self.bytes, |collections| merge(collections, source));
        }
        if let Ok([target, source]) = self.rows.get_disjoint_mut([into, later]) {
            self.bytes -= target.bytes() + source.bytes();
            target.join(shape, std::mem::take(source));
            self.bytes += target.bytes();
        }
    }

    /// Adds the collections of a tile to those of the lifetime aggregate.
    pub(super) fn merge_into_lifetime(&mut self, index: usize) {
        if let Some(tile) = self.tiles.get(index) {
            change(&mut self.lifetime, &mut self.bytes, |lifetime| merge(lifetime, tile));
        }
    }

    pub(super) fn remove_tiles(&mut self, range: Range<usize>) {
        let collection_bytes = remove(&mut self.tiles, range.clone(), TileCollections::bytes);
        let row_bytes = remove(&mut self.rows, range, TileRows::bytes);
        self.bytes -= collection_bytes + row_bytes;
    }
}

/// Removes the entries of some tiles, if the ladder has such entries. Returns their bytes.
fn remove<T>(entries: &mut Vec<T>, range: Range<usize>, bytes: impl Fn(&T) -> usize) -> usize {
    if entries.is_empty() {
        return 0;
    }
    let removed = entries.drain(range).map(|entry| bytes(&entry)).sum();
    entries.shrink_to(2 * entries.len());
    removed
}

/// Heap bytes of the texts of a row.
pub(super) fn bytes_of(texts: &RowTexts) -> usize {
    size_of_val(&**texts) + texts.iter().flatten().map(|text| text.len()).sum::<usize>()
}
