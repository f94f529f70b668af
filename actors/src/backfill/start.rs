//! Finds the offset from which a backfill reads a partition, and the newest event that it will lack.

use featuregrid_protocol::backfill::PartitionBackfill;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryLink};
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::plan::{LadderPlan, Plan, SourcePlan, ViewPlan};
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;

/// No event before this time affects a read of the ladders while T is `clock` or later.
pub fn needed_from<'p>(
    source: &SourcePlan,
    ladders: impl Iterator<Item = &'p LadderPlan>,
    clock: Timestamp,
) -> Timestamp {
    let from = |ladder: &LadderPlan| ladder.reach().map_or(Timestamp::MIN, |reach| clock - source.slack - reach);
    ladders.map(from).fold(Timestamp::MAX, Timestamp::min)
}

/// The views of a source that events before `time` can affect.
pub fn views_before(
    plan: &Plan,
    source: SourceId,
    clock: Timestamp,
    time: Timestamp,
) -> impl Iterator<Item = &ViewPlan> {
    let own = plan.views.iter().filter(move |view| view.source == source);
    own.filter(move |view| needed_from(plan.source_of(view), view.ladders.iter(), clock) < time)
}

/// What the log still has of a partition.
#[derive(Clone, Copy, Debug)]
pub struct RetainedLog {
    /// The first offset that belongs to the cluster.
    pub begin: Offset,
    pub earliest: Offset,
    /// No event before `earliest` is newer.
    pub newest_deleted: Timestamp,
}

/// How a partition is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionPast {
    pub read: PartitionBackfill,
    pub newest_missing: Timestamp,
}

impl PartitionPast {
    /// Like [`Self::find`], for a derived source, which reads only what the event history has or is about to get.
    /// `bookmark` is the end of that, and no event so far is newer than `newest`.
    #[must_use]
    pub fn in_history(
        files: &[HistoryFileMetadata],
        bookmark: Option<HistoryLink>,
        log: RetainedLog,
        skip_before: Timestamp,
        newest: Timestamp,
    ) -> Self {
        let (next, newest_missing) = match (files.first(), bookmark) {
            (Some(oldest), _) => return Self::find(files, RetainedLog { begin: oldest.from.next, ..log }, skip_before),
            (None, Some(link)) if log.earliest <= link.next => (link.next, link.max),
            (None, None) if log.earliest <= log.begin => (log.begin, Timestamp::MIN),
            // The history continues at a snapshot, which may be the newest one.
            (None, _) => (Offset::MAX, newest),
        };
        Self { read: PartitionBackfill::from_offset(next), newest_missing }
    }

    /// Starts at the last file before which all events lie before `skip_before`, or else as early as possible. `files`
    /// are consecutive, and end with the event history.
    #[must_use]
    pub fn find(files: &[HistoryFileMetadata], log: RetainedLog, skip_before: Timestamp) -> Self {
        let deleted = |end: Offset| if log.earliest > end { log.newest_deleted } else { Timestamp::MIN };
        let first = files.iter().rposition(|file| file.from.max < skip_before);
        let log_start = log.earliest.max(log.begin);
        let files = &files[first.unwrap_or(0)..];
        let (Some(oldest), Some(newest)) = (files.first(), files.last()) else {
            return Self { read: PartitionBackfill::from_offset(log_start), newest_missing: deleted(log.begin) };
        };
        let gaps = files.iter().filter(|file| file.is_missing).map(|file| file.to.max);
        let newest_missing = gaps.fold(oldest.from.max, Timestamp::max).max(deleted(newest.to.next));
        if first.is_none() && log_start < oldest.from.next && deleted(log.begin) <= newest_missing {
            return Self::find(&[], log, skip_before);
        }
        let start = LogCursor { next: oldest.from.next, max: oldest.from.max };
        let history_end = newest.to.next;
        Self { read: PartitionBackfill { start, history_end, log_start: log_start.max(history_end) }, newest_missing }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::history::HistoryLink;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    const NONE: i64 = Timestamp::MIN.0;

    /// Files of ten offsets. The event at offset n has the time n.
    fn files(numbers: std::ops::Range<u64>, missing: Option<u64>) -> Vec<HistoryFileMetadata> {
        let link = |next: u64| {
            let max = next.checked_sub(1).map_or(Timestamp::MIN, |last| Timestamp(last as i64));
            HistoryLink { next, max, logged: max, applied: max }
        };
        let file = |number: u64| HistoryFileMetadata {
            index: ControlIndex(0),
            from: link(number * 10),
            to: link(number * 10 + 10),
            records: 10,
            events: 10,
            late: 0,
            dead_lettered: 0,
            tombstones: 0,
            is_missing: missing == Some(number),
            last: None,
            replayed: None,
        };
        numbers.map(file).collect()
    }

    fn find(files: &[HistoryFileMetadata], earliest: u64, skip_before: i64) -> ([u64; 3], i64) {
        let log = RetainedLog { begin: 0, earliest, newest_deleted: Timestamp(earliest as i64 + 5) };
        let PartitionPast { read, newest_missing } = PartitionPast::find(files, log, Timestamp(skip_before));
        ([read.start.next, read.history_end, read.log_start], newest_missing.0)
    }

    #[test]
    fn reads_no_more_than_the_windows_need() {
        assert_eq!(find(&files(0..5, None), 45, NONE), ([0, 50, 50], NONE));
        assert_eq!(find(&files(0..5, None), 45, 29), ([20, 50, 50], 19));
        assert_eq!(find(&files(0..5, Some(1)), 45, 30), ([30, 50, 50], 29));
    }

    #[test]
    fn names_the_newest_event_that_nothing_has() {
        assert_eq!(find(&[], 0, 30), ([0, 0, 0], NONE));
        assert_eq!(find(&[], 40, NONE), ([40, 40, 40], 45));
        assert_eq!(find(&files(0..5, Some(2)), 45, NONE), ([0, 50, 50], 29));
        assert_eq!(find(&files(0..5, None), 70, NONE), ([0, 50, 70], 75));
        assert_eq!(find(&files(2..5, None), 45, NONE), ([20, 50, 50], 19));
    }

    #[test]
    fn prefers_a_log_that_reaches_further_back() {
        assert_eq!(find(&files(2..5, None), 0, NONE), ([0, 0, 0], NONE));
        assert_eq!(find(&files(2..5, None), 18, NONE), ([20, 50, 50], 19));
    }
}
