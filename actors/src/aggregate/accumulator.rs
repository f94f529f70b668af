//! The aggregate of one measure over a set of rows, unpacked into full-width integers.
//!
//! A *measure* is a filter and an optional input value, and a *column* is the set of statistics that is tracked for a
//! measure. Decimals are *unscaled*: 1.50 at scale 2 is 150.

use ethnum::{I256, U256};
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;

use super::squares::SumOfSquares;

/// A column's aggregate of a multiset of rows. Fields that the column does not track keep their default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MeasureAccumulator {
    /// The number of rows with a valid number, or of all rows if the measure has no input value.
    pub n: u64,
    /// The number of rows whose number is outside the measure's numeric domain.
    pub bad: u64,
    /// Exact sum of the unscaled numbers.
    pub sum: i128,
    /// Exact sum of the squares of the unscaled numbers.
    pub squares: SumOfSquares,
    /// The smallest number, or [`i64::MAX`] while `n` is 0.
    pub min: i64,
    /// The largest number, or [`i64::MIN`] while `n` is 0.
    pub max: i64,
    /// Time of the first row counted in `n`; [`Timestamp::MAX`] while `n` is 0.
    pub first: Timestamp,
    /// Time of the last row counted in `n`; [`Timestamp::MIN`] while `n` is 0.
    pub last: Timestamp,
    /// The first row by event time, then by position in the source.
    pub first_row: Option<PositionedNumber>,
    /// The last row in the same order.
    pub last_row: Option<PositionedNumber>,
    /// Sum of the rows' exponential decay weights. Time is divided into periods of one half-life, and a weight is
    /// relative to the start of its row's period. A tile lies within one period, and `decay` rescales the sums when it
    /// combines periods.
    pub weights: I256,
    /// Weighted sum of the numbers.
    pub weighted: I256,
    /// Weighted sum of the squares of the numbers.
    pub weighted_squares: U256,
}

/// The part of a [`MeasureAccumulator`] that the most common operators need. It is a sixth of the size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BasicStatistics {
    pub(crate) n: u64,
    pub(crate) bad: u64,
    pub(crate) sum: i128,
    pub(crate) min: i64,
    pub(crate) max: i64,
}

impl MeasureAccumulator {
    /// Subtracts the counts and sums of `part`, and resets all other fields. Returns `None` if a subtraction overflows,
    /// which means that `part` is not a subset of these rows.
    pub(crate) fn without(&self, part: &Self) -> Option<Self> {
        Some(Self {
            n: self.n.checked_sub(part.n)?,
            bad: self.bad.checked_sub(part.bad)?,
            sum: self.sum.checked_sub(part.sum)?,
            squares: self.squares.minus(part.squares)?,
            weights: self.weights.checked_sub(part.weights)?,
            weighted: self.weighted.checked_sub(part.weighted)?,
            weighted_squares: self.weighted_squares.checked_sub(part.weighted_squares)?,
            ..Self::default()
        })
    }

    pub(crate) fn basic(&self) -> BasicStatistics {
        let Self { n, bad, sum, min, max, .. } = *self;
        BasicStatistics { n, bad, sum, min, max }
    }
}

/// A number with its row's sort key: event time, then position in the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PositionedNumber {
    pub ts: Timestamp,
    pub position: Position,
    pub number: i64,
}

impl Default for MeasureAccumulator {
    fn default() -> Self {
        Self {
            n: 0,
            bad: 0,
            sum: 0,
            squares: SumOfSquares::default(),
            min: i64::MAX,
            max: i64::MIN,
            first: Timestamp::MAX,
            last: Timestamp::MIN,
            first_row: None,
            last_row: None,
            weights: I256::ZERO,
            weighted: I256::ZERO,
            weighted_squares: U256::ZERO,
        }
    }
}
