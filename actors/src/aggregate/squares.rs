//! Exact 192-bit sums of squares of 64-bit numbers.

use ethnum::U256;

/// A sum of up to 2^64 squares, each at most 2^126.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SumOfSquares {
    /// Bits 128 and above. Declared first, so that the derived order is numeric.
    pub(crate) high: u64,
    pub(crate) low: u128,
}

impl SumOfSquares {
    /// The square of `number`.
    #[inline]
    #[must_use]
    pub fn of(number: i64) -> Self {
        let magnitude = u128::from(number.unsigned_abs());
        Self { high: 0, low: magnitude * magnitude }
    }

    /// Multiplies a single square by `count`.
    #[must_use]
    pub fn times(self, count: u64) -> Self {
        debug_assert!(self.high == 0, "a square has two words");
        // Long multiplication by the 64-bit halves of the square: `upper_product x 2^64 + lower_product`.
        let lower_product = u128::from(self.low as u64) * u128::from(count);
        let upper_product = (self.low >> 64) * u128::from(count);
        let shifted_upper = Self { high: (upper_product >> 64) as u64, low: upper_product << 64 };
        shifted_upper.plus(Self { high: 0, low: lower_product })
    }

    /// The least sum of squares of `n` numbers that add up to `sum`: `sum^2 / n`, rounded up (Cauchy and Schwarz).
    #[must_use]
    pub fn least(sum: i128, n: u64) -> Self {
        let square = U256::from(sum.unsigned_abs()).pow(2);
        let n = U256::from(n.max(1));
        let least = (square + (n - 1)) / n;
        Self { high: u64::try_from(*least.high()).unwrap_or(u64::MAX), low: *least.low() }
    }

    #[inline]
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let (low, carry) = self.low.overflowing_add(other.low);
        Self { high: self.high.wrapping_add(other.high).wrapping_add(u64::from(carry)), low }
    }

    /// Returns the difference, or `None` if `other` is larger.
    pub(crate) fn minus(self, other: Self) -> Option<Self> {
        let (low, borrow) = self.low.overflowing_sub(other.low);
        Some(Self { high: self.high.checked_sub(other.high)?.checked_sub(borrow.into())?, low })
    }
}
