//! Finds the start of a calendar unit by checking the local date at each hop.

use featuregrid_protocol::plan::{CalendarUnit, CalendarWindow};
use featuregrid_protocol::time::{Span, Timestamp, zone};
use jiff::tz::TimeZone;

use crate::timestamp::floor;

const DAY: i64 = 24 * 3600;

/// Identifies a unit in local time, such as (year, month).
type LocalUnit = (i64, i64);

/// The start of the unit that contains `t`, aligned to the hop and less than the maximum unit length before `t`.
pub(crate) fn begin(calendar: CalendarWindow, t: Timestamp) -> Timestamp {
    let CalendarWindow { unit, zone, hop } = calendar;
    let furthest = floor(t - longest(calendar), hop) + hop;
    let zone = zone::find(zone.name()).unwrap_or(TimeZone::UTC);
    let Some(now) = local_unit(unit, &zone, t) else { return furthest };
    if unit == CalendarUnit::Hour {
        return floor(Timestamp(now.0), hop).max(furthest);
    }
    let is_in_unit = |at: Timestamp| local_unit(unit, &zone, at) == Some(now);
    let mut begin = None;
    let mut at = floor(t, hop);
    while at >= furthest {
        if is_in_unit(at) {
            begin = Some(at);
        }
        at = at - hop;
    }
    // A start between two hops is rounded down.
    match begin {
        Some(begin) if begin > furthest && is_in_unit(begin - Span::TICK) => begin - hop,
        Some(begin) => begin,
        None => floor(t, hop),
    }
}

/// Maximum unit length, with three hours for clocks being set back. Zones with a hop of one day never set them back.
fn longest(CalendarWindow { unit, hop, .. }: CalendarWindow) -> Span {
    let usual = match unit {
        CalendarUnit::Hour => return Span::seconds(3600),
        CalendarUnit::Day => DAY,
        CalendarUnit::Week => 7 * DAY,
        CalendarUnit::Month => 31 * DAY,
        CalendarUnit::Quarter => 92 * DAY,
        CalendarUnit::Year => 366 * DAY,
    };
    Span::seconds(if hop == Span::seconds(DAY) { usual } else { usual + 3 * 3600 })
}

fn local_unit(unit: CalendarUnit, zone: &TimeZone, t: Timestamp) -> Option<LocalUnit> {
    let timestamp = jiff::Timestamp::from_microsecond(t.0).ok()?;
    let date = zone.to_datetime(timestamp).date();
    Some(match unit {
        CalendarUnit::Hour => {
            let ahead = i64::from(zone.to_offset(timestamp).seconds()) * 1_000_000;
            ((t.0 + ahead).div_euclid(3_600_000_000) * 3_600_000_000 - ahead, 0)
        }
        CalendarUnit::Day => (date.year().into(), date.day_of_year().into()),
        CalendarUnit::Week => {
            let week = date.iso_week_date();
            (week.year().into(), week.week().into())
        }
        CalendarUnit::Month => (date.year().into(), date.month().into()),
        CalendarUnit::Quarter => (date.year().into(), i64::from(date.month() - 1) / 3),
        CalendarUnit::Year => (date.year().into(), 0),
    })
}

#[cfg(test)]
mod tests;
