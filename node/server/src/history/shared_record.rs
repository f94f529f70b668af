//! Changes a record of the event history that the writers of all nodes share.

use std::time::Duration;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::record::{self, RecordError};
use featuregrid_protocol::codec::{CodecError, StoredRecord};

use super::EventHistoryError;

/// Enough for a few conflicts with other nodes. The writer waits meanwhile, so the rest is left to its next interval.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// Applies `change` to the stored record, and writes the result if it differs.
pub(super) async fn update<T: StoredRecord + Clone + Default + PartialEq>(
    store: &dyn ObjectStore,
    key: ObjectKey,
    change: impl Fn(&mut T),
) -> Result<(), EventHistoryError> {
    let changed = |stored: Result<Option<T>, CodecError>| {
        // A damaged record is replaced: all of it can be measured again.
        let stored = stored.unwrap_or_default();
        let mut changed = stored.clone().unwrap_or_default();
        change(&mut changed);
        Ok((stored.as_ref() != Some(&changed)).then_some(changed))
    };
    record::update(store, &key, WRITE_TIMEOUT, changed).await.map(drop).map_err(|error| match error {
        RecordError::Undecided(_, place) => EventHistoryError::UnknownOutcome(place),
        RecordError::Damaged(_, _, unencodable) => EventHistoryError::Bookmark(unencodable),
    })
}
