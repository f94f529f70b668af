//! Turns the files that a client wants to import into a change: finds the rows that it replaces and what it lacks, and
//! warns about both.

use std::sync::Arc;

use featuregrid_actors::backfill::{ImportProposal, ImportSeam, fills};
use featuregrid_archive::PastError;
use featuregrid_base::clock;
use featuregrid_base::error::{ClassifiedError, ErrorKind};
use featuregrid_files::import::{ImportCut, StoredImport};
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::import::{ImportChange, ImportIndex, ImportScope, ImportedPast};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::time::{Span, Timestamp};

use super::ChangePlanner;
use super::past::PastEvents;
use super::planner::{ChangeRequest, NewImport, PlannedChange};
use crate::services::NodeServices;

/// A warning names so many features.
const NAMED_FEATURES_MAX: usize = 5;

#[derive(Debug)]
pub struct PlannedImport {
    pub seam: ImportSeam,
    /// The rows of earlier imports that it replaces.
    pub replaced_rows: u64,
    pub change: Result<PlannedChange, ClassifiedError>,
}

/// An import on its way to a change.
struct ImportDraft<'a> {
    services: &'a NodeServices,
    served: &'a Plan,
    id: SourceId,
    source: &'a SourcePlan,
    proposal: ImportProposal,
}

impl ChangePlanner {
    /// Changes nothing.
    pub async fn plan_import(
        &self,
        served: Arc<Plan>,
        id: SourceId,
        proposal: ImportProposal,
        index: ImportIndex,
        allow_gap: bool,
    ) -> Result<PlannedImport, ClassifiedError> {
        let source = &served.sources[usize::from(id.0)];
        let draft = ImportDraft { services: &self.services, served: &served, id, source, proposal };
        let earlier = draft.earlier().await?;
        let mut log_ends = self.services.progress.log_ends();
        log_ends.0.retain(|partition, _| partition.source() == id);
        let past = PastEvents::list(&self.services, &served).await?;
        let seam = self.examine_seam(&served, &past, id, proposal, allow_gap).await?;
        let missing_before = seam.missing_before(earlier.as_ref());
        let keeps_coverage = earlier.as_ref().is_some_and(|earlier| earlier.missing_before == missing_before);
        let scope = match &earlier {
            _ if proposal.replaces_all() => ImportScope::All,
            _ if seam.only_adds() && keeps_coverage && past.reached.offsets.covers(&log_ends) => ImportScope::Addition,
            _ => draft.interval().await?,
        };
        let replaced_rows = match &scope {
            ImportScope::All => earlier.as_ref().map_or(0, ImportedPast::rows),
            ImportScope::Interval { rows, .. } => rows.end - rows.start,
            ImportScope::Addition => 0,
        };
        if let Some(why) = seam.refusal().filter(|_| !allow_gap) {
            return Ok(PlannedImport { seam, replaced_rows, change: Err(ClassifiedError::refused(why)) });
        }
        let ImportProposal { until, rows, oldest, newest, .. } = proposal;
        let mut change = ImportChange {
            source: id,
            scope,
            id: proposal.id,
            until,
            rows,
            oldest: Some(oldest),
            newest,
            gap: seam.gap(),
            missing_before,
            log_ends,
        };
        if change.scope == ImportScope::Addition
            && fills::changes_lookups(&served, &change, |id, it| past.clock(id, it))
        {
            change.scope = draft.interval().await?;
        }
        let warnings = [
            draft.about_beginning(change.apply(earlier.as_ref()).missing_before),
            draft.about_lateness(past.reached.max_event_time(id) != Some(Timestamp::MIN)),
            draft.about_shrinking(replaced_rows),
        ];
        let loss = draft.loss(earlier.as_ref()).await?;
        let definitions = DefinitionSet::of_text(&*self.services.plans.text(served.index), "");
        let request = ChangeRequest {
            definitions,
            allow_gap,
            import: Some(NewImport { change, index }),
            ..ChangeRequest::default()
        };
        let change = self.plan(Arc::clone(&served), &request).await.map(|mut planned| {
            planned.warnings.extend(warnings.into_iter().flatten());
            planned.losses.extend(loss);
            planned
        });
        Ok(PlannedImport { seam, replaced_rows, change })
    }
}

impl ImportDraft<'_> {
    /// The import in force, with the time of its oldest event if that can be found out.
    async fn earlier(&self) -> Result<Option<ImportedPast>, ClassifiedError> {
        let Some(mut earlier) = self.source.past.import.clone() else { return Ok(None) };
        if earlier.oldest.is_none() {
            earlier.oldest = self.cut_unless_damaged(Timestamp::MIN).await?.and_then(|cut| cut.oldest_after);
        }
        Ok(Some(earlier))
    }

    async fn cut(&self, time: Timestamp) -> Result<ImportCut, ClassifiedError> {
        Ok(StoredImport::cut(&*self.services.objects, self.served, self.id, time).await.map_err(PastError::of)?)
    }

    /// A plain import is the remedy for a damaged one, and so must not need its files.
    async fn cut_unless_damaged(&self, time: Timestamp) -> Result<Option<ImportCut>, ClassifiedError> {
        match self.cut(time).await {
            Err(error) if error.kind() == ErrorKind::Damaged => Ok(None),
            cut => cut.map(Some),
        }
    }

    async fn interval(&self) -> Result<ImportScope, ClassifiedError> {
        let ImportProposal { from, until, .. } = self.proposal;
        let earlier = self.source.past.import.as_ref();
        let divided = [from, until].into_iter().find_map(|time| earlier?.interval_at(time).filter(|it| it.from < time));
        if let Some(interval) = divided.filter(|_| self.source.rows_have_own_times()) {
            return Err(ClassifiedError::refused(format!(
                "the records of `{}` have events of several times, so only whole intervals can be replaced, such as that until {}; `featuregrid status` lists them",
                self.source.name, interval.until
            )));
        }
        let ImportCut { row, newest_before, .. } = self.cut(from).await?;
        Ok(ImportScope::Interval { from, rows: row..self.cut(until).await?.row, newest_before })
    }

    /// What a plain import takes from an earlier one.
    async fn loss(&self, earlier: Option<&ImportedPast>) -> Result<Option<String>, ClassifiedError> {
        let Some(earlier) = earlier.filter(|_| self.proposal.replaces_all()) else { return Ok(None) };
        let ImportProposal { oldest, newest, .. } = self.proposal;
        let begin = earlier.oldest.map_or_else(|| "the beginning".to_owned(), |time| time.to_string());
        let mut loss = format!(
            "this import replaces the earlier one of `{}`, with its {} rows from {begin} to {}",
            self.source.name,
            earlier.rows(),
            earlier.newest()
        );
        if let Some(cut) = self.cut_unless_damaged(oldest).await?.filter(|cut| cut.row > 0) {
            loss += &format!("; the {} rows before {oldest}, where the files begin, are lost", cut.row);
        }
        if let Some(cut) = self.cut_unless_damaged(newest + Span::TICK).await?.filter(|cut| cut.row < earlier.rows()) {
            loss += &format!("; the {} rows after {newest}, where the files end, are lost", earlier.rows() - cut.row);
        }
        Ok(Some(loss + "; to keep the other times, use --append or --from"))
    }

    fn about_beginning(&self, missing_before: Timestamp) -> Option<String> {
        let ImportProposal { oldest, is_complete, .. } = self.proposal;
        let is_oldest = self.proposal.replaces_all() || self.proposal.from <= missing_before;
        let missing = if missing_before == Timestamp::MIN { oldest - Span::TICK } else { missing_before };
        let longer = self.served.features_reaching(self.id, missing, clock::wall());
        let mut names: Vec<String> = longer.map(|(view, it)| format!("`{}:{}`", view.name, it.name)).collect();
        if is_complete || !is_oldest || names.is_empty() {
            return None;
        }
        if names.len() > NAMED_FEATURES_MAX {
            let more = format!("and {} more", names.len() - NAMED_FEATURES_MAX);
            names.splice(NAMED_FEATURES_MAX.., [more]);
        }
        let names = names.join(", ");
        Some(match missing_before {
            Timestamp::MIN => format!(
                "the files begin at {oldest}, and the windows of {names} are longer; if `{}` had earlier events, their values are too low, so export those too; otherwise add --complete",
                self.source.name
            ),
            _ => format!(
                "events of `{}` up to {missing} may be missing, so {names} have partial coverage; export those events too, or add --complete if there were none",
                self.source.name
            ),
        })
    }

    /// A team that has only files is not warned with each of its appends.
    fn about_lateness(&self, topic_has_events: bool) -> Option<String> {
        let ImportProposal { until, newest_in_files, .. } = self.proposal;
        let lateness = self.source.allowed_lateness;
        let moves_seam = topic_has_events && self.source.past.import.as_ref().is_some_and(|it| it.until() < until);
        ((self.proposal.replaces_all() || moves_seam) && until + lateness > newest_in_files).then(|| format!(
            "the files end at {newest_in_files}, and allowed_lateness is {lateness}, so they may lack delayed events from before --until; such events of the topic do not count; export files that reach {lateness} beyond --until"
        ))
    }

    fn about_shrinking(&self, replaced_rows: u64) -> Option<String> {
        let ImportProposal { from, until, rows, .. } = self.proposal;
        (!self.proposal.replaces_all() && rows * 2 < replaced_rows).then(|| {
            format!("{rows} rows replace the {replaced_rows} from {from} to {until}; check that the export is whole")
        })
    }
}
