//! Timestamps and spans in microseconds UTC. [`zone`] provides time zones; [`epoch`] and [`civil`] read other
//! notations than RFC 3339. [`holes`] finds missing periods among event times.
//!
//! The range of `jiff` ends 26 hours before the end of the year 9999. `cycle` handles these hours by shifting them back
//! 400 years, after which the calendar repeats. `cycle::split` returns a `jiff` time and the years it was shifted by.

pub mod civil;
mod cycle;
pub mod epoch;
pub mod holes;
mod periods;
mod range;
mod utc;
pub mod zone;

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::cycle::{CYCLE_YEARS, LAST_YEAR};
pub use self::periods::TimePeriods;
pub use self::range::TimeRange;

/// Microseconds since 1970-01-01T00:00:00Z.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub i64);

/// A length of time in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Span(pub i64);

/// A text is not a valid timestamp or span.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TimeError {
    /// Not RFC 3339 with an offset, or outside the years 1 to 9999.
    #[error("`{:.60}` is not a time; write RFC 3339 with an offset, for example 2026-01-01T12:00:00Z", .0.escape_debug().to_string())]
    Timestamp(String),
    /// Not a whole number followed by a unit.
    #[error("`{0}` is not a duration; write a whole number and one of us, ms, s, m, h, d, for example 5m")]
    Duration(String),
}

impl Timestamp {
    /// Before every event: the maximum event time of a partition without events.
    pub const MIN: Self = Self(i64::MIN);
    /// After every event.
    pub const MAX: Self = Self(i64::MAX);

    /// The last microsecond of the year 9999.
    pub const LATEST: Self = Self(253_402_300_799_999_999);
    /// The latest supported time below format level 4: 9999-12-30T22:00:00.999999Z.
    pub const LATEST_OF_LEVEL_THREE: Self = Self(253_402_207_200_999_999);

    /// Rounds down to a multiple of `hop`.
    #[must_use]
    #[inline]
    pub fn floor(self, hop: Span) -> Self {
        debug_assert!(hop.0 > 0, "a hop is positive");
        Self(self.0.saturating_sub(self.0.rem_euclid(hop.0)))
    }

    /// From milliseconds since 1970; `None` outside the years that can be formatted.
    #[must_use]
    pub fn from_millis(millis: i64) -> Option<Self> {
        Self::from_micros(millis.checked_mul(1_000)?)
    }

    /// `None` outside the years that can be formatted.
    #[must_use]
    pub fn from_micros(micros: i64) -> Option<Self> {
        cycle::split(Self(micros)).map(|_| Self(micros))
    }

    /// Clamps a time up to one day after [`Self::LATEST`], as parsing does. Such a time is the end of 9999 in a zone
    /// west of Greenwich.
    #[must_use]
    pub fn within_last_year(self) -> Self {
        if self > Self::LATEST && self - Self::LATEST <= Span::seconds(86_400) { Self::LATEST } else { self }
    }

    /// Parses RFC 3339 (`2026-01-01T12:00:00.000001+02:00`), truncating to microseconds.
    pub fn parse(text: &str) -> Result<Self, TimeError> {
        // A fast path for times in UTC.
        if let Some(timestamp) = utc::parse(text.as_bytes()) {
            return Ok(timestamp);
        }

        if let Ok(parsed) = text.parse::<jiff::Timestamp>() {
            return Ok(cycle::floor(parsed));
        }
        Self::parse_in_last_year(text).ok_or_else(|| TimeError::Timestamp(text.to_owned()))
    }

    /// `jiff` cannot represent the last hours of 9999, so this parses them 400 years earlier and shifts the result.
    fn parse_in_last_year(text: &str) -> Option<Self> {
        let rest = text.strip_prefix(&format!("{LAST_YEAR}-"))?;
        format!("{}-{rest}", LAST_YEAR - CYCLE_YEARS).parse().ok().map(cycle::later)
    }
}

impl Span {
    /// One microsecond: the smallest step of time.
    pub const TICK: Self = Self(1);

    #[must_use]
    pub const fn seconds(seconds: i64) -> Self {
        Self(seconds * 1_000_000)
    }

    #[must_use]
    pub const fn millis(millis: i64) -> Self {
        Self(millis * 1_000)
    }

    /// The length of the span without its sign.
    #[must_use]
    pub const fn to_duration(self) -> Duration {
        Duration::from_micros(self.0.unsigned_abs())
    }

    /// Parses `5m`, `250ms`, `30d`.
    ///
    /// # Errors
    /// [`TimeError::Duration`] if the text is not an integer with a unit, or overflows.
    pub fn parse(text: &str) -> Result<Self, TimeError> {
        let wrong = || TimeError::Duration(text.to_owned());
        let digits = text.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?;
        let (number, unit) = text.split_at(digits);
        let micros: i64 = match unit {
            "us" => 1,
            "ms" => 1_000,
            "s" => 1_000_000,
            "m" => 60_000_000,
            "h" => 3_600_000_000,
            "d" => 86_400_000_000,
            _ => return Err(wrong()),
        };
        let count: i64 = number.parse().map_err(|_| wrong())?;
        count.checked_mul(micros).map(Self).ok_or_else(wrong)
    }
}

impl From<Duration> for Span {
    /// Saturates at the longest span.
    fn from(duration: Duration) -> Self {
        Self(duration.as_micros().try_into().unwrap_or(i64::MAX))
    }
}

impl Add<Span> for Timestamp {
    type Output = Self;
    fn add(self, span: Span) -> Self {
        Self(self.0.saturating_add(span.0))
    }
}

impl Sub<Span> for Timestamp {
    type Output = Self;
    fn sub(self, span: Span) -> Self {
        Self(self.0.saturating_sub(span.0))
    }
}

impl Sub for Timestamp {
    type Output = Span;
    fn sub(self, other: Self) -> Span {
        Span(self.0.saturating_sub(other.0))
    }
}

impl Add for Span {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

impl fmt::Display for Timestamp {
    /// RFC 3339 where the year fits four digits, else the number of microseconds.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match cycle::split(*self) {
            Some((same, 0)) => write!(f, "{same}"),
            // Replace the four digits of the shifted year.
            Some((earlier, _)) => write!(f, "{LAST_YEAR}{}", &earlier.to_string()[4..]),
            None => write!(f, "{}us", self.0),
        }
    }
}

impl fmt::Display for Span {
    /// In the largest unit that divides it: `5m`, never `300s`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [(i64, &str); 5] =
            [(86_400_000_000, "d"), (3_600_000_000, "h"), (60_000_000, "m"), (1_000_000, "s"), (1_000, "ms")];
        for (micros, unit) in UNITS {
            if self.0 != 0 && self.0 % micros == 0 {
                return write!(f, "{}{unit}", self.0 / micros);
            }
        }
        write!(f, "{}us", self.0)
    }
}

#[cfg(test)]
mod tests;
