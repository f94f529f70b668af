//! A histogram with a bounded number of logarithmic buckets.
//!
//! A number's bucket consists of its sign, its exponent and the leading bits of its mantissa. When there are too many
//! buckets, one more bit is dropped. The result does not depend on the order of additions and merges.
//!
//! For example, with two bits of the mantissa, the buckets between 4 and 8 begin at 4, 5, 6 and 7. With one bit, they
//! begin at 4 and 6. The *weight* of a number tells how many times it counts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

const BUCKETS_MAX: usize = 256;
/// Leaves 10 of the 52 bits of the mantissa.
const SHIFT_MIN: u8 = 42;
/// Far beyond any real count, and low enough that sums do not overflow.
pub(super) const WEIGHT_MAX: u64 = 1 << 48;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueHistogram {
    /// How many low bits of a float's representation are dropped.
    pub(super) shift: u8,
    /// The weight of each bucket. Bucket ids sort like their numbers, and bucket 0 contains only zero.
    pub(super) buckets: BTreeMap<i32, u64>,
}

impl Default for ValueHistogram {
    fn default() -> Self {
        Self { shift: SHIFT_MIN, buckets: BTreeMap::new() }
    }
}

impl ValueHistogram {
    pub(super) fn add(&mut self, number: f64, weight: u64) {
        // Non-zero magnitudes are offset by one, to keep bucket 0 for zero.
        let magnitude = (number.abs().to_bits() >> self.shift) as i32 + i32::from(number != 0.0);
        *self.buckets.entry(if number < 0.0 { -magnitude } else { magnitude }).or_default() += weight;
        self.bound();
    }

    pub(super) fn merge(&mut self, other: &Self) {
        if self.shift < other.shift {
            *self = self.coarsened(other.shift);
        }
        for (bucket, weight) in other.coarsened(self.shift).buckets {
            *self.buckets.entry(bucket).or_default() += weight;
        }
        self.bound();
    }

    fn bound(&mut self) {
        while self.buckets.len() > BUCKETS_MAX {
            *self = self.coarsened(self.shift + 1);
        }
    }

    /// A copy with wider buckets. `shift` must be at least `self.shift`.
    pub(super) fn coarsened(&self, shift: u8) -> Self {
        let mut buckets = BTreeMap::new();
        for (bucket, weight) in &self.buckets {
            // Remove the offset of one, drop more bits, and restore the offset. Bucket 0 stays 0, because its sign is
            // 0.
            let magnitude = ((bucket.abs() - 1) >> (shift - self.shift)) + 1;
            *buckets.entry(bucket.signum() * magnitude).or_default() += weight;
        }
        Self { shift, buckets }
    }

    pub(super) fn total(&self) -> u64 {
        self.buckets.values().sum()
    }

    /// The first bucket at which the weights reach this percentage.
    pub(super) fn bucket_at(&self, percent: u64) -> Option<i32> {
        let needed = (self.total() * percent).div_ceil(100);
        let mut sum = 0;
        for (bucket, weight) in &self.buckets {
            sum += *weight;
            if sum >= needed {
                return Some(*bucket);
            }
        }
        None
    }

    /// The edge of a bucket that is nearest to zero, so that small whole numbers are exact.
    pub(super) fn number(&self, bucket: i32) -> f64 {
        // The inverse of `add`: remove the offset of one, and fill the dropped bits with zeros.
        let leading_bits = u64::from(bucket.unsigned_abs().saturating_sub(1));
        f64::from(bucket.signum()) * f64::from_bits(leading_bits << self.shift)
    }

    #[must_use]
    pub fn quantile(&self, percent: u64) -> Option<f64> {
        self.bucket_at(percent).map(|bucket| self.number(bucket))
    }

    /// Whether a decoded histogram is within all limits, and every bucket denotes a finite number.
    pub(super) fn is_consistent(&self) -> bool {
        let fits = |(bucket, weight): (&i32, &u64)| {
            let largest_finite_bucket = (f64::MAX.to_bits() >> self.shift) + 1;
            u64::from(bucket.unsigned_abs()) <= largest_finite_bucket && *weight < WEIGHT_MAX
        };
        (SHIFT_MIN..64).contains(&self.shift) && self.buckets.len() <= BUCKETS_MAX && self.buckets.iter().all(fits)
    }
}
