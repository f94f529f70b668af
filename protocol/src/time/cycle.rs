//! Reaches the end of the year 9999, which warehouses write for "no end". The calendar library stops 26 hours earlier,
//! so such a time is computed 400 years before, when dates, weekdays and the rules of zones are the same.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::{Span, Timestamp};

pub(super) const CYCLE_YEARS: i16 = 400;
const CYCLE: Span = Span::seconds(146_097 * 86_400);
pub(super) const LAST_YEAR: i16 = 9999;

/// The same time in the library, and the years to add to its date. `None` if it cannot be written.
pub(super) fn split(time: Timestamp) -> Option<(jiff::Timestamp, i16)> {
    match jiff::Timestamp::from_microsecond(time.0) {
        Ok(same) => Some((same, 0)),
        Err(_) if time.0 < 0 || time > Timestamp::LATEST => None,
        Err(_) => Some((jiff::Timestamp::from_microsecond((time - CYCLE).0).ok()?, CYCLE_YEARS)),
    }
}

/// The time one cycle after `earlier`. West of Greenwich, the last hours of 9999 are its last microsecond.
pub(super) fn later(earlier: jiff::Timestamp) -> Timestamp {
    (floor(earlier) + CYCLE).min(Timestamp::LATEST)
}

pub(super) fn in_zone(local: DateTime, zone: &TimeZone) -> Option<Timestamp> {
    zone.to_timestamp(local).ok().map(floor).or_else(|| {
        let earlier = local.with().year(LAST_YEAR - CYCLE_YEARS).build().ok().filter(|_| local.year() == LAST_YEAR)?;
        zone.to_timestamp(earlier).ok().map(later)
    })
}

pub(super) fn floor(time: jiff::Timestamp) -> Timestamp {
    Timestamp(time.as_nanosecond().div_euclid(1_000) as i64)
}
