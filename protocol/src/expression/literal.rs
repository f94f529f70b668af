//! Exact parsing of numeric literals in expressions.

use super::{Expression, ExpressionLiteral, ValueType};
use crate::number::SCALE_MAX;

/// Parses `-12.50` or `1e3` to an integer or a decimal with the smallest scale, or returns an error message.
pub(super) fn number(text: &str) -> Result<Expression, &'static str> {
    let (is_negative, magnitude) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let (mantissa, exponent) = magnitude.split_once(['e', 'E']).unwrap_or((magnitude, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = format!("{whole}{fraction}");
    if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("is not a decimal number; write digits and at most one `.`, for example -12.50");
    }

    let exponent: i64 = exponent.parse().map_err(|_| "has an exponent out of range")?;
    let significant = all.trim_end_matches('0');
    if significant.is_empty() {
        return Ok(Expression::literal(ExpressionLiteral::Number(0), ValueType::Int));
    }

    // The value is `significant` x 10^-scale: `12.50` is 125 with scale 1, and `1e3` is 1 with scale -3.
    let trailing_zeros = (all.len() - significant.len()) as i64;
    let scale = fraction.len() as i64 - exponent.clamp(-1_000, 1_000) - trailing_zeros;
    if scale > i64::from(SCALE_MAX) {
        return Err("has more than 18 digits after the point; write fewer");
    }

    // A negative scale is the number of zeros to append.
    let power = u32::try_from(-scale).unwrap_or(0);
    let unscaled =
        significant.parse::<i128>().ok().and_then(|significant| significant.checked_mul(10i128.checked_pow(power)?));
    let unscaled = unscaled.filter(|unscaled| *unscaled <= DIGITS_MAX).ok_or("has too many digits")?;
    let of = if scale > 0 { ValueType::Decimal(scale as u8) } else { ValueType::Int };
    Ok(Expression::literal(ExpressionLiteral::Number(if is_negative { -unscaled } else { unscaled }), of))
}

/// The largest value of a literal with its decimal point removed. Rescaled by 18 more digits, it still fits into the 38
/// digits of exact numbers.
const DIGITS_MAX: i128 = 10i128.pow(19);

/// Rescales a literal to a type with an equal or larger scale.
pub(super) fn widen(unscaled: i128, from: ValueType, to: ValueType) -> Option<i128> {
    let more = to.scale()?.checked_sub(from.scale()?)?;
    unscaled.checked_mul(10i128.pow(more.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_are_parsed_exactly() {
        for (text, unscaled, of) in [
            ("0", 0, ValueType::Int),
            ("0.000", 0, ValueType::Int),
            ("-12.50", -125, ValueType::Decimal(1)),
            ("100.0", 100, ValueType::Int),
            ("1200", 1200, ValueType::Int),
            (".5", 5, ValueType::Decimal(1)),
            ("1.5e-3", 15, ValueType::Decimal(4)),
            ("1.25e3", 1250, ValueType::Int),
            ("0.000000000000000001", 1, ValueType::Decimal(18)),
            ("9223372036854775807", 9_223_372_036_854_775_807, ValueType::Int),
        ] {
            assert_eq!(number(text), Ok(Expression::literal(ExpressionLiteral::Number(unscaled), of)), "{text}");
        }
        for wrong in ["0x1F", "1.2.3", "", "-", "1e99999999999999999999", "0.0000000000000000001", "1e30", "1e999"] {
            assert!(number(wrong).is_err(), "{wrong}");
        }
    }
}
