//! Applies the rules of a table load to files that a training set reads directly, so that the training set sees the
//! same rows as a new cluster would.
//!
//! Rows are *tied* if they have the same key and time. The latest `created_timestamp` wins a tie, and then the last
//! row.
//!
//! The training set's reader ignores `created_timestamp`, and simply lets the last row win. If a row created at 10:00
//! is followed by a tied one created at 09:00, the reader ends up with the wrong one. The check therefore returns the
//! first row as an *earlier winner*, which the reader applies again.

use std::sync::Arc;

use featuregrid_protocol::diagnostics::quotation::QuotationPolicy;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Timestamp;

use super::ports::{FileShape, LoadError, RecordSort};
use super::reader_warnings::reader_warnings;
use super::spool::{KeyVisitor, RowEffect, SpooledRecord, sort_by_key};
use super::survey::{FileSurvey, SurveyedFile};
use super::table_of;
use super::ties::{self, TieBreaker};
use super::verdict::{self, FileAcceptance, FileJudge};

/// Checks files on behalf of a reader that reads them in order and lets the last of several tied rows win.
pub struct SourceCheck<'p, S> {
    source: &'p SourcePlan,
    survey: FileSurvey<S>,
}

pub struct CheckedSource<S> {
    pub warnings: Vec<String>,
    /// The payloads of rows that win a tie against a later row. The reader must apply them again at the end.
    pub earlier_winners: S,
}

impl<'p, S: RecordSort> SourceCheck<'p, S> {
    #[must_use]
    pub fn new(plan: &'p Plan, table: SourceId, sort: S) -> Self {
        // The latest possible load time, so that no row lies in the future.
        let survey = FileSurvey::new(&Arc::new(plan.clone()), table, Timestamp::MAX, sort);
        Self { source: &plan.sources[table], survey }
    }

    /// Adds the next file, whose rows `read` passes to its callback.
    ///
    /// # Errors
    /// The error of `read`.
    pub fn read<E>(
        &mut self,
        name: String,
        read: impl FnOnce(&mut dyn FnMut(TableRecord) -> Result<(), LoadError>) -> Result<FileShape, E>,
    ) -> Result<(), E> {
        self.survey.files.push(SurveyedFile { name, ..SurveyedFile::default() });
        self.survey.read(self.survey.files.len() - 1, read)
    }

    /// Validates the files and resolves ties. `sort` creates an empty sorter.
    ///
    /// # Errors
    /// A loader would refuse one of the files.
    pub fn finish(self, sort: impl Fn() -> Result<S, LoadError>) -> Result<CheckedSource<S>, LoadError> {
        let Self { source, survey: FileSurvey { mut files, rows, .. } } = self;
        // `judge` marks each file that a loader would refuse, and `outcome` turns such a mark into an error. Without a
        // cluster, the user cannot override a refusal. The empty origin, here and below, adds no folder to the file
        // names in messages.
        FileJudge { source, origin: "", acceptance: FileAcceptance::Impossible }.judge(&mut files);
        verdict::outcome(&files).map_err(|error| match error {
            // The caller supplied these files, so the message may quote their content.
            LoadError::Refused(why) => LoadError::Refused(why.text_for(QuotationPolicy::Show).into()),
            other => other,
        })?;

        // The survey sorts a table with a time column (a dated one) by time, and any other already by key.
        let rows = if table_of(source).dated.is_some() { sort_by_key(rows, sort()?)? } else { rows };
        let mut search = WinnerSearch { ties: TieBreaker::new(source), earlier_winners: sort()? };
        search.visit(rows)?;

        let warnings = file_warnings(source, &files, &search.ties);
        Ok(CheckedSource { warnings, earlier_winners: search.earlier_winners })
    }
}

/// The warnings that a first load of these files would report.
fn file_warnings(source: &SourcePlan, files: &[SurveyedFile], tie_breaker: &TieBreaker) -> Vec<String> {
    // Each of these warnings names only one file, and the reversed order makes that the last affected one.
    let mut warnings = verdict::warnings("", files.iter().rev().map(|file| (&file.name, &file.facts)));
    warnings.extend(reader_warnings(&source.name, "", files, /* earlier */ &[]));

    // `by_order` has the pairs of files whose tie only their order has resolved.
    let tied_files = tie_breaker.by_order.iter().take(super::files::TIE_WARNINGS_MAX);
    let name = |place: &u32| files[*place as usize].name.as_str();
    warnings.extend(tied_files.map(|(winner, loser)| ties::warning(source, "", name(winner), name(loser))));
    warnings
}

struct WinnerSearch<S> {
    ties: TieBreaker,
    earlier_winners: S,
}

/// The rows of one key and time so far.
#[derive(Default)]
struct TiedRows {
    best: Option<SpooledRecord>,
    /// Whether `best` is also the last row, in which case the reader needs no correction.
    is_last: bool,
}

impl<S: RecordSort> KeyVisitor for WinnerSearch<S> {
    type State = TiedRows;

    fn record(&mut self, contest: &mut TiedRows, row: SpooledRecord) -> Result<(), LoadError> {
        // The visitor calls `end` only after each key, but a new time also ends a group of tied rows.
        if contest.best.as_ref().is_some_and(|best| best.time != row.time) {
            self.end(&row.key, std::mem::take(contest))?;
        }
        // `Nothing` marks a rejected row. `challenge` leaves the winner in `best`, and returns whether that is `row`.
        if row.effect != RowEffect::Nothing {
            contest.is_last = self.ties.challenge(&mut contest.best, row);
        }
        Ok(())
    }

    fn end(&mut self, _: &[u8], TiedRows { best, is_last }: TiedRows) -> Result<(), LoadError> {
        if !is_last
            && let Some(winner) = best
            && let Some(payload) = winner.record.payload
        {
            // The order does not matter, so all winners have the same sort key.
            self.earlier_winners.push(0, &payload)?;
        }
        Ok(())
    }
}
