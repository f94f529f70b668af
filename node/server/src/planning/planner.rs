//! Turns new definitions or an import into a control log entry. The commands `plan` and `apply` share this code, so
//! they report the same result.
//!
//! A change leads from the *served* plan to a *target* plan, in one of three ways:
//!
//! - An amendment changes only metadata.
//! - An immediate change needs no past events.
//! - A backfill first computes new ladders (the stored time slices behind a view's windows) from past events, and then
//!   switches to the target. The planner decides what to read from imports, the event history and the log.
//!
//! A feature is *whole* if it includes all events of its window, and otherwise *partial*. That depends on the source's
//! *clock* (T), its maximum event time, because missing events eventually leave the window.
//!
//! A *derived source* adds looked-up fields to the events of a parent, its *root source*; any other source is its own
//! root. A *fill* computes these lookups for past events. An *import* is a set of past events from files, and
//! `source.past.import` describes the imports that a source has so far.
//!
//! As the time of an event, `Timestamp::MIN` means that there is no such event.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_actors::backfill::{fills, needed_from, views_before};
use featuregrid_actors::tables::TableStaging;
use featuregrid_archive::PastError;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::{background, clock};
use featuregrid_files::event_files::ImportReader;
use featuregrid_files::import::StoredImport;
use featuregrid_files::schemas::stored_for_topic;
use featuregrid_kafka::require_topic;
use featuregrid_protocol::backfill::{BackfillRequest, FillRequest, PartitionBackfill, SourceBackfill};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::definition::{self, DefinitionSet, LostCoverage, lost_coverage};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::import::{ImportChange, ImportIndex, ImportScope};
use featuregrid_protocol::plan::sink::SinkDestination;
use featuregrid_protocol::plan::{LadderPlan, LostRows, Plan, RecordFormat, SourceKind, SourcePlan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::time::Timestamp;

use super::past::PastEvents;
use super::{ChangePlanner, replacement};
use crate::ingest::log_start::{newest_deleted, newest_lost_rows, partitions_of_each};
use crate::services::NodeServices;

#[derive(Clone, Debug, Default)]
pub struct ChangeRequest {
    /// The complete definitions, including the objects of all owners.
    pub definitions: DefinitionSet,
    /// The views to compute again.
    pub rebuild: BTreeSet<String>,
    /// Whether to proceed although past events are missing.
    pub allow_gap: bool,
    pub import: Option<NewImport>,
    /// The derived sources whose past lookups are to be computed again.
    pub fill: FillRequest,
    /// The sources of events to replace.
    pub replace: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub struct NewImport {
    pub change: ImportChange,
    pub index: ImportIndex,
}

#[derive(Debug)]
pub struct PlannedChange {
    /// The plan in force, against which the change was checked.
    pub served: Arc<Plan>,
    /// The plan that is served after the change has completed.
    pub target: Plan,
    pub change: ControlChange,
    pub warnings: Vec<String>,
    /// Warnings about what is lost, which a person should confirm.
    pub losses: Vec<String>,
}

impl PlannedChange {
    #[must_use]
    pub fn new(served: Arc<Plan>, target: Plan, change: ControlChange) -> Self {
        Self { served, target, change, warnings: Vec::new(), losses: Vec::new() }
    }

    /// The change to `target`, which has the definitions `text`, without a backfill.
    #[must_use]
    fn immediate(served: Arc<Plan>, target: Plan, text: &str) -> Self {
        let definitions = text.to_owned();
        let change = match definition::is_amendment(&served, &target) {
            true => ControlChange::Amendment { definitions },
            false => ControlChange::Definitions { definitions, start_offsets: OffsetVector::default() },
        };
        Self::new(served, target, change)
    }
}

/// A backfill request under construction. The target plan is compiled from the request, so the target must be compiled
/// again whenever a step has extended the request.
struct BackfillDraft<'a> {
    services: &'a NodeServices,
    served: &'a Plan,
    change: &'a ChangeRequest,
    request: BackfillRequest,
    warnings: Vec<String>,
    losses: Vec<String>,
    /// Whether the backfill needs events that neither the event history nor the topic contains.
    lacks_records: bool,
}

impl ChangePlanner {
    /// Plans the change, without side effects. The entry is a backfill only if the current state is insufficient.
    pub async fn plan(&self, served: Arc<Plan>, change: &ChangeRequest) -> Result<PlannedChange, ClassifiedError> {
        let replace = &change.replace | &self.implied_replacements(&served, change).await;
        let change = &ChangeRequest { replace, ..change.clone() };
        let mut planned = self.plan_entry(served, change).await?;
        replacement::add_warnings(&mut planned);
        self.warn_of_unusable_topics(&mut planned).await;
        self.warn_of_expired_rows(&mut planned).await?;
        self.check_local_topics(planned, change).await
    }

    /// Like [`Self::plan`], but new features begin at the activation.
    pub async fn plan_from_now(
        &self,
        served: Arc<Plan>,
        change: &ChangeRequest,
    ) -> Result<PlannedChange, ClassifiedError> {
        let target = change.definitions.plan_from_now(&served, self.services.plans.format_level())?;
        let mut planned = PlannedChange::immediate(served, target, change.definitions.text());
        self.warn_of_expired_rows(&mut planned).await?;
        self.check_local_topics(planned, change).await
    }

    async fn plan_entry(&self, served: Arc<Plan>, change: &ChangeRequest) -> Result<PlannedChange, ClassifiedError> {
        // Detect an amendment first, because the general path below would also backfill features that are partial.
        if change.rebuild.is_empty()
            && change.fill.is_empty()
            && change.replace.is_empty()
            && change.import.is_none()
            && let Ok(target) = change.definitions.plan_after(&served, self.services.plans.format_level())
            && definition::is_amendment(&served, &target)
        {
            return Ok(PlannedChange::immediate(served, target, change.definitions.text()));
        }

        let (mut planned, corrected) = self.plan_as_requested(Arc::clone(&served), change).await?;
        if corrected.is_empty() {
            return Ok(planned);
        }

        // A *corrected* view may now accept events that it has rejected. Try to rebuild such views completely, because
        // a replayed dead letter is included in all features of a view or in none (trace G12 in
        // `docs/internals/protocols.md`).
        let with_rebuilds = ChangeRequest { rebuild: &change.rebuild | &corrected, allow_gap: false, ..change.clone() };
        match self.plan_as_requested(served, &with_rebuilds).await {
            Ok((replanned, _)) => return Ok(replanned),
            Err(error) if error.is_permanent() => {}
            Err(error) => return Err(error),
        }
        planned.warnings.extend(corrected.iter().map(|view| format!(
            "`{view}` may now accept events that it previously rejected; only its new features include them, even after `dlq replay`, because there is not enough history to recompute the others; `--rebuild {view} --allow-gap` recomputes them anyway"
        )));
        Ok(planned)
    }

    /// Refuses tables that are new or changed, if their source is missing.
    async fn check_table_sources(&self, served: &Plan, target: &Plan) -> Result<(), ClassifiedError> {
        for table in new_or_changed_tables(served, target) {
            let sources = Arc::clone(&self.services.table_sources);
            let plan = target.clone();
            let view = table.clone();
            let checked = background::run(move || sources.check(&plan, &view)).await;
            let checked = checked.map_err(ClassifiedError::internal).flatten();
            checked.map_err(|error| {
                error.context(format!("{} `{}`", target.source_of(table).noun(), target.source_of(table).name))
            })?;
        }
        Ok(())
    }

    /// Describes a schema override that conflicts with the stored rows of a source with `row_key`. Under another schema
    /// for the same id, a row would be retracted with different values than it was added with.
    async fn find_schema_conflict(&self, served: &Plan, target: &Plan) -> Result<Option<String>, ClassifiedError> {
        for (before, now) in served.sources.iter().zip(&target.sources).filter(|(source, _)| source.has_row_key()) {
            let (RecordFormat::Binary(old_format), RecordFormat::Binary(new_format)) = (&before.format, &now.format)
            else {
                continue;
            };
            for (id, schema) in new_format.overrides.iter().filter(|entry| !old_format.overrides.contains(entry)) {
                let stored = stored_for_topic(&*self.services.objects, *id, &now.topic).await;
                let stored = stored.map_err(|error| ClassifiedError::of(&error))?.and_then(|known| known.parse().ok());
                if stored.is_some_and(|stored| stored != ParsedSchema::Unknown && stored != *schema) {
                    return Ok(Some(format!(
                        "source `{}` has `row_key`, and its rows were read with a different schema {id}; remove it from `schemas`, or rename the source, which reloads its topic",
                        now.name
                    )));
                }
            }
        }
        Ok(None)
    }

    /// Plans the change without extending the request. Also returns the names of the *corrected* views: those that
    /// retain some existing features, while the backfill may accept rows that these features have rejected.
    async fn plan_as_requested(
        &self,
        served: Arc<Plan>,
        change: &ChangeRequest,
    ) -> Result<(PlannedChange, BTreeSet<String>), ClassifiedError> {
        let level = self.services.plans.format_level();
        level.require(FormatLevel::BACKFILLS, "a backfill")?;

        let mut draft = BackfillDraft::new(&self.services, &served, change);
        let target = draft.compile()?;
        check_rebuild(&target, &change.rebuild)?;
        check_refill(&target, &change.fill)?;
        self.check_replaced(&served, &target)?;
        self.check_table_sources(&served, &target).await?;
        if let Some(conflict) = self.find_schema_conflict(&served, &target).await? {
            return Err(ClassifiedError::refused(conflict));
        }

        draft.stage_tables(&target);
        // Compile again if staging has added tables to rebuild.
        let target = if draft.request.rebuild == change.rebuild { target } else { draft.compile()? };

        if let Some(past) = draft.list_past_if_needed(&target).await? {
            draft.set_clocks(&past);
            let target_with_clocks = draft.add_fills()?;

            // The clocks may show that the missing events have left all windows.
            if draft.needs_backfill(&target_with_clocks) {
                let start_offsets = draft.add_reads(&target_with_clocks, &past).await?;
                let target = draft.compile()?;
                draft.check(&target)?;

                let BackfillDraft { request, warnings, losses, .. } = draft;
                // The served definitions stay in force during the backfill. The new ones are in `request`.
                let served_definitions = self.services.plans.text(served.index).to_string();
                let entry = ControlChange::backfill(level, served_definitions, start_offsets, request);
                let corrected = corrected_views(&served, &target, &past);
                return Ok((PlannedChange { served, target, change: entry, warnings, losses }, corrected));
            }
        }

        // No past events are needed, so the backfill request is discarded.
        let target = change.definitions.plan_after(&served, level)?;
        let warnings = draft.warnings;
        Ok((
            PlannedChange { warnings, ..PlannedChange::immediate(served, target, change.definitions.text()) },
            BTreeSet::new(),
        ))
    }
}

/// Whether all columns of the ladder start with the change that leads to `target`.
fn is_new_ladder(ladder: &LadderPlan, target: &Plan) -> bool {
    ladder.columns.iter().all(|column| column.since == target.index)
}

/// The views that retain some ladders, and whose new ladders may accept rows that the view has rejected.
fn corrected_views(served: &Plan, target: &Plan, past: &PastEvents<'_>) -> BTreeSet<String> {
    let is_new = |ladder: &LadderPlan| is_new_ladder(ladder, target);
    let corrected = target.views.iter().filter(|view| {
        let is_mixed = view.is_backfilled_at(target.index) && !view.ladders.iter().all(is_new);
        is_mixed && past.rejecting.contains(&view.id) && definition::may_accept_more(served, target, view)
    });
    corrected.map(|view| view.name.clone()).collect()
}

fn check_rebuild(target: &Plan, rebuild: &BTreeSet<String>) -> Result<(), ClassifiedError> {
    let Some(name) = rebuild.iter().find(|name| target.view_index(name).is_none()) else { return Ok(()) };
    let views: Vec<&str> = target.views.iter().map(|view| view.name.as_str()).collect();
    Err(ClassifiedError::refused(format!("--rebuild: there is no view `{name}`; available: {}", views.join(", "))))
}

fn check_refill(target: &Plan, fill: &FillRequest) -> Result<(), ClassifiedError> {
    let known: Vec<&str> = target.derivations().derived_sources().iter().map(|id| &*target.sources[*id].name).collect();
    let Some(name) = fill.refill.iter().find(|name| !known.contains(&name.as_str())) else { return Ok(()) };
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    Err(ClassifiedError::refused(format!("--refill: there is no derived source `{name}`; available: {known}")))
}

/// The tables of `target` that must be loaded from their sources.
pub(super) fn new_or_changed_tables<'p>(served: &Plan, target: &'p Plan) -> Vec<&'p ViewPlan> {
    let rules = |plan: &Plan, name: &str| plan.view(name).map(|table| plan.source_of(table).loading_rules());
    let differs = |table: &ViewPlan| rules(served, &table.name) != rules(target, &table.name);
    target.tables().filter(|table| table.is_backfilled_at(target.index) || differs(table)).collect()
}

impl<'a> BackfillDraft<'a> {
    fn new(services: &'a NodeServices, served: &'a Plan, change: &'a ChangeRequest) -> Self {
        let request = BackfillRequest {
            definitions: change.definitions.text().into(),
            rebuild: change.rebuild.clone(),
            import: change.import.as_ref().map(|new| new.change.clone()),
            fill: change.fill.clone(),
            replace: change.replace.clone(),
            ..BackfillRequest::default()
        };
        Self { services, served, change, request, warnings: Vec::new(), losses: Vec::new(), lacks_records: false }
    }

    fn needs_backfill(&self, target: &Plan) -> bool {
        self.change.import.is_some() || target.needs_backfill(self.served)
    }

    /// Returns `None` if a backfill can be ruled out without knowing the past. `target` was compiled without clocks, so
    /// every feature that lacks some past events counts as partial. `Some` therefore only means that a backfill may be
    /// needed.
    async fn list_past_if_needed(&self, target: &Plan) -> Result<Option<PastEvents<'a>>, ClassifiedError> {
        if !self.needs_backfill(target) {
            return Ok(None);
        }
        PastEvents::list(self.services, self.served).await.map(Some)
    }

    /// Schedules everything that the backfill reads. Returns the offsets at which the new sources begin.
    async fn add_reads(&mut self, target: &Plan, past: &PastEvents<'_>) -> Result<OffsetVector, ClassifiedError> {
        let start_offsets = self.add_new_sources(target, past).await?;
        self.add_partitions(target, past).await?;
        self.add_appended_import(target).await?;
        Ok(start_offsets)
    }

    fn compile(&self) -> Result<Plan, ClassifiedError> {
        Ok(self.change.definitions.plan_backfill(&self.request, self.served, self.services.plans.format_level())?)
    }

    /// The request's entry for a source, created on first use.
    fn source(&mut self, id: SourceId) -> &mut SourceBackfill {
        self.request.sources.entry(id).or_insert(SourceBackfill::at(Timestamp::MIN))
    }

    /// *Stages* the served tables whose loading rules change: schedules their rebuild, so that the new rows are loaded
    /// before the switch. Warns about each table for which that is impossible.
    fn stage_tables(&mut self, target: &Plan) {
        for table in new_or_changed_tables(self.served, target) {
            let name = &table.name;
            let Some(before) = self.served.view(name).map(|before| self.served.source_of(before)) else { continue };
            let after = target.source_of(table);
            // A row view is the hidden table that holds the current rows of a source with `row_key`.
            if table.is_row_view() {
                self.warnings.push(format!("`{0}` gets the rows of its new topic only after the change; run `featuregrid tables sync {0}` afterwards", after.name));
                continue;
            }
            if TableStaging::is_possible(before, after) {
                self.request.rebuild.insert(name.clone());
                continue;
            }

            let why = if before.level < FormatLevel::STAGED_TABLES {
                "until `featuregrid upgrade`"
            } else {
                "with a different format or different schemas"
            };
            self.warnings.push(format!(
                "{why}, table `{name}` is checked and loaded only after the switch, and may lack rows; run `featuregrid tables sync {name}` afterwards"
            ));
        }
    }

    /// Records the clock of each source, and schedules a rebuild of the views whose windows overlap an import.
    fn set_clocks(&mut self, past: &PastEvents<'_>) {
        for (id, source) in self.served.sources.with_ids() {
            self.source(id).clock = past.clock(id, source);
            let Some(import) =
                self.request.import.clone().filter(|import| import.source == self.served.sources.root_source(id))
            else {
                continue;
            };

            let clock = self.source(id).clock.max(import.newest);
            self.source(id).clock = clock;
            // The import changes the events before `until`. An `Addition` replaces no events, and so needs no rebuild.
            // An `Interval` replaces those of its own time, and `All` also those of all earlier imports.
            let until = match (&import.scope, &source.past.import) {
                (ImportScope::Addition, _) => continue,
                (ImportScope::Interval { .. }, _) | (_, None) => import.until,
                (ImportScope::All, Some(earlier)) => earlier.until().max(import.until),
            };
            self.request.rebuild.extend(views_before(self.served, id, clock, until).map(|view| view.name.clone()));
        }
    }

    /// Schedules a rebuild of the views whose lookups change, and returns the target. Repeats until no view is added,
    /// because a rebuilt view may itself be looked up.
    fn add_fills(&mut self) -> Result<Plan, ClassifiedError> {
        loop {
            let target = self.compile()?;
            let outdated = fills::outdated_views(self.served, &target, &self.request);
            if outdated.is_subset(&self.request.rebuild) {
                self.request.fill.allow_gap =
                    self.change.allow_gap && !target.derivations().derived_sources().is_empty();
                self.warnings.extend(fills::warnings(self.served, &target, self.services.has_history));
                return Ok(target);
            }
            self.request.rebuild.extend(outdated);
        }
    }

    /// Records the end offsets of the *pending* sources. Such a source is in the served plan but not in force, for
    /// example because only an earlier backfill has added it. The node already tracks its log ends.
    fn add_pending_ends(&mut self) {
        let is_pending = |partition: &PartitionId| {
            self.served.source(partition.source()).is_some_and(|source| source.past.is_pending)
        };
        let log_ends = self.services.progress.log_ends();
        self.request.ends.0.extend(log_ends.0.into_iter().filter(|(partition, _)| is_pending(partition)));
    }

    /// Fails if Kafka lacks the topic of a new source. Skips the sources whose log is in the object store, as
    /// *segments*.
    async fn require_topics(&self, new_sources: &[SourcePlan]) -> Result<(), ClassifiedError> {
        let Some(cluster) = self.services.kafka.clone() else { return Ok(()) };
        let in_kafka = new_sources.iter().filter(|source| !source.has_segments() && !source.has_ended());
        let topics: Vec<String> = in_kafka.map(|source| source.topic.clone()).collect();
        let required = background::run(move || topics.iter().try_for_each(|topic| require_topic(&cluster, topic)));
        required.await.map_err(ClassifiedError::internal)??;
        Ok(())
    }

    /// Checks the topics of new sources, and records the end offsets that ingest must reach before the switch. Returns
    /// the offsets at which the new sources begin.
    async fn add_new_sources(&mut self, target: &Plan, past: &PastEvents<'_>) -> Result<OffsetVector, ClassifiedError> {
        self.add_pending_ends();

        // New sources are appended to the list, so their ids start at this count.
        let known_count = self.served.sources.len();
        if target.sources.len() == known_count {
            return Ok(OffsetVector::default());
        }
        self.require_topics(&target.sources[known_count..]).await?;

        // Ask the log for the first and end offsets of each new partition. If a topic has deleted records, also
        // estimate the time of the newest deleted event.
        let open_log = Arc::clone(&self.services.open_log);
        let plan = target.clone();
        let inspect = move || {
            let log = open_log(&plan)?;
            let [mut earliest, mut ends] = [OffsetVector::default(), OffsetVector::default()];
            for partition in partitions_of_each(&*log, plan.sources.ids().skip(known_count))? {
                let bounds = log.bounds(partition)?;
                earliest.0.insert(partition, bounds.earliest);
                ends.0.insert(partition, bounds.end);
            }
            Ok((newest_deleted(&*log, &plan, &earliest)?, earliest, ends))
        };
        let (newest_deleted_by_source, earliest, mut ends) = OutagePolicy::Fail.spawn_request(inspect).await?;
        if let Some(cluster) = &self.services.kafka {
            featuregrid_kafka::check_topics(cluster, target).await?;
        }

        // A new derived source gets end offsets only if its parent is new too, and then takes the parent's.
        ends.0.retain(|partition, _| !target.sources.is_derived(partition.source()));
        self.request.ends.raise(&target.derivations().with_derived_ends(ends));
        for (id, newest) in newest_deleted_by_source {
            self.source(id).newest_missing = newest;
            if let Some(source) = target.source(id).filter(|source| source.predecessor().is_none()) {
                self.warnings.push(truncation_warning(&source.name));
            }
        }
        self.add_successors(target, past);
        self.add_lost_rows(target).await?;
        Ok(earliest)
    }

    /// Records what the successors of replaced sources lack, and the time by which their features are judged.
    fn add_successors(&mut self, target: &Plan, past: &PastEvents<'_>) {
        for (successor, predecessor) in replacement::replacements(self.served, target) {
            let lacked = replacement::newest_lacked(past, self.served, target, successor, predecessor);
            let source = self.source(successor);
            source.newest_missing = source.newest_missing.max(lacked);
            // The clock of the predecessor may be the mistake that is being corrected.
            for id in target.sources.ids().filter(|id| target.sources.root_source(*id) == successor) {
                self.source(id).clock = clock::wall();
            }
        }
    }

    /// Records which new tables and sources with `row_key` begin with partial coverage.
    async fn add_lost_rows(&mut self, target: &Plan) -> Result<(), ClassifiedError> {
        if self.services.plans.format_level() < FormatLevel::LOST_ROWS {
            return Ok(());
        }

        let tables = Arc::clone(&self.services.table_sources);
        let plan = target.clone();
        let known_count = self.served.sources.len();
        let lost = background::run(move || newest_lost_rows(&tables, &plan, plan.sources.ids().skip(known_count)));
        for (id, newest) in lost.await.map_err(ClassifiedError::internal)? {
            self.source(id).newest_missing = newest;
            self.warnings.push(LostRows::warning(&target.sources[id]));
        }
        Ok(())
    }

    /// Finds what to read for the new ladders of the known sources, and what they will lack.
    async fn add_partitions(&mut self, target: &Plan, past: &PastEvents<'_>) -> Result<(), ClassifiedError> {
        for (id, _) in target.sources.with_ids() {
            let root = target.sources.root_source(id);
            if self.served.source(root).is_some() {
                self.add_partitions_of(id, target, past).await?;
            } else {
                // Normal ingest reads a new topic from its start, so only the events that the topic has deleted are
                // missing.
                self.source(id).newest_missing = self.source(root).newest_missing;
            }
        }
        Ok(())
    }

    /// Schedules the records and the imported rows that the new ladders of one source need.
    async fn add_partitions_of(
        &mut self,
        id: SourceId,
        target: &Plan,
        past: &PastEvents<'_>,
    ) -> Result<(), ClassifiedError> {
        // A new derived source has no event history yet, and uses that of its parent. A history is found by the name of
        // its source, so `source` takes the name of the history's owner.
        let is_served_derived = self.served.derivations().derived_sources().contains(&id);
        let history_source = if is_served_derived { id } else { target.sources.root_source(id) };
        let source = &SourcePlan { name: target.sources[history_source].name.clone(), ..target.sources[id].clone() };
        let views = || target.served_views().filter(|view| view.source == id && view.is_backfilled_at(target.index));
        if views().next().is_none() {
            return Ok(());
        }

        // The windows need the events from the time `from` on. If an import supplies the oldest of these events, the
        // records of the history and the log are only needed from a later time.
        let new_ladders = views().flat_map(|view| &view.ladders).filter(|ladder| is_new_ladder(ladder, target));
        let from = needed_from(source, new_ladders, self.source(history_source).clock);
        let records_from = source.log_needed_from(from);

        // The time of the newest event that is read from neither the history nor the log.
        let mut newest_unread = source.newest_in_gaps();
        // The time of the newest event that no import supplies either.
        let mut newest_uncovered = source.newest_missing(newest_unread);
        for (partition, found) in past.find(history_source, source, records_from, self.change.allow_gap).await? {
            self.request.partitions.insert(partition.in_source(id), found.read);
            newest_unread = newest_unread.max(found.newest_missing);
            newest_uncovered = newest_uncovered.max(past.lacking(source, partition, &found));
        }
        self.check_missing_rows(source, newest_unread, from)?;
        self.lacks_records |= newest_unread >= from.max(target.imports().imported_until(id));

        // The import is read from further back, to learn the event ids that the needed events may repeat.
        let newest_skipped_import = self.add_import(target, id, from - source.id_retention()).await?;
        self.source(id).newest_missing = newest_uncovered.max(newest_skipped_import);
        Ok(())
    }

    /// Refuses a gap in the history of a table or of changing rows. The gap ends at `newest_unread`, and the windows
    /// need the events from `from` on. For other sources, `check_coverage` decides.
    fn check_missing_rows(
        &self,
        source: &SourcePlan,
        newest_unread: Timestamp,
        from: Timestamp,
    ) -> Result<(), ClassifiedError> {
        let has_gap = newest_unread > Timestamp::MIN;
        match source.kind {
            SourceKind::ChangingRows(..) if has_gap && newest_unread >= from => {
                let advice = "restore its files, or rename the source, which reloads its topic";
                Err(ClassifiedError::refused(format!(
                    "the event history lacks changes of `{}`, which has `row_key`; {advice}",
                    source.name
                )))
            }
            SourceKind::Table(_) if has_gap && !self.change.allow_gap => {
                let advice = "restore its files, or add --allow-gap and then run `featuregrid tables sync --compare`";
                Err(ClassifiedError::refused(format!(
                    "the event history lacks rows of table `{}`; {advice}",
                    source.name
                )))
            }
            SourceKind::Events | SourceKind::Table(_) | SourceKind::ChangingRows(..) | SourceKind::Derived(_) => Ok(()),
        }
    }

    /// Adds the import of a source, if it has one, and returns the time of the newest row that is not read.
    async fn add_import(
        &mut self,
        target: &Plan,
        id: SourceId,
        skip_before: Timestamp,
    ) -> Result<Timestamp, ClassifiedError> {
        let source = &target.sources[id];
        let Some(import) = &source.past.import else { return Ok(Timestamp::MIN) };
        let (older, needed): (Vec<_>, _) = import.intervals().partition(|interval| interval.newest < skip_before);
        // The index of the import that this change adds may not be in the store yet.
        let unstored = self.change.import.as_ref().map(|new| (new.change.id, &new.index));
        let index = StoredImport::open_intervals(&*self.services.objects, source.import_name(), needed, unstored)
            .await
            .map_err(PastError::of)?
            .index;

        let (skipped, read) = index.split_at(skip_before);
        if let Some(first) = read.first() {
            self.read_import(target, id, first.first_row, &index);
        }
        let skipped = skipped.iter().map(|file| file.newest).chain(older.iter().map(|interval| interval.newest));
        Ok(skipped.fold(Timestamp::MIN, Timestamp::max))
    }

    /// Schedules the rows of an import that only adds to the state. Reading begins at the earlier rows whose event ids
    /// the new rows may repeat.
    async fn add_appended_import(&mut self, target: &Plan) -> Result<(), ClassifiedError> {
        let new = self.change.import.as_ref().filter(|new| new.change.scope == ImportScope::Addition);
        let Some(NewImport { change, index }) = new else { return Ok(()) };
        let source = &self.served.sources[change.source];
        let from = change.from(source.past.import.as_ref());
        let ids_from = if source.event_id.is_some() { from - source.id_retention() } else { from };
        // `cut.row` is the number of the first imported row at or after `ids_from`.
        let cut = StoredImport::cut(&*self.services.objects, self.served, change.source, ids_from)
            .await
            .map_err(PastError::of)?;

        let sources: BTreeSet<SourceId> = target.views.iter().map(|view| view.source).chain([change.source]).collect();
        for source in sources.into_iter().filter(|source| target.sources.root_source(*source) == change.source) {
            self.read_import(target, source, cut.row, index);
        }
        Ok(())
    }

    /// Schedules the import to be read from `first_row` on, and warns about the columns that it lacks.
    fn read_import(&mut self, target: &Plan, id: SourceId, first_row: Offset, index: &ImportIndex) {
        self.request.partitions.insert(PartitionId::import(id), PartitionBackfill::from_offset(first_row));

        let name = target.sources[id].root_name();
        let reader = ImportReader::new(target, id, &index.tables);
        let warning =
            |column| format!("the import of `{name}` has no column `{column}`, so it is null in those events");
        let new: BTreeSet<_> =
            reader.missing_columns().map(warning).filter(|text| !self.warnings.contains(text)).collect();
        self.warnings.extend(new);
    }

    /// Runs the final checks of the backfill, and warns about Redis sinks that will hold outdated values.
    fn check(&mut self, target: &Plan) -> Result<(), ClassifiedError> {
        if !self.served.backfills.has_room() {
            let count = self.served.backfills.count;
            return Err(ClassifiedError::refused(format!(
                "the cluster has run {count} backfills, which is the limit; use --from-now, or start a new cluster"
            )));
        }
        self.check_coverage(target)?;

        let is_backfilled = |source| {
            self.request.import.as_ref().is_some_and(|import| import.source == target.sources.root_source(source))
                || target.views.iter().any(|view| view.source == source && view.is_backfilled_at(target.index))
        };
        let redis_sinks = target.sinks.iter().filter(|sink| matches!(sink.destination, SinkDestination::Redis(_)));
        for sink in redis_sinks.filter(|sink| is_backfilled(sink.source)) {
            self.warnings.push(format!(
                "Redis gets the new values of an entity with its next event; after the switch, `featuregrid sinks resend {}` writes the values of all entities",
                sink.name
            ));
        }
        Ok(())
    }

    /// Refuses a change that would make whole features partial. If only an import's own files cause that, the import's
    /// warnings name the features instead.
    fn check_coverage(&mut self, target: &Plan) -> Result<(), ClassifiedError> {
        let is_import_without_gap = self.change.import.is_some() && !self.lacks_records;
        if self.change.allow_gap || is_import_without_gap {
            return Ok(());
        }

        replacement::check_lost_events(self.served, target)?;
        self.check_replaced_table(target)?;
        self.check_unrequested_rebuilds(target)?;
        self.check_whole_features(target)
    }

    /// The clock of a source, as `set_clocks` has recorded it.
    fn clock(&self, id: SourceId) -> Timestamp {
        self.request.sources.get(&id).map_or(Timestamp::MIN, |source| source.clock)
    }

    /// Refuses to replace a looked-up table by one that has only its present rows.
    fn check_replaced_table(&self, target: &Plan) -> Result<(), ClassifiedError> {
        if let Some(source) = fills::replacing_table(self.served, target).map(|view| target.source_of(view)) {
            let kind = source.noun();
            let name = &source.name;
            let lack = if source.has_row_key() { "earlier versions" } else { "`timestamp`" };
            return Err(ClassifiedError::refused(format!(
                "{kind} `{name}` is new and has no {lack}, so all past events would lose the rows that they looked up, and get the current rows instead; keep the name of the earlier {kind}, or add --allow-gap"
            )));
        }
        Ok(())
    }

    /// Refuses a rebuild that would lose events, unless the user has requested that rebuild.
    fn check_unrequested_rebuilds(&self, target: &Plan) -> Result<(), ClassifiedError> {
        // A repair is a backfill that the cluster starts by itself to correct lookups, so no user has requested its
        // rebuilds.
        let is_repair = !self.change.fill.repair.is_empty();
        let is_unasked = |name: &&String| is_repair || !self.change.rebuild.contains(*name);
        let mut unasked = self.request.rebuild.iter().filter(is_unasked).filter_map(|name| self.served.view(name));
        if self.change.import.is_none()
            && let Some(view) =
                unasked.find(|view| fills::loses_events(self.served, target, view, self.clock(view.source)))
        {
            return Err(ClassifiedError::refused(format!(
                "`{}` must be recomputed with its lookups, and would lose the events up to {}, which the event history lacks; import them, or add --allow-gap",
                view.name,
                target.feature_coverage().newest_missing(view.source, target.index)
            )));
        }
        Ok(())
    }

    /// Refuses to make a whole feature partial. If the feature's view is renamed, only records a loss to be confirmed.
    fn check_whole_features(&mut self, target: &Plan) -> Result<(), ClassifiedError> {
        let mut lost = lost_coverage(self.served, target, |view| self.clock(view.source));
        lost.dedup_by_key(|lost| lost.view.id);
        for LostCoverage { view, feature, renamed_from } in lost {
            let why = format!(
                "the events of `{}` from the beginning to {} are not all in the event history or the topic",
                target.source_of(view).name,
                target.feature_coverage().newest_missing(view.source, target.index)
            );
            let view = &view.name;
            let feature = &feature.name;
            let Some(before) = renamed_from else {
                return Err(ClassifiedError::refused(format!(
                    "`{view}:{feature}` is complete, but would become partial: {why}; import them, or add --allow-gap"
                )));
            };
            self.losses.push(format!(
                "`{before}:{feature}` is complete, but becomes partial as `{view}:{feature}`, because a renamed view is recomputed: {why}; keep the name, or import them first"
            ));
        }
        Ok(())
    }
}

/// What to tell the user about a source whose topic had deleted records before it was first read.
#[must_use]
pub fn truncation_warning(source: &str) -> String {
    format!(
        "the topic of `{source}` had already deleted records, or its import begins later than its events, so long windows have partial coverage; `featuregrid import {source} FILES --until TIME` adds their events"
    )
}
