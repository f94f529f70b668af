//! Adds rows to a cell: the statistics of one aggregated input (a column) in one time slice, packed into 64-bit words.
//! A single loop computes the common statistics (counts, sum, min and max), and each rarer statistic has a loop of its
//! own.
//!
//! `ColumnOffsets` has the word offset of each statistic, or `None` if the column does not track it. A cell has a
//! *narrow* form, and a *wide* form with more bits for its counts and sums.
//!
//! Minima and maxima are both updated with an unsigned `max`, and a word of 0 means empty. For a maximum, `bias` maps
//! larger numbers to larger words. For a minimum, `mirror` maps smaller numbers to larger words.

use ethnum::I256;
use featuregrid_protocol::plan::ExponentialDecay;
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;

use super::layout::ColumnOffsets;
use super::{CellForm, CellShape, WEIGHT_WORDS, add_words, bias, keep_later, mirror, row_words, weight_words};
use crate::aggregate::{PositionedNumber, SumOfSquares, decay};

/// One row's input to one column.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CellInput {
    /// Whether the row is counted.
    pub(crate) is_taken: bool,
    /// See [`super::BadRows`].
    pub(crate) is_bad: bool,
    /// The row's number, or 0 if the row has none or is not counted.
    pub(crate) number: i64,
    pub(crate) ts: Timestamp,
    pub(crate) position: Position,
}

/// The common statistics of a batch of rows.
#[derive(Clone, Copy, Debug, Default)]
struct BatchTotals {
    n: u64,
    bad: u64,
    sum: i128,
    /// The minimum in the order-reversing encoding of a cell, so the larger word is the smaller number.
    min: u64,
    max: u64,
}

impl CellShape {
    /// Adds rows to the cell of a column.
    #[inline(always)]
    pub(crate) fn count(
        &self,
        cells: &mut [u64],
        form: CellForm,
        column: usize,
        rows: impl Iterator<Item = CellInput> + Clone,
    ) {
        let place = &self.layout(form).places[column];
        match place.bad {
            // A column without a counter of bad rows has no input value, and so no numbers to add.
            None => place.n.add(cells, rows.clone().map(|row| u64::from(row.is_taken)).sum()),
            Some(bad) => {
                let totals = BatchTotals::of(rows.clone());
                place.n.add(cells, totals.n);
                bad.add(cells, totals.bad);
                totals.add_to(place, cells, form);
            }
        }

        if !place.is_basic {
            add_rare_statistics(place, cells, form, rows.filter(|row| row.is_taken));
        }
    }
}

#[inline(never)]
fn add_rare_statistics(
    place: &ColumnOffsets,
    cells: &mut [u64],
    form: CellForm,
    taken: impl Iterator<Item = CellInput> + Clone,
) {
    if let Some(at) = place.squares {
        let squares = taken.clone().fold(SumOfSquares::default(), |sum, row| sum.plus(SumOfSquares::of(row.number)));
        let [low, high] = halves(squares.low);
        match form {
            CellForm::Narrow => add_words(&mut cells[at..], &[low, high]),
            CellForm::Wide => add_words(&mut cells[at..], &[low, high, squares.high]),
        }
    }

    if place.first.is_some() || place.last.is_some() {
        for row in taken.clone() {
            update_first_and_last_time(place, cells, row.ts);
        }
    }
    if place.first_row.is_some() || place.last_row.is_some() {
        for row in taken.clone() {
            update_first_and_last_row(place, cells, row);
        }
    }

    if let Some(decay) = place.decay {
        for row in taken {
            add_weight(place, cells, decay, row);
        }
    }
}

impl BatchTotals {
    #[inline(always)]
    fn of(rows: impl Iterator<Item = CellInput>) -> Self {
        rows.fold(Self::default(), |totals, row| Self {
            n: totals.n + u64::from(row.is_taken),
            bad: totals.bad + u64::from(row.is_bad),
            // An uncounted row contributes 0 to the sums and the empty value to the extremes.
            sum: totals.sum + i128::from(row.number),
            min: u64::max(totals.min, if row.is_taken { mirror(row.number) } else { 0 }),
            max: u64::max(totals.max, if row.is_taken { bias(row.number) } else { 0 }),
        })
    }

    #[inline]
    fn add_to(self, place: &ColumnOffsets, cells: &mut [u64], form: CellForm) {
        if let Some(at) = place.sum {
            let [low, high] = halves(self.sum as u128);
            match form {
                // Wrapping addition is signed addition in two's complement. The caller ensures that the sum fits.
                CellForm::Narrow => cells[at] = cells[at].wrapping_add(low),
                CellForm::Wide => add_words(&mut cells[at..], &[low, high]),
            }
        }

        for (at, word) in [(place.min, self.min), (place.max, self.max)] {
            if let Some(at) = at {
                cells[at] = cells[at].max(word);
            }
        }
    }
}

/// Splits a number into two words, least significant first.
fn halves(number: u128) -> [u64; 2] {
    [number as u64, (number >> 64) as u64]
}

fn update_first_and_last_time(place: &ColumnOffsets, cells: &mut [u64], ts: Timestamp) {
    for (at, word) in [(place.first, mirror(ts.0)), (place.last, bias(ts.0))] {
        if let Some(at) = at {
            cells[at] = cells[at].max(word);
        }
    }
}

fn update_first_and_last_row(
    place: &ColumnOffsets,
    cells: &mut [u64],
    CellInput { ts, position, number, .. }: CellInput,
) {
    for (at, is_first) in [(place.first_row, true), (place.last_row, false)] {
        if let Some(at) = at {
            // `row_words` inverts the sort key of a first row, so `keep_later` then retains the earlier row.
            keep_later(&mut cells[at..], &row_words(PositionedNumber { ts, position, number }, is_first));
        }
    }
}

/// Adds a row to the sums of the time-decayed operators: of the weights, the weighted numbers and the weighted squares.
#[inline]
fn add_weight(place: &ColumnOffsets, cells: &mut [u64], decay: ExponentialDecay, row: CellInput) {
    let weight = decay::weight(decay, row.ts);
    let number = i128::from(row.number);
    let mut add = |at: usize, term: I256| add_words::<WEIGHT_WORDS>(&mut cells[at..], &weight_words(term));

    if let Some(at) = place.weights {
        add(at, I256::from(weight));
    }
    if let Some(at) = place.weighted {
        add(at, I256::from(number * i128::from(weight)));
    }
    if let Some(at) = place.weighted_squares {
        add(at, I256::from(number.pow(2)) * I256::from(weight));
    }
}
