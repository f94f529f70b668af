//! Changes a record of the event history that the writers of all nodes share.

use featuregrid_actors::ports::{ObjectKey, PutCondition, PutOutcome, RequestIdAllocator, StoreReply, StoreRequest};
use featuregrid_base::entropy;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::try_get;
use featuregrid_protocol::codec::{self, StoredRecord};

use super::EventHistoryError;

/// Conflicts with other nodes after which the write is left to the next interval.
const ATTEMPTS_MAX: usize = 3;

/// Applies `change` to the stored record, and writes the result if it differs.
pub(super) async fn update<T: StoredRecord + Clone + Default + PartialEq>(
    store: &dyn ObjectStore,
    key: ObjectKey,
    change: impl Fn(&mut T),
) -> Result<(), EventHistoryError> {
    let mut requests = RequestIdAllocator::new(entropy::number(), 0);
    for _ in 0..ATTEMPTS_MAX {
        let Some(found) = try_get(store, &key, None).await else { break };
        // A damaged record is replaced: all of it can be measured again.
        let stored: Option<T> = found.as_ref().and_then(|object| codec::decode(&object.bytes).ok());
        let mut changed = stored.clone().unwrap_or_default();
        change(&mut changed);
        if stored.as_ref() == Some(&changed) {
            return Ok(());
        }
        let body = codec::encode(&changed).map_err(EventHistoryError::Bookmark)?.into();
        let condition = found.map_or(PutCondition::Absent, |object| PutCondition::Matches(object.etag));
        let request = StoreRequest::Put { id: requests.next_id(), key: key.clone(), body, condition };
        if matches!(store.perform(request).await, StoreReply::Put { outcome: PutOutcome::Done(_), .. }) {
            return Ok(());
        }
    }
    Err(EventHistoryError::UnknownOutcome(store.location()))
}
