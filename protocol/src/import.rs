//! Stored formats of an import: events from files that replace a source's log before a time.
//!
//! The rows are sorted by event time and numbered from 0, so they read like a partition. The rows are stored in
//! consecutive files, which an index lists. The hash of the index names the import. `intervals` combines the imports of
//! a source.

mod intervals;

use std::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

pub use self::intervals::{ImportChange, ImportInterval, ImportScope, ImportedPast, LogCutover, ReplayedEvents};
use crate::ids::Offset;
use crate::time::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ImportId(pub u64);

impl ImportId {
    /// The id of the import with this encoded [`ImportIndex`].
    #[must_use]
    pub fn of(index: &[u8]) -> Self {
        Self(xxh3_64(index))
    }
}

impl fmt::Display for ImportId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// An import as the control log stores it at format level 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceImport {
    pub id: ImportId,
    /// Events before this time come from the import, and all others from the log.
    pub until: Timestamp,
    pub rows: u64,
    /// The time of the newest imported event.
    pub newest: Timestamp,
    /// The time of the newest event before `until` that the import lacks; [`Timestamp::MIN`] if none is missing.
    pub newest_missing: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportIndex {
    /// The exclusive end of the imported event times.
    pub until: Timestamp,
    /// The files, in row order.
    pub files: Vec<ImportFile>,
    /// The distinct column headers of the tabular input files, such as CSV, that rows came from.
    pub tables: Vec<ImportTable>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportFile {
    pub first_row: Offset,
    pub rows: u64,
    /// The time of the newest event in this file or an earlier one.
    pub newest: Timestamp,
    /// The xxh3 hash of the file.
    pub checksum: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportTable {
    pub columns: Vec<String>,
    /// The columns from this index on are untyped text, as in CSV.
    pub typed: usize,
}

impl ImportIndex {
    #[must_use]
    pub fn rows(&self) -> u64 {
        self.files.last().map_or(0, |file| file.first_row + file.rows)
    }

    #[must_use]
    pub fn newest(&self) -> Timestamp {
        self.files.last().map_or(Timestamp::MIN, |file| file.newest)
    }

    /// The files whose events all lie before `time`, and the others.
    #[must_use]
    pub fn split_at(&self, time: Timestamp) -> (&[ImportFile], &[ImportFile]) {
        self.files.split_at(self.files.partition_point(|file| file.newest < time))
    }
}
