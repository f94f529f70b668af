//! The individual rows of a tile (the aggregate of one time slice). An exact window needs them when its edge lies
//! inside the tile.
//!
//! Invariant: a tile stores all its rows up to its shape's `exact_rows_max`, and none beyond. So merged tiles store the
//! same rows as a single tile would.

use std::ops::Range;

use featuregrid_protocol::time::Timestamp;

use super::heap::{RowTexts, bytes_of};
use super::raw::{RawRow, RawRows};
use super::tiles::first_at_or_after;
use crate::window::LadderShape;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TileRows {
    /// All rows of the tile.
    Stored(StoredRows),
    /// Too many rows to store.
    TooMany,
}

/// Rows sorted by event time, then by position in the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredRows {
    /// Contiguous raw rows.
    words: Vec<u64>,
    /// One entry per row; empty without text columns.
    texts: Vec<RowTexts>,
    text_bytes: usize,
}

impl Default for TileRows {
    fn default() -> Self {
        Self::Stored(StoredRows::default())
    }
}

impl TileRows {
    pub(super) fn add(&mut self, shape: &LadderShape, row: RawRow<'_>, texts: &[Option<Box<str>>]) {
        match self {
            Self::Stored(stored_rows) if stored_rows.len(shape) < shape.exact_rows_max => {
                stored_rows.add(shape, row, texts)
            }
            _ => *self = Self::TooMany,
        }
    }

    /// Appends the rows of the following tile.
    pub(super) fn join(&mut self, shape: &LadderShape, later: Self) {
        match (&mut *self, later) {
            (Self::Stored(stored_rows), Self::Stored(later))
                if stored_rows.len(shape) + later.len(shape) <= shape.exact_rows_max =>
            {
                stored_rows.words.reserve_exact(later.words.len());
                stored_rows.words.extend_from_slice(&later.words);
                stored_rows.texts.reserve_exact(later.texts.len());
                stored_rows.texts.extend(later.texts);
                stored_rows.text_bytes += later.text_bytes;
            }
            _ => *self = Self::TooMany,
        }
    }

    /// The rows with their texts, oldest first; `None` if there are too many.
    pub(super) fn stored<'a>(
        &'a self,
        shape: &'a LadderShape,
    ) -> Option<impl DoubleEndedIterator<Item = (RawRow<'a>, &'a [Option<Box<str>>])>> {
        let Self::Stored(stored_rows) = self else { return None };
        Some(stored_rows.with_texts(shape, 0..stored_rows.len(shape)))
    }

    /// Heap bytes in use.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Stored(stored_rows) => {
                stored_rows.words.capacity() * size_of::<u64>()
                    + stored_rows.texts.capacity() * size_of::<RowTexts>()
                    + stored_rows.text_bytes
            }
            Self::TooMany => 0,
        }
    }
}

impl StoredRows {
    pub(super) fn len(&self, shape: &LadderShape) -> usize {
        self.words.len() / shape.row_words()
    }

    pub(super) fn ts(&self, shape: &LadderShape, index: usize) -> Timestamp {
        RawRow::new(shape, &self.words[index * shape.row_words()..]).ts()
    }

    /// The first of the rows before the index `end` that is at or after `ts`, or `end`.
    pub(super) fn first_from(&self, shape: &LadderShape, ts: Timestamp, end: usize) -> usize {
        first_at_or_after(ts, 0..end, |index| self.ts(shape, index))
    }

    pub(super) fn slice<'a>(&'a self, shape: &'a LadderShape, range: Range<usize>) -> RawRows<'a> {
        let row_words = shape.row_words();
        RawRows::new(shape, &self.words[range.start * row_words..range.end * row_words], range.len())
    }

    pub(super) fn with_texts<'a>(
        &'a self,
        shape: &'a LadderShape,
        range: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = (RawRow<'a>, &'a [Option<Box<str>>])> {
        let texts = range.clone().map(|at| self.texts.get(at).map_or(&[][..], |texts| texts));
        self.slice(shape, range).iter().zip(texts)
    }

    fn add(&mut self, shape: &LadderShape, row: RawRow<'_>, texts: &[Option<Box<str>>]) {
        let len = self.len(shape);
        let row_words = shape.row_words();
        // Rows mostly arrive in order, so search from the end.
        let is_newer = |other: &&[u64]| RawRow::new(shape, other).order() > row.order();
        let at = len - self.words.rchunks_exact(row_words).take_while(is_newer).count();

        grow(&mut self.words, row_words, shape.exact_rows_max);
        self.words.resize((len + 1) * row_words, 0);
        self.words.copy_within(at * row_words..len * row_words, (at + 1) * row_words);
        self.words[at * row_words..][..row_words].copy_from_slice(row.words());
        if shape.text_columns > 0 {
            let texts = RowTexts::from(texts);
            self.text_bytes += bytes_of(&texts);
            grow(&mut self.texts, 1, shape.exact_rows_max);
            self.texts.insert(at, texts);
        }
    }
}

/// Reserves one more row of `each` items, doubling the capacity up to the row limit.
fn grow<T>(items: &mut Vec<T>, each: usize, rows_max: usize) {
    let len = items.len() / each;
    if items.capacity() < (len + 1) * each {
        items.reserve_exact(len.clamp(1, rows_max - len) * each);
    }
}
