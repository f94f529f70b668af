//! The offsets that the snapshots of a set of key ranges cover. A range's *manifest* records the log positions of its
//! snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::range::RangeId;

use crate::state::progress::IngestProgress;

/// The smallest snapshot offset of each partition: a restore needs the log from there on.
#[must_use]
pub fn durable(owned: &BTreeMap<RangeId, Arc<Manifest>>, progress: &IngestProgress) -> OffsetVector {
    let min_offset = |partition: PartitionId| {
        let next_offsets = owned.values().map(|manifest| match manifest.positions.get(&partition) {
            Some(PartitionPosition { next, .. }) => *next,
            None => progress.start_offset(partition),
        });
        next_offsets.min().unwrap_or_else(|| progress.start_offset(partition))
    };
    OffsetVector(progress.partitions().into_iter().map(|partition| (partition, min_offset(partition))).collect())
}

/// Caches the result of [`durable`], whose cost is the number of ranges times the number of partitions.
#[derive(Default)]
pub struct DurableCache {
    manifests: Vec<Arc<Manifest>>,
    offsets: OffsetVector,
}

impl DurableCache {
    pub fn get(&mut self, owned: &BTreeMap<RangeId, Arc<Manifest>>, progress: &IngestProgress) -> OffsetVector {
        // Manifests are immutable, so comparing their addresses is enough.
        let has_same_manifests = self.manifests.iter().map(Arc::as_ptr).eq(owned.values().map(Arc::as_ptr));
        let is_current = has_same_manifests && self.offsets.0.keys().eq(&progress.partitions());
        if !is_current {
            *self = Self { manifests: owned.values().cloned().collect(), offsets: durable(owned, progress) };
        }
        self.offsets.clone()
    }
}
