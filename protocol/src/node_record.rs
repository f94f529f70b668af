//! Stored format of the log positions of a node's idle ranges.
//!
//! Each range of keys has a manifest, the stored object with its snapshot and positions. A range is idle if it has had
//! no events since its snapshot. Recording its positions here saves a manifest write that would only advance offsets.
//! The record is part of the node's [lease](crate::lease), and cannot change after the lease has ended.

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, Nonce};
use crate::manifest::Manifest;
use crate::position::{PartitionPosition, PartitionPositions, all_offsets};
use crate::range::RangeId;

/// Ranges grouped by position. An entry is valid for only one version of the range's manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    groups: Vec<PositionGroup>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PositionGroup {
    positions: PartitionPositions,
    versions: Vec<ManifestVersion>,
}

/// Identifies one write of a manifest: the epoch counts changes of ownership, and the nonce is random for each write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ManifestVersion {
    range: RangeId,
    epoch: Epoch,
    nonce: Nonce,
}

impl ManifestVersion {
    fn of(manifest: &Manifest) -> Self {
        Self { range: manifest.range, epoch: manifest.epoch, nonce: manifest.nonce }
    }
}

impl NodeRecord {
    /// Records `positions` for the ranges of these manifests, valid until the manifest changes.
    pub fn add<'a>(&mut self, positions: &PartitionPositions, manifests: impl IntoIterator<Item = &'a Manifest>) {
        let versions = manifests.into_iter().map(ManifestVersion::of);
        match self.groups.iter_mut().find(|group| group.positions == *positions) {
            Some(group) => group.versions.extend(versions),
            None => self.groups.push(PositionGroup { positions: positions.clone(), versions: versions.collect() }),
        }
    }

    /// Advances a manifest to the recorded positions, if the record refers to exactly this version.
    pub fn raise(&self, manifest: &mut Manifest) {
        let version = ManifestVersion::of(manifest);
        if let Some(group) = self.groups.iter().find(|group| group.versions.contains(&version)) {
            manifest.advance(&group.positions);
        }
    }

    /// Whether the record refers to a later version of the manifest, which must then be read again.
    #[must_use]
    pub fn is_newer_than(&self, manifest: &Manifest) -> bool {
        let version = ManifestVersion::of(manifest);
        let lists_range = |group: &&PositionGroup| group.versions.iter().any(|other| other.range == version.range);
        let Some(group) = self.groups.iter().find(lists_range) else { return false };
        if group.versions.contains(&version) {
            return false;
        }

        // Versions have no order. A different version is taken as later if the record has offsets beyond the
        // manifest's.
        !all_offsets(&manifest.positions).covers(&all_offsets(&group.positions))
    }

    pub(crate) fn positions(&self) -> impl Iterator<Item = &PartitionPosition> {
        self.groups.iter().flat_map(|group| group.positions.values())
    }

    pub(crate) fn positions_mut(&mut self) -> impl Iterator<Item = &mut PartitionPosition> {
        self.groups.iter_mut().flat_map(|group| group.positions.values_mut())
    }

    pub fn ranges(&self) -> impl Iterator<Item = RangeId> + '_ {
        self.groups.iter().flat_map(|group| &group.versions).map(|version| version.range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ControlIndex, PartitionId};

    fn positions(at: &[(u32, u64)]) -> PartitionPositions {
        at.iter().map(|(partition, next)| (PartitionId(*partition), PartitionPosition::start(*next))).collect()
    }

    fn manifest(index: usize, nonce: u64, at: &[(u32, u64)]) -> Manifest {
        Manifest {
            range: RangeId::split_evenly(4)[index],
            epoch: Epoch(3),
            owner: None,
            released_to: None,
            positions: positions(at),
            index: ControlIndex(0),
            parts: Vec::new(),
            nonce: Nonce(nonce),
        }
    }

    #[test]
    fn ranges_with_equal_positions_share_a_group() {
        let mut record = NodeRecord::default();
        for index in 0..3 {
            record.add(&positions(&[(0, 9)]), [&manifest(index, 1, &[])]);
        }
        record.add(&positions(&[(0, 8)]), [&manifest(3, 1, &[])]);
        assert_eq!((record.groups.len(), record.ranges().count()), (2, 4));
    }

    #[test]
    fn record_applies_to_one_manifest_version() {
        let mut record = NodeRecord::default();
        record.add(&positions(&[(0, 9), (1, 4)]), [&manifest(1, 7, &[])]);
        let raised = |mut manifest: Manifest| {
            record.raise(&mut manifest);
            all_offsets(&manifest.positions).0.into_values().collect::<Vec<u64>>()
        };
        // Each partition gets the later of its two positions.
        assert_eq!(raised(manifest(1, 7, &[(0, 5), (1, 6)])), [9, 6]);
        assert_eq!(raised(manifest(1, 8, &[(0, 5)])), [5]);
        assert_eq!(raised(manifest(2, 7, &[(0, 5)])), [5]);
        assert_eq!(raised(Manifest { epoch: Epoch(4), ..manifest(1, 7, &[(0, 5)]) }), [5]);
    }

    #[test]
    fn stale_manifest_is_detected() {
        let mut record = NodeRecord::default();
        record.add(&positions(&[(0, 9)]), [&manifest(1, 7, &[])]);
        assert!(record.is_newer_than(&manifest(1, 6, &[(0, 5)])));
        // A manifest committed after the record is at least as far advanced.
        assert!(!record.is_newer_than(&manifest(1, 8, &[(0, 9)])));
        assert!(!record.is_newer_than(&manifest(1, 7, &[(0, 5)])));
        assert!(!record.is_newer_than(&manifest(2, 6, &[(0, 5)])));
    }
}
