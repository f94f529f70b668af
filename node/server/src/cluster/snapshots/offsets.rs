//! The offsets that the snapshots of a set of ranges cover.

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
    let next = |partition: PartitionId| {
        let positions = owned.values().map(|manifest| manifest.positions.get(&partition));
        let next = |position: Option<&PartitionPosition>| {
            position.map_or_else(|| progress.start_offset(partition), |at| at.next)
        };
        positions.map(next).min().unwrap_or_else(|| progress.start_offset(partition))
    };
    OffsetVector(progress.partitions().into_iter().map(|partition| (partition, next(partition))).collect())
}

/// Remembers [`durable`], which visits each pair of a range and a partition.
#[derive(Default)]
pub struct DurableCache {
    manifests: Vec<Arc<Manifest>>,
    offsets: OffsetVector,
}

impl DurableCache {
    pub fn get(&mut self, owned: &BTreeMap<RangeId, Arc<Manifest>>, progress: &IngestProgress) -> OffsetVector {
        if !self.manifests.iter().map(Arc::as_ptr).eq(owned.values().map(Arc::as_ptr))
            || !self.offsets.0.keys().eq(&progress.partitions())
        {
            *self = Self { manifests: owned.values().cloned().collect(), offsets: durable(owned, progress) };
        }
        self.offsets.clone()
    }
}
