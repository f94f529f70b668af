//! Explains the gaps in a topic's offsets (`docs/internals/protocols.md`, section T, rule R12).
//!
//! A consumer gets no record for a transaction marker, for an aborted record, or for a record that compaction has
//! removed. Only the last is a change that the loader has missed, but Kafka's clients do not show which it was.

use featuregrid_protocol::time::{Span, TimeRange};

/// Compaction does not reach the records that a loader reads within this time of being at the end.
pub const BEFORE_COMPACTION: Span = Span::seconds(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GapCause {
    /// A transaction, unless the topic had other settings for a while, of which Kafka keeps no trace.
    AssumedTransaction,
    /// Compaction may have removed a change.
    Compaction,
}

/// The time since the loader was last at the end of its topic, with what is known about the topic in that time.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoaderAbsence {
    pub(super) period: TimeRange,
    pub(super) lacks_transactions: bool,
    /// Whether the topic was compacted before or after the absence.
    pub(super) is_compacted: bool,
    /// The lower of its `min.compaction.lag.ms` before and after the absence.
    pub(super) compaction_lag: Span,
}

impl LoaderAbsence {
    /// Why `missing` consecutive offsets have no record. `None` means that no change can have been lost.
    pub(super) fn cause_of_gap(&self, missing: u64) -> Option<GapCause> {
        let duration = self.period.newest - self.period.oldest;
        if missing == 0 || duration <= BEFORE_COMPACTION {
            return None;
        }
        if self.lacks_transactions {
            return Some(GapCause::Compaction);
        }

        // A committed transaction leaves one offset without a record. A longer gap in a topic without compaction may
        // mean that compaction was turned on and off again.
        let is_lone_marker = missing == 1 && !self.is_compacted;
        let is_within_lag = duration <= self.compaction_lag;
        Some(if is_lone_marker || is_within_lag { GapCause::AssumedTransaction } else { GapCause::Compaction })
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::time::Timestamp;

    use super::GapCause::{AssumedTransaction, Compaction};
    use super::*;

    fn away_for(seconds: i64) -> LoaderAbsence {
        let period = TimeRange { oldest: Timestamp(0), newest: Timestamp(0) + Span::seconds(seconds) };
        LoaderAbsence { period, lacks_transactions: false, is_compacted: false, compaction_lag: Span(0) }
    }

    /// The causes of gaps of 0, 1 and 2 offsets.
    fn causes(absence: LoaderAbsence) -> [Option<GapCause>; 3] {
        [0, 1, 2].map(|missing| absence.cause_of_gap(missing))
    }

    #[test]
    fn short_absence_loses_nothing() {
        assert_eq!(causes(LoaderAbsence { lacks_transactions: true, is_compacted: true, ..away_for(5) }), [None; 3]);
    }

    #[test]
    fn only_compaction_leaves_gaps_without_transactions() {
        let absence = LoaderAbsence { lacks_transactions: true, compaction_lag: Span::seconds(60), ..away_for(30) };
        assert_eq!(causes(absence), [None, Some(Compaction), Some(Compaction)]);
    }

    #[test]
    fn only_a_single_offset_is_taken_for_a_marker_and_only_without_compaction() {
        assert_eq!(causes(away_for(30)), [None, Some(AssumedTransaction), Some(Compaction)]);
        let compacted = LoaderAbsence { is_compacted: true, ..away_for(30) };
        assert_eq!(causes(compacted), [None, Some(Compaction), Some(Compaction)]);
    }

    #[test]
    fn gaps_within_the_compaction_lag_are_taken_for_transactions() {
        for (seconds, cause) in [(60, AssumedTransaction), (61, Compaction)] {
            let absence = LoaderAbsence { is_compacted: true, compaction_lag: Span::seconds(60), ..away_for(seconds) };
            assert_eq!(causes(absence), [None, Some(cause), Some(cause)]);
        }
    }
}
