//! Applies a definitions file that was edited while the node was stopped, and that needs past events or has to wait:
//! for the brokers, for the object store, or for an import.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_protocol::ids::ControlIndex;
use tokio::task::JoinHandle;

use crate::backfill::{ACTIVATION_TIMEOUT, BackfillContext, ChangeError, ChangeRequest};
use crate::cluster::ownership::{ApplyError, LastStart};

/// After this time the node starts with the earlier definitions, and the backfill continues.
const START_DELAY_MAX: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Stops on drop.
pub(super) struct EditedFileTask(JoinHandle<()>);

impl EditedFileTask {
    /// Returns when the file answers or is refused, or after [`START_DELAY_MAX`]. `record` is the path of [`LastStart`].
    pub(super) async fn start(context: Arc<BackfillContext>, request: ChangeRequest, record: PathBuf) -> Self {
        let has_log = context.ingest.progress.rebuild.has_begun();
        let mut task = Self(tokio::spawn(async move {
            context.ingest.progress.rebuild.begun().await;
            // Without a lease, the next start must take the file as edited again.
            let Ok(backfill) = begin(&context, &request).await else { return };
            let plans = &context.ingest.plans;
            LastStart::record_start(&record, &request.text, plans);
            if let Some(index) = backfill {
                plans.wait_for(ControlIndex(index.0 + 1)).await;
            }
        }));
        if has_log && tokio::time::timeout(START_DELAY_MAX, &mut task.0).await.is_err() {
            tracing::info!("the earlier definitions answer until the backfill is complete; see `featuregrid status`");
        }
        task
    }
}

impl Drop for EditedFileTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns the entry that began its backfill. Only a refusal or another change ends the attempts, or the end of the lease.
async fn begin(context: &BackfillContext, request: &ChangeRequest) -> Result<Option<ControlIndex>, ApplyError> {
    let plans = &context.ingest.plans;
    let mut served = plans.latest();
    if served.running_import().is_some() {
        tracing::info!(file = request.file, "the changed definitions wait for the running import");
        served = Arc::clone(&plans.wait_for(ControlIndex(served.index.0 + 1)).await.latest().plan);
    }
    let first = served.index;
    let earlier = plans.text(first);
    tracing::info!(file = request.file, "activating changed definitions");
    let error = loop {
        let attempt = async {
            let planned = context.plan(Arc::clone(&served), request).await?;
            let applied = context.activate(&planned.change, served.index, Instant::now() + ACTIVATION_TIMEOUT).await?;
            planned.warnings.iter().chain(&planned.losses).for_each(|warning| tracing::warn!("{warning}"));
            Ok(planned.change.starts_backfill().then_some(applied.index))
        };
        match attempt.await {
            Ok(backfill) => return Ok(backfill),
            Err(ChangeError::Activation(ended @ ApplyError::Ended)) => return Err(ended),
            Err(error @ (ChangeError::Invalid(_) | ChangeError::Refused(_))) => break error,
            Err(error) => {
                // A split or an upgrade is no other change of the definitions.
                served = plans.latest();
                if served.backfill().is_some_and(|it| it.index > first) || plans.text(served.index) != earlier {
                    break error;
                }
                tracing::warn!(file = request.file, %error, "the definitions file is not active yet; trying again");
            }
        }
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
