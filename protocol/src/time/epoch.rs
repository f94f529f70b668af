//! Times that are written as a number of units since 1970. Conversions are exact and round down to microseconds.

use serde::{Deserialize, Serialize};

use super::{Span, Timestamp, civil};
use crate::number;

/// 1980-01-01. An earlier event time almost always is a number that was read in too small a unit.
pub const PLAUSIBLE_FROM: Timestamp = Timestamp(315_532_800_000_000);
/// 2070-01-01. A later event time is almost always a misread date in digits, or a spreadsheet's day number from the
/// year 2000 on.
pub const PLAUSIBLE_UNTIL: Timestamp = Timestamp(3_155_760_000_000_000);
/// From 1899-12-30 to 1970-01-01.
const EXCEL_EPOCH_DAYS: i64 = 25_569;
/// Digits after the point that are read; 10^-18 days are far less than a microsecond.
const FRACTION_DIGITS: usize = 18;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeUnit {
    Days,
    Seconds,
    Millis,
    Micros,
    Nanos,
    /// Days since 1899-12-30 on the local clock, as spreadsheets count them.
    Excel,
}

impl TimeUnit {
    pub const ALL: [Self; 6] = [Self::Seconds, Self::Millis, Self::Micros, Self::Nanos, Self::Days, Self::Excel];

    /// The name in `timestamp(...)`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Days => "days",
            Self::Seconds => "s",
            Self::Millis => "ms",
            Self::Micros => "us",
            Self::Nanos => "ns",
            Self::Excel => "excel",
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
            Self::Days | Self::Excel => 86_400_000_000_000,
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
            Self::Nanos => Timestamp::from_micros(count.div_euclid(1_000)),
            Self::Excel => Self::Days.timestamp(count.checked_sub(EXCEL_EPOCH_DAYS)?),
            _ => Timestamp::from_micros(count.checked_mul(self.nanos() / 1_000)?),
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
    if unit == Some(TimeUnit::Excel) {
        // Spreadsheets store milliseconds, but print a rounded fraction of the day. Round to the nearest millisecond.
        let time = parse(text, Some(TimeUnit::Days))? - Span::seconds(EXCEL_EPOCH_DAYS * 86_400);
        return Timestamp::from_micros((time + Span(500)).floor(Span::millis(1)).0);
    }

    parse_decimal(text, unit)
}

/// Converts the whole part and the fraction separately, so that no float is needed.
fn parse_decimal(text: &str, unit: Option<TimeUnit>) -> Option<Timestamp> {
    // `shortest` writes the number without an exponent.
    let plain = number::shortest(text)?;
    let (whole_digits, fraction_digits) = plain.split_once('.').unwrap_or((&plain, "0"));
    let whole: i128 = whole_digits.parse().ok()?;
    let unit_nanos = i128::from(unit.unwrap_or(TimeUnit::of_size(whole)).nanos());

    let places = fraction_digits.len().min(FRACTION_DIGITS);
    let sign: i128 = if plain.starts_with('-') { -1 } else { 1 };
    let numerator = sign * fraction_digits[..places].parse::<i128>().ok()?;
    let fraction_nanos = (numerator * unit_nanos).div_euclid(10i128.pow(places as u32));

    let nanos = whole.checked_mul(unit_nanos)?.checked_add(fraction_nanos)?;
    Timestamp::from_micros(nanos.div_euclid(1_000).try_into().ok()?)
}

/// `before 1980` or `after 2069`, unless the time is plausible.
#[must_use]
pub fn implausibility(time: Timestamp) -> Option<&'static str> {
    if time < PLAUSIBLE_FROM { Some("before 1980") } else { (time >= PLAUSIBLE_UNTIL).then_some("after 2069") }
}

/// Suggests field settings, a date pattern or a unit, with which `count` would be read as a plausible time.
#[must_use]
pub fn plausible_settings(count: i64) -> Option<String> {
    let is_plausible = |time: Option<Timestamp>| time.is_some_and(|time| implausibility(time).is_none());
    let digits = count.to_string();
    // The number may be a date such as 20260131, optionally followed by a time to the minute or second.
    if matches!(digits.len(), 8 | 12 | 14) {
        // Each directive matches two digits, except that `%Y` matches four.
        let pattern = &"%Y%m%d%H%M%S"[..digits.len() - 2];
        if is_plausible(civil::parse_pattern(&digits, pattern, Some("UTC"))) {
            return Some(format!("pattern: \"{pattern}\", zone: UTC"));
        }
    }

    let unit = TimeUnit::ALL.into_iter().find(|unit| is_plausible(unit.timestamp(count)))?;
    Some(format!("type: timestamp({})", unit.name()))
}
