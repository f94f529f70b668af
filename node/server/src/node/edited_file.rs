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
use crate::planning::{ChangePlanner, ChangeRequest};
use crate::services::{DEFAULT_ACTIVATION, NodeServices};

/// After this time the node starts with the earlier definitions, and the backfill continues.
const START_DELAY_MAX: Duration = Duration::from_secs(30);
/// Lets ingest continue between two attempts, each of which may pause it.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Applies `files` in a background task. Returns when the new definitions are served or refused, or after
/// [`START_DELAY_MAX`]. `record` is the path of [`LastStart`], the file by which the next start detects edits.
pub(super) async fn start(services: Arc<NodeServices>, files: DefinitionSet, record: PathBuf) -> TaskHandle {
    // The rebuild begins as soon as the brokers have answered.
    let has_log = services.progress.rebuild.has_begun();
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

    if has_log && tokio::time::timeout(START_DELAY_MAX, task.ended()).await.is_err() {
        tracing::info!("the earlier definitions answer until the backfill is complete; see `featuregrid status`");
    }
    task
}

/// Proposes the definitions, and returns the control entry that began their backfill, if there is one. Retries until an
/// error is permanent, another change supersedes this one, or the lease ends.
async fn begin(services: &Arc<NodeServices>, files: &DefinitionSet) -> Result<Option<ControlIndex>, ApplyError> {
    let plans = &services.plans;
    let mut served = plans.latest();
    let scope = files.owner().map(ObjectScope::of_owner);
    // Whether an import is running, or a backfill that involves the objects of another owner.
    let must_wait = |served: &Plan| {
        served.imports().running_import().is_some()
            || scope.as_ref().is_some_and(|scope| !is_backfill_within(served, &plans.text(served.index), scope))
    };
    // If the files name an owner, changes to the objects of other owners are ignored.
    let text_of = |served: &Plan| {
        let text = plans.text(served.index);
        scope.as_ref().map_or_else(|| text.to_string(), |scope| visible_text(&text, scope))
    };

    if must_wait(&served) {
        let awaited = if served.imports().running_import().is_some() { "import" } else { "backfill" };
        tracing::info!(file = files.name(), "the changed definitions wait for the running {awaited}");
        served = Arc::clone(&plans.wait_for(ControlIndex(served.index.0 + 1)).await.latest().plan);
    }

    let first_index = served.index;
    let earlier_text = text_of(&served);
    tracing::info!(file = files.name(), "activating changed definitions");
    let error = loop {
        let planned = async {
            if must_wait(&served) {
                return Err(ClassifiedError::aborted("another backfill is running"));
            }
            let request =
                ChangeRequest { definitions: files.applied_to(&plans.text(served.index))?, ..ChangeRequest::default() };
            ChangePlanner::new(services).plan(Arc::clone(&served), &request).await
        };
        let error = match planned.await {
            Ok(planned) => match services.activate(&planned.change, served.revision(), DEFAULT_ACTIVATION).await {
                Ok(applied) => {
                    for warning in planned.warnings.iter().chain(&planned.losses) {
                        tracing::warn!("{warning}");
                    }
                    return Ok(planned.change.starts_backfill().then_some(applied.index));
                }
                Err(ApplyError::Ended) => return Err(ApplyError::Ended),
                Err(error) => error.into(),
            },
            Err(error) => error,
        };

        // Stop if another change has superseded this one, by starting a backfill or by changing the text. A new index
        // alone proves nothing, because a split or an upgrade adds an entry without changing the definitions.
        served = plans.latest();
        let has_new_backfill = served.backfill().is_some_and(|backfill| backfill.index > first_index);
        let is_unrelated_backfill = || scope.is_some() && must_wait(&served);
        let is_replaced = (has_new_backfill && !is_unrelated_backfill()) || text_of(&served) != earlier_text;
        if error.is_permanent() || is_replaced {
            break error;
        }
        tracing::warn!(file = files.name(), %error, "the definitions file is not active yet; trying again");
        tokio::time::sleep(RETRY_DELAY).await;
    };

    // Nodes that start together all propose the same change, so another node may have applied it.
    let latest = plans.latest();
    let backfill = latest.backfill().filter(|backfill| files.is_in(&backfill.request.definitions));
    if backfill.is_none() && !files.is_in(&plans.text(latest.index)) {
        tracing::warn!(
            file = files.name(),
            index = latest.index.0,
            reason = %error,
            advice = apply_advice(files),
            "the cluster has other definitions than this file; this node uses those of the cluster"
        );
    }
    Ok(backfill.map(|backfill| backfill.index))
}
