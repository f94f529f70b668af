//! Decides which history files can become one *merged* file, and what its metadata is.

use featuregrid_protocol::history::HistoryFileMetadata;
use featuregrid_protocol::ids::Offset;

/// Whether the file `next` may follow `previous` in a merged file. Readers take the definitions and the gaps from a
/// file as a whole, and divide a partition only between files at the `seams`, where derived sources start.
#[must_use]
pub fn can_merge(previous: &HistoryFileMetadata, next: &HistoryFileMetadata, seams: &[Offset]) -> bool {
    let is_adjacent = previous.to.start() == next.from.start() && previous.from.start().day == next.from.start().day;
    let has_same_rules = previous.index == next.index && previous.newest_lost == next.newest_lost;
    let has_gap = previous.is_missing || next.is_missing;
    is_adjacent && has_same_rules && !has_gap && !seams.contains(&next.from.next)
}

/// The metadata of a file with the records of both.
#[must_use]
pub fn merged(previous: HistoryFileMetadata, next: HistoryFileMetadata) -> HistoryFileMetadata {
    HistoryFileMetadata {
        to: next.to,
        records: previous.records + next.records,
        events: previous.events + next.events,
        late: previous.late + next.late,
        dead_lettered: previous.dead_lettered + next.dead_lettered,
        tombstones: previous.tombstones + next.tombstones,
        last: if next.records > 0 { next.last } else { previous.last },
        replayed: next.replayed.map(|replayed| replayed.with(previous.replayed)).or(previous.replayed),
        ..previous
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::history::HistoryLink;
    use featuregrid_protocol::ids::ControlIndex;
    use featuregrid_protocol::import::ReplayedEvents;
    use featuregrid_protocol::time::Timestamp;

    use super::*;

    fn link(next: Offset) -> HistoryLink {
        let time = Timestamp(next as i64);
        HistoryLink { next, max: time, logged: time, applied: time }
    }

    fn file(from: Offset) -> HistoryFileMetadata {
        HistoryFileMetadata {
            index: ControlIndex(1),
            from: link(from),
            to: link(from + 10),
            records: 10,
            events: 4,
            late: 3,
            dead_lettered: 2,
            tombstones: 1,
            is_missing: false,
            last: None,
            replayed: None,
            newest_lost: None,
        }
    }

    #[test]
    fn only_adjacent_files_of_one_day_with_the_same_rules_are_merged() {
        assert!(can_merge(&file(0), &file(10), &[0, 20]));
        assert!(!can_merge(&file(0), &file(10), &[10]));
        assert!(!can_merge(&HistoryFileMetadata { is_missing: true, ..file(0) }, &file(10), &[]));
        for next in [
            file(20),
            HistoryFileMetadata { index: ControlIndex(2), ..file(10) },
            HistoryFileMetadata { is_missing: true, ..file(10) },
            HistoryFileMetadata { newest_lost: Some(Timestamp(5)), ..file(10) },
        ] {
            assert!(!can_merge(&file(0), &next, &[]), "{next:?}");
        }

        let midnight = HistoryLink { logged: Timestamp(86_400_000_000), ..link(10) };
        let last_of_day = HistoryFileMetadata { to: midnight, ..file(0) };
        assert!(!can_merge(&last_of_day, &HistoryFileMetadata { from: midnight, ..file(10) }, &[]));
    }

    #[test]
    fn merged_file_has_both_ends_the_sums_and_all_replays() {
        let with_replay =
            |from| HistoryFileMetadata { replayed: Some(ReplayedEvents::one(from, link(from).max)), ..file(from) };
        let all = [with_replay(0), file(10), with_replay(20), file(30)].into_iter().reduce(merged).unwrap();
        assert_eq!([all.from, all.to], [link(0), link(40)]);
        assert_eq!([all.records, all.events, all.late, all.dead_lettered, all.tombstones], [40, 16, 12, 8, 4]);
        assert_eq!(all.replayed, Some(ReplayedEvents { last: 20, oldest: Timestamp(0), newest: Timestamp(20) }));
    }
}
