//! Object store writes and deletes outside the state machines of `actors`, as a single attempt or with retries.
//!
//! Retries follow [`ConditionalWrite`]: a write takes effect at most once, and after a lost reply the writer recognizes
//! its success by reading its own bytes back. So a body must contain a nonce, or have the same meaning from any writer.
//! After a timeout, the write may still take effect.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::ports::write::{ConditionalWrite, WriteVerdict};
use featuregrid_actors::ports::{
    DeleteOutcome, ObjectEtag, ObjectKey, PutCondition, PutOutcome, StoreReply, StoreRequest,
};
use featuregrid_base::clock;
use featuregrid_base::error::StoreTimeoutError;

use super::object::{ObjectStore, request_ids};
use super::read::{ATTEMPT_TIMEOUT, answer, timed_out};

/// How often a write checks whether its next attempt is due.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// One attempt to write, for a caller that resolves an unknown outcome by itself.
pub async fn try_put(store: &dyn ObjectStore, key: &ObjectKey, body: Arc<[u8]>, condition: PutCondition) -> PutOutcome {
    match store.perform(StoreRequest::Put { id: request_ids().next_id(), key: key.clone(), body, condition }).await {
        StoreReply::Put { outcome, .. } => outcome,
        _ => PutOutcome::Unknown,
    }
}

/// Writes an object if `condition` holds, with retries until the outcome is certain.
pub async fn put(
    store: &dyn ObjectStore,
    key: &ObjectKey,
    body: Arc<[u8]>,
    condition: PutCondition,
    timeout: Duration,
) -> Result<WriteVerdict, StoreTimeoutError> {
    let began = Instant::now();
    let mut write = ConditionalWrite::new(key.clone(), body, condition);
    let mut requests = request_ids();
    loop {
        if let Some(verdict) = write.verdict() {
            return Ok(verdict.clone());
        } else if let Some(request) = write.poll(clock::monotonic(), &mut requests) {
            // One attempt asks for at most half of the remaining time, which leaves room for another.
            let remaining = timeout.saturating_sub(began.elapsed());
            let reply = store.perform_within(request, ATTEMPT_TIMEOUT.min(remaining / 2)).await;
            write.accept(clock::monotonic(), &reply);
        } else if began.elapsed() >= timeout {
            return Err(timed_out(store, key, timeout));
        } else {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Writes an object unless it exists, with retries until the outcome is certain.
pub async fn create(
    store: &dyn ObjectStore,
    key: &ObjectKey,
    body: Arc<[u8]>,
    timeout: Duration,
) -> Result<WriteVerdict, StoreTimeoutError> {
    put(store, key, body, PutCondition::Absent, timeout).await
}

/// Replaces an object regardless of its version, and returns the new etag. `known` is a guess of the current etag,
/// which saves two requests if it is right.
pub async fn overwrite(
    store: &dyn ObjectStore,
    key: &ObjectKey,
    body: Arc<[u8]>,
    mut known: Option<ObjectEtag>,
    timeout: Duration,
) -> Result<ObjectEtag, StoreTimeoutError> {
    let began = Instant::now();
    while let Some(left) = timeout.checked_sub(began.elapsed()) {
        let condition = known.map_or(PutCondition::Absent, PutCondition::Matches);
        match put(store, key, Arc::clone(&body), condition, left).await {
            Ok(WriteVerdict::Done { etag, .. }) => return Ok(etag),
            Ok(WriteVerdict::Lost { found }) => known = found.map(|object| object.etag),
            Err(_) => break,
        }
    }
    Err(timed_out(store, key, timeout))
}

/// One attempt to delete an object. Returns whether it is certainly gone.
pub async fn try_delete(store: &dyn ObjectStore, key: &ObjectKey) -> bool {
    let reply = store.perform(StoreRequest::Delete { id: request_ids().next_id(), key: key.clone() }).await;
    matches!(reply, StoreReply::Delete { outcome: DeleteOutcome::Done, .. })
}

/// Deletes an object, with retries.
pub async fn delete(store: &dyn ObjectStore, key: &ObjectKey) -> Result<(), StoreTimeoutError> {
    answer(store, key, || async { try_delete(store, key).await.then_some(()) }).await
}
