//! Typed access to objects that hold one [`StoredRecord`]: create-if-absent, where the first writer wins, and
//! read-modify-write with optimistic concurrency for objects that several nodes change.

use std::time::{Duration, Instant};

use featuregrid_actors::ports::write::WriteVerdict;
use featuregrid_actors::ports::{ObjectKey, PutCondition};
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::codec::{self, CodecError, StoredRecord};
use thiserror::Error;

use super::object::ObjectStore;
use super::read::{get, try_get};
use super::write::{create, put};

/// How long `get_or_create` retries its write.
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Error)]
pub enum RecordError {
    /// The store did not reply in time; a retry finds out what is stored.
    #[error("{0}: {1} did not answer in time; check the object store, and the disk for space and speed")]
    Undecided(ObjectKey, String),
    /// The stored object cannot be decoded.
    #[error("{0} in {1}: {2}; restore it from a copy of the object store, or start with a new one")]
    Damaged(ObjectKey, String, CodecError),
}

impl From<RecordError> for ClassifiedError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Undecided(..) => Self::unavailable(error),
            RecordError::Damaged(..) => Self::damaged(error),
        }
    }
}

/// The stored value, if there is one.
pub async fn get_stored<T: StoredRecord>(store: &dyn ObjectStore, key: &ObjectKey) -> Result<Option<T>, RecordError> {
    let found = get(store, key, None).await.map_err(|_| RecordError::Undecided(key.clone(), store.location()))?;
    let decoded = found.map(|object| codec::decode(&object.bytes)).transpose();
    decoded.map_err(|error| RecordError::Damaged(key.clone(), store.location(), error))
}

/// Writes `record` unless `key` exists, and returns the stored value.
pub async fn get_or_create<T: StoredRecord + Clone>(
    store: &dyn ObjectStore,
    key: ObjectKey,
    record: &T,
) -> Result<T, RecordError> {
    let damaged = |error| RecordError::Damaged(key.clone(), store.location(), error);
    let body = codec::encode(record).map_err(damaged)?.into();
    match create(store, &key, body, CREATE_TIMEOUT).await {
        Ok(WriteVerdict::Done { .. }) => Ok(record.clone()),
        // `Lost` means that the write's condition failed, and `found` is the object that is stored instead.
        Ok(WriteVerdict::Lost { found: Some(object) }) => codec::decode(&object.bytes).map_err(damaged),
        Ok(WriteVerdict::Lost { found: None }) | Err(_) => Err(RecordError::Undecided(key.clone(), store.location())),
    }
}

/// Applies `change` to the stored value and writes the result, unless the result is `None`. Returns the value that is
/// stored afterwards.
///
/// After a conflict, `change` is called again with the other writer's value. That value may already include this
/// change, so `change` must be idempotent. For a damaged object, `change` receives the decoding error, and either
/// returns the error or supplies a replacement.
///
/// The first read is a single attempt, so that a caller who polls is not held up by an outage.
pub async fn update<T: StoredRecord + Clone>(
    store: &dyn ObjectStore,
    key: &ObjectKey,
    timeout: Duration,
    mut change: impl FnMut(Result<Option<T>, CodecError>) -> Result<Option<T>, CodecError>,
) -> Result<Option<T>, RecordError> {
    let undecided = || RecordError::Undecided(key.clone(), store.location());
    let damaged = |error| RecordError::Damaged(key.clone(), store.location(), error);
    let deadline = Instant::now() + timeout;

    let mut found = try_get(store, key, None).await.map_err(|_| undecided())?;
    loop {
        let stored = found.as_ref().map(|object| codec::decode::<T>(&object.bytes)).transpose();
        let Some(changed) = change(stored.clone()).map_err(damaged)? else { return stored.map_err(damaged) };

        let body = codec::encode(&changed).map_err(damaged)?.into();
        let condition = found.map_or(PutCondition::Absent, |object| PutCondition::Matches(object.etag));
        match put(store, key, body, condition, deadline.saturating_duration_since(Instant::now())).await {
            Ok(WriteVerdict::Done { .. }) => return Ok(Some(changed)),
            Ok(WriteVerdict::Lost { found: other }) if Instant::now() < deadline => found = other,
            Ok(WriteVerdict::Lost { .. }) | Err(_) => return Err(undecided()),
        }
    }
}

/// Like [`update`], for a record whose content can be collected again if it is lost. A missing or damaged record starts
/// from the default value. Nothing is written if the result equals the stored record.
pub async fn amend<T: StoredRecord + Clone + Default + PartialEq>(
    store: &dyn ObjectStore,
    key: &ObjectKey,
    timeout: Duration,
    change: impl Fn(&mut T),
) -> Result<(), RecordError> {
    let apply_change = |decoded: Result<Option<T>, CodecError>| {
        let stored: Option<T> = decoded.ok().flatten();
        let mut record = stored.clone().unwrap_or_default();
        change(&mut record);

        let is_unchanged = stored.as_ref() == Some(&record);
        Ok(if is_unchanged { None } else { Some(record) })
    };
    update(store, key, timeout, apply_change).await.map(drop)
}
