//! The control log in the ownership task: the definitions file at a start, `apply`, `upgrade` and activations.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::ProposalOutcome;
use featuregrid_actors::ownership::engine::ProposeError;
use featuregrid_base::clock;
use featuregrid_protocol::backfill::BackfillRequest;
use featuregrid_protocol::control::ControlDecision;
use featuregrid_protocol::control::{ActivationPoint, ControlChange, ControlEntry};
use featuregrid_protocol::definition;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;

use featuregrid_protocol::time::Span;

use super::OwnershipEventLoop;
use crate::cluster::ownership::pending_apply::{AppliedDefinitions, ApplyError, PendingApply, RequestedChange};
use crate::cluster::ownership::start_file::DifferingFile;
use crate::cluster::ownership::{OwnershipSettings, OwnershipTaskError};
use crate::state::plans::ActiveEntry;
use crate::state::plans::PlanRegistry;

/// Several times what this node needs to read the decision on its proposal, or the entry of the winner.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl OwnershipEventLoop {
    /// Applies or ignores the node's definitions file, which compiles to `requested` on its own.
    pub(super) fn reconcile_file(
        &mut self,
        deadline: Instant,
        settings: &OwnershipSettings,
        requested: &Plan,
    ) -> Result<(), OwnershipTaskError> {
        let Some(plans) = self.plans.clone().filter(|_| self.definitions != settings.definitions) else {
            return Ok(());
        };
        let active = plans.latest();
        if active.backfill().is_some_and(|backfill| backfill.request.definitions == settings.definitions) {
            return Ok(());
        }
        let can_backfill = plans.format_level() >= FormatLevel::THREE;
        let history = plans.history();
        let earlier = history.iter().rfind(|it| *plans.text(it.index) == *settings.definitions);
        let adds_source = !can_backfill && requested.sources.iter().any(|it| active.source_id(&it.name).is_none());
        let since_start = settings.last_start.and_then(|last| {
            history.iter().rfind(|it| last.began_at(it.index, &plans.text(it.index))).map(|it| it.index)
        });
        let was_applied_since_start = history.iter().filter(|it| Some(it.index) >= since_start).any(|it| {
            let is_backfilled = it.plan.backfill().is_some_and(|it| it.request.definitions == settings.definitions);
            is_backfilled || *plans.text(it.index) == *settings.definitions
        });
        let file = DifferingFile {
            text: &settings.definitions,
            active: &self.definitions,
            was_active_before: earlier.is_some(),
            was_applied_since_start,
            adds_source,
            has_serving_peer: self.cluster_view.has_serving_peer(),
            last_start: settings.last_start,
        };
        let reason = match file.reason_to_ignore() {
            Some(reason) => reason,
            None if settings.awaited_log.is_some()
                || active.running_import().is_some()
                || can_backfill && may_need_events(settings, &active)? =>
            {
                self.must_backfill_file = true;
                return Ok(());
            }
            None => match self.activate_file(deadline, settings, &active, plans.format_level()) {
                Ok(()) if self.definitions == settings.definitions => return Ok(()),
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
                settings.file
            ),
            false => format!("to use the file, run `featuregrid apply {}`", settings.file),
        };
        tracing::warn!(
            file = settings.file,
            file_index = %earlier.map_or_else(|| "none".to_owned(), |it| it.index.0.to_string()),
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
        deadline: Instant,
        settings: &OwnershipSettings,
        active: &Plan,
        level: FormatLevel,
    ) -> Result<(), OwnershipTaskError> {
        let next = ControlIndex(active.index.0 + 1);
        let plan = definition::compile_at_level(&settings.definitions, &settings.file, Some(active), next, level)?;
        let mut start_offsets = (settings.earliest)(&plan)?;
        start_offsets.0.retain(|partition, _| active.source(partition.source()).is_none());
        let _span = tracing::info_span!("activation", index = %next, file = settings.file).entered();
        tracing::info!("activating changed definitions");
        // The coordinator needs every range to have an owner that can report.
        self.run_until(deadline, "claiming ranges", Self::owns_placed_ranges)?;
        let change = ControlChange::Definitions { definitions: settings.definitions.clone(), start_offsets };
        let has_changed = |event_loop: &Self| event_loop.plans.as_ref().is_some_and(|it| it.latest().index >= next);
        // Nodes that start together all propose. One that loses tries again, in case the winner's entry is aborted.
        while !has_changed(self) {
            self.controller.try_drive(clock::monotonic(), |engine, now| engine.propose(now, change.clone(), false))?;
            let waited = self.run_until(deadline, "activating definitions", |event_loop| {
                !event_loop.controller.engine.is_proposing()
            });
            self.controller.engine.withdraw();
            waited?;
            // Gives this node time to read the decision, or the winner's entry.
            let retry = Instant::now() + RETRY_DELAY;
            self.run_until(deadline, "activating definitions", |event_loop| {
                has_changed(event_loop) || Instant::now() >= retry
            })?;
        }
        Ok(())
    }

    pub(super) fn begin_apply(&mut self, pending: PendingApply) {
        let Some(plans) = &self.plans else { return pending.end(Err(ApplyError::Ended)) };
        let latest = plans.history().latest().clone();
        if plans
            .entry(latest.index)
            .is_some_and(|it| pending.change.is_in_force(&it.entry.change, plans.format_level()))
        {
            return pending.end(Ok(AppliedDefinitions { index: latest.index, at: latest.at, paused: Span(0) }));
        }
        let now = clock::monotonic();
        let proposed = match pending.change.clone() {
            // The text was checked against other definitions, and no node could read past an entry that is invalid.
            RequestedChange::Entry { after, .. } if after != latest.index => {
                return pending.end(Err(ApplyError::Superseded));
            }
            // The engine is free once it has decided, but the earlier caller still waits for the activation.
            _ if self.pending_apply.is_some() => Err(ProposeError::Busy),
            RequestedChange::Entry { change, .. } => {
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

    pub(super) fn activated(
        &mut self,
        entry: &ControlEntry,
        level: FormatLevel,
        at: ActivationPoint,
    ) -> Result<(), OwnershipTaskError> {
        if entry.index == ControlIndex(0) {
            self.cluster = entry.nonce;
        }
        for (partition, begin) in &entry.change.start_offsets().0 {
            self.v0.0.entry(*partition).or_insert(*begin);
        }
        let text = entry.change.definitions();
        let previous = self.plans.as_ref().map(|plans| plans.latest());
        let plan = Arc::new(definition::next_plan(previous.as_deref(), entry, level, &at)?);
        let plans = self.plans.get_or_insert_with(|| Arc::new(PlanRegistry::new(Arc::clone(&plan), text)));
        plans.set_format_level(level);
        plans.add_entry(ActiveEntry { entry: entry.clone(), decision: ControlDecision::active(level, at.clone()) });
        plans.activate(entry.index, at.offsets.clone(), plan, text);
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

/// Whether the file has a feature that the state lacks, or a new source.
fn may_need_events(settings: &OwnershipSettings, active: &Plan) -> Result<bool, OwnershipTaskError> {
    let request = BackfillRequest { definitions: settings.definitions.clone(), ..BackfillRequest::default() };
    let target = definition::compile_backfill(&request, &settings.file, active, ControlIndex(active.index.0 + 1))?;
    Ok(target.needs_backfill(active))
}
