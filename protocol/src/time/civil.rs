//! Times that are written without an offset, in a `strptime` pattern, or as warehouses export them.
//!
//! A local time that occurs twice is the earlier one. One that the zone skips is read with the offset before the gap.

use jiff::civil::DateTime;
use jiff::fmt::strtime;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::{Timestamp, zone};

/// Reads an ISO 8601 date, with or without a time of day, in a zone.
#[must_use]
pub fn parse(text: &str, zone: &str) -> Option<Timestamp> {
    // The parser would ignore a zone in brackets.
    if text.ends_with(']') { None } else { in_zone(text.parse().ok()?, zone) }
}

/// Reads a time whose offset, `Z`, `UTC`, `GMT` or IANA zone follows a space, as BigQuery, Snowflake and Trino write it.
#[must_use]
pub fn parse_exported(text: &str) -> Option<Timestamp> {
    let (local, place) = text.trim().rsplit_once(' ')?;
    match place {
        // The parser would ignore an offset before the zone.
        _ if Timestamp::parse(local).is_ok() => None,
        "Z" | "UTC" | "GMT" => parse(local, "UTC"),
        _ if place.starts_with(['+', '-']) => Timestamp::parse(&[local, place].concat()).ok(),
        // Abbreviations such as CST have several meanings.
        _ => parse(local, place).filter(|_| place.contains('/')),
    }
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

/// The time at which the clocks of the zone show what those of UTC show at `time`.
#[must_use]
pub fn as_local(time: Timestamp, zone: &str) -> Option<Timestamp> {
    in_zone(TimeZone::UTC.to_datetime(jiff::Timestamp::from_microsecond(time.0).ok()?), zone)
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
