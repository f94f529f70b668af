//! Parses numeric constants in definitions. A constant that would need rounding is rejected.
//!
//! A *domain* is `int` or `decimal(scale)`. Values are *unscaled* integers: 12.5 in `decimal(2)` is 1250.

use crate::number::{NumericDomain, ParsedNumber, SCALE_MAX};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConstantError {
    NotANumber,
    /// More decimal places than the domain has.
    TooPrecise,
    OutOfRange,
}

/// Parses `text` to an unscaled value in `domain`.
pub(super) fn exact(text: &str, domain: NumericDomain) -> Result<i64, ConstantError> {
    if fraction(text)?.len() > usize::from(domain.scale()) {
        return Err(ConstantError::TooPrecise);
    }
    match domain.parse(text) {
        ParsedNumber::Unscaled(unscaled) => Ok(unscaled),
        ParsedNumber::Bad | ParsedNumber::NotANumber => Err(ConstantError::OutOfRange),
    }
}

/// Parses `text` to an unscaled value and the domain that its decimal places need.
pub(super) fn as_written(text: &str) -> Result<(i64, NumericDomain), ConstantError> {
    let digits = u8::try_from(fraction(text)?.len()).unwrap_or(u8::MAX).min(SCALE_MAX);
    let domain = if digits == 0 { NumericDomain::Int } else { NumericDomain::Decimal(digits) };
    Ok((exact(text, domain)?, domain))
}

/// Describes the scale of a domain, for messages.
pub(super) fn describe_scale(domain: NumericDomain) -> String {
    match domain {
        NumericDomain::Int => "no digits after the point".to_owned(),
        NumericDomain::Decimal(scale) => format!("{scale} digits after the point"),
    }
}

/// The fractional digits without trailing zeros: `5` for `-12.50`.
fn fraction(text: &str) -> Result<&str, ConstantError> {
    let magnitude = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, "0"));
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if digits(whole) && digits(fraction) { Ok(fraction.trim_end_matches('0')) } else { Err(ConstantError::NotANumber) }
}
