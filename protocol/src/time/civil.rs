//! Times that are written without an offset, in a `strptime` pattern, or as warehouses export them.
//!
//! A local time that occurs twice is the earlier one. One that the zone skips is read with the offset before the gap.
//!
//! The range of `jiff` ends 26 hours before the end of the year 9999. `cycle` handles these hours by shifting them back
//! 400 years, after which the calendar repeats. `cycle::floor` only converts a `jiff` time to microseconds.

use jiff::civil::DateTime;
use jiff::fmt::strtime;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::{Timestamp, cycle, zone};

/// Reads an ISO 8601 date, with or without a time of day, in a zone.
#[must_use]
pub fn parse(text: &str, zone: &str) -> Option<Timestamp> {
    // The parser would ignore a zone in brackets.
    if text.ends_with(']') { None } else { in_zone(text.parse().ok()?, zone) }
}

/// Reads a time whose offset, `Z`, `UTC`, `GMT` or IANA zone follows a space, as BigQuery, Snowflake and Trino write
/// it.
#[must_use]
pub fn parse_exported(text: &str) -> Option<Timestamp> {
    let (local, place) = text.trim().rsplit_once(' ')?;
    // Reject a text that has an offset before the zone, which the parser would ignore.
    if Timestamp::parse(local).is_ok() {
        return None;
    }

    match place {
        "Z" | "UTC" | "GMT" => parse(local, "UTC"),
        _ if place.starts_with(['+', '-']) => Timestamp::parse(&[local, place].concat()).ok(),
        _ if place.contains('/') => parse(local, place),
        // Abbreviations such as CST have several meanings.
        _ => None,
    }
}

/// Reads a text by a pattern. An offset or zone in the text takes precedence over `zone`.
#[must_use]
pub fn parse_pattern(text: &str, pattern: &str, zone: Option<&str>) -> Option<Timestamp> {
    let parsed = strtime::parse(pattern, text).ok()?;
    let exact = match parsed.iana_time_zone() {
        Some(_) => parsed.to_zoned_datetime_with(&TimeZoneDatabase::bundled()).map(|zoned| zoned.timestamp()),
        None if parsed.offset().is_some() || parsed.timestamp().is_some() => parsed.to_timestamp(),
        None => return in_zone(parsed.to_datetime().ok()?, zone?),
    };
    if let Ok(time) = exact {
        return Some(cycle::floor(time));
    }

    // The conversion may have failed only because the time lies in the last hours of 9999.
    let local = parsed.to_datetime().ok()?;
    if local.year() != cycle::LAST_YEAR {
        return None;
    }
    let written_zone = match parsed.offset() {
        Some(offset) => TimeZone::fixed(offset),
        None => zone::find(parsed.iana_time_zone()?)?,
    };
    cycle::in_zone(local, &written_zone)
}

/// The local date and time in `zone`, and the years to add to it (0, except at the end of 9999). `None` if the time is
/// out of range.
#[must_use]
pub fn local_parts(time: Timestamp, zone: &TimeZone) -> Option<(DateTime, i16)> {
    cycle::split(time).map(|(same, years)| (zone.to_datetime(same), years))
}

/// Reinterprets the UTC date and time of `time` as a local time in `zone`.
#[must_use]
pub fn as_local(time: Timestamp, zone: &str) -> Option<Timestamp> {
    let (local, years) = local_parts(time, &TimeZone::UTC)?;
    in_zone(local.with().year(local.year() + years).build().ok()?, zone)
}

/// Writes a time by a pattern. `None` if the pattern is invalid.
#[must_use]
pub fn format(time: Timestamp, pattern: &str, zone: &str) -> Option<String> {
    let zoned = jiff::Timestamp::from_microsecond(time.0).ok()?.to_zoned_datetime(zone::find(zone)?);
    strtime::format(pattern, &zoned).ok()
}

fn in_zone(local: DateTime, zone: &str) -> Option<Timestamp> {
    cycle::in_zone(local, &zone::find(zone)?)
}
