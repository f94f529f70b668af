//! Plans an import of event files: determines which rows of earlier imports it replaces and which events will still be
//! missing, warns about both, and builds the change request.
//!
//! An import has one of three scopes. A plain import replaces all earlier imports. An interval import replaces their
//! rows in a time interval. An *addition* appends an interval in which the topic has no events, so its rows can be
//! added to the existing state without a rebuild. The *seam* is the time at which the import ends and the topic's
//! events take over.
//!
//! For example, if January and February were imported earlier:
//!
//! ```text
//! new files                                  scope      replaced rows
//! February, as a plain import                All        January and February
//! February, as an interval                   Interval   February
//! March, in which the topic has no events    Addition   none
//! ```
//!
//! `missing_before` is the time of the newest event that may be missing before the imported rows, or `Timestamp::MIN`
//! if none is.

use std::sync::Arc;

use featuregrid_actors::backfill::{ImportProposal, ImportSeam, LackingEvents, fills};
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

/// The maximum number of features that a warning lists by name.
const NAMED_FEATURES_MAX: usize = 5;

#[derive(Debug)]
pub struct PlannedImport {
    pub seam: ImportSeam,
    /// The number of previously imported rows that this import replaces.
    pub replaced_rows: u64,
    /// The change, or why it cannot be made. The other fields describe the import in either case.
    pub change: Result<PlannedChange, ClassifiedError>,
}

/// The inputs for planning one import.
struct ImportDraft<'a> {
    services: &'a NodeServices,
    /// The plan in force.
    served: &'a Plan,
    id: SourceId,
    source: &'a SourcePlan,
    /// Describes the new rows: `from..until` is the interval to import, and `oldest` and `newest` are event times.
    proposal: ImportProposal,
}

impl ChangePlanner {
    /// Plans the import into the source `id`, without side effects. `index` is only passed on to the change request.
    /// `allow_gap` accepts a seam that would otherwise be refused, because events may be missing there.
    pub async fn plan_import(
        &self,
        served: Arc<Plan>,
        id: SourceId,
        proposal: ImportProposal,
        index: ImportIndex,
        allow_gap: bool,
    ) -> Result<PlannedImport, ClassifiedError> {
        let source = &served.sources[id];
        let draft = ImportDraft { services: &self.services, served: &served, id, source, proposal };

        // Find out which events exist already, in earlier imports and in the topic.
        let earlier = draft.earlier().await?;
        let mut log_ends = self.services.progress.log_ends();
        log_ends.0.retain(|partition, _| partition.source() == id);
        let past = PastEvents::list(&self.services, &served).await?;
        let seam = self.examine_seam(&served, &past, id, proposal, allow_gap).await?;

        // Choose the scope. An addition leaves the existing state in place, so it must not change `missing_before`.
        let missing_before = seam.missing_before(earlier.as_ref());
        let keeps_coverage = earlier.as_ref().is_some_and(|earlier| earlier.missing_before == missing_before);
        // The seam was examined only as far as this node has read, so an addition requires that to be the whole log.
        let has_read_whole_log = past.reached.offsets.covers(&log_ends);
        let scope = if proposal.replaces_all() {
            ImportScope::All
        } else if seam.only_adds() && keeps_coverage && has_read_whole_log {
            ImportScope::Addition
        } else {
            draft.interval().await?
        };
        let replaced_rows = replaced_row_count(&scope, earlier.as_ref());
        if !allow_gap && let Some(why) = seam.refusal() {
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
        // An addition that changes the lookups of a derived source needs a rebuild after all.
        if change.scope == ImportScope::Addition
            && fills::changes_lookups(&served, &change, |id, source_plan| past.clock(id, source_plan))
        {
            change.scope = draft.interval().await?;
        }

        let combined_imports = change.apply(earlier.as_ref());
        let topic_has_events = past.reached.max_event_time(id) != Some(Timestamp::MIN);
        let warnings = [
            draft.coverage_warning(combined_imports.missing_before),
            draft.lacking_warning(),
            draft.lateness_warning(topic_has_events),
            draft.shrinking_warning(replaced_rows),
        ];
        let loss = draft.loss(earlier.as_ref()).await?;

        let mut outcome = self.plan_with_same_definitions(&served, NewImport { change, index }, allow_gap).await;
        if let Ok(planned) = &mut outcome {
            planned.warnings.extend(warnings.into_iter().flatten());
            planned.losses.extend(loss);
        }
        Ok(PlannedImport { seam, replaced_rows, change: outcome })
    }

    /// Plans the import like any other change, with the served definitions left as they are.
    async fn plan_with_same_definitions(
        &self,
        served: &Arc<Plan>,
        import: NewImport,
        allow_gap: bool,
    ) -> Result<PlannedChange, ClassifiedError> {
        let definitions = DefinitionSet::of_text(&*self.services.plans.text(served.index), "");
        let request = ChangeRequest { definitions, allow_gap, import: Some(import), ..ChangeRequest::default() };
        self.plan(Arc::clone(served), &request).await
    }
}

fn replaced_row_count(scope: &ImportScope, earlier: Option<&ImportedPast>) -> u64 {
    match scope {
        ImportScope::All => earlier.map_or(0, ImportedPast::rows),
        ImportScope::Interval { rows, .. } => rows.end - rows.start,
        ImportScope::Addition => 0,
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

    /// Finds the *cut* at `time`: the number of the first previously imported row at or after `time`, and the event
    /// times on both sides of it.
    async fn cut(&self, time: Timestamp) -> Result<ImportCut, ClassifiedError> {
        Ok(StoredImport::cut(&*self.services.objects, self.served, self.id, time).await.map_err(PastError::of)?)
    }

    /// Like `cut`, but returns `None` if the stored import is damaged. A plain import is the remedy for such damage, so
    /// it must not depend on the old files.
    async fn cut_unless_damaged(&self, time: Timestamp) -> Result<Option<ImportCut>, ClassifiedError> {
        match self.cut(time).await {
            Err(error) if error.kind() == ErrorKind::Damaged => Ok(None),
            cut => cut.map(Some),
        }
    }

    /// The scope that replaces the previously imported rows in the proposal's time interval.
    async fn interval(&self) -> Result<ImportScope, ClassifiedError> {
        let ImportProposal { from, until, .. } = self.proposal;
        let earlier = self.source.past.import.as_ref();
        // If one record can yield events of several times, a cut inside an earlier interval could fall within a record.
        // `divided` is an earlier interval in which the new one begins or ends.
        let divided = [from, until]
            .into_iter()
            .find_map(|time| earlier?.interval_at(time).filter(|interval| interval.from < time));
        if let Some(interval) = divided
            && self.source.rows_have_own_times()
        {
            return Err(ClassifiedError::refused(format!(
                "the records of `{}` contain events with different timestamps, so only whole intervals can be replaced, such as the one ending at {}; `featuregrid status` lists them",
                self.source.name, interval.until
            )));
        }

        let ImportCut { row, newest_before, .. } = self.cut(from).await?;
        Ok(ImportScope::Interval { from, rows: row..self.cut(until).await?.row, newest_before })
    }

    /// Describes the data that is lost when a plain import replaces an earlier one.
    async fn loss(&self, earlier: Option<&ImportedPast>) -> Result<Option<String>, ClassifiedError> {
        let Some(earlier) = earlier.filter(|_| self.proposal.replaces_all()) else { return Ok(None) };
        let ImportProposal { oldest, newest, .. } = self.proposal;
        let begin = earlier.oldest.map_or_else(|| "the beginning".to_owned(), |time| time.to_string());
        let mut loss = format!(
            "this import replaces the earlier one of `{}`, which has {} rows from {begin} to {}",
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
        Ok(Some(loss + "; to keep the other time ranges, use --append or --from"))
    }

    /// Warns about features whose windows reach back before the imported events.
    fn coverage_warning(&self, missing_before: Timestamp) -> Option<String> {
        let ImportProposal { oldest, is_complete, .. } = self.proposal;
        // Only an import that reaches back to the beginning of the known events gets the warning.
        let reaches_beginning = self.proposal.replaces_all() || self.proposal.from <= missing_before;
        if is_complete || !reaches_beginning {
            return None;
        }
        // The newest time at which an event may be missing. Even if none is known to be missing, the source may have
        // had events just before the files begin.
        let missing = if missing_before == Timestamp::MIN { oldest - Span::TICK } else { missing_before };
        let longer = self.served.feature_coverage().features_reaching(self.id, missing, clock::wall());
        let mut names: Vec<String> =
            longer.map(|(view, feature)| format!("`{}:{}`", view.name, feature.name)).collect();
        if names.is_empty() {
            return None;
        }

        if names.len() > NAMED_FEATURES_MAX {
            let more = format!("and {} more", names.len() - NAMED_FEATURES_MAX);
            names.splice(NAMED_FEATURES_MAX.., [more]);
        }
        let names = names.join(", ");
        Some(match missing_before {
            Timestamp::MIN => format!(
                "the files begin at {oldest}, and the windows of {names} reach further back; if `{}` had earlier events, the feature values are too low, so export those events too; otherwise add --complete",
                self.source.name
            ),
            _ => format!(
                "events of `{}` up to {missing} may be missing, so {names} have partial coverage; export those events too, or add --complete if there were none",
                self.source.name
            ),
        })
    }

    /// Warns if the files are an event history that has a gap itself.
    fn lacking_warning(&self) -> Option<String> {
        let LackingEvents { oldest, newest } = self.proposal.lacking?;
        let (from, advice) = match oldest {
            Timestamp::MIN => (String::new(), "import that time range from other files with --from and --complete"),
            _ => (
                format!("from {oldest} "),
                "set --until to a time before the gap, or import that time range from other files with --from",
            ),
        };
        Some(format!(
            "the files are an event history that lacks events {from}up to {newest}, so windows that overlap the gap have partial coverage; to close it, {advice}"
        ))
    }

    /// Warns if the files may lack delayed events from before the seam. A topic without events has none that the
    /// files could lack, so users who only import files get no warning.
    fn lateness_warning(&self, topic_has_events: bool) -> Option<String> {
        let ImportProposal { until, newest_in_files, .. } = self.proposal;
        let lateness = self.source.allowed_lateness;
        let moves_seam = self.source.past.import.as_ref().is_some_and(|earlier| earlier.until() < until);
        let may_lack_delayed_events =
            topic_has_events && (self.proposal.replaces_all() || moves_seam) && until + lateness > newest_in_files;

        may_lack_delayed_events.then(|| format!(
            "the files end at {newest_in_files}, and allowed_lateness is {lateness}, so they may lack delayed events from before --until; any such events in the topic are ignored; export files that extend {lateness} beyond --until"
        ))
    }

    /// Warns if an interval import has fewer than half as many rows as it replaces.
    fn shrinking_warning(&self, replaced_rows: u64) -> Option<String> {
        let ImportProposal { from, until, rows, .. } = self.proposal;
        (!self.proposal.replaces_all() && rows * 2 < replaced_rows).then(|| {
            format!("{rows} rows replace the {replaced_rows} from {from} to {until}; check that the export is complete")
        })
    }
}
