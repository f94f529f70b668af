//! The warnings that only reading a file reveals, such as a nested name in another spelling.
//!
//! The ledger stores the text of a table's warnings, but not their causes. A file that has not changed is not read
//! again, so it keeps its earlier warnings.

use super::survey::SurveyedFile;
use super::verdict::{SPILLED_CELL, UNCLEAR_BACKSLASHES};
use crate::listing::path_below;

const NAMED_FILES_MAX: usize = 3;

/// The warnings of the last affected files. `earlier` has all of the table's warnings from the previous load.
pub(super) fn reader_warnings(table: &str, origin: &str, files: &[SurveyedFile], earlier: &[String]) -> Vec<String> {
    let of_file = |file| found_warnings(origin, file).unwrap_or_else(|| earlier_warnings(origin, file, earlier));
    let mut affected = files.iter().rev().map(of_file).filter(|warnings| !warnings.is_empty());
    let mut warnings: Vec<String> = affected.by_ref().take(NAMED_FILES_MAX).flatten().collect();

    // Any file that was not read may be among those that an earlier load did not name.
    let more = more_files(table);
    let has_unread_file = files.iter().any(|file| file.shape.is_none());
    if affected.next().is_some() || (earlier.contains(&more) && has_unread_file) {
        warnings.push(more);
    }
    warnings
}

/// Whether `file` was read, and gives other warnings than it has in `earlier`.
pub(super) fn has_other_warnings(origin: &str, file: &SurveyedFile, earlier: &[String]) -> bool {
    found_warnings(origin, file).is_some_and(|found| found != earlier_warnings(origin, file, earlier))
}

fn more_files(table: &str) -> String {
    format!(
        "more files may have values that are not read; after correcting the named files, check all files again (in a cluster, with `featuregrid tables sync {table} --compare`)"
    )
}

/// Returns `None` if the file was not read.
fn found_warnings(origin: &str, file: &SurveyedFile) -> Option<Vec<String>> {
    let shape = file.shape.as_ref()?;
    let spilled = shape.has_spilled_cell.then_some(SPILLED_CELL);
    let causes = spilled.into_iter().chain(shape.unread_names.iter().map(String::as_str));
    Some(causes.map(|cause| prefix(origin, file) + cause).collect())
}

fn earlier_warnings(origin: &str, file: &SurveyedFile, earlier: &[String]) -> Vec<String> {
    let prefix = prefix(origin, file);
    // The warning about backslashes has the same form, but is rebuilt from the file's stored facts.
    let is_of_file =
        |warning: &&String| warning.strip_prefix(&prefix).is_some_and(|cause| cause != UNCLEAR_BACKSLASHES);
    earlier.iter().filter(is_of_file).cloned().collect()
}

fn prefix(origin: &str, file: &SurveyedFile) -> String {
    format!("{}: ", path_below(origin, &file.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::FileShape;

    fn unchanged(name: &str) -> SurveyedFile {
        SurveyedFile { name: name.to_owned(), ..SurveyedFile::default() }
    }

    fn read(name: &str, warning: Option<&str>) -> SurveyedFile {
        let unread_names = warning.into_iter().map(str::to_owned).collect();
        SurveyedFile { shape: Some(FileShape { unread_names, ..FileShape::default() }), ..unchanged(name) }
    }

    #[test]
    fn file_keeps_its_warning_until_it_is_corrected_or_removed() {
        let first = reader_warnings("t", "", &[read("a", Some("doubt"))], &[]);
        assert_eq!(first, ["a: doubt"]);
        assert_eq!(reader_warnings("t", "", &[unchanged("a"), read("b", None)], &first), first);
        assert!(reader_warnings("t", "", &[read("a", None)], &first).is_empty());
        assert!(reader_warnings("t", "", &[unchanged("b")], &first).is_empty());
    }

    #[test]
    fn unnamed_files_are_reported_until_all_files_are_read_again() {
        let names = ["a", "b", "c", "d"];
        let first = reader_warnings("t", "", &names.map(|name| read(name, Some("doubt"))), &[]);
        assert_eq!(first, ["d: doubt", "c: doubt", "b: doubt", more_files("t").as_str()]);

        let second =
            reader_warnings("t", "", &[unchanged("a"), read("b", None), read("c", None), read("d", None)], &first);
        assert_eq!(second, [more_files("t").as_str()]);
        assert!(reader_warnings("t", "", &names.map(|name| read(name, None)), &second).is_empty());
    }
}
