//! The warnings that only reading a file reveals, such as a nested name in another spelling.
//!
//! The ledger stores the text of a table's warnings, but not their causes. A file that has not changed is not read
//! again, so it keeps its earlier warnings.

use super::survey::SurveyedFile;
use super::verdict::{SPILLED_CELL, UNCLEAR_BACKSLASHES};
use crate::listing::path_below;

const NAMED_FILES_MAX: usize = 3;

const MORE_FILES: &str = "more files have values that are not read; after correcting the named files, check all files again (in a cluster, with `featuregrid tables sync TABLE --compare`)";

/// The warnings of the last affected files. `earlier` has all of the table's warnings from the previous load.
pub(super) fn reader_warnings(origin: &str, files: &[SurveyedFile], earlier: &[String]) -> Vec<String> {
    let by_file = files.iter().rev().map(|file| warnings_of(origin, file, earlier));
    let mut affected = by_file.filter(|warnings| !warnings.is_empty());
    let mut warnings: Vec<String> = affected.by_ref().take(NAMED_FILES_MAX).flatten().collect();

    // Any file that was not read may be among those that an earlier load did not name.
    let had_more = earlier.iter().any(|warning| warning == MORE_FILES);
    let has_unread_file = files.iter().any(|file| file.shape.is_none());
    if affected.next().is_some() || (had_more && has_unread_file) {
        warnings.push(MORE_FILES.to_owned());
    }
    warnings
}

fn warnings_of(origin: &str, file: &SurveyedFile, earlier: &[String]) -> Vec<String> {
    let prefix = format!("{}: ", path_below(origin, &file.name));
    let causes: Vec<&str> = if let Some(shape) = &file.shape {
        let spilled = shape.has_spilled_cell.then_some(SPILLED_CELL);
        spilled.into_iter().chain(shape.unread_names.iter().map(String::as_str)).collect()
    } else {
        // The warning about backslashes has the same form, but is rebuilt from the file's stored facts.
        let of_file = earlier.iter().filter_map(|warning| warning.strip_prefix(&prefix));
        of_file.filter(|cause| *cause != UNCLEAR_BACKSLASHES).collect()
    };
    causes.iter().map(|cause| format!("{prefix}{cause}")).collect()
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
        let first = reader_warnings("", &[read("a", Some("doubt"))], &[]);
        assert_eq!(first, ["a: doubt"]);
        assert_eq!(reader_warnings("", &[unchanged("a"), read("b", None)], &first), first);
        assert!(reader_warnings("", &[read("a", None)], &first).is_empty());
        assert!(reader_warnings("", &[unchanged("b")], &first).is_empty());
    }

    #[test]
    fn unnamed_files_are_reported_until_all_files_are_read_again() {
        let names = ["a", "b", "c", "d"];
        let first = reader_warnings("", &names.map(|name| read(name, Some("doubt"))), &[]);
        assert_eq!(first, ["d: doubt", "c: doubt", "b: doubt", MORE_FILES]);

        let second = reader_warnings("", &[unchanged("a"), read("b", None), read("c", None), read("d", None)], &first);
        assert_eq!(second, [MORE_FILES]);
        assert!(reader_warnings("", &names.map(|name| read(name, None)), &second).is_empty());
    }
}
