//! Reads how far the sinks have delivered, as all nodes have recorded it in the object store.

use featuregrid_actors::ports::ObjectPrefix;
use featuregrid_base::error::ClassifiedError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::list;
use featuregrid_object_store::record::get_stored;
use featuregrid_protocol::sinks::SinkPositions;

pub(crate) async fn read_stored_positions(store: &dyn ObjectStore) -> Result<SinkPositions, ClassifiedError> {
    let mut stored = SinkPositions::default();
    for listed in list(store, ObjectPrefix::SinkPositions).await? {
        stored.merge(get_stored(store, &listed.key).await?.unwrap_or_default());
    }
    Ok(stored)
}
