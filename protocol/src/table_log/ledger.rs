//! The ledger: what a table's loader remembers about its loads and source files, so that it can detect what changed.
//!
//! The loader copies the table's rows to the *table log*, a series of files (*segments*) in the object store. From
//! format level 4 on, each segment also stores the ledger.
//!
//! In a *dated* table (one with a `timestamp`), each row is a *version* that applies from its time on. A version can be
//! *withdrawn* when its file no longer contains it.
//!
//! An *erasure* removes the rows of some keys, and is prepared before it takes effect.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::TopicLedger;
use crate::ids::{ControlIndex, Offset};
use crate::time::{TimeRange, Timestamp};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableLedger {
    /// The report of the last load that read new data.
    pub report: Option<LoadReport>,
    /// The number of rows that are still in the table but no longer in its files.
    pub stale_rows: u64,
    /// Warnings about rejected rows and about ties between files.
    pub warnings: Vec<String>,
    /// Set in the segments of a *staged* load, which a backfill makes under definitions that are not served yet.
    pub stage: Option<StagedLoad>,
    /// The source files that have been loaded.
    pub files: BTreeMap<PathHash, LoadedFile>,
    /// During a staged load, the value that `files` had before it.
    pub served_files: BTreeMap<PathHash, LoadedFile>,
    pub versions: LoggedVersions,
    /// The latest erasure in the loader's plan.
    pub last_erasure: ControlIndex,
    /// The erasures that were prepared but not yet in force when the segment was written.
    pub prepared_erasures: Vec<PreparedErasure>,
    /// Stored separately, from format level 5 on.
    #[serde(skip)]
    pub topic: TopicLedger,
}

impl TableLedger {
    /// A warning if newer files have brought erased keys back. Names no file, because a path may contain a key.
    #[must_use]
    pub fn erasure_warning(&self) -> Option<String> {
        let rows: u64 = self.files.values().map(|file| file.facts.returned_rows).sum();
        let advice = "remove the keys from the export, and run `featuregrid erase` again";
        (rows > 0).then(|| format!("files written later have loaded erased keys in {rows} of its rows; {advice}"))
    }
}

/// An erasure for which rows of a source with `row_key` were deleted (`docs/internals/protocols.md`, section X, rule
/// R7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedErasure {
    /// The time of the erasure's request.
    pub time: Timestamp,
    /// The offset of the first deletion.
    pub first: Offset,
    /// When the first deletion was written.
    pub began: Timestamp,
}

/// What one load has done, in rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    pub time: Timestamp,
    /// Usable rows that were read from the source.
    pub loaded: u64,
    /// Rows that were new or different.
    pub changed: u64,
    /// Rows that were deleted or withdrawn.
    pub deleted: u64,
    pub rejected: u64,
    /// Rows that lacked a declared column.
    pub incomplete: u64,
}

/// The load of a table under definitions that are not served yet (`docs/internals/protocols.md`, section T, rule R11).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedLoad {
    /// The entry that began the backfill.
    pub index: ControlIndex,
    /// The offset after the staged load; `None` until the load has ended.
    pub end: Option<Offset>,
}

/// The hash that identifies a file or a folder below the path of a table.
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
    /// The file's folder; `None` if the file is directly below the path of the table.
    pub folder: Option<PathHash>,
    /// A hash of the file's metadata in a listing, unrelated to the `versions` of rows. `None` if the file must be
    /// compared with the table again.
    pub version: Option<u64>,
    /// Whether the file has disappeared from the source.
    pub is_gone: bool,
    /// The end of the table log when the file got its current rows, or when it disappeared.
    pub since: Offset,
    pub facts: FileFacts,
    /// The number of versions in a dated table that come from this file.
    pub versions: u64,
    /// How many of `versions` are retained only because their new rows were rejected.
    pub last_good: u64,
    /// Whether `versions` may include erased ones.
    pub needs_recount: bool,
    /// Whether a row of this file has taken precedence over a conflicting row of another file.
    pub hides_rows: bool,
    /// Another file with a conflicting row that lost to a row of this file only because of the order of the files.
    pub ties_with: Option<PathHash>,
}

/// What reading a whole file has shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileFacts {
    /// A hash of the file's rows.
    pub content: u64,
    /// The number of rows, including rejected and erased ones, so that an erasure does not affect the file's
    /// validation.
    pub rows: u64,
    pub rejected: u64,
    /// The rows whose keys were erased before the file was written.
    pub returned_rows: u64,
    /// In a dated table, the times at which the file's rows take effect.
    pub times: TimeRange,
    /// The declared columns that none of its rows has, as indexes into `SourcePlan::columns`.
    pub lacking: Vec<u16>,
    /// Whether the file declares its columns, unlike JSON.
    pub has_schema: bool,
    /// Whether the last line is terminated; `None` if the file has no lines.
    pub has_line_end: Option<bool>,
    /// Whether the file is CSV with backslashes that may or may not be escapes.
    pub has_unclear_backslashes: bool,
}

/// A summary of the versions in the table log, from which the loader of a dated table knows how much it must read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedVersions {
    /// For some offsets, the time of the newest version before them.
    pub newest_before: BTreeMap<Offset, Timestamp>,
    /// The time of the newest version. Also set for an undated table, unless that version has the time of a load.
    pub newest: Option<Timestamp>,
    /// The time of the newest version that was withdrawn.
    pub newest_withdrawn: Option<Timestamp>,
    /// The number of versions whose file is not in the ledger, because it disappeared long ago or was loaded below
    /// level 4.
    pub unlisted: u64,
    /// Whether every version must come from a listed file, so that no unlisted version may stay.
    pub are_all_listed: bool,
    /// Why a part of the log could not be read, since it was last read whole.
    pub gap: Option<String>,
}
