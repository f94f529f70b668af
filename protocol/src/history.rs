//! Layout of the event history in the object store: file names, file metadata, and the chain of a partition's files.
//!
//! The event history archives the accepted events as Parquet files. The files of a partition cover consecutive offsets,
//! and the boundary between two files is a link. Log time is the timestamp of a record in the topic, not its event
//! time.
//!
//! ```text
//! link 0 --[0, 812)--> link 812 --[812, 1400)--> link 1400     one file between two links, named by the first
//! ```
//! A file's name depends only on the preceding link. The first writer of a name wins, and other writers continue from
//! the end of that file. Compaction later replaces consecutive files of a day, the *originals*, by a *merged* file.

mod backlog;
mod compaction;
mod coverage;
mod starts;

use std::cmp::Ordering;
use std::fmt;

pub use backlog::FirstBacklog;
pub use compaction::CompactionRecord;
pub use coverage::{HistoryCoverage, SourceCoverage};
use serde::{Deserialize, Serialize};
pub use starts::{HistoryFileStart, HistoryStarts};

use crate::ids::{ControlIndex, Offset, PartitionId};
use crate::import::ReplayedEvents;
use crate::position::RecordFingerprint;
use crate::time::{Span, Timestamp};

/// The file metadata key that holds [`HistoryFileMetadata`] as JSON.
pub const METADATA_KEY: &str = "featuregrid";

/// A day in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UtcDay(u32);

impl UtcDay {
    const LENGTH: Span = Span::seconds(86_400);
    /// 9999-12-30. Later days cannot be formatted in ten characters.
    const LAST: i64 = 2_932_895;

    /// The day of a timestamp. Times before 1970 map to 1970-01-01.
    #[must_use]
    pub fn of(timestamp: Timestamp) -> Self {
        Self((timestamp.0.div_euclid(Self::LENGTH.0)).clamp(0, Self::LAST) as u32)
    }

    #[must_use]
    pub fn begin(self) -> Timestamp {
        Timestamp(i64::from(self.0) * Self::LENGTH.0)
    }

    #[must_use]
    pub fn next(self) -> Self {
        Self::of(self.begin() + Self::LENGTH)
    }

    /// Reads `2026-12-18`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Timestamp::parse(&format!("{text}T00:00:00Z")).ok().map(Self::of)
    }
}

impl fmt::Display for UtcDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let begin = self.begin().to_string();
        f.write_str(begin.get(..10).unwrap_or(&begin))
    }
}

/// The name of a file below the history's folder: `source=payments/day=2026-12-18/00003-00000000000000012345.parquet`.
///
/// A merged file is called `PARTITION-LAST_from_FIRST.parquet`, after the first offsets of its last and first original.
/// So it is listed after its originals, and a listing that misses a deleted one finds the merged file.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HistoryFileName {
    pub source: String,
    /// The day of the partition's log time at the start of the file.
    pub day: UtcDay,
    /// The partition's number in its log.
    pub partition: u32,
    /// The first offset that the file covers.
    pub from: Offset,
    /// In a merged file, the first offset of its last original.
    pub last_original: Option<Offset>,
}

impl HistoryFileName {
    /// Parses a name; `None` unless it has the canonical form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (source, rest) = text.strip_prefix("source=")?.split_once("/day=")?;
        let (day, file) = rest.split_once('/')?;
        let (partition, from, last_original) = Self::parse_file(file)?;
        let name = Self { source: source.to_owned(), day: UtcDay::parse(day)?, partition, from, last_original };
        (name.to_string() == text).then_some(name)
    }

    /// Parses a name without its folders into the partition, the first offset and [`Self::last_original`].
    #[must_use]
    pub fn parse_file(file: &str) -> Option<(u32, Offset, Option<Offset>)> {
        let (partition, offsets) = file.strip_suffix(".parquet")?.split_once('-')?;
        let (from, last_original) = match offsets.split_once("_from_") {
            Some((last, from)) => (from, Some(last.parse().ok()?)),
            None => (offsets, None),
        };
        Some((partition.parse().ok()?, from.parse().ok()?, last_original))
    }

    /// The name of the original that begins at `start`.
    #[must_use]
    pub fn original(source: &str, partition: u32, start: HistoryFileStart) -> Self {
        Self { source: source.to_owned(), day: start.day, partition, from: start.from, last_original: None }
    }

    /// Whether this is a merged file that replaces `other`.
    #[must_use]
    pub fn replaces(&self, other: &Self) -> bool {
        let has_offset = self.last_original.is_some_and(|last| (self.from..=last).contains(&other.from));
        let is_same_folder = self.day == other.day && self.source == other.source;
        has_offset && other.last_original.is_none() && self.partition == other.partition && is_same_folder
    }

    fn path_order(&self) -> (&str, UtcDay, u32, Offset, Option<Offset>) {
        let Self { source, day, partition, from, last_original } = self;
        (source, *day, *partition, last_original.unwrap_or(*from), last_original.map(|_| *from))
    }

    /// Formats a file name from its parts. `day` may be a pattern.
    #[must_use]
    pub fn format(source: &str, day: impl fmt::Display, partition: u32, from: Offset) -> String {
        format!("source={source}/day={day}/{partition:05}-{from:020}.parquet")
    }

    #[must_use]
    pub fn start(&self) -> HistoryFileStart {
        HistoryFileStart { from: self.from, day: self.day }
    }
}

impl Ord for HistoryFileName {
    fn cmp(&self, other: &Self) -> Ordering {
        self.path_order().cmp(&other.path_order())
    }
}

impl PartialOrd for HistoryFileName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for HistoryFileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, day, partition, from, last_original } = self;
        match last_original {
            Some(last) => write!(f, "source={source}/day={day}/{partition:05}-{last:020}_from_{from:020}.parquet"),
            None => f.write_str(&Self::format(source, day, *partition, *from)),
        }
    }
}

/// The boundary between two files of a partition, with all state needed to write the next file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryLink {
    /// The first offset that no earlier file covers.
    pub next: Offset,
    /// The partition's maximum event time before `next`, needed to decide lateness (trace A5 in
    /// `docs/internals/protocols.md`).
    pub max: Timestamp,
    /// The log time reached; determines the day of the next file.
    pub logged: Timestamp,
    /// When the previous event became visible to reads; a lower bound for the next event.
    pub applied: Timestamp,
}

impl HistoryLink {
    /// The name of the file that begins here.
    #[must_use]
    pub fn file(&self, source: &str, partition: PartitionId) -> HistoryFileName {
        HistoryFileName::original(source, partition.number(), self.start())
    }

    /// The offset and day of the file that begins at this link.
    #[must_use]
    pub fn start(&self) -> HistoryFileStart {
        HistoryFileStart { from: self.next, day: UtcDay::of(self.logged) }
    }
}

/// Metadata of a file. Invariant: records = events + late + dead_lettered + tombstones. The exception is a source with
/// `row_key`, where a dead letter that still changes its row is counted both as dead-lettered and as an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryFileMetadata {
    /// The control entry that defined the file's columns and the rules for accepting records.
    pub index: ControlIndex,
    pub from: HistoryLink,
    /// The start of the next file.
    pub to: HistoryLink,
    /// The number of log records in the file's offset interval.
    pub records: u64,
    /// Accepted records. Each is one row of the file, or with `explode` one for each element.
    pub events: u64,
    /// Records that were late, and are in no file.
    pub late: u64,
    /// Records that were dead-lettered before any view processed them.
    pub dead_lettered: u64,
    /// Null payloads.
    pub tombstones: u64,
    /// The interval was deleted from the log before it was archived, so its contents are unknown.
    pub is_missing: bool,
    /// The fingerprint of the last record, from format level 3 on. The next file must continue the same log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<RecordFingerprint>,
    /// The events that reached the log after their period had been imported from files. An import replaces the log's
    /// events of its period, except for these. From format level 4 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replayed: Option<ReplayedEvents>,
    /// An upper bound on the times of the events that resumes of the source have lost before this file. A copy of the
    /// files has no other trace of them. From format level 5 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_lost: Option<Timestamp>,
}

/// The stored end of a partition's file chain. More files may have been appended since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryBookmark {
    pub partition: PartitionId,
    pub link: HistoryLink,
    /// The last record before the link.
    #[serde(skip)]
    pub last: Option<RecordFingerprint>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn file_name_contains_source_and_day() {
        let logged = Timestamp::parse("2026-12-18T23:59:59.999999Z").unwrap();
        let link = HistoryLink { next: 12345, max: Timestamp::MIN, logged, applied: logged };
        let name = link.file("payments", PartitionId(3));
        assert_eq!(name.to_string(), "source=payments/day=2026-12-18/00003-00000000000000012345.parquet");
        let next_day = HistoryLink { logged: logged + Span::TICK, ..link }.file("payments", PartitionId(3));
        assert_eq!(next_day.day.to_string(), "2026-12-19");
        for foreign in ["source=a/day=2026-12-18/3-5.parquet", "source=a/day=18/00003-00000000000000000005.parquet", ""]
        {
            assert_eq!(HistoryFileName::parse(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn merged_file_follows_and_replaces_its_originals() {
        let original = |from| HistoryFileName::original("a", 3, HistoryFileStart { from, day: UtcDay(0) });
        let merged = HistoryFileName { last_original: Some(30), ..original(10) };
        let text = "source=a/day=1970-01-01/00003-00000000000000000030_from_00000000000000000010.parquet";
        assert_eq!(merged.to_string(), text);
        assert_eq!(HistoryFileName::parse(text).as_ref(), Some(&merged));
        assert_eq!([9, 10, 30, 31].map(|from| merged.replaces(&original(from))), [false, true, true, false]);
        assert!(!merged.replaces(&merged) && !merged.replaces(&HistoryFileName { day: UtcDay(1), ..original(30) }));

        let listed = [original(10), original(30), merged, original(31)];
        assert!(listed.is_sorted() && listed.map(|name| name.to_string()).is_sorted());
    }

    proptest! {
        #[test]
        fn file_names_round_trip(source in "[a-z_]{1,9}", logged: i64, partition in 0..PartitionId::NUMBERS, next: u64) {
            let link = HistoryLink { next, max: Timestamp::MIN, logged: Timestamp(logged), applied: Timestamp::MIN };
            let name = link.file(&source, PartitionId(partition));
            prop_assert_eq!(HistoryFileName::parse(&name.to_string()), Some(name));
        }
    }
}
