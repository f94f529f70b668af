//! Stored format of a range's manifest: its owner, positions and snapshot parts.
//!
//! A range is the set of keys whose hashes share a prefix of `bits` bits. A split gives its children longer prefixes.
//! The owner is an incarnation (one run of a node's process), which claims the range and may release it to another. A
//! snapshot consists of parts: a full base, followed by deltas.
//!
//! A control index numbers the changes to a cluster, which include new definitions and erasures of keys. As the index
//! of an erasure, 0 means none.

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
    /// A random number for each write. After a timeout, the writer reads it back to learn whether its write succeeded.
    pub nonce: Nonce,
}

/// A data object a manifest refers to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SnapshotPart {
    /// The random name in the object store. A part inherited in a split has the suffix `@BITS`, where `BITS` is the
    /// prefix length of the ancestor range that stores it.
    pub name: String,
    /// The size of the object in bytes.
    pub bytes: u64,
    /// The offsets at which the part was taken.
    pub v: OffsetVector,
}

impl SnapshotPart {
    /// Appends the latest applied erasure to a part's name, so that a listing shows which parts may contain erased
    /// keys.
    #[must_use]
    pub fn name_after(random: String, erasure: ControlIndex) -> String {
        if erasure == ControlIndex(0) { random } else { format!("{random}-x{}", erasure.0) }
    }

    /// The inverse of [`Self::name_after`].
    #[must_use]
    pub fn erasure_in(name: &str) -> ControlIndex {
        ControlIndex(name.rsplit_once("-x").and_then(|(_, index)| index.parse().ok()).unwrap_or(0))
    }
}

impl Manifest {
    /// Whether the base snapshot was taken before the erasure with this index (docs/internals/protocols.md, section X,
    /// rule R3).
    #[must_use]
    pub fn precedes_erasure(&self, erasure: ControlIndex) -> bool {
        self.base_erasure().is_some_and(|applied| applied < erasure)
    }

    /// The index of the latest erasure that was applied before the base snapshot; `None` without a base.
    #[must_use]
    pub fn base_erasure(&self) -> Option<ControlIndex> {
        self.parts.first().map(|base| SnapshotPart::erasure_in(self.location_of(base).1))
    }

    /// The first state of a range that was split from this one, with the same parts (protocol H, rule 2 in
    /// docs/internals/protocols.md).
    #[must_use]
    pub fn for_child(&self, range: RangeId) -> Self {
        let inherit = |part: &SnapshotPart| match self.location_of(part) {
            (stored_under, _) if stored_under == range => part.clone(),
            (ancestor, name) => SnapshotPart { name: format!("{name}@{}", ancestor.bits), ..part.clone() },
        };
        Self { range, parts: self.parts.iter().map(inherit).collect(), ..self.clone() }
    }

    /// The range and the name under which a part is stored.
    #[must_use]
    pub fn location_of<'p>(&self, part: &'p SnapshotPart) -> (RangeId, &'p str) {
        if let Some((name, suffix)) = part.name.split_once('@')
            && let Ok(ancestor_bits) = suffix.parse::<u8>()
        {
            let ancestor = self.range.with_bits(ancestor_bits.min(self.range.bits));
            return (ancestor, name);
        }
        (self.range, &part.name)
    }

    /// Whether the range has had no snapshot since it was split from another.
    #[must_use]
    pub fn has_inherited_parts(&self) -> bool {
        self.parts.iter().any(|part| self.location_of(part).0 != self.range)
    }

    /// The size of the snapshot. For an inherited part, only this range's share is counted.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        // Each additional prefix bit halves the range's share of its ancestor.
        self.parts.iter().map(|part| part.bytes >> (self.range.bits - self.location_of(part).0.bits)).sum()
    }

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
