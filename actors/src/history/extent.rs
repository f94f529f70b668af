//! Finds the gaps among the history files of a partition, and distinguishes lost files from deliberately deleted ones.
//!
//! History files archive a partition's events. Each file starts where the previous one ends, and this boundary is a
//! *link*. A link has the offset (`next`), and the maximum event time before that offset (`max`).
//!
//! A gap between two files is visible in their links. Files that are missing at either end leave no such trace, so the
//! expected ends are recorded in separate objects. *Trimming* deletes the oldest files on purpose.

use featuregrid_protocol::history::{HistoryFileStart, HistoryLink, UtcDay};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::import::ReplayedEvents;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

/// The expected extent of a partition's history, according to objects other than its files. More files may have been
/// appended since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryExtent {
    /// The oldest file that must exist.
    pub start: Option<HistoryFileStart>,
    /// The last recorded end of the chain.
    pub bookmark: Option<HistoryLink>,
    /// The offset up to which the partition is reported as archived, which is recorded separately from the bookmark.
    pub end: Offset,
    /// Whether the source is a table, whose history begins at offset 0 and is never trimmed.
    pub is_table: bool,
    /// The events in the files before `start` that were replayed after an import had covered their times.
    pub replayed: Option<ReplayedEvents>,
}

/// Consecutive records that are in no history file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryGap {
    /// An upper bound on the times of the missing events, or `Timestamp::MAX` if none is known.
    pub newest_missing: Timestamp,
    /// The first offset after the gap.
    pub end: Offset,
    /// The first file that should contain the records, or `None` if the history began after them or was trimmed.
    pub lost: Option<LostHistoryFile>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostHistoryFile {
    pub from: Offset,
    /// The file's day, or `None` if no object records it.
    pub day: Option<UtcDay>,
}

impl From<HistoryFileStart> for LostHistoryFile {
    fn from(HistoryFileStart { from, day }: HistoryFileStart) -> Self {
        Self { from, day: Some(day) }
    }
}

impl HistoryExtent {
    /// The gap between the end of one file (`before`) and the start of the next (`after`). Pass `None` as `before` to
    /// check ahead of the oldest file, as `after` to check past the newest, and as both if there is no file. An empty
    /// file covers no offsets, so its loss is not a gap.
    ///
    /// For example, with `start` at offset 100, the bookmark at 500, and the files 100..200 and 300..400:
    ///
    /// ```text
    /// before  after  gap
    /// None    100    up to 100, trimmed, so `lost` is `None`
    /// 200     300    up to 300, the file from 200 is lost
    /// 400     None   up to 500, the file from 400 is lost
    /// ```
    #[must_use]
    pub fn gap(&self, before: Option<&HistoryLink>, after: Option<&HistoryLink>) -> Option<HistoryGap> {
        let end = self.gap_end(before, after)?;
        if before.is_some_and(|link| link.next == end) {
            return None;
        }

        // Overlapping files also break the chain, and are reported as a loss.
        let is_overlap = before.is_some_and(|link| link.next > end);
        let lost = self.file_after(before).filter(|file| file.from < end || is_overlap);

        // Any link at or after the gap's end bounds the times of the missing events.
        let later_bookmark = self.bookmark.as_ref().filter(|link| link.next >= end);
        let time_bound = after.or(later_bookmark).map(|link| link.max);
        if lost.is_some() {
            return Some(HistoryGap { newest_missing: time_bound.unwrap_or(Timestamp::MAX), end, lost });
        }

        // No file is lost, but there may have been events before the history begins.
        let newest_missing = time_bound?;
        let had_events = newest_missing > Timestamp::MIN;
        had_events.then_some(HistoryGap { newest_missing, end, lost: None })
    }

    /// The offset at which a gap between the two links would end, or `None` if no file is expected at all.
    fn gap_end(&self, before: Option<&HistoryLink>, after: Option<&HistoryLink>) -> Option<Offset> {
        if let Some(next_file) = after {
            return Some(next_file.next);
        }

        let bookmarked = self.bookmark.map(|link| link.next);
        if let Some(newest_file) = before {
            return Some(self.end.max(bookmarked.unwrap_or(0)).max(newest_file.next));
        }

        // `end` is also recorded for partitions that never had a file, so it is used only if `start` is known.
        bookmarked.or(self.start.is_some().then_some(self.end))
    }

    /// The extent for a derived source, which enriches the events of a parent source from `derived_from` on. Before
    /// that, the parent's files serve as its history.
    #[must_use]
    pub fn after_parent(&self, parent: &Self, derived_from: LogCursor) -> Self {
        let derived_bookmark = self.bookmark.filter(|link| link.next >= derived_from.next);
        // Until the derived source has files of its own, its history ends at `derived_from`, provided that the parent
        // had events.
        let end_of_parent_files = HistoryLink {
            next: derived_from.next,
            max: derived_from.max,
            logged: derived_from.max,
            applied: Timestamp::MIN,
        };
        let parent_had_events = derived_from.max > Timestamp::MIN;
        Self {
            start: parent.start.filter(|first| first.from < derived_from.next),
            bookmark: derived_bookmark.or(parent_had_events.then_some(end_of_parent_files)),
            // Until its first record, a partition has an end but no files.
            end: if derived_bookmark.is_some() { self.end } else { 0 },
            is_table: false,
            replayed: parent.replayed,
        }
    }

    /// The next file that must exist after a link, or else the oldest one, if that is known.
    #[must_use]
    pub fn file_after(&self, before: Option<&HistoryLink>) -> Option<LostHistoryFile> {
        // A table must have a file at offset 0, so a later recorded start is ignored.
        let start = self.start.filter(|start| !self.is_table || start.from == 0);
        // Take the later of the two files, or the one that is known. If `start` is later, the files before it were
        // trimmed.
        let after_link = before.map(HistoryLink::start);
        let known = after_link.max(start).map(LostHistoryFile::from);
        known.or(self.is_table.then_some(LostHistoryFile { from: 0, day: None }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNKNOWN: i64 = Timestamp::MAX.0;

    /// The event at offset n has the time n.
    fn link(next: Offset) -> HistoryLink {
        let max = next.checked_sub(1).map_or(Timestamp::MIN, |last| Timestamp(last as i64));
        HistoryLink { next, max, logged: max, applied: max }
    }

    fn extent(start: Option<Offset>, bookmark: Option<Offset>, end: Offset) -> HistoryExtent {
        HistoryExtent {
            start: start.map(|it| link(it).start()),
            bookmark: bookmark.map(link),
            end,
            ..HistoryExtent::default()
        }
    }

    /// The newest missing event, and the offset of the lost file.
    fn gap(extent: HistoryExtent, before: Option<Offset>, after: Option<Offset>) -> Option<(i64, Option<Offset>)> {
        let gap = extent.gap(before.map(link).as_ref(), after.map(link).as_ref())?;
        Some((gap.newest_missing.0, gap.lost.map(|file| file.from)))
    }

    #[test]
    fn whole_history_has_no_gap() {
        let whole = extent(Some(0), Some(30), 20);
        for (before, after) in [(None, Some(0)), (Some(10), Some(10)), (Some(30), None), (Some(40), None)] {
            assert_eq!(gap(whole, before, after), None, "{before:?} to {after:?}");
        }
        assert_eq!(gap(extent(None, None, 40), None, None), None, "a partition without records");
        assert_eq!(gap(extent(Some(0), Some(0), 5), None, None), None, "the first file is being written");
    }

    #[test]
    fn lost_file_is_found_at_any_place() {
        let recorded = extent(Some(0), Some(30), 30);
        assert_eq!(gap(recorded, None, Some(10)), Some((9, Some(0))));
        assert_eq!(gap(recorded, Some(10), Some(20)), Some((19, Some(10))));
        assert_eq!(gap(recorded, Some(20), None), Some((29, Some(20))));
        assert_eq!(gap(recorded, None, None), Some((29, Some(0))));
        assert_eq!(gap(recorded, Some(20), Some(15)), Some((14, Some(20))), "files overlap");
        assert_eq!(gap(extent(None, None, 30), Some(20), None), Some((UNKNOWN, Some(20))));
        assert_eq!(gap(extent(Some(0), None, 30), None, None), Some((UNKNOWN, Some(0))));
    }

    #[test]
    fn trimmed_or_late_beginning_is_no_loss() {
        let trimmed = extent(Some(20), Some(30), 30);
        assert_eq!(gap(trimmed, None, Some(20)), Some((19, None)));
        assert_eq!(gap(trimmed, Some(10), Some(20)), Some((19, None)), "an older file is left");
        assert_eq!(gap(trimmed, Some(10), Some(25)), Some((24, Some(20))));
        assert_eq!(gap(extent(Some(30), Some(30), 30), None, None), Some((29, None)));
        assert_eq!(gap(extent(None, Some(30), 30), None, Some(20)), Some((19, None)), "no start is recorded");
    }

    #[test]
    fn table_begins_at_offset_zero() {
        for start in [None, Some(10)] {
            let table = HistoryExtent { is_table: true, ..extent(start, Some(30), 30) };
            assert_eq!([gap(table, None, Some(0)), gap(table, None, Some(10))], [None, Some((9, Some(0)))]);
        }
    }
}
