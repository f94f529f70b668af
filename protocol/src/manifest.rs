//! Stored format of a range's manifest: its owner, positions and snapshot parts.

use serde::{Deserialize, Serialize};

use crate::ids::{ControlIndex, Epoch, Incarnation, Nonce};
use crate::position::{OffsetVector, PartitionPositions, advance, all_offsets};
use crate::range::RangeId;

/// The one object per range; changed only by conditional write, so each version has one writer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub range: RangeId,
    /// Incremented by every claim.
    pub epoch: Epoch,
    /// The only incarnation that may write; `None` before the first claim and after a release.
    pub owner: Option<Incarnation>,
    /// The target of a release. While it is alive, no other incarnation may claim the range.
    pub released_to: Option<Incarnation>,
    /// The durable positions. The owner's [record](crate::node_record) may have later ones.
    pub positions: PartitionPositions,
    /// Control index the parts were written under.
    pub index: ControlIndex,
    /// Immutable objects, oldest first.
    pub parts: Vec<SnapshotPart>,
    /// Distinguishes writes of equal content, which resolves a write with an unknown outcome.
    pub nonce: Nonce,
}

/// A data object a manifest refers to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SnapshotPart {
    /// Its random name in the object store.
    pub name: String,
    /// Its length in bytes.
    pub bytes: u64,
    /// The offsets at which it was taken.
    pub v: OffsetVector,
}

impl Manifest {
    /// The offsets that the parts cover. The range has no rows between them and the manifest's positions.
    #[must_use]
    pub fn parts_offsets(&self) -> OffsetVector {
        self.parts.last().map_or_else(|| all_offsets(&self.positions), |part| part.v.clone())
    }

    /// Advances the positions. The parts must contain every row of the range before the new positions.
    pub fn advance(&mut self, positions: &PartitionPositions) {
        advance(&mut self.positions, positions);
    }
}
