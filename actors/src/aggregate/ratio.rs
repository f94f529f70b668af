//! The exact ratio of two integers as the nearest f64, ties to even: one rounding, the same on every machine.
//!
//! Rounding needs only two facts about what follows the 53 bits of the mantissa. The *guard bit* is the next bit of the
//! quotient, and is worth half of the mantissa's last bit. The *sticky bit* tells whether anything after the guard bit
//! is non-zero.

use std::cmp::Ordering;

use ethnum::U256;

use super::wide::WideUint;

/// Integers up to here are exact as f64.
const EXACT: U256 = U256::new(1 << f64::MANTISSA_DIGITS);
/// Quotient bits before rounding: the mantissa and a guard bit. Lower bits matter only as zero or non-zero.
const QUOTIENT_BITS: u32 = f64::MANTISSA_DIGITS + 1;

/// `numerator / denominator`, correctly rounded. The denominator must be positive and below 2^126. This holds for the
/// mean of `n` decimals, which divides by `n x 10^scale`. So the magnitude of the result is 0 or between 2^-126 and
/// 2^127, and never subnormal.
#[must_use]
pub fn nearest(numerator: i128, denominator: u128) -> f64 {
    debug_assert!(denominator > 0 && denominator < 1 << 126, "a mean divides by n x 10^scale");
    let unsigned = wide(numerator.unsigned_abs().into(), denominator.into());
    if numerator < 0 { -unsigned } else { unsigned }
}

/// `numerator / denominator` of magnitudes below 2^255, correctly rounded.
#[must_use]
pub(crate) fn wide(numerator: U256, denominator: U256) -> f64 {
    if numerator <= EXACT && denominator <= EXACT {
        // Both operands are exact, and IEEE division rounds correctly.
        return numerator.as_u64() as f64 / denominator.as_u64() as f64;
    }
    match (u128::try_from(numerator), u64::try_from(denominator)) {
        (Ok(numerator), Ok(denominator)) => divide_words(numerator, denominator),
        _ => divide(numerator, denominator),
    }
}

/// Fast path for most ratios: one machine division.
fn divide_words(numerator: u128, denominator: u64) -> f64 {
    // Scale the numerator so that the quotient has at least two bits more than a mantissa. The shifted numerator needs
    // at most 55 + 64 bits.
    let numerator_bits_needed = QUOTIENT_BITS + 1 + (u64::BITS - denominator.leading_zeros());
    let shift = numerator_bits_needed.saturating_sub(u128::BITS - numerator.leading_zeros());
    let numerator = numerator << shift;

    let quotient = numerator / u128::from(denominator);
    let has_rest = quotient * u128::from(denominator) != numerator;
    // Setting the last bit for a remainder (the sticky bit) makes the conversion round like the exact ratio.
    scale((quotient | u128::from(has_rest)) as f64, -(shift as i32))
}

/// Like [`wide()`], for magnitudes below 2^511 that differ by a factor of less than 2^510.
#[must_use]
pub(super) fn widest(numerator: WideUint, denominator: WideUint) -> f64 {
    // `wide` accepts only operands below 2^255.
    let short = |number: WideUint| number.narrow().filter(|number| number.leading_zeros() > 0);
    match short(numerator).zip(short(denominator)) {
        Some((numerator, denominator)) => wide(numerator, denominator),
        None => divide(numerator, denominator),
    }
}

/// An operand of long division: non-zero, with the highest bit clear.
trait Magnitude: Copy + PartialOrd {
    fn bits(self) -> u32;
    fn shifted(self, by: u32) -> Self;
    /// Requires `self >= other`.
    fn minus(self, other: Self) -> Self;
    fn is_zero(self) -> bool;
}

impl Magnitude for U256 {
    fn bits(self) -> u32 {
        Self::BITS - self.leading_zeros()
    }

    fn shifted(self, by: u32) -> Self {
        self << by
    }

    fn minus(self, other: Self) -> Self {
        self - other
    }

    fn is_zero(self) -> bool {
        self == 0
    }
}

impl Magnitude for WideUint {
    fn bits(self) -> u32 {
        Self::BITS - self.leading_zeros()
    }

    fn shifted(self, by: u32) -> Self {
        self.shifted(by)
    }

    fn minus(self, other: Self) -> Self {
        self.minus(other)
    }

    fn is_zero(self) -> bool {
        self.is_zero()
    }
}

/// Long division, one bit a step.
fn divide<M: Magnitude>(numerator: M, denominator: M) -> f64 {
    if numerator.is_zero() {
        return 0.0;
    }

    // Align both operands, so that the first or second quotient bit is set.
    let numerator_bits = numerator.bits();
    let denominator_bits = denominator.bits();
    let mut exponent = numerator_bits as i32 - denominator_bits as i32;
    let (mut rest, denominator) = if exponent >= 0 {
        (numerator, denominator.shifted(exponent.unsigned_abs()))
    } else {
        (numerator.shifted(exponent.unsigned_abs()), denominator)
    };

    let mut quotient = 0u64;
    loop {
        let bit = rest >= denominator;
        if bit {
            rest = rest.minus(denominator);
        }
        quotient = quotient << 1 | u64::from(bit);
        if u64::BITS - quotient.leading_zeros() == QUOTIENT_BITS {
            return round(quotient, !rest.is_zero(), exponent);
        }
        // `rest < denominator`, which leaves the highest bit free, so doubling cannot overflow.
        rest = rest.shifted(1);
        exponent -= 1;
    }
}

/// Rounds `quotient x 2^exponent` to nearest, ties to even. The quotient has one bit more than a mantissa; `has_more`
/// is the sticky bit.
fn round(quotient: u64, has_more: bool, exponent: i32) -> f64 {
    let mut mantissa = quotient >> 1;
    // The guard bit is half a unit: round down below it, up above it, and to even on a tie.
    mantissa += match (quotient & 1, has_more) {
        (0, _) => 0,
        (_, true) => 1,
        (_, false) => mantissa & 1,
    };
    // A mantissa of at most 2^53 is exact, and a power of two only moves the exponent.
    scale(mantissa as f64, exponent + 1)
}

/// `value x 2^exponent`, exactly; |exponent| stays below 512.
fn scale(value: f64, exponent: i32) -> f64 {
    // Build 2^|exponent| from its bits: an f64 has an exponent bias of 1023, and 52 fraction bits.
    let power = f64::from_bits(((1023 + i64::from(exponent.unsigned_abs())) as u64) << 52);
    match exponent.cmp(&0) {
        Ordering::Less => value / power,
        Ordering::Equal => value,
        Ordering::Greater => value * power,
    }
}

#[cfg(test)]
mod tests;
