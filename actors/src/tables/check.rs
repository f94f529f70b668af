//! Applies the rules of a load to files that a training set reads, so that it has the rows of a new cluster.

use std::sync::Arc;

use featuregrid_protocol::diagnostics::quotation::QuotationPolicy;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Timestamp;

use super::ports::{FileShape, LoadError, RecordSort};
use super::spool::{KeyVisitor, RowEffect, SpooledRecord, sort_by_key};
use super::survey::{FileSurvey, SurveyedFile};
use super::table_of;
use super::ties::{self, TieBreaker};
use super::verdict::{self, FileAcceptance, FileJudge};

/// For a reader that takes the files in their order, and lets the later of two rows count.
pub struct SourceCheck<'p, S> {
    source: &'p SourcePlan,
    survey: FileSurvey<S>,
}

pub struct CheckedSource<S> {
    pub warnings: Vec<String>,
    /// The payloads of the rows that count although a later one ties with them. The reader must take them again.
    pub earlier_winners: S,
}

impl<'p, S: RecordSort> SourceCheck<'p, S> {
    #[must_use]
    pub fn new(plan: &'p Plan, table: SourceId, sort: S) -> Self {
        let survey = FileSurvey::new(&Arc::new(plan.clone()), table, Timestamp::MAX, sort);
        Self { source: &plan.sources[usize::from(table.0)], survey }
    }

    /// Takes the rows that `read` passes on as the next file.
    ///
    /// # Errors
    /// That of `read`.
    pub fn read<E>(
        &mut self,
        name: String,
        read: impl FnOnce(&mut dyn FnMut(TableRecord) -> Result<(), LoadError>) -> Result<FileShape, E>,
    ) -> Result<(), E> {
        self.survey.files.push(SurveyedFile { name, ..SurveyedFile::default() });
        self.survey.read(self.survey.files.len() - 1, read)
    }

    /// # Errors
    /// A loader would refuse one of the files.
    pub fn finish(self, sort: impl Fn() -> Result<S, LoadError>) -> Result<CheckedSource<S>, LoadError> {
        let Self { source, survey: FileSurvey { mut files, rows, .. } } = self;
        FileJudge { source, origin: "", acceptance: FileAcceptance::Impossible }.judge(&mut files);
        verdict::outcome(&files).map_err(|error| match error {
            // The files are those of the caller.
            LoadError::Refused(why) => LoadError::Refused(why.text_for(QuotationPolicy::Show).into()),
            other => other,
        })?;
        let rows = if table_of(source).dated.is_some() { sort_by_key(rows, sort()?)? } else { rows };
        let mut search = WinnerSearch { ties: TieBreaker::new(source), earlier_winners: sort()? };
        search.visit(rows)?;
        let name = |place: &u32| files[*place as usize].name.as_str();
        let found = search.ties.by_order.iter().take(super::files::TIE_WARNINGS_MAX);
        let tied = found.map(|(winner, loser)| ties::warning(source, "", name(winner), name(loser)));
        let mut warnings = verdict::warnings("", files.iter().rev().map(|file| (&file.name, &file.facts)));
        warnings.extend(tied);
        Ok(CheckedSource { warnings, earlier_winners: search.earlier_winners })
    }
}

struct WinnerSearch<S> {
    ties: TieBreaker,
    earlier_winners: S,
}

/// The rows of one key and time so far.
#[derive(Default)]
struct TiedRows {
    best: Option<SpooledRecord>,
    is_last: bool,
}

impl<S: RecordSort> KeyVisitor for WinnerSearch<S> {
    type State = TiedRows;

    fn record(&mut self, contest: &mut TiedRows, row: SpooledRecord) -> Result<(), LoadError> {
        if contest.best.as_ref().is_some_and(|best| best.time != row.time) {
            self.end(&row.key, std::mem::take(contest))?;
        }
        if row.effect != RowEffect::Nothing {
            contest.is_last = self.ties.challenge(&mut contest.best, row);
        }
        Ok(())
    }

    fn end(&mut self, _: &[u8], TiedRows { best, is_last }: TiedRows) -> Result<(), LoadError> {
        let payload = best.filter(|_| !is_last).and_then(|best| best.record.payload);
        payload.map_or(Ok(()), |payload| self.earlier_winners.push(0, &payload))
    }
}
