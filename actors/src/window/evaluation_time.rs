//! Determines the effective evaluation time of a read. The receiving node reads its clock once per request.

use featuregrid_protocol::limits::EVALUATION_TIME_STEP;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::EdgePrecision;
use serde::{Deserialize, Serialize};

/// The requested evaluation time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AsOf {
    /// This time, regardless of the entity's events.
    At(Timestamp),
    /// The receiving node's clock, advanced past the entity's newest event if that is at most `max_skew` ahead.
    Now {
        /// The clock, read once per request.
        clock: Timestamp,
    },
    /// Like `At`, for the lookup of a derived source. From format level 5 on.
    Lookup(LookupTime),
}

/// What a lookup sees (`docs/internals/protocols.md`, section L, rule R5). Live lookups and training sets share this
/// definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LookupTime {
    /// The time at which windows are evaluated.
    pub at: Timestamp,
    /// The time of the last visible change of a source with `row_key`. Never before `at`.
    pub cutoff: Timestamp,
}

impl LookupTime {
    /// A lookup without a later cutoff.
    #[must_use]
    pub fn at(at: Timestamp) -> Self {
        Self { at, cutoff: at }
    }

    /// Whether the lookup sees a row with this event time, which was added or retracted at `version_time`.
    #[must_use]
    pub fn sees(self, event_time: Timestamp, version_time: Timestamp) -> bool {
        event_time < self.at && version_time <= self.cutoff
    }

    /// Whether this lookup sees every row that `other` sees.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        other.at <= self.at && other.cutoff <= self.cutoff
    }
}

impl AsOf {
    /// The time that a reading reports if no evaluation time was resolved.
    #[must_use]
    pub fn nominal_time(self) -> Timestamp {
        match self {
            Self::At(at) | Self::Lookup(LookupTime { at, .. }) => at,
            Self::Now { clock } => clock,
        }
    }

    #[must_use]
    pub fn lookup(self) -> Option<LookupTime> {
        if let Self::Lookup(time) = self { Some(time) } else { None }
    }
}

/// The effective evaluation time of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvaluationTime {
    /// Rows before this may count.
    pub at: Timestamp,
    /// Whether the requested time was rounded.
    pub edge: EdgePrecision,
}

/// The newest event times in an entity's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NewestEvents {
    /// The newest visible event.
    pub newest: Option<Timestamp>,
    /// The newest event that is already merged into a tile, the aggregate of a slice of time.
    pub newest_tiled: Option<Timestamp>,
}

/// Resolves `as_of` to a timestamp, before rounding.
#[must_use]
pub fn requested_time(as_of: AsOf, seen: NewestEvents, max_skew: Span) -> Timestamp {
    match (as_of, seen.newest) {
        (AsOf::At(at) | AsOf::Lookup(LookupTime { at, .. }), _) => at,
        (AsOf::Now { clock }, Some(newest)) if newest <= clock + max_skew => clock.max(newest + Span::TICK),
        (AsOf::Now { clock }, _) => clock,
    }
}

/// Rounds `at` down if an event at or after it is already merged into a tile, which cannot be split. Returns `None` if
/// `at` is out of range: more than `slack` before the source's maximum event time `t_max`.
#[must_use]
pub fn resolve(at: Timestamp, seen: NewestEvents, t_max: Timestamp, slack: Span) -> Option<EvaluationTime> {
    if at < t_max - slack {
        return None;
    }
    match seen.newest_tiled {
        Some(tiled) if tiled >= at => {
            Some(EvaluationTime { at: at.floor(EVALUATION_TIME_STEP), edge: EdgePrecision::Rounded })
        }
        _ => Some(EvaluationTime { at, edge: EdgePrecision::Exact }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;

    fn at(seconds: i64) -> Timestamp {
        Timestamp(seconds * SECOND)
    }

    fn read(as_of: AsOf, newest: i64, tiled: Option<i64>, t_max: i64) -> Option<(Timestamp, EdgePrecision)> {
        let seen = NewestEvents { newest: Some(at(newest)), newest_tiled: tiled.map(at) };
        let requested_time = requested_time(as_of, seen, Span::seconds(300));
        resolve(requested_time, seen, at(t_max), Span::seconds(60)).map(|resolved| (resolved.at, resolved.edge))
    }

    #[test]
    fn now_includes_an_event_slightly_ahead_of_the_clock() {
        assert_eq!(read(AsOf::Now { clock: at(1000) }, 990, None, 1000), Some((at(1000), EdgePrecision::Exact)));
        let ahead = Some((at(1300) + Span::TICK, EdgePrecision::Exact));
        assert_eq!(read(AsOf::Now { clock: at(1000) }, 1300, None, 1000), ahead);
        assert_eq!(read(AsOf::Now { clock: at(1000) }, 1301, None, 1000), Some((at(1000), EdgePrecision::Exact)));
        assert_eq!(read(AsOf::At(at(1000)), 1300, None, 1000), Some((at(1000), EdgePrecision::Exact)));
    }

    #[test]
    fn times_before_the_slack_are_out_of_range() {
        assert_eq!(read(AsOf::At(at(940)), 900, None, 1000), Some((at(940), EdgePrecision::Exact)));
        assert_eq!(read(AsOf::At(Timestamp(at(940).0 - 1)), 900, None, 1000), None);
    }

    #[test]
    fn time_is_rounded_only_at_or_before_a_tiled_event() {
        assert_eq!(read(AsOf::At(at(993)), 999, Some(992), 1000), Some((at(993), EdgePrecision::Exact)));
        assert_eq!(read(AsOf::At(at(993)), 999, Some(993), 1000), Some((at(990), EdgePrecision::Rounded)));
    }
}
