//! Raw rows: the rows that an entity's state (a page) stores individually, before they are aggregated into time slices.
//!
//! A *measure* is one of a view's aggregated inputs, and a page has a *column* for each measure that it needs. Incoming
//! rows are indexed by measure, and stored rows by column.
//!
//! A stored row is a sequence of 64-bit words: a header, followed by numbers. The header has two masks with one bit per
//! column. `present` means that the row contributes to the column, and `bad` that its value is invalid. With at most 16
//! columns, the header can be *packed*:
//!
//! ```text
//! packed      ts, offset, partition << 32 | bad << 16 | present, numbers...
//! unpacked    ts, offset, partition, present, bad, numbers...
//! ```
//!
//! Each column with a value has one number, which is 0 if the row lacks that value. A column's `input.value` is the
//! index of that number, and `input.text` the index of its text, if any.

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::row::{Position, Row};
use featuregrid_protocol::time::Timestamp;

use super::heap::RowTexts;
use crate::aggregate::{BadRows, CellForm, CellInput, CollectionItem, ValueCollection};
use crate::window::{CollectionSpec, ColumnInput, LadderShape};

const PACKED_HEADER_WORDS: usize = 3;
const UNPACKED_HEADER_WORDS: usize = 5;
/// A row's sort key in the total order of its entity: event time, then position in the source.
pub(crate) type RowOrder = (Timestamp, Position);

#[derive(Clone, Copy, Debug)]
pub(crate) struct RawRow<'a> {
    words: &'a [u64],
    packed: bool,
}

impl<'a> RawRow<'a> {
    #[inline]
    pub(crate) fn new(shape: &LadderShape, words: &'a [u64]) -> Self {
        Self { words, packed: shape.is_packed() }
    }

    pub(crate) fn words(self) -> &'a [u64] {
        self.words
    }

    #[inline]
    pub(crate) fn ts(self) -> Timestamp {
        Timestamp(self.words[0] as i64)
    }

    #[inline]
    pub(crate) fn order(self) -> RowOrder {
        let partition = if self.packed { self.words[2] >> 32 } else { self.words[2] };
        (self.ts(), Position { partition: PartitionId(partition as u32), offset: self.words[1] })
    }

    /// Bit c is set if the row is present in column c.
    #[inline]
    pub(crate) fn present(self) -> u64 {
        if self.packed { self.words[2] & 0xffff } else { self.words[3] }
    }

    /// Bit c is set if the row's number is invalid in column c.
    #[inline]
    pub(crate) fn bad(self) -> u64 {
        if self.packed { self.words[2] >> 16 & 0xffff } else { self.words[4] }
    }

    /// The number at `value`, an index over columns that have one.
    #[inline]
    pub(crate) fn number(self, value: usize) -> i64 {
        let header_words = if self.packed { PACKED_HEADER_WORDS } else { UNPACKED_HEADER_WORDS };
        self.words[header_words + value] as i64
    }

    /// Adds the row, with its `texts`, to the collections of the columns that count it.
    pub(crate) fn gather(self, shape: &LadderShape, texts: &[Option<Box<str>>], collections: &mut [ValueCollection]) {
        let taken = self.present() & !self.bad();
        let (ts, position) = self.order();
        for (CollectionSpec { column, .. }, collection) in shape.collection_specs.iter().zip(collections) {
            let input = shape.inputs[*column];
            if has_bit(taken, *column) {
                let word = input.value.map_or(0, |value| self.number(value));
                let text = input.text.and_then(|text| texts.get(text)?.as_deref());
                collection.add(&CollectionItem { ts, position, word, text });
            }
        }
    }
}

/// Contiguous raw rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawRows<'a> {
    shape: &'a LadderShape,
    words: &'a [u64],
    /// The number of rows, stored because a division would cost more than most loops over the rows.
    len: usize,
}

impl<'a> RawRows<'a> {
    #[inline]
    pub(crate) fn new(shape: &'a LadderShape, words: &'a [u64], len: usize) -> Self {
        debug_assert_eq!(words.len(), len * shape.row_words(), "the words are those of the rows");
        Self { shape, words, len }
    }

    #[inline]
    pub(crate) fn iter(self) -> impl DoubleEndedIterator<Item = RawRow<'a>> + ExactSizeIterator + Clone {
        let stride = self.shape.row_words();
        let packed = self.shape.is_packed();
        (0..self.len).map(move |index| RawRow { words: &self.words[index * stride..][..stride], packed })
    }

    #[inline]
    pub(crate) fn split_at(self, count: usize) -> (Self, Self) {
        let (first, others) = self.words.split_at(count * self.shape.row_words());
        (Self { words: first, len: count, ..self }, Self { words: others, len: self.len - count, ..self })
    }

    /// Adds the rows to the cells of the columns that count them.
    pub(crate) fn add_to(self, form: CellForm, cells: &mut [u64]) {
        // The const parameter removes the layout checks from the inner loops.
        if self.shape.is_packed() { self.add_as::<true>(form, cells) } else { self.add_as::<false>(form, cells) }
    }

    #[inline]
    fn add_as<const PACKED: bool>(self, form: CellForm, cells: &mut [u64]) {
        let stride = self.shape.row_words();
        assert!(stride >= if PACKED { PACKED_HEADER_WORDS } else { UNPACKED_HEADER_WORDS }, "a row has a header");
        for (column, input) in self.shape.inputs.iter().enumerate() {
            let mut left = self.words;
            let skips_bad_rows = self.shape.cells.cell_spec(column).bad != BadRows::Uncertain;
            let inputs = std::iter::from_fn(move || {
                let (words, rest) = left.split_at_checked(stride)?;
                left = rest;
                let row = RawRow { words, packed: PACKED };
                let is_bad = has_bit(row.bad(), column);
                // `&` and the multiplication avoid branches.
                let is_taken = (row.present() >> column & 1 == 1) & !(is_bad & skips_bad_rows);
                let number = input.value.map_or(0, |value| row.number(value)) * i64::from(is_taken);
                let (ts, position) = row.order();
                Some(CellInput { is_taken, is_bad, number, ts, position })
            });
            self.shape.cells.count(cells, form, column, inputs);
        }
    }
}

/// The fixed-size header of a raw row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawHead {
    pub(crate) order: RowOrder,
    /// One bit per column.
    pub(crate) present: u64,
    /// One bit per column.
    pub(crate) bad: u64,
}

impl RawHead {
    /// Writes the header to the first words of a row.
    #[inline]
    pub(crate) fn write(self, shape: &LadderShape, words: &mut [u64]) {
        let (ts, position) = self.order;
        let partition = u64::from(position.partition.0);
        words[0] = ts.0 as u64;
        words[1] = position.offset;
        if shape.is_packed() {
            words[2] = partition << 32 | self.bad << 16 | self.present;
        } else {
            words[2..5].copy_from_slice(&[partition, self.present, self.bad]);
        }
    }
}

/// A row to be applied to a page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IncomingRow<'a> {
    pub(crate) partition: PartitionId,
    pub(crate) row: &'a Row<'a>,
    /// Bit c is set if column c existed when the row was decoded.
    pub(crate) columns: u64,
}

/// Writes a row in the column layout of `shape`.
#[inline]
pub(crate) fn write(shape: &LadderShape, IncomingRow { partition, row, columns }: IncomingRow<'_>, words: &mut [u64]) {
    let head = row.head;
    let present = column_mask(shape, head.present) & columns;
    let bad = column_mask(shape, head.present & head.bad & shape.fallible_measures) & columns;

    // An incoming row contains only its valid numbers, so a number's index is the count of lower bits in this mask.
    // For example, with the mask 0b1101, the measures 0, 2 and 3 have the numbers at the indexes 0, 1 and 2.
    let with_number = head.present & !head.bad & shape.value_measures;
    let numbers_at = shape.row_head_words();
    let mut in_order = row.numbers.iter();
    for input in &shape.inputs {
        let Some(value) = input.value else { continue };
        let number = if !has_bit(with_number, input.measure as usize) {
            None
        } else if shape.is_identity_mapping {
            // The columns are in the order of the measures, so no bits need to be counted.
            in_order.next()
        } else {
            row.numbers.get(ones_below(with_number, input.measure as usize))
        };
        words[numbers_at + value] = number.copied().unwrap_or_default() as u64;
    }
    RawHead { order: order(partition, row), present, bad }.write(shape, words);
}

/// Converts a mask with one bit per measure into one with a bit per column.
#[inline]
fn column_mask(shape: &LadderShape, measure_mask: u64) -> u64 {
    // With the identity mapping, column c is measure c.
    if shape.is_identity_mapping {
        return measure_mask & (u64::MAX >> (64 - shape.inputs.len()));
    }
    let mut mask = 0;
    for (column, input) in shape.inputs.iter().enumerate() {
        mask |= u64::from(has_bit(measure_mask, input.measure as usize)) << column;
    }
    mask
}

#[inline]
fn has_bit(mask: u64, bit: usize) -> bool {
    (mask >> bit) & 1 == 1
}

/// The number of set bits of `mask` that are lower than `bit`.
#[inline]
fn ones_below(mask: u64, bit: usize) -> usize {
    (mask & ((1 << bit) - 1)).count_ones() as usize
}

/// The row's texts, one per text column of `shape`.
pub(crate) fn texts(shape: &LadderShape, IncomingRow { row, columns, .. }: IncomingRow<'_>) -> RowTexts {
    let with_text = row.head.present & !row.head.bad & shape.text_measures;
    let column_text = |(column, input): (usize, &ColumnInput)| {
        let is_taken = has_bit(columns, column) && has_bit(with_text, input.measure as usize);
        let text_index = ones_below(with_text, input.measure as usize);
        is_taken.then(|| Box::<str>::from(row.texts.clone().nth(text_index).unwrap_or_default()))
    };
    let text_columns = shape.inputs.iter().enumerate().filter(|(_, input)| input.text.is_some());
    text_columns.map(column_text).collect()
}

#[inline]
pub(crate) fn order(partition: PartitionId, row: &Row<'_>) -> RowOrder {
    (row.head.ts, Position { partition, offset: row.head.place.word() })
}

/// The bitwise OR of the absolute values of the row's summed numbers: an upper bound for overflow checks.
#[inline]
pub(crate) fn magnitude(shape: &LadderShape, row: &Row<'_>) -> u64 {
    let with_number = row.head.present & !row.head.bad & shape.value_measures;
    let include = |bits: u64, number: &i64| bits | number.unsigned_abs();
    // The fast path: all numbers are summed.
    if with_number & !shape.summed_measures == 0 {
        return row.numbers.iter().fold(0, include);
    }

    // Each number belongs to the next lowest bit of `with_number`.
    let mut remaining = with_number;
    let mut bits = 0;
    for number in row.numbers {
        // Isolate the lowest set bit, and clear it.
        let measure_bit = remaining.isolate_lowest_one();
        remaining ^= measure_bit;
        if measure_bit & shape.summed_measures != 0 {
            bits = include(bits, number);
        }
    }
    bits
}
