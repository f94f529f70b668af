//! Packs the fixed-size statistics of a tile (the aggregate of one time slice) into 64-bit words.
//!
//! A *column* is one aggregated input, and a *cell* holds the statistics of one column in one tile. The narrow form
//! saves memory, and the wide form is for counts and sums that could overflow it. `layout` assigns the words, `count`
//! adds rows, `merge` combines tiles and `basic` reads a single statistic.
//!
//! Words with the same merge operation are adjacent, so a merge is a few simple loops over two tiles:
//!
//! ```text
//! section    narrow form                wide form                     merged by
//! counts     n, bad: half a word each   n, bad: a word each           addition
//! sums       sum: one word              -                             addition
//! pairs      sum of squares: two words  sum: two words                addition with carry
//! triples    -                          sum of squares: three words   addition with carry
//!
//! section    both forms                                               merged by
//! weights    the three decay-weighted sums: four words each           addition with carry
//! extremes   max, min, last time, first time: a word each             taking the larger word
//! rows       last row, first row: four words each                     taking the larger sort key
//! ```
//!
//! `n` counts the valid rows and `bad` the invalid ones. Rows sort in the *total order*: by event time, partition and
//! offset. The minimum, the first time and the first row are encoded in reverse order (see `mirror`), so a merge always
//! takes the larger encoding.
//!
//! A column's `place` tells at which word of a tile each of its statistics begins. A statistic that the column does not
//! track has `None`.
//!
//! An empty cell is all zeros. The form never affects feature values or snapshots.

mod basic;
mod count;
mod layout;
mod merge;

use ethnum::{I256, U256};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::AccumulatorSet;
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;

pub(crate) use self::basic::BasicSlots;
pub(crate) use self::count::CellInput;
use self::layout::CellLayout;
use super::{BasicStatistics, MeasureAccumulator, PositionedNumber, SumOfSquares};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CellForm {
    /// Counts of 32 bits, sums of 64, squares of 128.
    Narrow,
    /// Counts of 64 bits, sums of 128, squares of 192.
    Wide,
}

/// What a cell's count `bad` means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadRows {
    /// The measure only counts events, and the cell has no such count.
    Impossible,
    /// The rows whose input value is invalid. They are not included in `n`.
    Invalid,
    /// The rows that may fail a filter, because it cannot be evaluated or Debezium has left out one of its inputs. The
    /// measure has no value, and `n` includes these rows, so that column 0 still counts all rows of a page.
    Uncertain,
    /// Like `Uncertain`, but `n` does not include the rows. A feature of events with a filter of its own has this.
    Undecided,
}

/// The statistics that a column tracks for its measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CellSpec {
    pub(crate) bad: BadRows,
    pub(crate) keeps: AccumulatorSet,
}

impl CellSpec {
    /// The number of rows of `cell` that are not bad.
    pub(crate) fn valid_rows(self, cell: &MeasureAccumulator) -> u64 {
        if self.bad == BadRows::Uncertain { cell.n.saturating_sub(cell.bad) } else { cell.n }
    }

    /// Whether a tile with this many rows can have the counts of `cell`.
    pub(crate) fn fits_rows(self, cell: &MeasureAccumulator, rows: u64) -> bool {
        match self.bad {
            BadRows::Impossible | BadRows::Invalid | BadRows::Undecided => {
                cell.n.checked_add(cell.bad).is_some_and(|all| all <= rows)
            }
            BadRows::Uncertain => cell.bad <= cell.n && cell.n <= rows,
        }
    }
}

/// The layout of all columns within a tile, in both forms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CellShape {
    cell_spec: Vec<CellSpec>,
    narrow: CellLayout,
    wide: CellLayout,
}

impl CellShape {
    pub(crate) fn new(specs: Vec<CellSpec>) -> Self {
        let narrow = CellLayout::new(&specs, CellForm::Narrow);
        let wide = CellLayout::new(&specs, CellForm::Wide);
        Self { cell_spec: specs, narrow, wide }
    }

    pub(crate) fn columns(&self) -> usize {
        self.cell_spec.len()
    }

    pub(crate) fn cell_spec(&self, column: usize) -> CellSpec {
        self.cell_spec[column]
    }

    /// The size of one tile's cells, in words.
    #[inline]
    pub(crate) fn words(&self, form: CellForm) -> usize {
        self.layout(form).words()
    }

    #[inline]
    fn layout(&self, form: CellForm) -> &CellLayout {
        match form {
            CellForm::Narrow => &self.narrow,
            CellForm::Wide => &self.wide,
        }
    }

    /// The row count of a column.
    #[inline]
    pub(crate) fn n(&self, cells: &[u64], form: CellForm, column: usize) -> u64 {
        self.layout(form).places[column].n.read(cells)
    }

    #[inline]
    fn load_basic(&self, cells: &[u64], form: CellForm, column: usize) -> BasicStatistics {
        let place = &self.layout(form).places[column];
        let sum = |at: usize| match form {
            CellForm::Narrow => i128::from(cells[at] as i64),
            CellForm::Wide => (u128::from(cells[at + 1]) << 64 | u128::from(cells[at])) as i128,
        };
        BasicStatistics {
            n: place.n.read(cells),
            bad: place.bad.map_or(0, |bad| bad.read(cells)),
            sum: place.sum.map_or(0, sum),
            min: unmirror(place.min.map_or(0, |at| cells[at])),
            max: unbias(place.max.map_or(0, |at| cells[at])),
        }
    }

    /// Returns a function that loads only the times of a column's first and last row.
    #[inline]
    pub(crate) fn times(&self, form: CellForm, column: usize) -> impl Fn(&[u64]) -> (Timestamp, Timestamp) + use<> {
        let place = &self.layout(form).places[column];
        let first_at = place.first;
        let last_at = place.last;
        move |cells| {
            let word = |at: Option<usize>| at.map_or(0, |at| cells[at]);
            (Timestamp(unmirror(word(first_at))), Timestamp(unbias(word(last_at))))
        }
    }

    /// Unpacks all statistics of a column.
    pub(crate) fn load(&self, cells: &[u64], form: CellForm, column: usize) -> MeasureAccumulator {
        let place = &self.layout(form).places[column];
        let BasicStatistics { n, bad, sum, min, max } = self.load_basic(cells, form, column);
        let mut accumulator = MeasureAccumulator { n, bad, sum, min, max, ..MeasureAccumulator::default() };
        if n == 0 {
            return accumulator;
        }

        let pair = |at: usize| u128::from(cells[at + 1]) << 64 | u128::from(cells[at]);
        if let Some(at) = place.squares {
            accumulator.squares =
                SumOfSquares { high: if form == CellForm::Narrow { 0 } else { cells[at + 2] }, low: pair(at) };
        }
        if let Some(at) = place.first {
            accumulator.first = Timestamp(unmirror(cells[at]));
        }
        if let Some(at) = place.last {
            accumulator.last = Timestamp(unbias(cells[at]));
        }
        accumulator.first_row = place.first_row.map(|at| decode_row(&cells[at..], /* is_first */ true));
        accumulator.last_row = place.last_row.map(|at| decode_row(&cells[at..], /* is_first */ false));

        let weighted_sum = |at: usize| I256::from_words(pair(at + 2) as i128, pair(at) as i128);
        accumulator.weights = place.weights.map_or(I256::ZERO, weighted_sum);
        accumulator.weighted = place.weighted.map_or(I256::ZERO, weighted_sum);
        accumulator.weighted_squares = place.weighted_squares.map_or(U256::ZERO, |at| weighted_sum(at).as_u256());
        accumulator
    }

    /// Writes the fields of `value` that the column tracks. In narrow form the caller guarantees that counts and sums
    /// fit.
    pub(crate) fn store(&self, cells: &mut [u64], form: CellForm, column: usize, value: &MeasureAccumulator) {
        let place = &self.layout(form).places[column];
        place.n.write(cells, value.n);
        if let Some(bad) = place.bad {
            bad.write(cells, value.bad);
        }

        let is_empty = value.n == 0;
        if let Some(at) = place.sum {
            cells[at] = value.sum as u64;
            match form {
                CellForm::Narrow => debug_assert!(i64::try_from(value.sum).is_ok(), "narrow sums fit"),
                CellForm::Wide => cells[at + 1] = (value.sum >> 64) as u64,
            }
        }
        if let Some(at) = place.squares {
            cells[at] = value.squares.low as u64;
            cells[at + 1] = (value.squares.low >> 64) as u64;
            match form {
                CellForm::Narrow => debug_assert!(value.squares.high == 0, "narrow squares fit"),
                CellForm::Wide => cells[at + 2] = value.squares.high,
            }
        }

        let mut store_extreme = |at: Option<usize>, word: u64| {
            if let Some(at) = at {
                cells[at] = if is_empty { 0 } else { word };
            }
        };
        store_extreme(place.min, mirror(value.min));
        store_extreme(place.max, bias(value.max));
        store_extreme(place.first, mirror(value.first.0));
        store_extreme(place.last, bias(value.last.0));

        let mut store_row = |at: Option<usize>, row: Option<PositionedNumber>, is_first: bool| {
            if let Some(at) = at {
                let words = row.map_or([0; ROW_WORDS], |row| row_words(row, is_first));
                cells[at..at + ROW_WORDS].copy_from_slice(&words);
            }
        };
        store_row(place.first_row, value.first_row, /* is_first */ true);
        store_row(place.last_row, value.last_row, /* is_first */ false);

        let squares = value.weighted_squares.as_i256();
        for (at, sum) in
            [(place.weights, value.weights), (place.weighted, value.weighted), (place.weighted_squares, squares)]
        {
            if let Some(at) = at {
                cells[at..at + WEIGHT_WORDS].copy_from_slice(&weight_words(sum));
            }
        }
    }

    /// Merges the cells of a tile into others of the same form.
    #[inline]
    pub(crate) fn merge(&self, cells: &mut [u64], form: CellForm, other: &[u64]) {
        let words_per_tile = self.words(form);
        self.layout(form).merge(cells, words_per_tile, other);
    }

    /// Merges all `tiles` into `cells`. Each tile is a header word followed by its cells.
    pub(crate) fn merge_tiles(&self, cells: &mut [u64], form: CellForm, tiles: &[u64]) {
        let words_per_tile = 1 + self.words(form);
        self.layout(form).merge(cells, words_per_tile, tiles);
    }
}

/// A column's bytes per tile in narrow form.
#[must_use]
pub fn narrow_bytes(has_value: bool, keeps: AccumulatorSet) -> usize {
    // A count takes half a word, so measure two equal columns, which fill whole words, and halve the result.
    let bad = if has_value { BadRows::Invalid } else { BadRows::Impossible };
    let two = CellShape::new(vec![CellSpec { bad, keeps }; 2]);
    two.words(CellForm::Narrow) * size_of::<u64>() / 2
}

/// Size of a stored row: time, partition, offset, number.
const ROW_WORDS: usize = 4;

/// Words of a sum of weights, of weighted numbers or of weighted squares: a weight has 25 bits, a square 127, and there
/// are at most 2^64 rows.
const WEIGHT_WORDS: usize = 4;

/// Splits a weighted sum into words, least significant first.
#[inline]
fn weight_words(sum: I256) -> [u64; WEIGHT_WORDS] {
    let (high, low) = sum.into_words();
    [low as u64, (low >> 64) as u64, high as u64, (high >> 64) as u64]
}

/// Encodes a row so that the words sort in the total order, or in reverse if `is_first`. An empty cell sorts first.
#[inline]
fn row_words(PositionedNumber { ts, position, number }: PositionedNumber, is_first: bool) -> [u64; ROW_WORDS] {
    // The partition is stored plus one, so that a last row is never all zeros like an empty cell.
    let sort_key = [bias(ts.0), u64::from(position.partition.0) + 1, position.offset];
    let [time, partition, offset] = if is_first { sort_key.map(|word| !word) } else { sort_key };
    [time, partition, offset, number as u64]
}

/// Inverse of `row_words`.
fn decode_row(words: &[u64], is_first: bool) -> PositionedNumber {
    let [time, partition, offset] = [words[0], words[1], words[2]].map(|word| if is_first { !word } else { word });
    let position = Position { partition: PartitionId(partition.wrapping_sub(1) as u32), offset };
    PositionedNumber { ts: Timestamp(unbias(time)), position, number: words[3] as i64 }
}

/// Replaces `row` if `other` sorts after it.
#[inline]
fn keep_later(row: &mut [u64], other: &[u64; ROW_WORDS]) {
    // The last word is the row's number, which is not part of the sort key.
    if other[..ROW_WORDS - 1] > row[..ROW_WORDS - 1] {
        row[..ROW_WORDS].copy_from_slice(other);
    }
}

/// Adds a number of `N` words, least significant first.
#[inline]
fn add_words<const N: usize>(words: &mut [u64], other: &[u64; N]) {
    let mut carry = false;
    for (word, other) in words.iter_mut().zip(other) {
        let (sum, over) = word.overflowing_add(*other);
        let (sum, over_by_carry) = sum.overflowing_add(u64::from(carry));
        (*word, carry) = (sum, over | over_by_carry);
    }
}

const SIGN: u64 = 1 << 63;

/// Order-preserving encoding. The minimum maps to 0, the content of an empty cell.
#[inline]
fn bias(number: i64) -> u64 {
    number as u64 ^ SIGN
}

#[inline]
fn unbias(word: u64) -> i64 {
    (word ^ SIGN) as i64
}

/// Order-reversing encoding: the smallest number maps to the largest word.
#[inline]
fn mirror(number: i64) -> u64 {
    !bias(number)
}

#[inline]
fn unmirror(word: u64) -> i64 {
    unbias(!word)
}

#[cfg(test)]
mod tests;
