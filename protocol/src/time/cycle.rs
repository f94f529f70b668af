//! Extends the calendar to the end of the year 9999, which warehouses use to mean "no end". The range of `jiff` ends 26
//! hours earlier. Such times are therefore computed one Gregorian cycle (400 years) earlier, when dates, weekdays and
//! time zone rules are the same.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::{Span, Timestamp};

pub(super) const CYCLE_YEARS: i16 = 400;
const CYCLE: Span = Span::seconds(146_097 * 86_400);
pub(super) const LAST_YEAR: i16 = 9999;

/// Converts to a `jiff` timestamp and the years to add to its date (0 or 400). `None` if the time is out of range.
pub(super) fn split(time: Timestamp) -> Option<(jiff::Timestamp, i16)> {
    match jiff::Timestamp::from_microsecond(time.0) {
        Ok(same) => Some((same, 0)),
        Err(_) if time.0 < 0 || time > Timestamp::LATEST => None,
        Err(_) => Some((jiff::Timestamp::from_microsecond((time - CYCLE).0).ok()?, CYCLE_YEARS)),
    }
}

/// The time one cycle after `earlier`, clamped to the end of 9999 in UTC, which zones west of Greenwich would exceed.
pub(super) fn later(earlier: jiff::Timestamp) -> Timestamp {
    (floor(earlier) + CYCLE).min(Timestamp::LATEST)
}

/// Converts a local time in `zone` to a timestamp. `None` if the time is out of range.
pub(super) fn in_zone(local: DateTime, zone: &TimeZone) -> Option<Timestamp> {
    if let Ok(time) = zone.to_timestamp(local) {
        return Some(floor(time));
    }
    if local.year() != LAST_YEAR {
        return None;
    }

    let earlier = local.with().year(LAST_YEAR - CYCLE_YEARS).build().ok()?;
    zone.to_timestamp(earlier).ok().map(later)
}

/// Rounds down to whole microseconds.
pub(super) fn floor(time: jiff::Timestamp) -> Timestamp {
    Timestamp(time.as_nanosecond().div_euclid(1_000) as i64)
}
