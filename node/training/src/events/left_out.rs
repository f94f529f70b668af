//! Counts the late records and dead letters that an event history lacks, and that no replay has made up for.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_files::event_files::{LeftOutOfFile, LeftOutRecords};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::LatePolicy;

/// What remains left out of `files` in each source, after the replays of the records at these `originals`.
///
/// A replay only counts for the file that covers its original, so that it cannot hide the records of another file.
pub(super) fn unreplayed(
    files: &[LeftOutOfFile],
    originals: &BTreeSet<(PartitionId, Offset)>,
    late_policy: impl Fn(SourceId) -> LatePolicy,
) -> BTreeMap<SourceId, LeftOutRecords> {
    let mut totals = BTreeMap::<SourceId, LeftOutRecords>::new();
    for LeftOutOfFile { partition, offsets, records } in files {
        let replayed = originals.range((*partition, offsets.start)..(*partition, offsets.end)).count() as u64;
        // A replay does not name the reason of its original, but most are late records, if those are stored.
        let maybe_late = match late_policy(partition.source()) {
            LatePolicy::Drop => replayed.saturating_sub(records.unusable),
            LatePolicy::DeadLetter | LatePolicy::SideOutput => replayed,
        };
        let replayed_late = maybe_late.min(records.late);
        let total = totals.entry(partition.source()).or_default();
        total.late += records.late - replayed_late;
        total.unusable += records.unusable.saturating_sub(replayed - replayed_late);
    }
    totals
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offsets 10 to 19 of partition 0 have two late records and another dead letter.
    fn after_replays(originals: &[(u32, Offset)]) -> [u64; 2] {
        after_replays_with(LatePolicy::DeadLetter, originals)
    }

    fn after_replays_with(policy: LatePolicy, originals: &[(u32, Offset)]) -> [u64; 2] {
        let records = LeftOutRecords { late: 2, unusable: 1 };
        let file = LeftOutOfFile { partition: PartitionId(0), offsets: 10..20, records };
        let originals = originals.iter().map(|(number, offset)| (PartitionId(*number), *offset)).collect();
        let LeftOutRecords { late, unusable } = unreplayed(&[file], &originals, |_| policy)[&SourceId(0)];
        [late, unusable]
    }

    #[test]
    fn each_replay_makes_up_for_one_record_of_its_file() {
        assert_eq!(after_replays(&[]), [2, 1]);
        assert_eq!(after_replays(&[(0, 10), (0, 10)]), [1, 1]);
        assert_eq!(after_replays(&[(0, 10), (0, 11), (0, 19)]), [0, 0]);
    }

    #[test]
    fn replay_is_not_of_a_dropped_late_record() {
        assert_eq!(after_replays_with(LatePolicy::Drop, &[(0, 10)]), [2, 0]);
    }

    #[test]
    fn replays_of_other_files_and_partitions_hide_nothing() {
        assert_eq!(after_replays(&[(0, 9), (0, 20), (1, 15)]), [2, 1]);
    }
}
