//! The part of the ownership task that handles the *control log*, the numbered sequence of definition changes. A node
//! *proposes* an entry, which is then either aborted or *activated* (put in force). This file has three jobs:
//!
//! 1. At startup, `reconcile_file` deals with definitions files that differ from the cluster's definitions.
//! 2. `begin_apply` proposes an entry for the commands `apply` and `upgrade`.
//! 3. `activated` compiles the definitions of an entry into a *plan*, and publishes it.
//!
//! An *owner* of definitions is the team responsible for them. With `--only`, a node's files contain the objects of
//! just one owner.
//!
//! The *engine* is the state machine that runs the protocol. `controller.try_drive` passes it an input, which the
//! engine may refuse, and `run_until` runs the event loop until a condition holds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::ProposalOutcome;
use featuregrid_actors::ownership::control::{ActiveEntry, StoredControlLog};
use featuregrid_actors::ownership::engine::ProposeError;
use featuregrid_base::clock;
use featuregrid_protocol::backfill::BackfillRequest;
use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};

use featuregrid_protocol::time::Span;

use super::{OwnershipEventLoop, log_warnings};
use crate::cluster::ownership::pending_apply::{AppliedDefinitions, ApplyError, PendingApply, RequestedChange};
use crate::cluster::ownership::start_file::{DifferingFile, apply_advice};
use crate::cluster::ownership::{OwnershipSettings, OwnershipTaskError};
use crate::state::plans::PlanRegistry;

/// The delay before proposing again. Several times what this node needs to read the decision on its proposal, or a
/// competing node's entry.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The argument of `propose` that leaves its safety check on: every range must have reached the entry in force.
const NO_OVERRIDE: bool = false;

/// The result of an attempt to apply the definitions files while the node starts.
enum FileOutcome {
    Activated,
    /// The files are applied later, when the node runs.
    Deferred,
    /// The node uses the cluster's definitions, for this reason.
    Ignored(&'static str),
}

/// Where a node's definitions files appear in the control log.
struct FileHistory {
    /// The last entry under which the files were in force.
    last_in_force: Option<ControlIndex>,
    /// Whether the files were in force or being backfilled at any time since this node's last start.
    was_applied_since_start: bool,
}

impl FileHistory {
    fn find(settings: &OwnershipSettings, plans: &PlanRegistry) -> Self {
        let history = plans.history();
        let texts = plans.texts();
        // A comparison may parse the text. Equal texts have the same address, so results are cached by address.
        let mut compared = BTreeMap::new();
        let mut has_files =
            |text: &str| *compared.entry(text.as_ptr()).or_insert_with(|| settings.definitions.is_in(text));
        let last_in_force = texts.iter().rfind(|(_, text)| has_files(text)).map(|(index, _)| *index);

        // If the entry that was in force at the last start is unknown, the whole log is searched.
        let mut index_at_last_start = ControlIndex(0);
        if let Some(last_start) = settings.last_start
            && let Some((index, _)) = texts.iter().rfind(|(index, text)| last_start.began_at(**index, text))
        {
            index_at_last_start = *index;
        }

        let was_in_force_since_start = last_in_force.is_some_and(|index| index >= index_at_last_start);
        let mut backfills_since_start = history
            .iter()
            .filter(|activation| activation.index >= index_at_last_start)
            .filter_map(|activation| activation.plan.backfill());
        let was_applied_since_start =
            was_in_force_since_start || backfills_since_start.any(|backfill| has_files(&backfill.request.definitions));
        Self { last_in_force, was_applied_since_start }
    }
}

impl OwnershipEventLoop {
    /// Adopts the entries that were read during startup. The engine continues after them.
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

    /// Adds the offsets at which the entry's new partitions are first read to `v0`, the start offsets of all
    /// partitions.
    fn add_start_offsets(&mut self, entry: &ControlEntry) {
        for (partition, begin) in &entry.change.start_offsets().0 {
            self.v0.0.entry(*partition).or_insert(*begin);
        }
    }

    /// Handles a definitions file that differs from the cluster's definitions: activates it now, defers it until the
    /// node runs (`must_backfill_file`), or ignores it with a warning. `requested` is the file compiled on its own.
    pub(super) fn reconcile_file(
        &mut self,
        settings: &OwnershipSettings,
        requested: Option<&Plan>,
    ) -> Result<(), OwnershipTaskError> {
        let files = &settings.definitions;
        let Some(plans) = self.plans.clone() else { return Ok(()) };
        // `is_in` holds if applying the files would change nothing. There is no work if the files are already in force,
        // or are being backfilled.
        if files.is_in(&self.definitions) {
            return Ok(());
        }
        let active = plans.latest();
        if active.backfill().is_some_and(|backfill| files.is_in(&backfill.request.definitions)) {
            return Ok(());
        }

        let can_backfill = plans.format_level() >= FormatLevel::BACKFILLS;
        let FileHistory { last_in_force, was_applied_since_start } = FileHistory::find(settings, &plans);

        // A cluster whose storage format is too old for backfills can add a source only while a node starts.
        let mut sources = requested.iter().flat_map(|plan| &plan.sources);
        let needs_restart_for_source =
            !can_backfill && sources.any(|source| active.sources.id_of(&source.name).is_none());

        let file = DifferingFile {
            text: files.text(),
            active: &self.definitions,
            was_active_before: last_in_force.is_some(),
            was_applied_since_start,
            adds_source: needs_restart_for_source,
            has_serving_peer: self.cluster_view.has_serving_peer(),
            last_start: settings.last_start,
        };

        let outcome = match file.reason_to_ignore() {
            Some(reason) => FileOutcome::Ignored(reason),
            None => self.apply_file(settings, &active, plans.format_level(), needs_restart_for_source)?,
        };
        match outcome {
            FileOutcome::Activated => {}
            FileOutcome::Deferred => self.must_backfill_file = true,
            FileOutcome::Ignored(reason) => {
                warn_of_ignored_file(files, &plans, last_in_force, reason, needs_restart_for_source)
            }
        }
        Ok(())
    }

    /// Activates the files if that is possible during startup.
    fn apply_file(
        &mut self,
        settings: &OwnershipSettings,
        active: &Plan,
        level: FormatLevel,
        needs_restart_for_source: bool,
    ) -> Result<FileOutcome, OwnershipTaskError> {
        let files = &settings.definitions;
        let can_backfill = level >= FormatLevel::BACKFILLS;
        if lacks_an_owner(files, active) {
            return Ok(FileOutcome::Ignored("the files omit all of one owner's objects, which --only would keep"));
        }
        // If the files do not compile, one of the following steps reports that.
        if let Ok(plan) = files.applied_to(&self.definitions).and_then(|merged| merged.plan()) {
            log_warnings(Some(active), &plan);
        }
        if must_defer(settings, active, can_backfill)? {
            return Ok(FileOutcome::Deferred);
        }

        match self.activate_file(settings, active, level) {
            Ok(()) if files.is_in(&self.definitions) => Ok(FileOutcome::Activated),
            Ok(()) => Ok(FileOutcome::Ignored("another node activated its file first")),
            Err(OwnershipTaskError::Timeout(_)) if can_backfill => Ok(FileOutcome::Deferred),
            // The attempt that has timed out may still succeed while the node runs. If it adds a source, the running
            // node could not read that source, so the start must then fail instead.
            Err(OwnershipTaskError::Timeout(_)) if !needs_restart_for_source => {
                Ok(FileOutcome::Ignored("the file could not be activated in time"))
            }
            Err(error) => Err(error),
        }
    }

    /// Activates the file before any record is read, with the same protocol as in a running cluster.
    fn activate_file(
        &mut self,
        settings: &OwnershipSettings,
        active: &Plan,
        level: FormatLevel,
    ) -> Result<(), OwnershipTaskError> {
        let next = ControlIndex(active.index.0 + 1);
        let plan = settings.definitions.plan_after(active, level)?;
        // Only the partitions of new sources need start offsets.
        let adds_source = plan.sources.len() > active.sources.len();
        let mut start_offsets = if adds_source { (settings.earliest)(&plan)? } else { OffsetVector::default() };
        start_offsets.0.retain(|partition, _| active.source(partition.source()).is_none());

        let _span = tracing::info_span!("activation", index = %next, file = settings.definitions.name()).entered();
        tracing::info!("activating changed definitions");
        // An activation needs the offsets of every range, so each range must first be claimed by a node.
        self.run_until("claiming ranges", Self::owns_placed_ranges)?;

        let change = ControlChange::Definitions { definitions: settings.definitions.text().to_owned(), start_offsets };
        let has_changed = |event_loop: &Self| {
            event_loop.plans.as_ref().is_some_and(|plans| plans.latest().revision() > active.revision())
        };
        // Nodes that start together all propose. One that loses tries again, in case the winner's entry is aborted.
        while !has_changed(self) {
            self.controller
                .try_drive(clock::monotonic(), |engine, now| engine.propose(now, change.clone(), NO_OVERRIDE))?;
            let waited =
                self.run_until("activating definitions", |event_loop| !event_loop.controller.engine.is_proposing());
            // Stop the engine's own retries, even if the wait has failed.
            self.controller.engine.withdraw();
            waited?;
            // Gives this node time to read the decision, or the winner's entry.
            let retry = Instant::now() + RETRY_DELAY;
            self.run_until("activating definitions", |event_loop| has_changed(event_loop) || Instant::now() >= retry)?;
        }
        Ok(())
    }

    /// Proposes the requested change, or replies immediately if it is already in force or cannot be proposed.
    pub(super) fn begin_apply(&mut self, pending: PendingApply) {
        let Some(plans) = &self.plans else { return pending.end(Err(ApplyError::Ended)) };
        let latest = plans.history().latest().clone();
        let is_in_force = plans
            .entry(latest.index)
            .is_some_and(|entry| pending.change.is_in_force(&entry.with_text().change, plans.format_level()));
        if is_in_force {
            return pending.end(Ok(AppliedDefinitions { index: latest.index, at: latest.at, paused: Span(0) }));
        }

        let now = clock::monotonic();
        // If the definitions have changed since the request was checked, its entry may be invalid, and no node could
        // read past an invalid entry.
        if matches!(&pending.change, RequestedChange::Entry { after, .. } if *after != latest.plan.revision()) {
            return pending.end(Err(ApplyError::Superseded));
        }
        // The engine is free as soon as it has decided, but the earlier caller may still wait for the activation.
        if self.pending_apply.is_some() {
            return pending.end(Err(ProposeError::Busy.into()));
        }

        let proposed = match pending.change.clone() {
            RequestedChange::Entry { change, upgraded_nodes, .. } => {
                self.controller.engine.set_upgraded_nodes(upgraded_nodes);
                self.controller.try_drive(now, |engine, now| engine.propose(now, change, NO_OVERRIDE))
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

    /// Handles the outcome of one attempt of this node's proposal.
    pub(super) fn proposed(&mut self, index: ControlIndex, conclusion: &ProposalOutcome) {
        tracing::info!(%index, ?conclusion, "the definitions proposal has ended");
        if let Some(pending) = self.pending_apply.take() {
            self.pending_apply = pending.after_attempt(conclusion);
        }
    }

    /// Handles an entry that changes only metadata, and replies to the caller that requested it.
    pub(super) fn amended(&mut self, entry: &ControlEntry) {
        let Some(plans) = &self.plans else { return };
        entry.change.definitions().clone_into(&mut self.definitions);
        plans.amend(entry.index, &self.compiler.intern(&self.definitions));
        tracing::info!(index = %entry.index, "the metadata of the definitions has changed");

        if let Some(pending) =
            self.pending_apply.take_if(|pending| pending.change.is_in_force(&entry.change, plans.format_level()))
        {
            let latest = plans.history().latest().clone();
            pending.end(Ok(AppliedDefinitions { index: latest.index, at: latest.at, paused: Span(0) }));
        }
    }

    /// Compiles and publishes the plan of an activated entry, resumes the readers, and replies to the waiting caller.
    pub(super) fn activated(
        &mut self,
        entry: &ControlEntry,
        level: FormatLevel,
        at: ActivationPoint,
    ) -> Result<(), OwnershipTaskError> {
        // The nonce of the first entry identifies the cluster.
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

fn warn_of_ignored_file(
    files: &DefinitionSet,
    plans: &PlanRegistry,
    last_in_force: Option<ControlIndex>,
    reason: &str,
    needs_restart_for_source: bool,
) {
    let advice = if needs_restart_for_source {
        format!("to add its source, stop all nodes, edit {} (a comment is enough), and start them", files.name())
    } else {
        apply_advice(files)
    };
    tracing::warn!(
        file = files.name(),
        file_index = %last_in_force.map_or_else(|| "none".to_owned(), |index| index.0.to_string()),
        index = plans.latest().index.0,
        reason,
        advice,
        "the cluster has definitions that differ from this file; this node uses those of the cluster"
    );
}

/// Whether the files can be applied only after the node has started.
fn must_defer(settings: &OwnershipSettings, active: &Plan, can_backfill: bool) -> Result<bool, OwnershipTaskError> {
    let files = &settings.definitions;
    let awaits_brokers = settings.awaited_log.is_some();
    let is_importing = active.imports().running_import().is_some();
    // The files of one owner must be merged with the objects of the other owners.
    let needs_merge = files.owner().is_some();
    if awaits_brokers || is_importing || needs_merge {
        return Ok(true);
    }
    Ok(can_backfill && needs_planner(files, active)?)
}

/// Whether the files would remove all objects of some owner from the active definitions or a backfill's target.
fn lacks_an_owner(files: &DefinitionSet, active: &Plan) -> bool {
    if files.owner().is_some() {
        return false;
    }
    let Ok(plan) = files.plan() else { return false };

    let loses_an_owner = |version: &Plan| definition::removed_owners(version, &plan).next().is_some();
    loses_an_owner(active) || active.backfill().is_some_and(|backfill| loses_an_owner(&backfill.target))
}

/// Whether the files must go through the change planner of a running node: they need a backfill, have a source with
/// `row_key`, or remove a protected object. The planner refuses such a removal with a warning, so the node still
/// starts.
fn needs_planner(files: &DefinitionSet, active: &Plan) -> Result<bool, OwnershipTaskError> {
    let request = BackfillRequest { definitions: files.text().into(), ..BackfillRequest::default() };
    match files.plan_backfill(&request, active, FormatLevel::NEWEST) {
        // `row_views` has one hidden view for each source with a `row_key`.
        Ok(target) => Ok(target.needs_backfill(active) || !target.row_views.is_empty()),
        // The text compiles, and fails only the checks for new proposals, such as that for protected objects.
        Err(_) if definition::compile_backfill(&request, "", active, ControlIndex(active.index.0 + 1)).is_ok() => {
            Ok(true)
        }
        Err(errors) => Err(errors.into()),
    }
}
