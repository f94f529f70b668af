//! The time at which a lookup reads (`docs/internals/protocols.md`, section L, rule R5).

use featuregrid_protocol::plan::{SourceKind, SourcePlan};
use featuregrid_protocol::time::{Span, Timestamp};

use crate::window::LookupTime;

/// Moves an arrival time to the last microsecond of its millisecond, because Kafka truncates timestamps to milliseconds
/// while table rows have finer times.
const REST_OF_MILLISECOND: Span = Span(999);

/// How long the live loader waits for the time of an event that is dated ahead. Later records of the partition wait too.
const LEAD_AWAITED_MAX: Span = Span::seconds(2);

/// When an event reached its log, but no earlier than its own `time`.
pub(super) fn arrival(time: Timestamp, log_timestamp: Timestamp) -> Timestamp {
    match log_timestamp {
        // The record has no timestamp.
        Timestamp::MAX => time,
        logged => time.max(logged.floor(Span::millis(1)) + REST_OF_MILLISECOND),
    }
}

/// How the arrival of an event affects its lookups in a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ArrivalRule {
    /// The rows have times of their own.
    Ignored,
    /// An undated table from files is read at the event's time. Until then, a load can still change the result.
    FollowsLoads,
    /// An undated table from a topic is read at the arrival.
    SelectsRow,
    /// Changing rows are seen as they were at the arrival, unless the event is more than `slack` late. Old events that
    /// are published in bulk would otherwise see today's rows.
    CutsOffChanges { slack: Span },
}

/// How far the cutoff of a lookup is ahead of the live loader's clock, because a producer's clock is fast. Until the
/// cutoff, rows can still get versions that the lookup must see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClockLead {
    None,
    Awaited(Span),
    /// The lookup is made at once, and marked for a repair.
    TooLong,
}

impl ClockLead {
    pub(super) fn delay(self) -> Span {
        if let Self::Awaited(lead) = self { lead } else { Span(0) }
    }
}

impl ArrivalRule {
    pub(super) fn of(source: &SourcePlan) -> Self {
        match &source.kind {
            SourceKind::Table(table) if table.files.is_none() && table.dated.is_none() => Self::SelectsRow,
            SourceKind::Table(table) if table.dated.is_none() => Self::FollowsLoads,
            SourceKind::ChangingRows(..) => Self::CutsOffChanges { slack: source.slack },
            SourceKind::Events | SourceKind::Table(_) | SourceKind::Derived(_) => Self::Ignored,
        }
    }

    pub(super) fn read_time(self, time: Timestamp, arrival: Timestamp) -> LookupTime {
        match self {
            Self::SelectsRow => LookupTime::at(arrival),
            Self::CutsOffChanges { slack } if arrival - time <= slack => LookupTime { at: time, cutoff: arrival },
            Self::CutsOffChanges { .. } | Self::FollowsLoads | Self::Ignored => LookupTime::at(time),
        }
    }

    /// The lead of `cutoff` for an event that the loader `received` at that time of its clock.
    pub(super) fn lead(self, cutoff: Timestamp, received: Timestamp) -> ClockLead {
        let lead = cutoff.floor(Span::millis(1)) - received;
        if self == Self::Ignored || lead <= Span(0) {
            ClockLead::None
        } else if lead <= LEAD_AWAITED_MAX {
            ClockLead::Awaited(lead + REST_OF_MILLISECOND)
        } else {
            ClockLead::TooLong
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_cut_off_at_the_arrival_unless_the_event_is_late() {
        let rule = ArrivalRule::CutsOffChanges { slack: Span(5_000) };
        let time = Timestamp(10_000);
        let cutoff = |logged| rule.read_time(time, arrival(time, Timestamp(logged))).cutoff.0;
        assert_eq!([9_000, 10_000, 14_000, 15_000, i64::MAX].map(cutoff), [10_000, 10_999, 14_999, 10_000, 10_000]);
    }

    #[test]
    fn only_a_short_lead_is_awaited() {
        let lead = |cutoff| ArrivalRule::SelectsRow.lead(Timestamp(cutoff), Timestamp(10_000));
        assert_eq!(
            [9_000, 10_999, 15_999, 2_011_000].map(lead),
            [ClockLead::None, ClockLead::None, ClockLead::Awaited(Span(5_999)), ClockLead::TooLong]
        );
        assert_eq!(ArrivalRule::FollowsLoads.lead(Timestamp(2_011_000), Timestamp(10_000)), ClockLead::TooLong);
        assert_eq!(ArrivalRule::Ignored.lead(Timestamp(15_999), Timestamp(10_000)), ClockLead::None);
    }
}
