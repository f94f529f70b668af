//! Object store reads and deletes outside the state machines of `actors`, as a single attempt or with retries.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::ports::{
    DeleteOutcome, GetOutcome, ListOutcome, ListedObject, ObjectKey, ObjectPrefix, RequestId, RequestIdAllocator,
    StoreReply, StoreRequest, StoredObject,
};
use featuregrid_base::entropy;
use featuregrid_protocol::limits::{STORE_READS_MAX, STORE_RETRY_AFTER};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use thiserror::Error;

use super::object::ObjectStore;

/// Long enough for the store to restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{place} has not answered a request for {what} within 30 s; check the object store and the network, then try again"
)]
pub struct StoreTimeoutError {
    place: String,
    what: String,
}

/// One attempt to read an object or a byte range: `Some(None)` if it does not exist, `None` if the store is
/// unavailable.
pub async fn try_get(
    store: &dyn ObjectStore,
    key: &ObjectKey,
    bytes: Option<Range<u64>>,
) -> Option<Option<StoredObject>> {
    match store.perform(StoreRequest::Get { id: id(), key: key.clone(), bytes }).await {
        StoreReply::Get { outcome: GetOutcome::Found(object), .. } => Some(Some(object)),
        StoreReply::Get { outcome: GetOutcome::Absent, .. } => Some(None),
        _ => None,
    }
}

/// One attempt to list a prefix; `None` if the store is unavailable.
pub async fn try_list(store: &dyn ObjectStore, prefix: ObjectPrefix) -> Option<Vec<ListedObject>> {
    match store.perform(StoreRequest::List { id: id(), prefix }).await {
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
    answer(store, key, || try_get(store, key, bytes.clone())).await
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
            reads.push(async move { get(store, &key, None).await.map(|object| object.map(|it| (key, it.bytes))) });
        }
        let Some(read) = reads.next().await else { return Ok(found) };
        found.extend(read?);
    }
}

/// Deletes an object, with retries.
pub async fn delete(store: &dyn ObjectStore, key: &ObjectKey) -> Result<(), StoreTimeoutError> {
    let attempt = || async {
        let reply = store.perform(StoreRequest::Delete { id: id(), key: key.clone() }).await;
        matches!(reply, StoreReply::Delete { outcome: DeleteOutcome::Done, .. }).then_some(())
    };
    answer(store, key, attempt).await
}

/// Lists a prefix, with retries.
pub async fn list(store: &dyn ObjectStore, prefix: ObjectPrefix) -> Result<Vec<ListedObject>, StoreTimeoutError> {
    answer(store, format!("the list of /{}", prefix.path()), || try_list(store, prefix)).await
}

fn id() -> RequestId {
    RequestIdAllocator::new(entropy::number(), 0).next_id()
}

async fn answer<T, A: Future<Output = Option<T>>>(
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
            return Err(StoreTimeoutError { place: store.location(), what: what.to_string() });
        }
        tokio::time::sleep(Duration::from_micros(STORE_RETRY_AFTER.0.unsigned_abs())).await;
    }
}
