//! Notices that a table's topic was replaced, got more partitions or lost records, and decides what a comparison may
//! then conclude from it (`docs/internals/protocols.md`, section T, rule R13).

use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::table_log::{AwaitedSnapshot, KeyChanges, SourcePosition, TopicLedger};
use featuregrid_protocol::time::{Span, TimeRange, Timestamp};

use super::ports::{TopicOffsets, TopicState};

/// A snapshot counts as ended if it has brought no missing row for this long.
const SNAPSHOT_PAUSE_MAX: Span = Span::seconds(600);

/// What a comparison does with an *orphaned* record: one that was read before, although its row is absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum OrphanRule {
    #[default]
    Load,
    /// The row may have been deleted, or its record may only now be usable.
    LoadAndCount,
    /// The row was deleted by a tombstone in another partition, which has expired since.
    Skip,
}

/// Updates the ledger before a load. `position` is how far the loader has followed its topic.
pub(super) fn note_topic(ledger: &mut TopicLedger, position: &SourcePosition, topic: &TopicState) {
    if let SourcePosition::Topic { id, next, .. } = position
        && ledger.id.is_none_or(|known| known == *id)
    {
        ledger.id = Some(*id);
        ledger.read.clone_from(next);
    }

    if ledger.id.is_some_and(|known| known != topic.id) {
        ledger.read.clear();
        ledger.has_grown = false;
        ledger.is_compacted = false;
        ledger.has_transactions = false;
        ledger.key_changes = KeyChanges::default();
        ledger.awaited_snapshot = Some(AwaitedSnapshot::UNCOUNTED);
    }
    ledger.id = Some(topic.id);
    ledger.is_compacted |= topic.tombstone_retention.is_some();

    let has_read_records = ledger.read.values().any(|next| *next > 0);
    ledger.has_grown |= has_read_records && topic.ends.len() > ledger.read.len();
    // After a truncation, new records reuse offsets that were read.
    ledger.may_lack_read_rows |= !topic.reaches(&ledger.read);
}

/// Notes a gap in the offsets that were written during the loader's `absence`.
pub(super) fn note_gap(ledger: &mut TopicLedger, source: &SourcePlan, absence: TimeRange) {
    ledger.unfollowed.add(absence);
    ledger.key_changes.may_be_lost |= source.has_implied_deletes();
}

pub(super) fn orphan_rule(ledger: &TopicLedger, topic: &TopicState) -> OrphanRule {
    // Within one partition, a record never outlives its tombstone. It may outlive an update that has changed its key.
    let may_have_orphans = topic.ends.len() > 1 || ledger.key_changes.have_occurred;
    if may_have_orphans && !ledger.may_lack_read_rows {
        OrphanRule::Skip
    } else if ledger.has_grown || ledger.key_changes.have_occurred || ledger.orphans.skipped > 0 {
        OrphanRule::LoadAndCount
    } else {
        OrphanRule::Load
    }
}

/// The partitions that begin after the offset up to which they were read.
pub(super) fn partitions_with_unread_losses(ledger: &TopicLedger, earliest: &TopicOffsets) -> Vec<u32> {
    let read = |partition: &u32| ledger.read.get(partition).copied().unwrap_or(0);
    earliest.keys().copied().filter(|partition| earliest[partition] > read(partition)).collect()
}

/// Whether the rows that a new topic lacks must be counted again.
pub(super) fn is_recount_due(ledger: &TopicLedger, now: Timestamp) -> bool {
    ledger.awaited_snapshot.is_some_and(|awaited| now >= awaited.since + SNAPSHOT_PAUSE_MAX)
}

/// The snapshot that is still awaited after a comparison has found `missing` rows. With `None`, they may be deleted.
pub(super) fn snapshot_after(ledger: &TopicLedger, missing: u64, now: Timestamp) -> Option<AwaitedSnapshot> {
    let awaited = ledger.awaited_snapshot.filter(|_| missing > 0)?;
    if missing < awaited.missing {
        Some(AwaitedSnapshot { missing, since: now })
    } else {
        (!is_recount_due(ledger, now)).then_some(awaited)
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::TopicId;

    use super::*;

    fn topic(id: u8, ends: &[u64]) -> TopicState {
        let ends = (0..).zip(ends.iter().copied()).collect();
        TopicState { id: TopicId([id; 16]), ends, ..TopicState::default() }
    }

    /// The ledger of a loader that has read `before` to its end, and finds `now`.
    fn noted(before: TopicState, now: &TopicState) -> TopicLedger {
        let position = SourcePosition::Topic { id: before.id, next: before.ends, last: [].into(), at_end: minute(0) };
        let mut ledger = TopicLedger::default();
        note_topic(&mut ledger, &position, now);
        // A refused load is repeated from the same position.
        note_topic(&mut ledger, &position, now);
        ledger
    }

    fn minute(number: i64) -> Timestamp {
        Timestamp(0) + Span::seconds(60 * number)
    }

    #[test]
    fn orphans_of_a_grown_topic_are_skipped_or_counted() {
        let grown = topic(1, &[5, 2]);
        let ledger = noted(topic(1, &[5]), &grown);
        assert_eq!(orphan_rule(&ledger, &grown), OrphanRule::Skip);
        assert_eq!(orphan_rule(&TopicLedger { may_lack_read_rows: true, ..ledger }, &grown), OrphanRule::LoadAndCount);
        assert!(!noted(topic(1, &[0]), &grown).has_grown);
    }

    #[test]
    fn single_partition_has_orphans_only_after_a_change_of_a_key() {
        let single = topic(1, &[5]);
        let mut ledger = noted(topic(1, &[3]), &single);
        assert_eq!(orphan_rule(&ledger, &single), OrphanRule::Load);
        ledger.key_changes.note(&single.ends);
        assert_eq!(orphan_rule(&ledger, &single), OrphanRule::Skip);
    }

    #[test]
    fn truncated_topic_has_no_orphans() {
        let truncated = topic(1, &[3, 2]);
        assert_eq!(orphan_rule(&noted(topic(1, &[5, 2]), &truncated), &truncated), OrphanRule::Load);
    }

    #[test]
    fn retention_loses_only_records_that_were_not_read() {
        let ledger = noted(topic(1, &[5, 5]), &topic(1, &[9, 9, 9]));
        assert_eq!(partitions_with_unread_losses(&ledger, &[(0, 5), (1, 6), (2, 1)].into()), [1, 2]);
    }

    #[test]
    fn missing_rows_of_a_new_topic_stay_until_their_number_stops_falling() {
        assert_eq!(snapshot_after(&noted(topic(1, &[5]), &topic(1, &[9])), 40, minute(0)), None);

        let mut ledger = noted(topic(1, &[5]), &topic(2, &[9]));
        assert!(ledger.read.is_empty());
        assert_eq!(snapshot_after(&ledger, 0, minute(0)), None);
        for (now, missing, do_rows_stay) in [(0, 40, true), (10, 7, true), (19, 7, true), (20, 7, false)] {
            assert_eq!(is_recount_due(&ledger, minute(now)), now != 19);
            ledger.awaited_snapshot = snapshot_after(&ledger, missing, minute(now));
            assert_eq!(ledger.awaited_snapshot.is_some(), do_rows_stay);
        }
    }
}
