//! Stores the offset from which the cluster reads a partition, unless the control log (the history of the definitions)
//! already lists that partition. The first node that discovers the partition writes the offset, which never changes.

use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::record::{RecordError, get_or_create, get_stored};
use featuregrid_protocol::control::PartitionStart;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, PartitionId};

use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;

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

    /// The start offset of a partition that the control log does not list, whose log now begins at `earliest`.
    ///
    /// If the partition was added to a topic that the cluster has been reading, its deleted records are missing from
    /// the features. It then starts at 0, so that it halts like any partition whose records have expired unread.
    pub async fn discover(
        &self,
        plans: &PlanRegistry,
        partition: PartitionId,
        earliest: Offset,
    ) -> Result<Offset, RecordError> {
        // Below this level, a halted partition could never be resumed. `skipped_records` reports the loss instead.
        let must_halt = plans.format_level() >= FormatLevel::SOURCE_CHANGES && is_added_to_topic(plans, partition);
        self.get_or_record(partition, if must_halt { 0 } else { earliest }).await
    }

    /// Returns the recorded start offset of a partition, recording `earliest` if there is none.
    async fn get_or_record(&self, partition: PartitionId, earliest: Offset) -> Result<Offset, RecordError> {
        let record = PartitionStart { partition, begin: earliest };
        get_or_create(&*self.0, ObjectKey::StartOffset(partition), &record).await.map(|found| found.begin)
    }
}

/// Whether the partition was added to a topic that the cluster was reading already.
fn is_added_to_topic(plans: &PlanRegistry, partition: PartitionId) -> bool {
    let source = partition.source();
    let has_topic = plans.latest().source(source).is_some_and(|source| !source.has_segments());
    let was_read = PartitionId::of(source, 0).is_some_and(|first| plans.start_offset(first).is_some());
    has_topic && was_read && plans.start_offset(partition).is_none()
}

/// A warning for each added partition that starts after its first records, because retention had deleted them.
pub(crate) fn skipped_records(plans: &PlanRegistry, progress: &IngestProgress) -> Vec<String> {
    let plan = plans.latest();
    let upgrade = if plans.format_level() < FormatLevel::SOURCE_CHANGES { "`featuregrid upgrade`, then " } else { "" };
    let mut warnings = Vec::new();
    for (id, source) in plan.sources.followed() {
        for partition in progress.partitions_of(id) {
            let skipped = progress.start_offset(partition);
            if skipped > 0 && is_added_to_topic(plans, partition) {
                let name = &source.name;
                let number = partition.number();
                warnings.push(format!(
                    "values of source `{name}` may be missing events without being flagged, because Kafka deleted the first {skipped} records of the added partition {number} before a node found it; to flag them, run {upgrade}`featuregrid apply FILE --replace {name} --allow-gap`"
                ));
            }
        }
    }
    warnings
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
