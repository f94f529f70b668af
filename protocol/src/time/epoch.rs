//! Times that are written as a number of units since 1970. Conversions are exact and round down to microseconds.

use serde::{Deserialize, Serialize};

use super::Timestamp;
use crate::number;

/// 1980-01-01. An earlier event time almost always is a number that was read in too small a unit.
pub const PLAUSIBLE_FROM: Timestamp = Timestamp(315_532_800_000_000);
/// Digits after the point that are read; 10^-18 days are far less than a microsecond.
const FRACTION_DIGITS: usize = 18;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeUnit {
    Days,
    Seconds,
    Millis,
    Micros,
    Nanos,
}

impl TimeUnit {
    pub const ALL: [Self; 5] = [Self::Seconds, Self::Millis, Self::Micros, Self::Nanos, Self::Days];

    /// The name in `timestamp(...)`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Days => "days",
            Self::Seconds => "s",
            Self::Millis => "ms",
            Self::Micros => "us",
            Self::Nanos => "ns",
        }
    }

    /// The unit in which `count` lies between March 1973 and the year 5138.
    #[must_use]
    pub fn of_size(count: i128) -> Self {
        match count.unsigned_abs() {
            ..100_000_000_000 => Self::Seconds,
            100_000_000_000..100_000_000_000_000 => Self::Millis,
            100_000_000_000_000..100_000_000_000_000_000 => Self::Micros,
            _ => Self::Nanos,
        }
    }

    fn nanos(self) -> i64 {
        match self {
            Self::Days => 86_400_000_000_000,
            Self::Seconds => 1_000_000_000,
            Self::Millis => 1_000_000,
            Self::Micros => 1_000,
            Self::Nanos => 1,
        }
    }

    /// `None` outside the years that can be formatted.
    #[must_use]
    pub fn timestamp(self, count: i64) -> Option<Timestamp> {
        match self {
            Self::Nanos => printable(count.div_euclid(1_000)),
            _ => printable(count.checked_mul(self.nanos() / 1_000)?),
        }
    }
}

/// Reads a number in the unit that follows from its size.
#[must_use]
pub fn by_size(text: &str) -> Option<Timestamp> {
    parse(text, None)
}

/// Reads a number, which may have a fraction or an exponent, in `unit` or else by its size.
#[must_use]
pub fn parse(text: &str, unit: Option<TimeUnit>) -> Option<Timestamp> {
    if let Ok(count) = text.parse::<i64>() {
        return unit.unwrap_or(TimeUnit::of_size(count.into())).timestamp(count);
    }
    let text = number::shortest(text)?;
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, "0"));
    let whole: i128 = whole.parse().ok()?;
    let nanos = i128::from(unit.unwrap_or(TimeUnit::of_size(whole)).nanos());
    let fraction = &fraction[..fraction.len().min(FRACTION_DIGITS)];
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let part = (sign * fraction.parse::<i128>().ok()? * nanos).div_euclid(10i128.pow(fraction.len() as u32));
    printable(whole.checked_mul(nanos)?.checked_add(part)?.div_euclid(1_000).try_into().ok()?)
}

fn printable(micros: i64) -> Option<Timestamp> {
    jiff::Timestamp::from_microsecond(micros).is_ok().then_some(Timestamp(micros))
}
