//! Lists the data files at a path on a disk or in a bucket. Tables, imports, training sets and `init` all use this
//! listing.
//!
//! A [`FileTree`] supplies the raw listing. `side_files` removes files without rows, `table_formats` refuses lakehouse
//! tables, `commit_logs` removes files that Spark has not committed, and `order` sorts the rest.

mod commit_logs;
mod order;
mod side_files;
mod table_formats;

use featuregrid_protocol::time::Timestamp;
use thiserror::Error;

use self::commit_logs::CommitLogs;
pub use self::side_files::is_hidden_folder;

/// The file with which Spark and Hadoop complete a folder.
pub const SUCCESS: &str = "_SUCCESS";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFile {
    /// The file's path relative to the listed path. Empty if the listed path is the file itself.
    pub name: String,
    pub bytes: u64,
    pub modified: Timestamp,
    /// The ETag. On a local disk, the file's inode and the time of its last change.
    pub etag: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ListingError {
    /// A bucket has no object at or below the path, as after all files of a folder were deleted.
    #[error("{0}")]
    Absent(String),
    /// The path is wrong, or may not be read.
    #[error("{0}")]
    Missing(String),
    /// The server does not answer.
    #[error("{0}")]
    Unavailable(String),
    /// The files would give wrong rows. Unlike the other texts, this one does not name the path.
    #[error("{0}")]
    Refused(String),
}

/// A path on a disk or in a bucket. Names are relative to it, and may begin with `../`.
#[expect(clippy::missing_errors_doc, reason = "each method fails if the disk or the server does")]
pub trait FileTree {
    /// The components of the path, from the root down to the path's own name.
    fn components(&self) -> Vec<&str>;

    /// The file at the path, or all below it. Folders for which [`is_searched`] is false may be left out.
    fn files(&self) -> Result<Vec<SourceFile>, ListingError>;

    /// The files whose names begin with `prefix`, or none if permission is denied. The search may stop after `enough`
    /// files.
    fn find(&self, prefix: &str, enough: usize) -> Result<Vec<SourceFile>, ListingError>;

    fn read_text(&self, file: &SourceFile) -> Result<String, ListingError>;
}

/// Whether a listing needs the files in a folder of this name.
#[must_use]
pub fn is_searched(folder: &str) -> bool {
    !is_hidden_folder(folder) || folder == commit_logs::STREAM_LOG || table_formats::is_log_folder(folder)
}

/// Joins a path and a name below it. Either may be empty.
#[must_use]
pub fn path_below(path: &str, name: &str) -> String {
    if name.is_empty() || path.is_empty() { [path, name].concat() } else { format!("{path}/{name}") }
}

/// Counts and strips the leading `../` of a name: `../../a` becomes `(2, "a")`.
#[must_use]
pub fn split_ascent(name: &str) -> (usize, &str) {
    let rest = name.trim_start_matches("../");
    ((name.len() - rest.len()) / "../".len(), rest)
}

/// The folder of a name, which may be empty, and its last part.
fn split_name(name: &str) -> (&str, &str) {
    name.rsplit_once('/').unwrap_or(("", name))
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FolderListing {
    /// The data files, in order. If two rows tie, the row of the later file wins.
    pub files: Vec<SourceFile>,
    /// The marker [`SUCCESS`] directly below the path.
    pub success: Option<SourceFile>,
}

impl FolderListing {
    /// Builds the listing without consulting any commit log.
    #[must_use]
    pub fn of_plain_files(all: &[SourceFile]) -> Self {
        let mut files = side_files::data_files(all);
        files.sort_by_cached_key(|file| order::natural_order(file.name.as_bytes()));
        Self { files, success: all.iter().find(|file| file.name == SUCCESS).cloned() }
    }

    /// Advice for the user if the export may be unfinished. Returns `None` for a single file, and for a folder whose
    /// `_SUCCESS` marker is at least as new as all data files.
    #[must_use]
    pub fn incompleteness(&self) -> Option<String> {
        let Some(success) = &self.success else {
            let is_one_file = matches!(&self.files[..], [only] if only.name.is_empty());
            return (!is_one_file).then(|| format!("write the file {SUCCESS} after all others"));
        };
        let newer = self.files.iter().find(|file| file.modified > success.modified)?;
        Some(format!(
            "its {SUCCESS} is older than {}; write {SUCCESS} again after all others, which Spark's dynamic overwrite of partitions does not do",
            newer.name
        ))
    }
}

/// Lists one path repeatedly. Commit logs are read again only if the files have changed.
#[derive(Debug, Default)]
pub struct FolderLister {
    /// The raw files of the previous call, and the listing that was computed from them.
    last: Option<(Vec<SourceFile>, FolderListing)>,
}

impl FolderLister {
    /// # Errors
    /// See [`ListingError`].
    pub fn list(&mut self, tree: &impl FileTree) -> Result<FolderListing, ListingError> {
        let all = tree.files()?;
        if let Some((previous_files, listing)) = &self.last
            && *previous_files == all
        {
            return Ok(listing.clone());
        }

        table_formats::refuse(tree, &all)?;
        let mut listing = FolderListing::of_plain_files(&all);
        let logs = CommitLogs::read(tree, &all)?;
        logs.retain_committed(&mut listing.files)?;

        // A commit log in a parent folder can commit a file while `all` stays the same, so that case is not cached.
        self.last = if logs.is_above { None } else { Some((all, listing.clone())) };
        Ok(listing)
    }
}

#[cfg(test)]
mod tests;
