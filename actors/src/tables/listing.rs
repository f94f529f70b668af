//! Finds the files of a table.

use featuregrid_protocol::limits::TABLE_FILES_MAX;

use super::ports::{LoadError, LoaderPorts, SourceFile};
use super::{TableLoader, table_of};
use crate::file_order::natural_order;

/// The file with which Spark and Hadoop complete a folder.
const SUCCESS: &str = "_SUCCESS";

/// Joins a path and a name below it. Either may be empty.
#[must_use]
pub fn path_below(path: &str, name: &str) -> String {
    if name.is_empty() || path.is_empty() { [path, name].concat() } else { format!("{path}/{name}") }
}

impl SourceFile {
    /// Markers, checksums and unfinished files begin with `.` or `_`, or lie in such a folder.
    fn has_rows(&self) -> bool {
        let mut parts = self.name.rsplit('/');
        let is_hidden = |part: &str| part.starts_with(['.', '_']);
        !parts.next().is_some_and(is_hidden) && !parts.any(|folder| is_hidden(folder) && !folder.contains('='))
    }
}

impl TableLoader {
    /// The files that have rows. Of equal keys or times, the later file counts.
    pub(super) fn list(&self, ports: &impl LoaderPorts) -> Result<Vec<SourceFile>, LoadError> {
        let source = self.source_plan();
        let origin = source.origin();
        let (mut files, others): (Vec<_>, Vec<_>) = ports.files()?.into_iter().partition(SourceFile::has_rows);
        if others.iter().any(|file| file.name.split('/').any(|folder| matches!(folder, "_delta_log" | ".hoodie"))) {
            let advice = "the files of a Delta or Hudi table include deleted rows; export it as plain Parquet";
            return Err(LoadError::Refused(format!("{origin}: {advice}")));
        }
        if files.len() > TABLE_FILES_MAX {
            let count = files.len();
            return Err(LoadError::Refused(format!(
                "{origin} has {count} files; the limit is {TABLE_FILES_MAX}: remove old ones"
            )));
        }
        files.sort_by_cached_key(|file| natural_order(file.name.as_bytes()));
        if table_of(source).dated.is_some() {
            return Ok(files);
        }
        let completed = others.iter().find(|file| file.name == SUCCESS).map(|marker| marker.modified);
        let is_complete = match &files[..] {
            [only] if only.name.is_empty() => true,
            _ => completed.is_some_and(|at| files.iter().all(|file| file.modified <= at)),
        };
        if !is_complete {
            return Err(LoadError::Waiting(format!(
                "{origin} is not complete; write the file {SUCCESS} after all others"
            )));
        }
        Ok(files)
    }
}
