//! The set of fixed-size accumulators and bounded collections that a column stores per tile.
//!
//! A tile aggregates the events (rows) of one slice of time, with a column for each aggregated value. The total order
//! sorts rows by event time, and breaks ties deterministically.

use serde::{Deserialize, Serialize};

use crate::limits::{BUCKETS_MAX, CATEGORIES_DECLARED_MAX, CATEGORIES_MAX, DISTINCT_EXACT_MAX, LIST_ITEMS_MAX};
use crate::plan::ExponentialDecay;

/// Sizes of an empty collection, a row in a list, a counted value, and the totals of wide decimals.
const COLLECTION_BYTES: u64 = 40;
const LIST_ROW_BYTES: u64 = 48;
const CATEGORY_BYTES: u64 = 40;
const WIDE_TOTALS_BYTES: u64 = 64;

/// The accumulators and collections of a column, in addition to its counts of rows and bad values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AccumulatorSet {
    /// One bit for each accumulator or collection, as the constants below assign them.
    bits: u32,
    /// The capacities of five lists of rows: earliest, latest, latest distinct, least and greatest. 0 means no list.
    rows: [u16; 5],
    decay: Option<ExponentialDecay>,
}

const fn bits(bits: u32) -> AccumulatorSet {
    AccumulatorSet { bits, rows: [0; 5], decay: None }
}

/// The set with only one list of `n` rows. `list` is an index into the field `rows`.
const fn row_list(list: usize, n: u16) -> AccumulatorSet {
    let mut set = bits(0);
    set.rows[list] = n;
    set
}

/// How many different values the collections of a measure count exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExactLimits {
    pub distinct: u32,
    pub categories: u16,
}

impl ExactLimits {
    pub const DEFAULT: Self = Self { distinct: DISTINCT_EXACT_MAX as u32, categories: CATEGORIES_MAX as u16 };

    #[must_use]
    pub fn of(exact_up_to: Option<u32>) -> Self {
        exact_up_to.map_or(Self::DEFAULT, |most| Self {
            distinct: most,
            categories: most.min(CATEGORIES_DECLARED_MAX.into()) as u16,
        })
    }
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
    pub const LEAST_ROW: Self = Self::least_rows(1);
    /// The row with the largest number, the latest on ties.
    pub const GREATEST_ROW: Self = Self::greatest_rows(1);
    /// The sum of the rows' weights. Requires a [decay](Self::decaying), which makes newer rows weigh more: within each
    /// period of one half-life, the weight grows from 1 to 2.
    pub const WEIGHTS: Self = bits(2048);
    /// The sum of the numbers, each times its weight.
    pub const WEIGHTED: Self = bits(4096);
    /// The sum of the squared numbers, each times its weight.
    pub const WEIGHTED_SQUARES: Self = bits(8192);
    /// Sum, minimum and maximum of wide decimals.
    pub const WIDE_TOTALS: Self = bits(1 << 16);
    /// The inputs of a variance.
    pub const MOMENTS: Self = Self::SUM.and(Self::SQUARES);
    /// The inputs of a decayed variance.
    pub const WEIGHTED_MOMENTS: Self = Self::WEIGHTS.and(Self::WEIGHTED).and(Self::WEIGHTED_SQUARES);
    /// The times of the first row and of the last.
    pub const TIMES: Self = Self::FIRST.and(Self::LAST);
    /// The eleven accumulators from `SUM` to `CATEGORIES`, and all row lists at their maximum capacity.
    /// Excludes the weighted sums and `WIDE_TOTALS`, which need a decay or a wide decimal.
    pub const ALL: Self = Self { bits: 0b111_1111_1111, rows: [LIST_ITEMS_MAX; 5], decay: None };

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
    pub const fn first_rows(n: u16) -> Self {
        row_list(0, n)
    }

    /// The `n` latest rows in the total order.
    #[must_use]
    pub const fn last_rows(n: u16) -> Self {
        row_list(1, n)
    }

    /// The latest row of each of the last `n` distinct values.
    #[must_use]
    pub const fn last_distinct(n: u16) -> Self {
        row_list(2, n)
    }

    /// The `n` rows with the smallest numbers.
    #[must_use]
    pub const fn least_rows(n: u16) -> Self {
        row_list(3, n)
    }

    /// The `n` rows with the largest numbers.
    #[must_use]
    pub const fn greatest_rows(n: u16) -> Self {
        row_list(4, n)
    }

    /// The capacities of the five row lists: earliest, latest, latest with distinct values, least and greatest.
    #[must_use]
    pub const fn rows(self) -> [u16; 5] {
        self.rows
    }

    /// Maximum size of the collections of one tile. Mirrors their layout in `actors`, where a test checks it.
    #[must_use]
    pub fn collected_bytes_max(self, text_bytes: usize, limits: ExactLimits) -> u64 {
        let text = text_bytes as u64;
        let list_sizes = self.rows.into_iter().filter(|capacity| *capacity > 0).map(|capacity| {
            let capacity = u64::from(capacity);
            // A list grows by doubling, from four.
            COLLECTION_BYTES + capacity.next_power_of_two().max(4) * LIST_ROW_BYTES + capacity * text
        });

        // A distinct value needs 8 bytes, and a bucket of the distribution 16.
        let others = [
            (Self::DISTINCT, u64::from(limits.distinct.max(ExactLimits::DEFAULT.distinct)) * 8),
            (Self::QUANTILES, BUCKETS_MAX as u64 * 16),
            (Self::CATEGORIES, u64::from(limits.categories) * (CATEGORY_BYTES + text)),
            (Self::WIDE_TOTALS, WIDE_TOTALS_BYTES),
        ];
        let other_sizes =
            others.into_iter().filter(|(kind, _)| self.has(*kind)).map(|(_, bytes)| COLLECTION_BYTES + bytes);
        list_sizes.chain(other_sizes).sum()
    }

    /// The union. Both sets must have the same decay, if they have one.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        let mut rows = self.rows;
        let mut list = 0;
        while list < rows.len() {
            if other.rows[list] > rows[list] {
                rows[list] = other.rows[list];
            }
            list += 1;
        }
        Self { bits: self.bits | other.bits, rows, decay: if self.decay.is_some() { self.decay } else { other.decay } }
    }

    /// The intersection.
    #[must_use]
    #[inline]
    pub fn intersection(self, other: Self) -> Self {
        Self {
            bits: self.bits & other.bits,
            rows: std::array::from_fn(|list| self.rows[list].min(other.rows[list])),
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
