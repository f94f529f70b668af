//! Stores the offset from which the cluster reads a partition, unless the control log (the history of the definitions)
//! already lists that partition. The first node that discovers the partition writes the offset, which never changes.

use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::record::{RecordError, get_or_create, get_stored};
use featuregrid_protocol::control::PartitionStart;
use featuregrid_protocol::ids::{Offset, PartitionId};

#[derive(Clone, Debug)]
pub struct StartOffsets(Arc<dyn ObjectStore>);

impl StartOffsets {
    #[must_use]
    pub fn of(store: Arc<dyn ObjectStore>) -> Self {
        Self(store)
    }

    pub async fn get(&self, partition: PartitionId) -> Result<Option<Offset>, RecordError> {
        Ok(get_stored::<PartitionStart>(&*self.0, &ObjectKey::StartOffset(partition)).await?.map(|found| found.begin))
    }

    /// Returns the recorded start offset of a partition, recording `earliest` if there is none.
    pub async fn get_or_record(&self, partition: PartitionId, earliest: Offset) -> Result<Offset, RecordError> {
        let record = PartitionStart { partition, begin: earliest };
        get_or_create(&*self.0, ObjectKey::StartOffset(partition), &record).await.map(|found| found.begin)
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_object_store::local::LocalStore;

    use super::*;

    #[tokio::test]
    async fn first_recorded_start_offset_wins() {
        let folder = tempfile::tempdir().unwrap();
        let start_offsets = StartOffsets::of(Arc::new(LocalStore::open(folder.path()).unwrap()));
        assert_eq!(start_offsets.get_or_record(PartitionId(3), 70).await.unwrap(), 70);
        assert_eq!(start_offsets.get_or_record(PartitionId(1 << 20), 0).await.unwrap(), 0);
        let later = StartOffsets::of(Arc::new(LocalStore::open(folder.path()).unwrap()));
        assert_eq!(later.get_or_record(PartitionId(3), 90).await.unwrap(), 70);
        assert_eq!(later.get_or_record(PartitionId(1 << 20), 90).await.unwrap(), 0);
        std::fs::write(folder.path().join(ObjectKey::StartOffset(PartitionId(3)).path()), b"nonsense").unwrap();
        assert!(matches!(later.get_or_record(PartitionId(3), 90).await, Err(RecordError::Damaged(..))));
    }
}
