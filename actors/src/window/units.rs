//! Computes the start of calendar units (hour to year) in the built-in time zones.
//!
//! Events are aggregated in time slices of a fixed length, the *hop*, so unit starts are rounded down to a multiple of
//! the hop.

use featuregrid_protocol::plan::{CalendarUnit, CalendarWindow};
use featuregrid_protocol::time::{Span, Timestamp, zone};
use jiff::Timestamp as Instant;
use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;

const HOUR: Span = Span::seconds(3600);

/// The units of one kind in one zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CalendarUnits {
    calendar: CalendarWindow,
    zone: TimeZone,
}

impl CalendarUnits {
    /// Falls back to UTC for an unknown zone, which a compiled plan does not contain.
    pub(super) fn new(calendar: CalendarWindow) -> Self {
        Self { calendar, zone: zone::find(calendar.zone.name()).unwrap_or(TimeZone::UTC) }
    }

    /// The granularity of the unit boundaries.
    pub(super) fn hop(&self) -> Span {
        self.calendar.hop
    }

    /// The start of the unit that contains `t`, rounded down to a multiple of the hop. The result is limited to the
    /// window's reach, which is how far before `t` a unit may start.
    pub(super) fn start(&self, t: Timestamp) -> Timestamp {
        let earliest = (t - self.calendar.reach()).floor(self.calendar.hop);
        self.first(t).map_or(earliest, |first| first.floor(self.calendar.hop).max(earliest))
    }

    /// The last rounded unit start that is not after `t`. If a unit starts at 00:20, which is rounded down to 00:00,
    /// then for 00:10 this returns 00:00, whereas [`Self::start`] returns the start of the previous unit.
    pub(super) fn floor(&self, t: Timestamp) -> Timestamp {
        let last_tick_of_hop = t.floor(self.hop()) + self.hop() - Span::TICK;
        self.start(last_tick_of_hop)
    }

    /// The maximum length of a unit.
    pub(super) fn longest(&self) -> Span {
        self.calendar.longest()
    }

    /// The start of the previous unit.
    pub(super) fn start_before(&self, t: Timestamp) -> Timestamp {
        self.start(self.start(t) - Span::TICK)
    }

    /// The unrounded start of the unit in the zone; `None` outside the supported years.
    fn first(&self, t: Timestamp) -> Option<Timestamp> {
        let timestamp = Instant::from_microsecond(t.0).ok()?;
        let date = self.zone.to_datetime(timestamp).date();
        let first_day = match self.calendar.unit {
            CalendarUnit::Hour => {
                let utc_offset = Span::seconds(self.zone.to_offset(timestamp).seconds().into());
                return Some((t + utc_offset).floor(HOUR) - utc_offset);
            }
            CalendarUnit::Day => date,
            CalendarUnit::Week => {
                let days = i64::from(date.weekday().to_monday_zero_offset());
                date.checked_sub(jiff::Span::new().days(days)).ok()?
            }
            CalendarUnit::Month => date.first_of_month(),
            CalendarUnit::Quarter => Date::new(date.year(), (date.month() - 1) / 3 * 3 + 1, 1).ok()?,
            CalendarUnit::Year => date.first_of_year(),
        };
        let midnight = self.zone.to_timestamp(first_day.to_datetime(Time::midnight())).ok()?;
        Some(Timestamp(midnight.as_microsecond()))
    }
}

#[cfg(test)]
mod tests;
