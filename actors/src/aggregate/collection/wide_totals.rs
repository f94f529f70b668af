//! Sum, minimum and maximum of wide decimals, `decimal(38, s)`.

use ethnum::I256;
use featuregrid_protocol::number::WIDE_MAX;
use featuregrid_protocol::varint::{ByteReader, CorruptState, put_signed};

use super::CollectionItem;

/// Totals of unscaled numbers (1.50 at scale 2 is 150). The 256-bit sum cannot overflow, so it stays exact even while
/// it temporarily exceeds 38 digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WideTotals {
    pub(crate) sum: I256,
    pub(crate) min: i128,
    pub(crate) max: i128,
}

impl WideTotals {
    pub(super) const EMPTY: Self = Self { sum: I256::ZERO, min: i128::MAX, max: i128::MIN };

    /// Adds the number whose digits are the item's text.
    pub(super) fn add(&mut self, item: &CollectionItem<'_>) {
        let number: i128 = item.text.and_then(|digits| digits.parse().ok()).unwrap_or_default();
        self.merge(&Self { sum: number.into(), min: number, max: number });
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.sum += other.sum;
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
    }

    /// Whether these totals can result from `n` numbers of at most 38 digits.
    pub(super) fn is_valid_for_count(&self, n: u64) -> bool {
        if n == 0 {
            return *self == Self::EMPTY;
        }
        let largest_magnitude = self.min.unsigned_abs().max(self.max.unsigned_abs());
        let [least_sum, greatest_sum] = [self.min, self.max].map(|number| I256::from(number) * I256::from(n));
        largest_magnitude <= WIDE_MAX && (least_sum..=greatest_sum).contains(&self.sum)
    }

    /// Format: 0 if empty; else 1, the high and low half of the sum, minimum and maximum, all signed.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        if *self == Self::EMPTY {
            return out.push(0);
        }
        out.push(1);
        let (high, low) = self.sum.into_words();
        for number in [high, low, self.min, self.max] {
            put_signed(out, number);
        }
    }

    pub(super) fn take(input: &mut ByteReader<'_>) -> Result<Self, CorruptState> {
        match input.take(1)? {
            [0] => Ok(Self::EMPTY),
            [1] => {
                let sum = I256::from_words(input.signed()?, input.signed()?);
                let totals = Self { sum, min: input.signed()?, max: input.signed()? };
                if totals.min <= totals.max { Ok(totals) } else { Err(CorruptState("a minimum exceeds its maximum")) }
            }
            _ => Err(CorruptState("a flag is not 0 or 1")),
        }
    }
}
