//! What a loader remembers of its loads and of the files of its table. Segments have it from format level 4 on.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::ids::{ControlIndex, Offset};
use crate::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableLedger {
    /// Of the last load that has read something new.
    pub report: Option<LoadReport>,
    /// The rows that the table has and its files no longer have.
    pub stale_rows: u64,
    /// About rejected rows and ties.
    pub warnings: Vec<String>,
    /// Set in the segments that were written for a backfill.
    pub stage: Option<StagedLoad>,
    pub files: BTreeMap<PathHash, LoadedFile>,
    /// During a stage, `files` as they were before it.
    pub served_files: BTreeMap<PathHash, LoadedFile>,
    pub versions: LoggedVersions,
    /// The latest one in the plan of the loader.
    pub last_erasure: ControlIndex,
    /// Those that were not in force when the segment was written.
    pub prepared_erasures: Vec<PreparedErasure>,
}

impl TableLedger {
    /// It names no file, because a path may contain a key.
    #[must_use]
    pub fn erasure_warning(&self) -> Option<String> {
        let rows: u64 = self.files.values().map(|file| file.facts.returned_rows).sum();
        let advice = "remove the keys from the export, and run `featuregrid erase` again";
        (rows > 0).then(|| format!("files written later have loaded erased keys in {rows} of its rows; {advice}"))
    }
}

/// An erasure for which rows of a source with `row_key` were deleted (PROTOCOLS X R7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedErasure {
    /// That of its request.
    pub time: Timestamp,
    /// The offset of the first deletion.
    pub first: Offset,
    /// When that was written.
    pub began: Timestamp,
}

/// What one load has done, in rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    pub time: Timestamp,
    /// Read from the source, and usable.
    pub loaded: u64,
    /// New in the table, or different.
    pub changed: u64,
    /// Deleted or withdrawn.
    pub deleted: u64,
    pub rejected: u64,
    /// Without a declared column.
    pub incomplete: u64,
}

/// The load of a table under definitions that are not served yet (PROTOCOLS T R11).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedLoad {
    /// The entry that began the backfill.
    pub index: ControlIndex,
    /// The offset after it; `None` until it has ended.
    pub end: Option<Offset>,
}

/// Stands for a file or a folder below the path of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PathHash(u64);

impl PathHash {
    #[must_use]
    pub fn of(name: impl AsRef<[u8]>) -> Self {
        Self(xxh3_64(name.as_ref()))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadedFile {
    /// `None` directly below the path of the table.
    pub folder: Option<PathHash>,
    /// A hash of what a listing shows of it; `None` if it must be compared with the table again.
    pub version: Option<u64>,
    pub is_gone: bool,
    /// The end of the table log when it got these rows, or when it was gone.
    pub since: Offset,
    pub facts: FileFacts,
    /// The versions of a dated table that come from it.
    pub versions: u64,
    /// Those of them that stay because their new rows are rejected.
    pub last_good: u64,
    /// Whether `versions` may include erased ones.
    pub needs_recount: bool,
    /// Whether one of its rows has won against a row of another file.
    pub hides_rows: bool,
    /// A file with a different row that has lost to one of its own, by nothing but their order.
    pub ties_with: Option<PathHash>,
}

/// What reading a whole file has shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileFacts {
    /// A hash of its rows.
    pub content: u64,
    /// With the rejected and the erased ones, so that an erasure changes no verdict on the file.
    pub rows: u64,
    pub rejected: u64,
    /// The rows whose keys were erased before the file was written.
    pub returned_rows: u64,
    /// When its rows come into force, in a dated table.
    pub times: TimeRange,
    /// The declared columns that none of its rows has, as indexes into `SourcePlan::columns`.
    pub lacking: Vec<u16>,
    /// Whether it lists its columns, unlike JSON.
    pub has_schema: bool,
    /// Whether its last line has an end; `None` if it has no lines.
    pub has_line_end: Option<bool>,
    /// Whether it is CSV of Spark with backslashes that may or may not be escapes.
    pub has_unclear_backslashes: bool,
}

/// What tells the loader of a dated table how much of its table log it must read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedVersions {
    /// For some offsets, the time of the newest version before them.
    pub newest_before: BTreeMap<Offset, Timestamp>,
    /// An undated table has it too, unless its newest version has the time of a load.
    pub newest: Option<Timestamp>,
    pub newest_withdrawn: Option<Timestamp>,
    /// The versions whose file the ledger does not have: it is gone for long, or was loaded below level 4.
    pub unlisted: u64,
    /// Whether no such version may stay.
    pub are_all_listed: bool,
    /// Why a part of the log could not be read, since it was last read whole.
    pub gap: Option<String>,
}

/// Includes both bounds. The default is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeRange {
    pub oldest: Timestamp,
    pub newest: Timestamp,
}

impl Default for TimeRange {
    fn default() -> Self {
        Self { oldest: Timestamp::MAX, newest: Timestamp::MIN }
    }
}

impl TimeRange {
    pub const ALL: Self = Self { oldest: Timestamp::MIN, newest: Timestamp::MAX };

    #[must_use]
    pub fn at(time: Timestamp) -> Self {
        Self { oldest: time, newest: time }
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self.oldest > self.newest
    }

    #[must_use]
    pub fn contains(self, time: Timestamp) -> bool {
        (self.oldest..=self.newest).contains(&time)
    }

    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.oldest.max(other.oldest) <= self.newest.min(other.newest)
    }

    pub fn extend(&mut self, other: Self) {
        *self = Self { oldest: self.oldest.min(other.oldest), newest: self.newest.max(other.newest) };
    }
}
