//! The control log in the ownership task: the definitions file at a start, `apply`, `upgrade` and activations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::ProposalOutcome;
use featuregrid_actors::ownership::control::{ActiveEntry, StoredControlLog};
use featuregrid_actors::ownership::engine::ProposeError;
use featuregrid_base::clock;
use featuregrid_protocol::backfill::BackfillRequest;
use featuregrid_protocol::control::{ActivationPoint, ControlChange, ControlEntry};
use featuregrid_protocol::definition;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;

use featuregrid_protocol::time::Span;

use super::OwnershipEventLoop;
use crate::cluster::ownership::pending_apply::{AppliedDefinitions, ApplyError, PendingApply, RequestedChange};
use crate::cluster::ownership::start_file::{DifferingFile, apply_advice};
use crate::cluster::ownership::{OwnershipSettings, OwnershipTaskError};
use crate::state::plans::PlanRegistry;

/// Several times what this node needs to read the decision on its proposal, or the entry of the winner.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl OwnershipEventLoop {
    /// Takes over the entries that the start has read. The engine continues after them.
    pub(super) fn adopt_log(&mut self, log: StoredControlLog) {
        let plans = PlanRegistry::of_log(&log);
        let index = log.history.latest().index;

        for active in log.entries.values() {
            self.add_start_offsets(&active.entry);
        }
        self.cluster = log.cluster;
        self.compiler = log.compiler;
        self.definitions = plans.text(index).to_string();
        self.plans = Some(Arc::new(plans));
    }

    fn add_start_offsets(&mut self, entry: &ControlEntry) {
        for (partition, begin) in &entry.change.start_offsets().0 {
            self.v0.0.entry(*partition).or_insert(*begin);
        }
    }

    /// Applies or ignores the node's definitions file, which compiles to `requested` on its own.
    pub(super) fn reconcile_file(
        &mut self,
        settings: &OwnershipSettings,
        requested: Option<&Plan>,
    ) -> Result<(), OwnershipTaskError> {
        let files = &settings.definitions;
        let Some(plans) = self.plans.clone().filter(|_| !files.is_in(&self.definitions)) else {
            return Ok(());
        };
        let active = plans.latest();
        if active.backfill().is_some_and(|backfill| files.is_in(&backfill.request.definitions)) {
            return Ok(());
        }
        let can_backfill = plans.format_level() >= FormatLevel::THREE;
        let history = plans.history();
        let texts = plans.texts();
        // A comparison may parse the text. Equal texts have the same address, so each is compared once.
        let mut compared = BTreeMap::new();
        let mut has_files = |text: &str| *compared.entry(text.as_ptr()).or_insert_with(|| files.is_in(text));
        let earlier = texts.iter().rfind(|(_, text)| has_files(text)).map(|(index, _)| *index);
        let mut sources = requested.iter().flat_map(|plan| &plan.sources);
        let adds_source = !can_backfill && sources.any(|it| active.source_id(&it.name).is_none());
        let since_start = settings
            .last_start
            .and_then(|last| texts.iter().rfind(|(index, text)| last.began_at(**index, text)))
            .map(|(index, _)| *index);
        let mut backfills =
            history.iter().filter(|it| Some(it.index) >= since_start).filter_map(|it| it.plan.backfill());
        let was_applied_since_start =
            earlier.is_some() && earlier >= since_start || backfills.any(|it| has_files(&it.request.definitions));
        let file = DifferingFile {
            text: files.text(),
            active: &self.definitions,
            was_active_before: earlier.is_some(),
            was_applied_since_start,
            adds_source,
            has_serving_peer: self.cluster_view.has_serving_peer(),
            last_start: settings.last_start,
        };
        let reason = match file.reason_to_ignore() {
            Some(reason) => reason,
            None if lacks_an_owner(files, &active) => "the files lack all objects of an owner, which --only would keep",
            None if settings.awaited_log.is_some()
                || active.running_import().is_some()
                || files.owner().is_some()
                || can_backfill && needs_planner(files, &active)? =>
            {
                self.must_backfill_file = true;
                return Ok(());
            }
            None => match self.activate_file(settings, &active, plans.format_level()) {
                Ok(()) if files.is_in(&self.definitions) => return Ok(()),
                Ok(()) => "another node activated its file first",
                Err(OwnershipTaskError::Timeout(_)) if can_backfill => {
                    self.must_backfill_file = true;
                    return Ok(());
                }
                // The last attempt may still succeed, and a running node could not read a new source.
                Err(OwnershipTaskError::Timeout(_)) if !adds_source => "the file could not be activated in time",
                Err(error) => return Err(error),
            },
        };
        let advice = match adds_source {
            true => format!(
                "to add its source, stop all nodes, edit {} (a comment is enough), and start them",
                settings.definitions.name()
            ),
            false => apply_advice(files),
        };
        tracing::warn!(
            file = settings.definitions.name(),
            file_index = %earlier.map_or_else(|| "none".to_owned(), |it| it.0.to_string()),
            index = plans.latest().index.0,
            reason,
            advice,
            "the cluster has other definitions than this file; this node uses those of the cluster"
        );
        Ok(())
    }

    /// Runs the same barrier as under load, before any record is read.
    fn activate_file(
        &mut self,
        settings: &OwnershipSettings,
        active: &Plan,
        level: FormatLevel,
    ) -> Result<(), OwnershipTaskError> {
        let next = ControlIndex(active.index.0 + 1);
        let plan = settings.definitions.plan_after(active, level)?;
        let mut start_offsets = (settings.earliest)(&plan)?;
        start_offsets.0.retain(|partition, _| active.source(partition.source()).is_none());
        let _span = tracing::info_span!("activation", index = %next, file = settings.definitions.name()).entered();
        tracing::info!("activating changed definitions");
        // The coordinator needs every range to have an owner that can report.
        self.run_until("claiming ranges", Self::owns_placed_ranges)?;
        let change = ControlChange::Definitions { definitions: settings.definitions.text().to_owned(), start_offsets };
        let has_changed =
            |event_loop: &Self| event_loop.plans.as_ref().is_some_and(|it| it.latest().revision() > active.revision());
        // Nodes that start together all propose. One that loses tries again, in case the winner's entry is aborted.
        while !has_changed(self) {
            self.controller.try_drive(clock::monotonic(), |engine, now| engine.propose(now, change.clone(), false))?;
            let waited =
                self.run_until("activating definitions", |event_loop| !event_loop.controller.engine.is_proposing());
            self.controller.engine.withdraw();
            waited?;
            // Gives this node time to read the decision, or the winner's entry.
            let retry = Instant::now() + RETRY_DELAY;
            self.run_until("activating definitions", |event_loop| has_changed(event_loop) || Instant::now() >= retry)?;
        }
        Ok(())
    }

    pub(super) fn begin_apply(&mut self, pending: PendingApply) {
        let Some(plans) = &self.plans else { return pending.end(Err(ApplyError::Ended)) };
        let latest = plans.history().latest().clone();
        if plans
            .entry(latest.index)
            .is_some_and(|it| pending.change.is_in_force(&it.with_text().change, plans.format_level()))
        {
            return pending.end(Ok(AppliedDefinitions { index: latest.index, at: latest.at, paused: Span(0) }));
        }
        let now = clock::monotonic();
        let proposed = match pending.change.clone() {
            // The text was checked against other definitions, and no node could read past an entry that is invalid.
            RequestedChange::Entry { after, .. } if after != latest.plan.revision() => {
                return pending.end(Err(ApplyError::Superseded));
            }
            // The engine is free once it has decided, but the earlier caller still waits for the activation.
            _ if self.pending_apply.is_some() => Err(ProposeError::Busy),
            RequestedChange::Entry { change, upgraded_nodes, .. } => {
                self.controller.engine.set_upgraded_nodes(upgraded_nodes);
                self.controller.try_drive(now, |engine, now| engine.propose(now, change, false))
            }
            RequestedChange::Level(upgrade) => self
                .controller
                .try_drive(now, |engine, now| engine.propose_upgrade(now, self.definitions.clone(), upgrade)),
        };
        match proposed {
            Ok(()) => self.pending_apply = Some(pending),
            Err(error) => pending.end(Err(error.into())),
        }
    }

    pub(super) fn proposed(&mut self, index: ControlIndex, conclusion: &ProposalOutcome) {
        tracing::info!(%index, ?conclusion, "the proposal of definitions has ended");
        self.pending_apply = self.pending_apply.take().and_then(|pending| pending.after_attempt(conclusion));
    }

    pub(super) fn amended(&mut self, entry: &ControlEntry) {
        let Some(plans) = &self.plans else { return };
        entry.change.definitions().clone_into(&mut self.definitions);
        plans.amend(entry.index, &self.compiler.intern(&self.definitions));
        tracing::info!(index = %entry.index, "the metadata of the definitions has changed");
        if let Some(pending) =
            self.pending_apply.take_if(|it| it.change.is_in_force(&entry.change, plans.format_level()))
        {
            let latest = plans.history().latest().clone();
            pending.end(Ok(AppliedDefinitions { index: latest.index, at: latest.at, paused: Span(0) }));
        }
    }

    pub(super) fn activated(
        &mut self,
        entry: &ControlEntry,
        level: FormatLevel,
        at: ActivationPoint,
    ) -> Result<(), OwnershipTaskError> {
        if entry.index == ControlIndex(0) {
            self.cluster = entry.nonce;
        }
        self.add_start_offsets(entry);
        let text = entry.change.definitions();
        let previous = self.plans.as_ref().map(|plans| plans.latest());
        let (active, plan) = ActiveEntry::compile(&mut self.compiler, previous.as_deref(), entry.clone(), level, &at)?;
        let shared_text = Arc::clone(&active.text);
        let plans = self.plans.get_or_insert_with(|| Arc::new(PlanRegistry::new(Arc::clone(&plan), text)));
        plans.set_format_level(level);
        plans.add_entry(active);
        plans.activate(entry.index, at.offsets.clone(), plan, shared_text);
        text.clone_into(&mut self.definitions);
        // Publish the plan before the readers resume.
        let paused = self.resume_readers();
        tracing::info!(index = %entry.index, format_level = level.0, stood_ms = paused.0 / 1000, "definitions are active");
        if let Some(pending) = self.pending_apply.take_if(|pending| pending.change.is_in_force(&entry.change, level)) {
            pending.end(Ok(AppliedDefinitions { index: entry.index, at: at.offsets, paused }));
        }
        Ok(())
    }
}

fn lacks_an_owner(files: &DefinitionSet, active: &Plan) -> bool {
    let mut versions = [active].into_iter().chain(active.backfill().map(|backfill| &backfill.target));
    files.owner().is_none()
        && files.plan().is_ok_and(|plan| versions.any(|it| definition::removed_owners(it, &plan).next().is_some()))
}

/// Whether the files have a feature that the state lacks, or a new source; or lack something protected. The planner
/// refuses that with a warning, and the node starts.
fn needs_planner(files: &DefinitionSet, active: &Plan) -> Result<bool, OwnershipTaskError> {
    let request = BackfillRequest { definitions: files.text().into(), ..BackfillRequest::default() };
    match files.plan_backfill(&request, active, FormatLevel::NEWEST) {
        Ok(target) => Ok(target.needs_backfill(active) || !target.row_views.is_empty()),
        Err(_) if definition::compile_backfill(&request, "", active, ControlIndex(active.index.0 + 1)).is_ok() => {
            Ok(true)
        }
        Err(errors) => Err(errors.into()),
    }
}
