//! Big-integer arithmetic for exact numbers, and conversion to and from floats.

use featuregrid_protocol::expression::ValueType;
use num_bigint::BigInt;

/// 10^digits
pub(super) fn power(digits: u8) -> BigInt {
    BigInt::from(10).pow(digits.into())
}

/// Numerator and denominator of a number.
pub(super) fn fraction(unscaled: i128, of: ValueType) -> Option<(BigInt, BigInt)> {
    Some((unscaled.into(), power(of.scale()?)))
}

/// The largest integer that is not larger than a quotient; the divisor is positive.
pub(super) fn floor(value: &BigInt, divisor: &BigInt) -> BigInt {
    let whole = value / divisor;
    let rest = value % divisor;
    if rest < BigInt::from(0) { whole - 1 } else { whole }
}

/// The integer nearest to a quotient, half even; the divisor is not zero.
pub(super) fn half_even(value: BigInt, divisor: BigInt) -> BigInt {
    let zero = BigInt::from(0);
    let (value, divisor) = if divisor < zero { (-value, -divisor) } else { (value, divisor) };
    let below = floor(&value, &divisor);
    let twice = (value - &below * &divisor) * 2;
    let is_odd = &below % 2 != zero;
    if twice > divisor || (twice == divisor && is_odd) { below + 1 } else { below }
}

/// The float nearest to a quotient, ties to even; `None` where the divisor is zero.
pub(super) fn nearest(value: BigInt, divisor: BigInt) -> Option<f64> {
    let zero = BigInt::from(0);
    if divisor == zero {
        return None;
    }
    let is_negative = (value < zero) != (divisor < zero);
    let absolute = |value: BigInt| if value < zero { -value } else { value };
    let value = absolute(value);
    let divisor = absolute(divisor);
    if value == zero {
        return Some(0.0);
    }
    // The quotient x 2^shift has at least 64 bits; the remainder only sets a sticky bit.
    let shift = 65 + divisor.bits() as i64 - value.bits() as i64;
    let (above, below) =
        if shift >= 0 { (value << shift as u64, divisor) } else { (value, divisor << shift.unsigned_abs()) };
    let whole = u128::try_from(&above / &below).ok()?;
    let rest = u128::from(above % below != zero);
    // With more than 55 bits and a sticky bit, the conversion rounds like the exact quotient.
    let magnitude = (whole | rest) as f64 * 2f64.powi(i32::try_from(-shift).ok()?);
    finite(if is_negative { -magnitude } else { magnitude })
}

/// Rounds a float to `scale` decimal places, half even.
pub(super) fn of_float(value: f64, scale: u8) -> Option<i128> {
    // Every float is an integer x 2^-1074.
    let (mantissa, exponent) = parts(value);
    let above = (BigInt::from(mantissa) * power(scale)) << (exponent + 1074) as u64;
    i128::try_from(half_even(above, BigInt::from(1) << 1074)).ok()
}

/// A finite float is an integer x 2^exponent.
fn parts(value: f64) -> (i64, i32) {
    let bits = value.to_bits();
    let fraction = (bits & ((1 << 52) - 1)) as i64;
    let raised = (bits >> 52 & 0x7ff) as i32;
    let magnitude = if raised == 0 { fraction } else { fraction | 1 << 52 };
    (if value < 0.0 { -magnitude } else { magnitude }, raised.max(1) - 1075)
}

/// Rejects infinity and `NaN`, and normalizes negative zero.
pub(super) fn finite(value: f64) -> Option<f64> {
    // Adding zero turns negative zero into zero.
    value.is_finite().then_some(value + 0.0)
}
