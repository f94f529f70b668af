//! Calendar windows: hours, days, weeks, months, quarters and years in a time zone.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::time::{Span, zone};

const HOUR: Span = Span::seconds(3600);
const DAY: Span = Span::seconds(24 * 3600);
/// The most that clocks are set back within one unit: three hours in Antarctica/Casey, two in Antarctica/Troll, and one
/// elsewhere.
const SET_BACK: Span = Span::seconds(3 * 3600);

/// A unit of the calendar in a time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarWindow {
    pub unit: CalendarUnit,
    pub zone: ZoneName,
    /// The length of the time slices (tiles) from which the window is aggregated. Units start at multiples of the hop.
    /// A start that is not aligned is rounded down.
    pub hop: Span,
}

impl CalendarWindow {
    /// `None` if the time zone is unknown.
    #[must_use]
    pub fn new(unit: CalendarUnit, name: &str) -> Option<Self> {
        let found = zone::find(name)?;
        // The zone's days start at multiples of this step.
        let step = zone::step(&found);
        let hop = if unit == CalendarUnit::Hour { step.min(HOUR) } else { step };
        Some(Self { unit, zone: ZoneName::new(found.iana_name()?)?, hop })
    }

    /// The maximum length of a unit, a multiple of the hop. A longer unit (a date that occurred twice in a zone) is
    /// truncated at its start.
    #[must_use]
    pub fn longest(self) -> Span {
        let usual = match self.unit {
            CalendarUnit::Hour => return HOUR,
            CalendarUnit::Day => DAY,
            CalendarUnit::Week => Span(7 * DAY.0),
            CalendarUnit::Month => Span(31 * DAY.0),
            CalendarUnit::Quarter => Span(92 * DAY.0),
            CalendarUnit::Year => Span(366 * DAY.0),
        };
        // A zone with a hop of one day has no clock changes.
        if self.hop == DAY { usual } else { usual + SET_BACK }
    }

    /// How far back the window reaches: the unit that contains `t` starts no earlier than `t - reach`, rounded down to
    /// the hop.
    ///
    /// For example, an hour with a hop of 15 minutes has a reach of 45 minutes. At 10:59, `t - reach` is 10:14, which
    /// rounds down to 10:00.
    #[must_use]
    pub fn reach(self) -> Span {
        Span(self.longest().0 - self.hop.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CalendarUnit {
    /// Starts at the full hour in local time.
    Hour,
    /// Starts at midnight.
    Day,
    /// Starts on Monday.
    Week,
    /// Starts on the first day of the month.
    Month,
    /// Starts on the first of January, April, July or October.
    Quarter,
    Year,
}

impl CalendarUnit {
    pub const ALL: [Self; 6] = [Self::Hour, Self::Day, Self::Week, Self::Month, Self::Quarter, Self::Year];
    /// The units that share their tiles with other windows.
    pub const SHORT: [Self; 4] = [Self::Hour, Self::Day, Self::Week, Self::Month];

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Week => "week",
            Self::Month => "month",
            Self::Quarter => "quarter",
            Self::Year => "year",
        }
    }
}

/// The IANA name of a time zone.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ZoneName {
    /// Padded with zeros. An array keeps the type `Copy`.
    bytes: [u8; Self::BYTES_MAX],
}

impl ZoneName {
    /// The longest name in use has 32 characters.
    pub const BYTES_MAX: usize = 40;

    /// `None` if the name is too long.
    #[must_use]
    pub fn new(name: &str) -> Option<Self> {
        let mut bytes = [0; Self::BYTES_MAX];
        bytes.get_mut(..name.len())?.copy_from_slice(name.as_bytes());
        Some(Self { bytes })
    }

    #[must_use]
    pub fn name(&self) -> &str {
        let end = self.bytes.iter().position(|byte| *byte == 0).unwrap_or(Self::BYTES_MAX);
        std::str::from_utf8(&self.bytes[..end]).unwrap_or_default()
    }
}

impl TryFrom<String> for ZoneName {
    type Error = String;
    fn try_from(name: String) -> Result<Self, String> {
        Self::new(&name).ok_or(name)
    }
}

impl From<ZoneName> for String {
    fn from(zone: ZoneName) -> Self {
        zone.name().to_owned()
    }
}

impl fmt::Debug for ZoneName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
