//! Finds the offset from which a backfill reads a partition, and the newest event that the backfill will miss.
//!
//! Past records are in two places: the files of the event history, and the part of the log (the topic) that retention
//! has not deleted. A backfill reads history files first and continues in the log. Each file records the partition's
//! maximum event time at its start (`from.max`) and end (`to.max`), so files that are too old to matter can be skipped.
//!
//! ```text
//!                  file A    file B      file C      log
//! offsets          0..100    100..200    200..300    250..
//! `from.max`       none      09:00       10:00
//! ```
//!
//! If the windows need the events from 09:30 on, the backfill reads B and C, and then the log from offset 300. The
//! newest event that it misses is from 09:00.

use featuregrid_protocol::backfill::PartitionBackfill;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryLink};
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::plan::{LadderPlan, Plan, SourcePlan, ViewPlan};
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;

/// The earliest event time that can affect a read of `ladders` (the tiles behind a view's windows), given that the
/// source's maximum event time is at least `clock`. A read may be evaluated up to `slack` before that maximum.
pub fn needed_from<'p>(
    source: &SourcePlan,
    ladders: impl Iterator<Item = &'p LadderPlan>,
    clock: Timestamp,
) -> Timestamp {
    // `reach` is the maximum age of a relevant event, and is `None` for lifetime windows.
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
    let source_views = plan.views.iter().filter(move |view| view.source == source);
    source_views.filter(move |view| needed_from(plan.source_of(view), view.ladders.iter(), clock) < time)
}

/// The part of a partition that the log still retains.
#[derive(Clone, Copy, Debug)]
pub struct RetainedLog {
    /// The first offset that belongs to the cluster.
    pub begin: Offset,
    /// The first offset that retention has not deleted.
    pub earliest: Offset,
    /// An upper bound on the event times before `earliest`.
    pub newest_deleted: Timestamp,
}

impl RetainedLog {
    /// An upper bound on the times of the deleted events from `offset` on, or `Timestamp::MIN` if none was deleted.
    fn newest_deleted_from(self, offset: Offset) -> Timestamp {
        if self.earliest > offset { self.newest_deleted } else { Timestamp::MIN }
    }
}

/// How a backfill reads the past of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionPast {
    /// Where reading starts, and where it moves from the history to the log.
    pub read: PartitionBackfill,
    /// An upper bound on the times of the events that are skipped or lost, or `Timestamp::MIN` if there are none.
    pub newest_missing: Timestamp,
}

impl PartitionPast {
    /// Like [`Self::find`], but for a derived source (events enriched by lookups), which reads only records that are in
    /// the event history or are about to be written to it.
    ///
    /// `bookmark` is the position at which the history ends. `newest` is an upper bound on all event times so far.
    #[must_use]
    pub fn in_history(
        files: &[HistoryFileMetadata],
        bookmark: Option<HistoryLink>,
        log: RetainedLog,
        skip_before: Timestamp,
        newest: Timestamp,
    ) -> Self {
        if let Some(oldest) = files.first() {
            // Ignore the part of the log that precedes the history.
            return Self::find(files, RetainedLog { begin: oldest.from.next, ..log }, skip_before);
        }

        // There are no files, so start where the next file will begin.
        let (next, newest_missing) = match bookmark {
            Some(history_end) if log.earliest <= history_end.next => (history_end.next, history_end.max),
            None if log.earliest <= log.begin => (log.begin, Timestamp::MIN),
            // The log has deleted the records that the history needs next, so the history will resume at an unknown
            // later offset. Read nothing (`Offset::MAX`), and assume that any event so far may be missing.
            _ => (Offset::MAX, newest),
        };
        Self { read: PartitionBackfill::from_offset(next), newest_missing }
    }

    /// Chooses the latest start that skips only events older than `skip_before`. If there is no such start, reading
    /// starts as early as possible.
    ///
    /// `files` must be consecutive, and must reach the end of the event history.
    #[must_use]
    pub fn find(files: &[HistoryFileMetadata], log: RetainedLog, skip_before: Timestamp) -> Self {
        let log_start = log.earliest.max(log.begin);
        let log_only = Self {
            read: PartitionBackfill::from_offset(log_start),
            newest_missing: log.newest_deleted_from(log.begin),
        };

        // A file is a safe start if all events before it may be skipped. Without such a file, read all files.
        let latest_safe_start = files.iter().rposition(|file| file.from.max < skip_before);
        let history_reaches_back = latest_safe_start.is_some();
        let files = &files[latest_safe_start.unwrap_or(0)..];
        let (Some(first_file), Some(last_file)) = (files.first(), files.last()) else { return log_only };

        // Events can be missing before the first file, in gaps of the history, and between the history and the log.
        let gap_ends = files.iter().filter(|file| file.is_missing).map(|file| file.to.max);
        let missing_in_history = gap_ends.fold(first_file.from.max, Timestamp::max);
        let newest_missing = missing_in_history.max(log.newest_deleted_from(last_file.to.next));

        // If the history does not reach back far enough, the log alone may cover more.
        let log_covers_more = log_start < first_file.from.next && log_only.newest_missing <= newest_missing;
        if !history_reaches_back && log_covers_more {
            return log_only;
        }

        let start = LogCursor { next: first_file.from.next, max: first_file.from.max };
        let history_end = last_file.to.next;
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
            newest_lost: None,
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
