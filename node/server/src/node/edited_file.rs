//! Applies a definitions file that was edited while the node was stopped, and that needs past events or has to wait:
//! for the brokers, for the object store, or for an import.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_protocol::ids::ControlIndex;

use crate::changes::{ChangePlanner, ChangeRequest};
use crate::cluster::ownership::{ApplyError, LastStart};
use crate::services::{ACTIVATION_TIMEOUT, NodeServices};

/// After this time the node starts with the earlier definitions, and the backfill continues.
const START_DELAY_MAX: Duration = Duration::from_secs(30);
/// Lets ingest continue between two attempts, each of which may pause it.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns when the file answers or is refused, or after [`START_DELAY_MAX`]. `record` is the path of [`LastStart`].
pub(super) async fn start(services: Arc<NodeServices>, request: ChangeRequest, record: PathBuf) -> TaskHandle {
    let has_log = services.progress.rebuild.has_begun();
    let state = (services, Arc::new(request), record);
    let mut task = tasks::spawn(TaskKind::EditedFile, state, async |(services, request, record)| {
        services.progress.rebuild.begun().await;
        // Without a lease, the next start must take the file as edited again.
        let Ok(backfill) = begin(&services, &request).await else { return };
        let plans = &services.plans;
        LastStart::record_start(&record, &request.text, plans);
        if let Some(index) = backfill {
            plans.wait_for(ControlIndex(index.0 + 1)).await;
        }
    });
    if has_log && tokio::time::timeout(START_DELAY_MAX, task.ended()).await.is_err() {
        tracing::info!("the earlier definitions answer until the backfill is complete; see `featuregrid status`");
    }
    task
}

/// Returns the entry that began its backfill. The attempts end with a permanent error, another change, or the lease.
async fn begin(services: &Arc<NodeServices>, request: &ChangeRequest) -> Result<Option<ControlIndex>, ApplyError> {
    let plans = &services.plans;
    let mut served = plans.latest();
    if served.running_import().is_some() {
        tracing::info!(file = request.file, "the changed definitions wait for the running import");
        served = Arc::clone(&plans.wait_for(ControlIndex(served.index.0 + 1)).await.latest().plan);
    }
    let first = served.index;
    let earlier = plans.text(first);
    tracing::info!(file = request.file, "activating changed definitions");
    let error = loop {
        let error = match ChangePlanner::new(services).plan(Arc::clone(&served), request).await {
            Ok(planned) => {
                match services.activate(&planned.change, served.index, Instant::now() + ACTIVATION_TIMEOUT).await {
                    Ok(applied) => {
                        planned.warnings.iter().chain(&planned.losses).for_each(|warning| tracing::warn!("{warning}"));
                        return Ok(planned.change.starts_backfill().then_some(applied.index));
                    }
                    Err(ApplyError::Ended) => return Err(ApplyError::Ended),
                    Err(error) => error.into(),
                }
            }
            Err(error) => error,
        };
        // A split or an upgrade is no other change of the definitions.
        served = plans.latest();
        let is_replaced = served.backfill().is_some_and(|it| it.index > first) || plans.text(served.index) != earlier;
        if error.is_permanent() || is_replaced {
            break error;
        }
        tracing::warn!(file = request.file, %error, "the definitions file is not active yet; trying again");
        tokio::time::sleep(RETRY_DELAY).await;
    };
    // Nodes that start together all propose.
    let latest = plans.latest();
    let backfill = latest.backfill().filter(|backfill| backfill.request.definitions == request.text);
    if backfill.is_none() && *plans.text(latest.index) != *request.text {
        tracing::warn!(
            file = request.file,
            index = latest.index.0,
            reason = %error,
            advice = format!("to use the file, run `featuregrid apply {}`", request.file),
            "the cluster has other definitions than this file; this node uses those of the cluster"
        );
    }
    Ok(backfill.map(|backfill| backfill.index))
}
