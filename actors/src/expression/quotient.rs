//! Division of exact numbers with a single rounding: to the nearest float, or half-even to a given scale.
//!
//! Most decimal quotients fit in 128 bits; the rest use 256.
//!
//! Numbers are integers with a *scale*, their count of decimal places: 1.50 is 150 at scale 2. `Mutation` branches are
//! deliberate bugs that only tests enable.

use std::cmp::Ordering;

use ethnum::U256;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;

use crate::aggregate::ratio;

/// The scales of dividend and divisor.
#[derive(Clone, Copy, Debug)]
pub(super) struct OperandScales {
    pub(super) left: u8,
    pub(super) right: u8,
}

/// `left / right` as the nearest float, ties to even; `None` where the right side is zero.
pub(super) fn nearest(left: i128, right: i128, scales: OperandScales) -> Option<f64> {
    if right == 0 {
        return None;
    }
    if left == 0 {
        return Some(0.0);
    }

    let (numerator, denominator) = fraction(left.unsigned_abs(), right.unsigned_abs(), scales);
    let magnitude = ratio::wide(numerator, denominator);
    Some(if (left < 0) == (right < 0) { magnitude } else { -magnitude })
}

/// `left / right`, rounded half-even to `to` decimal places. Returns `None` for a zero divisor or on overflow.
pub(super) fn rounded(left: i128, right: i128, scales: OperandScales, to: u8) -> Option<i128> {
    if right == 0 {
        return None;
    }

    // The result is `(left / 10^l) / (right / 10^r) x 10^to`, so `to` can be added to the divisor's scale `r`.
    let shifted_scales = OperandScales { left: scales.left, right: scales.right + to };
    let (numerator, denominator) = fraction(left.unsigned_abs(), right.unsigned_abs(), shifted_scales);
    let (whole, rest) = match (u128::try_from(numerator), u128::try_from(denominator)) {
        (Ok(numerator), Ok(denominator)) => (numerator / denominator, U256::from(numerator % denominator)),
        _ => (u128::try_from(numerator / denominator).ok()?, numerator % denominator),
    };

    // The remainder is below the divisor, which has at most 187 bits, so it can be doubled.
    let up = match (rest << 1u32).cmp(&denominator) {
        Ordering::Less => false,
        _ if mutations::enabled(Mutation::QuotientTruncated) => false,
        Ordering::Equal => whole % 2 == 1,
        Ordering::Greater => true,
    };
    let magnitude = whole.checked_add(u128::from(up))?;
    let is_negative = (left < 0) != (right < 0);
    if is_negative { 0i128.checked_sub_unsigned(magnitude) } else { i128::try_from(magnitude).ok() }
}

/// Numerator and denominator at a common scale.
fn fraction(left: u128, right: u128, scales: OperandScales) -> (U256, U256) {
    let power = U256::from(10u128.pow(scales.left.abs_diff(scales.right).into()));
    let left = U256::from(left);
    let right = U256::from(right);
    if scales.left <= scales.right { (left * power, right) } else { (left, right * power) }
}

/// Rounds a float half-even to `scale` decimal places; `None` on overflow.
pub(super) fn of_float(value: f64, scale: u8) -> Option<i128> {
    // Decompose the float into `mantissa x 2^exponent`. An f64 has 52 fraction bits, and 1075 is the exponent bias
    // (1023) plus these 52 bits.
    let bits = value.to_bits();
    let fraction = (bits & ((1 << 52) - 1)) as i128;
    let biased_exponent = (bits >> 52 & 0x7ff) as i32;
    // A subnormal float has no implicit leading bit.
    let magnitude = if biased_exponent == 0 { fraction } else { fraction | 1 << 52 };
    // Apply the sign first: the magnitude of `i128::MIN` does not fit.
    let mantissa = if value < 0.0 { -magnitude } else { magnitude };
    let exponent = biased_exponent.max(1) - 1075;

    // At most 53 + 60 bits.
    let scaled = mantissa * 10i128.pow(scale.into());
    match exponent {
        // The magnitude is below one half. Zero also has such an exponent.
        ..=-121 => Some(0),
        -120..=-1 => Some(half_even(scaled, 1 << exponent.unsigned_abs())),
        0..=126 => scaled.checked_mul(1 << exponent.unsigned_abs()),
        127.. => None,
    }
}

/// `value / power`, half even; the power is positive.
pub(super) fn half_even(value: i128, power: i128) -> i128 {
    let whole = value.div_euclid(power);
    let rest = value.rem_euclid(power);
    let up = match rest.cmp(&(power - rest)) {
        Ordering::Less => false,
        Ordering::Equal => whole % 2 != 0,
        Ordering::Greater => true,
    };
    whole + i128::from(up)
}

#[cfg(test)]
mod tests;
