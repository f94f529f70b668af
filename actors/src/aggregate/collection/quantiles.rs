//! A quantile sketch: a histogram with a bounded number of buckets.
//!
//! At precision `s`, a bucket holds the numbers of one sign whose magnitudes share the highest `s + 1` bits. For
//! example, at precision 1 the numbers 8 to 11 (binary `10xx`) form one bucket, and 12 to 15 (`11xx`) the next. A
//! bucket is identified by `low`, its bound nearest to zero.
//!
//! The sketch uses the highest precision that fits the bucket limit, so it is exact while the numbers are few. Coarser
//! buckets are unions of finer ones, so the order of the numbers does not matter. (Buckets as in HdrHistogram; uniform
//! collapse as in UDDSketch: Epicoco et al., 2020.)

use std::cmp::Ordering;

use featuregrid_protocol::limits::BUCKETS_MAX;
use featuregrid_protocol::varint::{ByteReader, CorruptState, put, put_signed};

use super::merge_sorted;

/// The precision at which every number has its own bucket.
const EXACT: u8 = 63;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QuantileSketch {
    /// Bits of precision.
    precision: u8,
    /// (bucket bound nearest to zero, count), ascending.
    buckets: Vec<(i64, u64)>,
}

impl Default for QuantileSketch {
    fn default() -> Self {
        Self { precision: EXACT, buckets: Vec::new() }
    }
}

/// The number of low bits of `magnitude` that are ignored.
fn shift(magnitude: u64, precision: u8) -> u32 {
    (u64::BITS - magnitude.leading_zeros()).saturating_sub(u32::from(precision) + 1)
}

/// The number nearest to zero in the bucket of `number`.
fn bucket(number: i64, precision: u8) -> i64 {
    let magnitude = number.unsigned_abs();
    let ignored_bits = shift(magnitude, precision);
    let low = (magnitude >> ignored_bits) << ignored_bits;
    if number < 0 { (low as i64).wrapping_neg() } else { low as i64 }
}

/// The number of buckets at `precision`.
fn count(buckets: &[(i64, u64)], precision: u8) -> usize {
    buckets.chunk_by(|(left, _), (right, _)| bucket(*left, precision) == bucket(*right, precision)).count()
}

impl QuantileSketch {
    pub(crate) fn add(&mut self, number: i64) {
        let low = bucket(number, self.precision);
        match self.buckets.binary_search_by_key(&low, |(low, _)| *low) {
            Ok(at) => self.buckets[at].1 += 1,
            Err(at) => {
                self.buckets.insert(at, (low, 1));
                self.enforce_limit();
            }
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        // Merging the smaller sketch into a copy of the larger one is cheaper.
        if 2 * self.buckets.len() < other.buckets.len() {
            let smaller = std::mem::replace(self, other.clone());
            return self.merge(&smaller);
        }

        if other.precision < self.precision {
            self.widen(other.precision);
        }
        let precision = self.precision;
        let run = other.buckets.iter().map(|(low, n)| (bucket(*low, precision), *n));
        // Match buckets by their bound: insert the new ones, and add up the counts of the others.
        merge_sorted(&mut self.buckets, run, |(low, _)| *low, |low, n| (low, n), |(_, sum), n| *sum += n);
        self.enforce_limit();
    }

    /// Lowers the precision just enough to fit the bucket limit.
    fn enforce_limit(&mut self) {
        if self.buckets.len() > BUCKETS_MAX {
            // Binary search: the bucket count is monotonic in the precision, and precision 0 always fits (fewer than
            // two buckets per bit).
            let mut fitting = 0;
            let mut too_fine = self.precision;
            while too_fine - fitting > 1 {
                let middle = fitting.midpoint(too_fine);
                if count(&self.buckets, middle) > BUCKETS_MAX { too_fine = middle } else { fitting = middle }
            }
            self.widen(fitting);
        }
        self.buckets.shrink_to(BUCKETS_MAX);
    }

    /// Lowers the precision, and merges the buckets that now coincide.
    fn widen(&mut self, precision: u8) {
        self.precision = precision;
        for (low, _) in &mut self.buckets {
            *low = bucket(*low, precision);
        }
        self.buckets.dedup_by(|(low, n), (previous_low, previous_n)| {
            let is_same = low == previous_low;
            if is_same {
                *previous_n += *n;
            }
            is_same
        });
    }

    /// The midpoint of the bucket that holds the 1-based `rank`; `None` if there are fewer numbers.
    pub(crate) fn at_rank(&self, rank: u64) -> Option<i64> {
        let mut cumulative_count = 0;
        for (low, n) in &self.buckets {
            cumulative_count += n;
            if cumulative_count >= rank {
                return Some(self.middle(*low));
            }
        }
        None
    }

    /// Counts the numbers in the buckets whose midpoint lies outside an interval. `side` returns whether a number is
    /// below (`Less`), inside (`Equal`) or above (`Greater`) the interval.
    pub(crate) fn count_ends(&self, side: impl Fn(i64) -> Ordering) -> u64 {
        let below_end = self.buckets.partition_point(|(low, _)| side(self.middle(*low)).is_lt());
        let (below, rest) = self.buckets.split_at(below_end);
        let above = &rest[rest.partition_point(|(low, _)| side(self.middle(*low)).is_le())..];
        below.iter().chain(above).map(|(_, n)| n).sum()
    }

    /// The midpoint of the bucket whose bound nearest to zero is `low`.
    fn middle(&self, low: i64) -> i64 {
        let width = 1u64 << shift(low.unsigned_abs(), self.precision);
        let half_width = i64::try_from((width - 1) / 2).unwrap_or(i64::MAX);
        if low < 0 { low.saturating_sub(half_width) } else { low.saturating_add(half_width) }
    }

    /// The total count; `None` on overflow.
    pub(super) fn rows(&self) -> Option<u64> {
        self.buckets.iter().try_fold(0u64, |sum, (_, n)| sum.checked_add(*n))
    }

    pub(super) fn bytes(&self) -> usize {
        self.buckets.capacity() * size_of::<(i64, u64)>()
    }

    /// Format: precision, number of buckets, then bound (signed) and count of each.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.push(self.precision);
        put(out, self.buckets.len() as u128);
        for (low, n) in &self.buckets {
            put_signed(out, (*low).into());
            put(out, (*n).into());
        }
    }

    /// Decodes the format that `put` writes.
    pub(super) fn take(input: &mut ByteReader<'_>) -> Result<Self, CorruptState> {
        let [precision] = input.array()?;
        let mut buckets = Vec::new();
        for _ in 0..input.count()? {
            buckets.push((input.word()?, input.small()?));
        }

        if precision > EXACT || buckets.len() > BUCKETS_MAX {
            return Err(CorruptState("a distribution has too many buckets"));
        }
        if !buckets.is_sorted_by(|left, right| left.0 < right.0)
            || buckets.iter().any(|(low, n)| *n == 0 || bucket(*low, precision) != *low)
        {
            return Err(CorruptState("buckets are not sorted"));
        }
        Ok(Self { precision, buckets })
    }
}
