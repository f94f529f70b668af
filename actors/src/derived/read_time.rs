//! The time at which a lookup reads (`docs/internals/protocols.md`, section L, rule R5).

use featuregrid_protocol::plan::{SourceKind, SourcePlan};
use featuregrid_protocol::time::{Span, Timestamp};

use crate::window::LookupTime;

/// Moves an arrival time to the last microsecond of its millisecond, because Kafka truncates timestamps to milliseconds
/// while table rows have finer times.
const REST_OF_MILLISECOND: Span = Span(999);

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
    /// An undated table from a topic is read at the arrival.
    SelectsRow,
    /// Changing rows are seen as they were at the arrival, unless the event is more than `slack` late. Old events that
    /// are published in bulk would otherwise see today's rows.
    CutsOffChanges { slack: Span },
}

impl ArrivalRule {
    pub(super) fn of(source: &SourcePlan) -> Self {
        match &source.kind {
            SourceKind::Table(table) if table.files.is_none() && table.dated.is_none() => Self::SelectsRow,
            SourceKind::ChangingRows(..) => Self::CutsOffChanges { slack: source.slack },
            SourceKind::Events | SourceKind::Table(_) | SourceKind::Derived(_) => Self::Ignored,
        }
    }

    pub(super) fn read_time(self, time: Timestamp, arrival: Timestamp) -> LookupTime {
        match self {
            Self::SelectsRow => LookupTime::at(arrival),
            Self::CutsOffChanges { slack } if arrival - time <= slack => LookupTime { at: time, cutoff: arrival },
            Self::CutsOffChanges { .. } | Self::Ignored => LookupTime::at(time),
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
}
