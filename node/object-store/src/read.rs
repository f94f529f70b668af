//! Object store reads outside the state machines of `actors`, as a single attempt or with retries.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::ports::{
    GetOutcome, ListOutcome, ListedObject, ObjectKey, ObjectPrefix, StoreReply, StoreRequest, StoredObject,
};
use featuregrid_base::error::{ClassifiedError, StoreTimeoutError};
use featuregrid_protocol::limits::{STORE_READS_MAX, STORE_RETRY_AFTER};
use futures_util::stream::{FuturesUnordered, StreamExt as _};

use super::object::{ObjectStore, request_ids};

/// How long a call is retried, which is long enough for the store to restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum timeout of one attempt in a call with retries. The default deadline of a request is short, to suit lease
/// renewals. On a slow link or a busy machine, many concurrent requests would all miss that deadline repeatedly.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);

pub(super) fn timed_out(store: &dyn ObjectStore, what: impl ToString, timeout: Duration) -> StoreTimeoutError {
    StoreTimeoutError { place: store.location(), what: what.to_string(), timeout }
}

/// One attempt to read an object or a byte range; `None` if it does not exist.
pub async fn try_get(
    store: &dyn ObjectStore,
    key: &ObjectKey,
    bytes: Option<Range<u64>>,
) -> Result<Option<StoredObject>, ClassifiedError> {
    get_within(store, key, bytes, Duration::ZERO).await
}

/// `timeout` can only extend the request's default deadline, so `Duration::ZERO` selects the default.
async fn get_within(
    store: &dyn ObjectStore,
    key: &ObjectKey,
    bytes: Option<Range<u64>>,
    timeout: Duration,
) -> Result<Option<StoredObject>, ClassifiedError> {
    let request = StoreRequest::Get { id: request_ids().next_id(), key: key.clone(), bytes };
    match store.perform_within(request, timeout).await {
        StoreReply::Get { outcome: GetOutcome::Found(object), .. } => Ok(Some(object)),
        StoreReply::Get { outcome: GetOutcome::Absent, .. } => Ok(None),
        _ => Err(ClassifiedError::unavailable(format!("{} does not answer", store.location()))),
    }
}

/// One attempt to list a prefix; `None` if the store is unavailable.
pub async fn try_list(store: &dyn ObjectStore, prefix: ObjectPrefix) -> Option<Vec<ListedObject>> {
    list_within(store, prefix, Duration::ZERO).await
}

async fn list_within(store: &dyn ObjectStore, prefix: ObjectPrefix, timeout: Duration) -> Option<Vec<ListedObject>> {
    match store.perform_within(StoreRequest::List { id: request_ids().next_id(), prefix }, timeout).await {
        StoreReply::List { outcome: ListOutcome::Objects(listed), .. } => Some(listed),
        _ => None,
    }
}

/// Reads an object or a byte range, with retries; `None` if it does not exist.
pub async fn get(
    store: &dyn ObjectStore,
    key: &ObjectKey,
    bytes: Option<Range<u64>>,
) -> Result<Option<StoredObject>, StoreTimeoutError> {
    answer(store, key, || async { get_within(store, key, bytes.clone(), ATTEMPT_TIMEOUT).await.ok() }).await
}

/// Reads small objects, several at a time and with retries. Returns those that exist.
pub async fn get_all(
    store: &dyn ObjectStore,
    keys: Vec<ObjectKey>,
) -> Result<BTreeMap<ObjectKey, Arc<[u8]>>, StoreTimeoutError> {
    let mut waiting = keys.into_iter();
    let mut reads = FuturesUnordered::new();
    let mut found = BTreeMap::new();
    loop {
        while reads.len() < STORE_READS_MAX
            && let Some(key) = waiting.next()
        {
            reads.push(async move {
                let result = get(store, &key, None).await;
                (key, result)
            });
        }

        let Some((key, result)) = reads.next().await else { return Ok(found) };
        if let Some(object) = result? {
            found.insert(key, object.bytes);
        }
    }
}

/// Lists a prefix, with retries.
pub async fn list(store: &dyn ObjectStore, prefix: ObjectPrefix) -> Result<Vec<ListedObject>, StoreTimeoutError> {
    answer(store, format!("the list of /{}", prefix.path()), || list_within(store, prefix.clone(), ATTEMPT_TIMEOUT))
        .await
}

/// Repeats `attempt` until it returns `Some`, for up to `RETRY_TIMEOUT`. `what` names the request in the error.
pub(super) async fn answer<T, A: Future<Output = Option<T>>>(
    store: &dyn ObjectStore,
    what: impl ToString,
    attempt: impl Fn() -> A,
) -> Result<T, StoreTimeoutError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        if let Some(answer) = attempt().await {
            return Ok(answer);
        }
        if Instant::now() >= deadline {
            return Err(timed_out(store, what, RETRY_TIMEOUT));
        }
        tokio::time::sleep(STORE_RETRY_AFTER.to_duration()).await;
    }
}
