//! Rewrites a number with the fewest digits, without changing its value.

use std::borrow::Cow;

use super::Mantissa;

/// Bounds the zeros that an exponent adds. Every float has a smaller one.
const EXPONENT_MAX: i64 = 400;

/// The number without exponent, plus sign and needless zeros: `7.0` is `7`, `1e3` is `1000`. `None` if the text is no
/// finite number.
#[must_use]
pub fn shortest(text: &str) -> Option<Cow<'_, str>> {
    if is_shortest_integer(text) {
        return Some(text.into());
    }

    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let mantissa = Mantissa::read(unsigned.as_bytes()).filter(|read| read.exponent.abs() <= EXPONENT_MAX)?;
    let all: String = mantissa.whole.iter().chain(mantissa.fraction).map(|digit| char::from(*digit)).collect();
    let from_first_nonzero = all.trim_start_matches('0');
    let leading_zeros = all.len() - from_first_nonzero.len();
    let digits = from_first_nonzero.trim_end_matches('0');
    // The position of the decimal point, relative to the start of `digits`: 2 for 12.5, and -1 for 0.05.
    let point = mantissa.whole.len() as i64 + mantissa.exponent - leading_zeros as i64;

    let sign = if text.starts_with('-') { "-" } else { "" };
    let places = point.unsigned_abs() as usize;
    Some(Cow::Owned(if digits.is_empty() {
        "0".to_owned()
    } else if point <= 0 {
        format!("{sign}0.{}{digits}", "0".repeat(places))
    } else if places >= digits.len() {
        format!("{sign}{digits}{}", "0".repeat(places - digits.len()))
    } else {
        format!("{sign}{}.{}", &digits[..places], &digits[places..])
    }))
}

pub(crate) fn is_shortest_integer(text: &str) -> bool {
    match text.as_bytes() {
        [b'0'] => true,
        [b'1'..=b'9', rest @ ..] | [b'-', b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
        _ => false,
    }
}
