//! Parses integers and decimals to unscaled integers without using floats.
//!
//! The scale is the number of digits after the point, and the unscaled integer is the value times 10^scale. For
//! example, 12.5 at scale 2 is 1250.

mod spelling;

use serde::{Deserialize, Serialize};
pub(crate) use spelling::is_shortest_integer;
pub use spelling::shortest;

use crate::mutations;
use crate::mutations::Mutation;

/// Most digits after the point: 10^18 still fits an i64.
pub const SCALE_MAX: u8 = 18;
/// Digits of a wide decimal, `decimal(38, s)`: the most that an i128 and the decimal columns of Parquet hold.
pub const WIDE_DIGITS: u8 = 38;
/// The largest unscaled magnitude of a wide decimal.
pub const WIDE_MAX: u128 = 10u128.pow(WIDE_DIGITS as u32) - 1;
/// Domain of a field that is used as a number and declares no type.
pub const DEFAULT_DOMAIN: NumericDomain = NumericDomain::Decimal(6);

/// The type of exact numbers, which determines their scale.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NumericDomain {
    Int,
    /// Numbers with this many digits after the point, 0 to [`SCALE_MAX`].
    Decimal(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParsedNumber {
    /// value x 10^scale, rounded half even.
    Unscaled(i64),
    /// A number, but not a finite one of the domain: NaN, infinite or out of range.
    Bad,
    NotANumber,
}

impl NumericDomain {
    /// Digits after the point.
    #[must_use]
    pub fn scale(self) -> u8 {
        match self {
            Self::Int => 0,
            Self::Decimal(scale) => scale,
        }
    }

    /// Reads `12`, `-12.50`, `1.25e3`; also `NaN`, `Inf`, `-Infinity` in any case, which are [`ParsedNumber::Bad`].
    #[must_use]
    pub fn parse(self, text: &str) -> ParsedNumber {
        let (negative, digits) = split_sign(text.as_bytes());
        if let Some(magnitude) = parse_simple(digits, self.scale()) {
            return ParsedNumber::Unscaled(if negative { -magnitude } else { magnitude });
        }

        let Some(mantissa) = Mantissa::read(digits) else {
            let word = String::from_utf8_lossy(digits).to_ascii_lowercase();
            return if matches!(word.as_str(), "nan" | "inf" | "infinity") {
                ParsedNumber::Bad
            } else {
                ParsedNumber::NotANumber
            };
        };

        match mantissa.round(i64::from(self.scale())) {
            // The magnitude of `i64::MIN` is one more than `i64::MAX`.
            Some(magnitude) if negative && magnitude <= i64::MAX as u128 + 1 => {
                ParsedNumber::Unscaled((magnitude as i128).wrapping_neg() as i64)
            }
            Some(magnitude) if magnitude <= i64::MAX as u128 => ParsedNumber::Unscaled(magnitude as i64),
            _ => ParsedNumber::Bad,
        }
    }
}

/// Like [`NumericDomain::parse`], for a wide decimal. `None` unless the text is a finite number that fits.
#[must_use]
pub fn parse_wide(text: &str, scale: u8) -> Option<i128> {
    let (negative, digits) = split_sign(text.as_bytes());
    let magnitude = Mantissa::read(digits)?.round(scale.into()).filter(|magnitude| *magnitude <= WIDE_MAX)? as i128;
    Some(if negative { -magnitude } else { magnitude })
}

/// The scale that a number needs, if that exceeds `scale`. The rounding error of a double is ignored, so a scale of 1
/// is enough for 0.30000000000000004.
#[must_use]
pub fn digits_beyond(text: &str, scale: u8) -> Option<usize> {
    // Fast path: an integer, or a number that ends in a short enough fraction.
    let last_non_digit = text.bytes().rposition(|byte| !byte.is_ascii_digit())?;
    if text.as_bytes()[last_non_digit] == b'.' && text.len() - last_non_digit - 1 <= scale.into() {
        return None;
    }

    // `shortest` writes the number without an exponent and without needless zeros.
    let plain = shortest(text)?;
    let (_, fraction) = plain.split_once('.')?;
    let allowed_scale = usize::from(scale);
    let written_scale = fraction.len();
    if written_scale <= allowed_scale {
        return None;
    }
    if !looks_like_printed_double(&plain) {
        return Some(written_scale);
    }

    let double: f64 = plain.parse().ok()?;
    let needed_scale =
        (allowed_scale..written_scale).find(|candidate| fits_scale(double, *candidate)).unwrap_or(written_scale);
    (needed_scale > allowed_scale).then_some(needed_scale)
}

/// Whether a number has 16 or 17 significant digits, as a double with a rounding error has when it is printed.
fn looks_like_printed_double(text: &str) -> bool {
    let significant = text.bytes().skip_while(|byte| !matches!(byte, b'1'..=b'9')).filter(u8::is_ascii_digit).count();
    matches!(significant, 16 | 17)
}

/// Whether `double` has at most `scale` digits after the point, apart from its rounding error.
fn fits_scale(double: f64, scale: usize) -> bool {
    let scaled = double * 10f64.powi(scale as i32);
    let tolerance = (2.0 * f64::EPSILON * scaled.abs()).max(1e-9);
    (scaled - scaled.round()).abs() <= tolerance
}

/// Whether the number is negative, and the text after its sign.
#[inline]
fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    }
}

/// Fast path: at most 18 digits, no exponent, and no more decimal places than the scale.
#[inline]
fn parse_simple(text: &[u8], scale: u8) -> Option<i64> {
    let mut magnitude = 0i64;
    let mut point = None;
    // Eighteen digits and a point.
    if text.len() > 19 {
        return None;
    }
    for (at, byte) in text.iter().enumerate() {
        match byte {
            // Only 19 digits can wrap, and those are rejected below.
            b'0'..=b'9' => magnitude = magnitude.wrapping_mul(10).wrapping_add(i64::from(byte - b'0')),
            b'.' if point.is_none() => point = Some(at),
            _ => return None,
        }
    }

    let fraction = point.map_or(0, |point| text.len() - point - 1);
    let digits = text.len() - usize::from(point.is_some());
    if digits == 0 || digits > 18 {
        return None;
    }
    let padding_zeros = usize::from(scale).checked_sub(fraction)?;
    magnitude.checked_mul(*POWERS.get(padding_zeros)?)
}

/// The powers of ten that fit an i64.
const POWERS: [i64; 19] = {
    let mut powers = [1i64; 19];
    let mut at = 1;
    while at < powers.len() {
        powers[at] = powers[at - 1] * 10;
        at += 1;
    }
    powers
};

/// An unsigned number as written: `whole.fraction x 10^exponent`.
struct Mantissa<'a> {
    whole: &'a [u8],
    fraction: &'a [u8],
    exponent: i64,
}

impl<'a> Mantissa<'a> {
    fn read(text: &'a [u8]) -> Option<Self> {
        let (number, exponent) = match text.iter().position(|byte| matches!(byte, b'e' | b'E')) {
            Some(at) => (&text[..at], Self::read_exponent(&text[at + 1..])?),
            None => (text, 0),
        };
        let (whole, fraction) = match number.iter().position(|byte| *byte == b'.') {
            Some(at) => (&number[..at], &number[at + 1..]),
            None => (number, &number[..0]),
        };
        let digits = |part: &[u8]| part.iter().all(u8::is_ascii_digit);
        let empty = whole.is_empty() && fraction.is_empty();
        (!empty && digits(whole) && digits(fraction)).then_some(Self { whole, fraction, exponent })
    }

    /// Parses an exponent. The result is clamped far beyond every scale, so that adding text lengths cannot overflow.
    fn read_exponent(text: &[u8]) -> Option<i64> {
        let (negative, digits) = split_sign(text);
        if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
            return None;
        }
        let magnitude = digits.iter().fold(0i64, |sum, digit| (sum * 10 + i64::from(digit - b'0')).min(1 << 40));
        Some(if negative { -magnitude } else { magnitude })
    }

    /// The magnitude x 10^scale, half even; `None` if it has more than [`WIDE_DIGITS`] before rounding.
    fn round(&self, scale: i64) -> Option<u128> {
        // `cut` is the number of digits before the point after scaling. These digits are accumulated. The next one
        // decides the rounding, and the rest only break ties.
        let cut = self.whole.len() as i64 + self.exponent + scale;
        let mut magnitude = 0u128;
        let mut next = 0u8;
        let mut has_nonzero_rest = false;
        for (at, byte) in self.whole.iter().chain(self.fraction).enumerate() {
            let digit = byte - b'0';
            match (at as i64).cmp(&cut) {
                std::cmp::Ordering::Less if magnitude > WIDE_MAX / 10 => return None,
                std::cmp::Ordering::Less => magnitude = magnitude * 10 + u128::from(digit),
                std::cmp::Ordering::Equal => next = digit,
                std::cmp::Ordering::Greater => has_nonzero_rest |= digit != 0,
            }
        }

        // Pad with zeros if the digits end before the cut. Zero needs no padding, and `0e999999999` would loop for
        // long.
        let padding_zeros = cut - (self.whole.len() + self.fraction.len()) as i64;
        if magnitude != 0 {
            for _ in 0..padding_zeros.max(0) {
                if magnitude > WIDE_MAX / 10 {
                    return None;
                }
                magnitude *= 10;
            }
        }

        // A deliberate bug that only the simulator enables.
        let half_up = mutations::enabled(Mutation::RoundHalfUp);
        let up = next > 5 || (next == 5 && (has_nonzero_rest || half_up || magnitude % 2 == 1));
        Some(magnitude + u128::from(up))
    }
}

#[cfg(test)]
mod tests;
