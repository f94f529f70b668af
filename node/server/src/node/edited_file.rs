//! Applies a definitions file that was edited while the node was stopped, and that needs past events or has to wait:
//! for the brokers, for the object store, for an import, or for the backfill of another owner.
//!
//! An *owner* is a team with its own part of the definitions. Each change is a numbered entry in the control log. One
//! entry begins a backfill or an import and the next one ends it, so waiting for `index + 1` waits for that end.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_protocol::definition::{DefinitionSet, is_backfill_within, visible_text};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::{ObjectScope, Plan};

use crate::cluster::ownership::{ApplyError, LastStart, apply_advice};
use crate::planning::{ChangePlanner, ChangeRequest, PlannedChange};
use crate::services::{DEFAULT_ACTIVATION, NodeServices};

/// After this time the node starts with the earlier definitions, and the backfill continues.
const START_DELAY_MAX: Duration = Duration::from_secs(30);
/// Lets ingest continue between two attempts, each of which may pause it.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Applies `files` in a background task. Returns when the new definitions are served or refused, or after
/// [`START_DELAY_MAX`]. `record` is the path of [`LastStart`], the file by which the next start detects edits.
pub(super) async fn start(services: Arc<NodeServices>, files: DefinitionSet, record: PathBuf) -> TaskHandle {
    // The node begins to rebuild its state from the log as soon as the brokers have answered.
    let have_brokers_answered = services.progress.rebuild.has_begun();
    let state = (services, Arc::new(files), record);
    let mut task = tasks::spawn(TaskKind::EditedFile, state, async |(services, files, record)| {
        services.progress.rebuild.begun().await;
        // If the lease has ended, nothing is recorded, so that the next start treats the file as edited again.
        let Ok(backfill) = begin(&services, &files).await else { return };
        let plans = &services.plans;
        LastStart::record_start(&record, &files, plans);
        if let Some(index) = backfill {
            plans.wait_for(ControlIndex(index.0 + 1)).await;
        }
    });

    if have_brokers_answered && tokio::time::timeout(START_DELAY_MAX, task.ended()).await.is_err() {
        tracing::info!("the previous definitions are served until the backfill is complete; see `featuregrid status`");
    }
    task
}

/// Proposes the definitions, and returns the control entry that began their backfill, if there is one. Retries until an
/// error is permanent, another change supersedes this one, or the lease ends.
async fn begin(services: &Arc<NodeServices>, files: &DefinitionSet) -> Result<Option<ControlIndex>, ApplyError> {
    let plans = &services.plans;
    let mut served = plans.latest();
    let edit = PendingEdit { services, files, scope: files.owner().map(ObjectScope::of_owner) };

    if edit.must_wait(&served) {
        let awaited = if served.imports().running_import().is_some() { "import" } else { "backfill" };
        tracing::info!(file = files.name(), "the changed definitions are waiting for the running {awaited}");
        served = Arc::clone(&plans.wait_for(ControlIndex(served.index.0 + 1)).await.latest().plan);
    }

    let first_index = served.index;
    let first_text = edit.text_in_scope(&served);
    tracing::info!(file = files.name(), "activating changed definitions");
    loop {
        let error = match edit.plan_change(&served).await {
            Ok(planned) => match services.activate(&planned.change, served.revision(), DEFAULT_ACTIVATION).await {
                Ok(applied) => {
                    for warning in planned.warnings.iter().chain(&planned.losses) {
                        tracing::warn!("{warning}");
                    }
                    return Ok(planned.change.starts_backfill().then_some(applied.index));
                }
                Err(ApplyError::Ended) => return Err(ApplyError::Ended),
                Err(activation_error) => ClassifiedError::from(activation_error),
            },
            Err(planning_error) => planning_error,
        };

        // Compare texts rather than indexes, because some entries, such as an upgrade, change no definitions.
        served = plans.latest();
        let is_superseded =
            edit.has_competing_backfill(&served, first_index) || edit.text_in_scope(&served) != first_text;
        if error.is_permanent() || is_superseded {
            return Ok(edit.abandon(&error));
        }
        tracing::warn!(file = files.name(), %error, "the definitions file is not active yet; trying again");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Edited files that are not applied yet. In the methods, `served` is the plan in force.
struct PendingEdit<'a> {
    services: &'a Arc<NodeServices>,
    files: &'a DefinitionSet,
    /// The objects of the owner that the files name, or `None` if the files replace all definitions.
    scope: Option<ObjectScope>,
}

impl PendingEdit<'_> {
    /// Whether an import is running, or a backfill that involves the objects of another owner.
    fn must_wait(&self, served: &Plan) -> bool {
        if served.imports().running_import().is_some() {
            return true;
        }
        let Some(scope) = &self.scope else { return false };
        !is_backfill_within(served, &self.services.plans.text(served.index), scope)
    }

    /// The text of the served definitions, without the objects of other owners.
    fn text_in_scope(&self, served: &Plan) -> String {
        let text = self.services.plans.text(served.index);
        match &self.scope {
            Some(scope) => visible_text(&text, scope),
            None => text.to_string(),
        }
    }

    async fn plan_change(&self, served: &Arc<Plan>) -> Result<PlannedChange, ClassifiedError> {
        if self.must_wait(served) {
            return Err(ClassifiedError::aborted("another backfill is running"));
        }
        let definitions = self.files.applied_to(&self.services.plans.text(served.index))?;
        let request = ChangeRequest { definitions, ..ChangeRequest::default() };
        ChangePlanner::new(self.services).plan(Arc::clone(served), &request).await
    }

    /// Whether a backfill of the objects that the files replace has begun after the entry `since`.
    fn has_competing_backfill(&self, served: &Plan, since: ControlIndex) -> bool {
        let has_new_backfill = served.backfill().is_some_and(|backfill| backfill.index > since);
        if !has_new_backfill {
            return false;
        }
        match self.scope {
            // The files replace all objects, so every backfill competes.
            None => true,
            // An import, or a backfill of another owner, only delays this change.
            Some(_) => !self.must_wait(served),
        }
    }

    /// Handles the final failure. Nodes that start together all propose the same change, so another node may have
    /// applied the files. Returns the entry that began that node's backfill, if one is running.
    fn abandon(&self, error: &ClassifiedError) -> Option<ControlIndex> {
        let plans = &self.services.plans;
        let latest = plans.latest();
        if let Some(backfill) = latest.backfill()
            && self.files.is_in(&backfill.request.definitions)
        {
            return Some(backfill.index);
        }

        if !self.files.is_in(&plans.text(latest.index)) {
            tracing::warn!(
                file = self.files.name(),
                index = latest.index.0,
                reason = %error,
                advice = apply_advice(self.files),
                "the cluster has definitions that differ from this file; this node uses those of the cluster"
            );
        }
        None
    }
}
