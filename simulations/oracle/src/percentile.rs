//! Nearest-rank percentiles.
//!
//! The percentile is the number at the 1-based rank `ceil(p / 100 x n)` in ascending order. The result is the middle of
//! its bucket. Bucket widths depend on all numbers of the window:
//!
//! - With `s` bits of precision, a number whose magnitude `m` is less than `2^(s + 1)` has its own bucket. Otherwise
//!   the `s + 1` highest bits count: with `e = floor(log2 m)` and `shift = e - s`, the bucket holds every magnitude
//!   with the same `m >> shift`. A number and its negative never share a bucket.
//! - `s` is the largest of 63, 62, ..., 0 that yields at most [`limits::BUCKETS_MAX`] buckets. Up to that many distinct
//!   numbers, results are exact.
//! - The middle is `low + (width - 1) / 2`, rounded down, where `low` is the smallest magnitude of the bucket and
//!   `width` its size. The sign is restored and the result clamped to i64.

use featuregrid_protocol::limits;
use featuregrid_protocol::plan::PercentileLevel;

use crate::number::{self, ReferenceNumber};

/// `None` without numbers.
pub(crate) fn of(numbers: &[i64], percent: PercentileLevel) -> Option<i64> {
    let bucketed = bucketed(numbers);
    bucketed.get(rank(percent, bucketed.len()).checked_sub(1)?).copied()
}

/// The numbers in ascending order, each as the middle of its bucket.
pub(crate) fn bucketed(numbers: &[i64]) -> Vec<i64> {
    let mut sorted = numbers.to_vec();
    sorted.sort_unstable();
    let fits = |bits: &u32| {
        let mut buckets: Vec<Bucket> = sorted.iter().map(|number| Bucket::of(*number, *bits)).collect();
        // Equal buckets are adjacent.
        buckets.dedup();
        buckets.len() <= limits::BUCKETS_MAX
    };
    // With zero bits there is one bucket per power of two, which always fits.
    let bits = (1..64).rev().find(fits).unwrap_or(0);
    sorted.into_iter().map(|number| Bucket::of(number, bits).middle()).collect()
}

/// The 1-based rank among `n` numbers.
fn rank(percent: PercentileLevel, n: usize) -> usize {
    let ReferenceNumber::Unscaled(parts) = number::read(&percent.to_string(), 4) else {
        unreachable!("{percent} is a number with four digits after the point")
    };
    // Rounded up.
    let rank = (n as i128 * parts + 999_999) / 1_000_000;
    rank as usize
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bucket {
    is_negative: bool,
    /// The smallest magnitude in it.
    low: u128,
    /// Number of magnitudes in the bucket.
    width: u128,
}

impl Bucket {
    fn of(number: i64, bits: u32) -> Self {
        let magnitude = u128::from(number.unsigned_abs());
        let shift = magnitude.checked_ilog2().map_or(0, |e| e.saturating_sub(bits));
        Self { is_negative: number < 0, low: magnitude >> shift << shift, width: 1 << shift }
    }

    fn middle(self) -> i64 {
        let magnitude = (self.low + (self.width - 1) / 2) as i128;
        let middle = if self.is_negative { -magnitude } else { magnitude };
        middle.clamp(i64::MIN.into(), i64::MAX.into()) as i64
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn numbers_with_equal_high_bits_share_a_bucket() {
        let bucket = |number, bits| {
            let Bucket { is_negative, low, width } = Bucket::of(number, bits);
            (is_negative, low, width)
        };
        assert_eq!([bucket(0, 0), bucket(1, 0)], [(false, 0, 1), (false, 1, 1)]);
        assert_eq!([bucket(2, 0), bucket(3, 0), bucket(4, 0)], [(false, 2, 2), (false, 2, 2), (false, 4, 4)]);
        assert_eq!([bucket(7, 2), bucket(8, 2), bucket(9, 2)], [(false, 7, 1), (false, 8, 2), (false, 8, 2)]);
        assert_eq!([bucket(-9, 2), bucket(-16, 2)], [(true, 8, 2), (true, 16, 4)]);
        assert_eq!(bucket(i64::MIN, 63), (true, 1 << 63, 1));
        assert_eq!(bucket(i64::MIN, 62), (true, 1 << 63, 2));
        assert_eq!(bucket(i64::MAX, 61), (false, (1 << 63) - 2, 2));
    }

    #[test]
    fn a_rank_is_rounded_up() {
        let rank = |percent, n| rank(PercentileLevel::read(percent).unwrap(), n);
        assert_eq!([rank("50", 0), rank("50", 1), rank("50", 2), rank("50", 3)], [0, 1, 1, 2]);
        assert_eq!([rank("99.9999", 999_999), rank("0.0001", 1_000_000), rank("0.0001", 1_000_001)], [999_999, 1, 2]);
    }

    proptest! {
        #[test]
        fn a_bucket_holds_its_number_and_is_no_wider_than_its_precision(number: i64, bits in 0u32..64) {
            let Bucket { low, width, .. } = Bucket::of(number, bits);
            let magnitude = u128::from(number.unsigned_abs());
            prop_assert!(low <= magnitude && magnitude < low + width);
            // The smallest power of two that fits the precision.
            let mut least = 1;
            while magnitude / least >= 1 << (bits + 1) {
                least *= 2;
            }
            prop_assert_eq!((low, width), (magnitude / least * least, least));
        }
    }
}
