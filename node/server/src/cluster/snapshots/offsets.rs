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
