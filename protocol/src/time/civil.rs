//! Times that are written without an offset, or in a `strptime` pattern.
//!
//! A local time that occurs twice is the earlier one. One that the zone skips is read with the offset before the gap.

use jiff::civil::DateTime;
use jiff::fmt::strtime;
use jiff::tz::TimeZoneDatabase;

use super::{Timestamp, zone};

/// Reads an ISO 8601 date, with or without a time of day, in a zone.
#[must_use]
pub fn parse(text: &str, zone: &str) -> Option<Timestamp> {
    // The parser would ignore a zone in brackets.
    if text.ends_with(']') { None } else { in_zone(text.parse().ok()?, zone) }
}

/// Reads a text by a pattern. An offset or zone in the text takes precedence over `zone`.
#[must_use]
pub fn parse_pattern(text: &str, pattern: &str, zone: Option<&str>) -> Option<Timestamp> {
    let parsed = strtime::parse(pattern, text).ok()?;
    if parsed.iana_time_zone().is_some() {
        return Some(floor(parsed.to_zoned_with(&TimeZoneDatabase::bundled()).ok()?.timestamp()));
    }
    if parsed.offset().is_some() || parsed.timestamp().is_some() {
        return parsed.to_timestamp().ok().map(floor);
    }
    in_zone(parsed.to_datetime().ok()?, zone?)
}

/// Writes a time by a pattern. `None` if the pattern is invalid.
#[must_use]
pub fn format(time: Timestamp, pattern: &str, zone: &str) -> Option<String> {
    let zoned = jiff::Timestamp::from_microsecond(time.0).ok()?.to_zoned(zone::find(zone)?);
    strtime::format(pattern, &zoned).ok()
}

fn in_zone(local: DateTime, zone: &str) -> Option<Timestamp> {
    zone::find(zone)?.to_timestamp(local).ok().map(floor)
}

fn floor(time: jiff::Timestamp) -> Timestamp {
    Timestamp(time.as_nanosecond().div_euclid(1_000) as i64)
}
