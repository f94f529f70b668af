//! The set of fixed-size accumulators and bounded collections that a column stores per tile.

use serde::{Deserialize, Serialize};

use crate::limits::{BUCKETS_MAX, CATEGORIES_MAX, DISTINCT_EXACT_MAX, LIST_ITEMS_MAX, TEXT_BYTES_MAX};
use crate::plan::ExponentialDecay;

/// Sizes of an empty collection, a row in a list, a counted value, and the totals of wide decimals.
const COLLECTION_BYTES: u64 = 40;
const LIST_ROW_BYTES: u64 = 48;
const CATEGORY_BYTES: u64 = 40;
const WIDE_TOTALS_BYTES: u64 = 64;

/// The accumulators and collections of a column, in addition to its counts of rows and bad values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AccumulatorSet {
    bits: u32,
    first_rows: u8,
    last_rows: u8,
    last_distinct: u8,
    decay: Option<ExponentialDecay>,
}

const fn bits(bits: u32) -> AccumulatorSet {
    AccumulatorSet { bits, first_rows: 0, last_rows: 0, last_distinct: 0, decay: None }
}

impl AccumulatorSet {
    /// Only the counts.
    pub const NOTHING: Self = bits(0);
    pub const SUM: Self = bits(1);
    /// The sum of squares.
    pub const SQUARES: Self = bits(2);
    pub const MIN: Self = bits(4);
    pub const MAX: Self = bits(8);
    /// The time of the first row.
    pub const FIRST: Self = bits(16);
    /// The time of the last row.
    pub const LAST: Self = bits(32);
    /// The value and sort key of the first row in the total order.
    pub const FIRST_ROW: Self = bits(64);
    /// The value and sort key of the last row in the total order.
    pub const LAST_ROW: Self = bits(128);
    /// The distinct values.
    pub const DISTINCT: Self = bits(256);
    /// The distribution of the values.
    pub const QUANTILES: Self = bits(512);
    /// A count per value.
    pub const CATEGORIES: Self = bits(1024);
    /// The row with the smallest number, the earliest on ties.
    pub const LEAST_ROW: Self = bits(1 << 14);
    /// The row with the largest number, the latest on ties.
    pub const GREATEST_ROW: Self = bits(1 << 15);
    /// The sum of the row weights within their half-life. Requires a [decay](Self::decaying).
    pub const WEIGHTS: Self = bits(2048);
    /// The sum of the numbers, each times its weight.
    pub const WEIGHTED: Self = bits(4096);
    /// The sum of their squares, each times its weight.
    pub const WEIGHTED_SQUARES: Self = bits(8192);
    /// Sum, minimum and maximum of wide decimals.
    pub const WIDE_TOTALS: Self = bits(1 << 16);
    /// The inputs of a variance.
    pub const MOMENTS: Self = Self::SUM.and(Self::SQUARES);
    /// The inputs of a decayed variance.
    pub const WEIGHTED_MOMENTS: Self = Self::WEIGHTS.and(Self::WEIGHTED).and(Self::WEIGHTED_SQUARES);
    /// The times of the first row and of the last.
    pub const TIMES: Self = Self::FIRST.and(Self::LAST);
    /// All accumulators of one-word values, without decay.
    pub const ALL: Self = Self {
        bits: 0b1100_0111_1111_1111,
        first_rows: LIST_ITEMS_MAX,
        last_rows: LIST_ITEMS_MAX,
        last_distinct: LIST_ITEMS_MAX,
        decay: None,
    };

    /// Sets or clears the decay.
    #[must_use]
    pub const fn decaying(self, decay: Option<ExponentialDecay>) -> Self {
        Self { decay, ..self }
    }

    #[must_use]
    pub const fn decay(self) -> Option<ExponentialDecay> {
        self.decay
    }

    /// The subset that applies to rows without a value.
    #[must_use]
    pub fn of_rows(self) -> Self {
        let applicable = Self::TIMES.and(Self::WEIGHTS).and(Self::last_rows(LIST_ITEMS_MAX));
        Self { decay: self.decay, ..self.intersection(applicable) }
    }

    /// The `n` earliest rows in the total order.
    #[must_use]
    pub const fn first_rows(n: u8) -> Self {
        Self { first_rows: n, ..Self::NOTHING }
    }

    /// The `n` latest rows in the total order.
    #[must_use]
    pub const fn last_rows(n: u8) -> Self {
        Self { last_rows: n, ..Self::NOTHING }
    }

    /// The latest row of each of the last `n` distinct values.
    #[must_use]
    pub const fn last_distinct(n: u8) -> Self {
        Self { last_distinct: n, ..Self::NOTHING }
    }

    /// How many earliest rows, latest rows, and latest rows of different values are kept.
    #[must_use]
    pub const fn rows(self) -> [u8; 3] {
        [self.first_rows, self.last_rows, self.last_distinct]
    }

    /// Maximum size of the collections of one tile. Mirrors their layout in `actors`, where a test checks it.
    #[must_use]
    pub fn collected_bytes_max(self, has_text: bool) -> u64 {
        let text = if has_text { TEXT_BYTES_MAX as u64 } else { 0 };
        let ends = [Self::LEAST_ROW, Self::GREATEST_ROW].map(|end| u8::from(self.has(end)));
        let rows = self.rows().into_iter().chain(ends).filter(|most| *most > 0).map(|most| {
            let most = u64::from(most);
            // A list grows by doubling, from four.
            COLLECTION_BYTES + most.next_power_of_two().max(4) * LIST_ROW_BYTES + most * text
        });
        let others = [
            (Self::DISTINCT, DISTINCT_EXACT_MAX as u64 * 8),
            (Self::QUANTILES, BUCKETS_MAX as u64 * 16),
            (Self::CATEGORIES, CATEGORIES_MAX as u64 * (CATEGORY_BYTES + text)),
            (Self::WIDE_TOTALS, WIDE_TOTALS_BYTES),
        ];
        let others = others.into_iter().filter(|(what, _)| self.has(*what)).map(|(_, bytes)| COLLECTION_BYTES + bytes);
        rows.chain(others).sum()
    }

    /// The union. Both sets must have the same decay, if they have one.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self {
            bits: self.bits | other.bits,
            first_rows: if self.first_rows > other.first_rows { self.first_rows } else { other.first_rows },
            last_rows: if self.last_rows > other.last_rows { self.last_rows } else { other.last_rows },
            last_distinct: if self.last_distinct > other.last_distinct {
                self.last_distinct
            } else {
                other.last_distinct
            },
            decay: if self.decay.is_some() { self.decay } else { other.decay },
        }
    }

    /// The intersection.
    #[must_use]
    #[inline]
    pub fn intersection(self, other: Self) -> Self {
        Self {
            bits: self.bits & other.bits,
            first_rows: self.first_rows.min(other.first_rows),
            last_rows: self.last_rows.min(other.last_rows),
            last_distinct: self.last_distinct.min(other.last_distinct),
            decay: if self.decay == other.decay { self.decay } else { None },
        }
    }

    /// Whether `other` is a subset.
    #[must_use]
    #[inline]
    pub fn has(self, other: Self) -> bool {
        self.intersection(other) == other
    }
}
