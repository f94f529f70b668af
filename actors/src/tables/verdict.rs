//! Refuses the files of a table that look cut off or wrong. Loads and training sets share these rules.
//!
//! A file's *obstacle* is the reason why it is not loaded. `has_schema` means that a file lists its columns, as CSV and
//! Parquet do and JSON does not.

use featuregrid_protocol::diagnostics::quotation::QuotingMessage;
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::table_log::FileFacts;
use featuregrid_protocol::time::{TimeRange, epoch};

use super::ports::LoadError;
use super::survey::SurveyedFile;
use super::table_of;
use crate::listing::path_below;

/// The warning for a CSV file that is valid both with and without backslash escapes.
pub const UNCLEAR_BACKSLASHES: &str = r#"`\\` inside quotes is read as two backslashes, but Spark writes one like that by default; export it with the option escape=", or as Parquet"#;

/// The warning for a CSV row whose last value may have been split by an unquoted separator.
pub const SPILLED_CELL: &str = "a cell directly after the last named column is ignored; if it is the rest of a value, quote that value, and otherwise name its column";

/// Whether the user can override the refusal of a suspicious file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileAcceptance {
    /// The user has done so.
    Given,
    /// The user can run `tables sync --accept`.
    Possible,
    /// There is no override, because no served table has these definitions yet.
    Impossible,
}

pub(super) struct FileJudge<'a> {
    pub(super) source: &'a SourcePlan,
    /// What precedes the names of files in messages.
    pub(super) origin: &'a str,
    pub(super) acceptance: FileAcceptance,
}

impl FileJudge<'_> {
    /// Sets the obstacle of each file that is refused. Files that already have an obstacle are ignored.
    pub(super) fn judge(&self, files: &mut [SurveyedFile]) {
        let mut files: Vec<&mut SurveyedFile> = files.iter_mut().filter(|file| file.obstacle.is_none()).collect();
        // Order the files by their newest row, because names such as `country=DE/day=2026-01-14` need not sort by time.
        files.sort_by_key(|file| if file.facts.times.is_empty() { i64::MAX } else { file.facts.times.newest.0 });

        self.check_columns(&mut files);
        self.check_line_ends(&mut files);
        for file in &mut files {
            self.check_times(file);
        }
        // The files of a dated table (one with a time column) are loaded independently. Other files form one export.
        match table_of(self.source).dated {
            Some(_) => {
                for file in files.chunks_mut(1) {
                    self.check_rejected(file);
                }
            }
            None => self.check_rejected(&mut files),
        }
    }

    /// Refuses files that lack a declared column. `files` is sorted by time.
    ///
    /// If no file has the column, all are refused. Otherwise, the files before the first that has it are accepted,
    /// because the column may have been added later. JSON files are accepted too, because they can omit null values.
    fn check_columns(&self, files: &mut [&mut SurveyedFile]) {
        let table = &self.source.name;
        let is_blank = |file: &SurveyedFile| file.facts.rows == 0 && !file.facts.has_schema;
        for (index, column) in (0..).zip(self.source.columns()) {
            let lacks = |file: &SurveyedFile| file.facts.lacking.contains(&index);
            let first_with_column = files.iter().position(|file| !lacks(file) && !is_blank(file));
            let why = match first_with_column {
                Some(first) => format!("which {} has; export it again", path_below(self.origin, &files[first].name)),
                None => format!("which table `{table}` declares"),
            };

            for file in &mut files[first_with_column.unwrap_or(0)..] {
                let must_have_column = first_with_column.is_none() || file.facts.has_schema;
                if must_have_column && lacks(file) && !is_blank(file) {
                    let why = format!("column `{column}` is missing, {why}");
                    match file.shape.as_ref().map(|shape| shape.found.after("; found: ")) {
                        Some(found) => self.refuse(file, QuotingMessage::new(&why, &found)),
                        None => self.refuse(file, why),
                    }
                }
            }
        }
    }

    /// Refuses a file whose last line is unterminated, unlike in its previous version or in at least half of the other
    /// files.
    fn check_line_ends(&self, files: &mut [&mut SurveyedFile]) {
        let count = |has_end| files.iter().filter(|file| file.facts.has_line_end == Some(has_end)).count();
        let [terminated, unterminated] = [true, false].map(count);
        for file in files.iter_mut().filter(|file| file.facts.has_line_end == Some(false) && self.doubts(file)) {
            // `file.before` is the previous version of the file.
            let was_terminated = file.before.as_ref().is_some_and(|before| before.facts.has_line_end == Some(true));
            let others_unterminated = unterminated - 1;
            let unlike = if was_terminated {
                "before"
            } else if terminated > 0 && terminated >= others_unterminated {
                "in the other files"
            } else {
                continue;
            };
            let advice = self.advice("write it again with a line end");
            self.refuse(
                file,
                format!("the last line has no line end, unlike {unlike}, so the file may be cut off; {advice}"),
            );
        }
    }

    /// Refuses a file whose times are all implausible. For example, `20260114` is read as a time in 1970 unless the
    /// field has a pattern.
    fn check_times(&self, file: &mut SurveyedFile) {
        let TimeRange { oldest, newest } = file.facts.times;
        // `when` is "before 1980" or "after 2069", and `field` is a definition that would fix the times.
        let Some(when) = epoch::implausibility(oldest) else { return };
        let Some(field) = &file.plausible_time_field else { return };
        if epoch::implausibility(newest) == Some(when) && self.doubts(file) {
            let advice = self.advice(&format!("write, for example, timestamp: {field}"));
            self.refuse(file, format!("all its times are {when}, and look like numbers in another unit; {advice}"));
        }
    }

    /// Applies `max_rejected` to the rows of these files together.
    fn check_rejected(&self, files: &mut [&mut SurveyedFile]) {
        let rows: u64 = files.iter().map(|file| file.facts.rows).sum();
        let rejected: u64 = files.iter().map(|file| file.facts.rejected).sum();
        let allowed = table_of(self.source).max_rejected;
        let of = if files.len() > 1 { " of the folder" } else { "" };
        let why = if rejected == rows {
            format!("none of the {rows} rows{of} can be used")
        } else if !allowed.allows(rejected, rows) && files.iter().any(|file| self.doubts(file)) {
            let advice = self.advice("correct them or raise that share");
            format!("{rejected} of the {rows} rows{of} are rejected, and `max_rejected` is {allowed}; {advice}")
        } else {
            return;
        };

        // The refusal is attached to the first file with a rejected row. Without any rows, `rejected == rows` holds
        // too, but no such file exists, so nothing is refused.
        if let Some(file) = files.iter_mut().find(|file| file.facts.rejected > 0) {
            let first = file.first_problem.clone().unwrap_or_default().after("; the first: ");
            self.refuse(file, QuotingMessage::new(&why, &first));
        }
    }

    /// Whether the checks that can be overridden apply to a file. Rows that were loaded before have already been
    /// accepted.
    fn doubts(&self, file: &SurveyedFile) -> bool {
        self.acceptance != FileAcceptance::Given && file.has_new_rows()
    }

    fn advice(&self, remedy: &str) -> String {
        match self.acceptance {
            FileAcceptance::Possible => {
                format!("{remedy}, or load it with `featuregrid tables sync {} --accept`", self.source.name)
            }
            FileAcceptance::Given | FileAcceptance::Impossible => remedy.to_owned(),
        }
    }

    fn refuse(&self, file: &mut SurveyedFile, why: impl Into<QuotingMessage>) {
        file.obstacle.get_or_insert(LoadError::Refused(why.into().context(path_below(self.origin, &file.name))));
    }
}

/// The warnings for CSV files that are loaded although a value may be wrong. Each names the first file that has its
/// cause.
pub(super) fn warnings<'f>(
    origin: &str,
    files: impl Iterator<Item = (&'f String, &'f FileFacts)> + Clone,
) -> Vec<String> {
    let first = |has: fn(&FileFacts) -> bool| {
        files.clone().find(|(_, facts)| has(facts)).map(|(name, _)| path_below(origin, name))
    };
    // JSON needs no such warning, because it does not parse if it is cut off.
    let unterminated =
        first(|facts| facts.has_schema && facts.rows > 0 && facts.has_line_end == Some(false)).map(|file| {
            format!("the last line of {file} has no line end, so its last value may be cut off; add one if it is whole")
        });
    let unclear = first(|facts| facts.has_unclear_backslashes).map(|file| format!("{file}: {UNCLEAR_BACKSLASHES}"));
    unterminated.into_iter().chain(unclear).collect()
}

/// The first refusal, or else the first reason to wait.
pub(super) fn outcome(files: &[SurveyedFile]) -> Result<(), LoadError> {
    let mut obstacles = files.iter().filter_map(|file| file.obstacle.as_ref());
    let mut refusals = obstacles.clone().filter(|obstacle| matches!(obstacle, LoadError::Refused(_)));
    match refusals.next() {
        Some(LoadError::Refused(first)) => match refusals.count() {
            0 => Err(LoadError::Refused(first.clone())),
            more => Err(LoadError::Refused(first.followed_by(&format!("; {} files are refused", more + 1)))),
        },
        _ => obstacles.next().cloned().map_or(Ok(()), Err),
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;

    use super::FileAcceptance::{Given, Possible};
    use super::*;

    /// Whether each file is refused. All have ten rows, of which a quarter may be rejected.
    fn refused(settings: &str, acceptance: FileAcceptance, rejected: [u64; 2]) -> [bool; 2] {
        let table = "entity: e, files: { connection: c, path: t }, fields: { k: k, v: { path: v, type: int } }";
        let text = format!(
            "project: p\nentities: {{ e: {{ join_keys: [k] }} }}\ntables: {{ t: {{ {table}, {settings}max_rejected: 25% }} }}"
        );
        let plan = compile(&text, "test", None, ControlIndex(0)).unwrap();
        let facts = rejected.map(|rejected| FileFacts { rows: 10, rejected, ..FileFacts::default() });
        let mut files = facts.map(|facts| SurveyedFile { facts, ..SurveyedFile::default() });
        FileJudge { source: &plan.sources[0], origin: "", acceptance }.judge(&mut files);
        files.map(|file| file.obstacle.is_some())
    }

    #[test]
    fn rejected_rows_count_by_file_only_in_a_dated_table() {
        assert_eq!(refused("", Possible, [0, 5]), [false, false]);
        assert_eq!(refused("", Possible, [0, 6]), [false, true]);
        assert_eq!(refused("timestamp: ts, ", Possible, [2, 3]), [false, true]);
    }

    #[test]
    fn acceptance_needs_one_usable_row() {
        assert_eq!(refused("", Given, [10, 9]), [false, false]);
        assert_eq!(refused("", Given, [10, 10]), [true, false]);
    }

    #[test]
    fn a_refusal_is_reported_before_a_reason_to_wait() {
        let outcome_of = |obstacles: &[&LoadError]| {
            let file =
                |obstacle: &&LoadError| SurveyedFile { obstacle: Some((*obstacle).clone()), ..Default::default() };
            outcome(&obstacles.iter().map(file).collect::<Vec<_>>())
        };
        let waiting = LoadError::Waiting("a grows".into());
        let refused = LoadError::Refused("b is cut".into());
        assert_eq!(outcome_of(&[&waiting]), Err(waiting.clone()));
        assert_eq!(outcome_of(&[&waiting, &refused]), Err(refused.clone()));
        assert_eq!(outcome_of(&[&refused, &refused]), Err(LoadError::Refused("b is cut; 2 files are refused".into())));
    }
}
