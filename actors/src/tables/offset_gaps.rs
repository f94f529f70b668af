//! Judges the gaps in a topic's offsets (`docs/internals/protocols.md`, section T, rule R12).
//!
//! A consumer gets no record for a transaction marker, for an aborted record, or for a record that compaction has
//! removed. Only the last is a change that the loader has missed, but Kafka's clients do not show which it was. The
//! topic's settings do not tell either, because Kafka keeps no trace of settings that were changed and then restored.

use featuregrid_protocol::time::Span;

/// A loader that was at the end of its topic within this time is caught up. Kafka's compaction spares the records that
/// such a consumer has yet to read.
pub const BEFORE_COMPACTION: Span = Span::seconds(5);
/// The like for a loader that has just started. A change of the definitions restarts it sooner, and a failover later.
const RESTART_MAX: Span = Span::seconds(2);
/// How long a running loader may always be behind without a comparison. Otherwise a loader that is busy, or a short
/// `delete.retention.ms`, would cause constant comparisons.
pub(super) const ABSENCE_ALLOWED: Span = Span::seconds(60);

/// What a gap may have held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GapLoss {
    Nothing,
    /// Versions that later records have replaced.
    Versions,
    /// Also tombstones that have expired, which only a comparison reveals.
    Tombstones,
}

/// The time since the loader was last at the end of its topic, with what is known about the topic.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoaderAbsence {
    pub(super) duration: Span,
    /// Whether the loader has been at the end since it started.
    pub(super) was_running: bool,
    pub(super) is_compacted: bool,
    pub(super) may_have_transactions: bool,
}

impl LoaderAbsence {
    /// What `missing` offsets before a record may have held.
    pub(super) fn loss_before_record(self, missing: u64) -> GapLoss {
        let (caught_up, keeps_tombstones) = match self.was_running {
            true => (BEFORE_COMPACTION, ABSENCE_ALLOWED),
            false => (RESTART_MAX, RESTART_MAX),
        };
        if missing == 0 {
            GapLoss::Nothing
        } else if self.duration > keeps_tombstones {
            GapLoss::Tombstones
        } else if self.duration > caught_up || (self.is_compacted && !self.may_have_transactions) {
            GapLoss::Versions
        } else {
            GapLoss::Nothing
        }
    }

    /// The like for the last offsets of a partition. A single one is the marker of a transaction, which may be the
    /// topic's first, because the cleaner leaves out the end of a partition.
    pub(super) fn loss_at_end(self, missing: u64) -> GapLoss {
        self.loss_before_record(missing.saturating_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use super::GapLoss::{Nothing, Tombstones, Versions};
    use super::*;

    fn away_for(seconds: i64) -> LoaderAbsence {
        let duration = Span::seconds(seconds);
        LoaderAbsence { duration, was_running: true, is_compacted: true, may_have_transactions: true }
    }

    #[test]
    fn longer_absence_may_lose_more() {
        let losses = |absence: fn(i64) -> LoaderAbsence| [2, 5, 6, 61].map(|it| absence(it).loss_before_record(1));
        assert_eq!(losses(away_for), [Nothing, Nothing, Versions, Tombstones]);
        assert_eq!(losses(|it| LoaderAbsence { is_compacted: false, ..away_for(it) }), losses(away_for));
        let of_new_loader = losses(|it| LoaderAbsence { was_running: false, ..away_for(it) });
        assert_eq!(of_new_loader, [Nothing, Tombstones, Tombstones, Tombstones]);
    }

    #[test]
    fn only_compaction_leaves_gaps_without_transactions() {
        let absence = LoaderAbsence { may_have_transactions: false, ..away_for(1) };
        assert_eq!([0, 1].map(|missing| absence.loss_before_record(missing)), [Nothing, Versions]);
    }

    #[test]
    fn last_offset_may_be_a_marker() {
        assert_eq!([0, 1, 2].map(|missing| away_for(30).loss_at_end(missing)), [Nothing, Nothing, Versions]);
    }
}
