//! Appends pushed events within the deadline of their call. The status tells the client whether a retry is safe.

use std::sync::{Arc, LazyLock};
use std::time::Instant;

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::{EventLog, LogError, NewRecord};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Span;
use tokio::sync::Semaphore;
use tokio::time::timeout_at;
use tonic::Status;

use super::push_outcome::PushOutcome;

/// The source of the status of an append whose record the topic has refused. Repeating that append does not help.
#[derive(Debug, thiserror::Error)]
#[error("the topic rejected a record")]
pub(super) struct RefusedRecord;

/// Limits concurrent appends. Each occupies a blocking thread, even after its deadline, and half of tokio's 512
/// blocking threads must remain for the object store.
static APPENDS: Semaphore = Semaphore::const_new(256);

/// How long a failed append is shown as an *obstacle* in the node's status. The node does not retry, so without a
/// further push nothing else would clear it.
const OBSTACLE_LIFETIME: Span = Span::seconds(120);
static OBSTACLE: LazyLock<ObstacleReporter> = LazyLock::new(|| ObstacleReporter::new(ObstacleCause::Append));

pub(super) async fn append(
    log: Arc<dyn EventLog>,
    records: Vec<NewRecord>,
    deadline: Instant,
) -> Result<Vec<Position>, Status> {
    let Ok(Ok(permit)) = timeout_at(deadline.into(), APPENDS.acquire()).await else {
        let busy = Status::unavailable("too many appends are waiting for the log; try again later");
        return Err(PushOutcome::NotAppended.explain(&busy));
    };

    let is_batch = records.len() > 1;
    let appending = tokio::task::spawn_blocking(move || {
        let appended = log.append(&records);
        drop(permit);
        update_obstacle(appended.as_ref().err());
        appended
    });
    let Ok(appended) = timeout_at(deadline.into(), appending).await else {
        return Err(unknown_outcome("the log did not acknowledge it within the deadline"));
    };

    match appended.map_err(|_| PushOutcome::Unknown.explain(&Status::internal("the append panicked")))? {
        Ok(positions) => Ok(positions),
        Err(LogError::Unconfirmed(cause)) => Err(unknown_outcome(&cause.to_string())),
        Err(error @ LogError::Refused { .. }) => {
            // The topic may have accepted the other records of a batch.
            let outcome = if is_batch { PushOutcome::Unknown } else { PushOutcome::NotAppended };
            let mut status = outcome.explain(&ClassifiedError::from(error).into());
            status.set_source(Arc::new(RefusedRecord));
            Err(status)
        }
        Err(error) => Err(PushOutcome::NotAppended.explain(&ClassifiedError::from(error).into())),
    }
}

fn unknown_outcome(why: &str) -> Status {
    PushOutcome::Unknown.explain(&Status::deadline_exceeded(why))
}

fn update_obstacle(error: Option<&LogError>) {
    match error {
        // A refusal concerns the record, and shows that the log is reachable.
        None | Some(LogError::Refused { .. }) => OBSTACLE.clear(),
        Some(error) => {
            error.report(&OBSTACLE);
            OBSTACLE.expire_after(OBSTACLE_LIFETIME);
        }
    }
}
