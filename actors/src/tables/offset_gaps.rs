//! Judges the gaps in a topic's offsets (`docs/internals/protocols.md`, section T, rule R12).
//!
//! A consumer gets no record for a transaction marker, for an aborted record, or for a record that compaction has
//! removed. Only the last is a change that the loader has missed, but Kafka's clients do not show which it was. The
//! topic's settings do not tell either, because Kafka keeps no trace of settings that were changed and then restored.

use featuregrid_protocol::time::{Span, TimeRange};

/// Compaction does not reach the records that a loader reads within this time of being at the end.
pub const BEFORE_COMPACTION: Span = Span::seconds(5);

/// Whether `missing` offsets without a record may have held a change. `absence` is the time since the loader was last
/// at the end of its topic.
pub(super) fn may_hide_change(missing: u64, absence: TimeRange) -> bool {
    missing > 0 && absence.newest - absence.oldest > BEFORE_COMPACTION
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::time::Timestamp;

    use super::*;

    #[test]
    fn every_gap_after_an_absence_may_hide_a_change() {
        for (seconds, expected) in [(5, [false, false, false]), (6, [false, true, true])] {
            let absence = TimeRange { oldest: Timestamp(0), newest: Timestamp(0) + Span::seconds(seconds) };
            assert_eq!([0, 1, 2].map(|missing| may_hide_change(missing, absence)), expected);
        }
    }
}
