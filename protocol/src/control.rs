//! Stored formats of the control log: entries, decisions, and start offsets of partitions discovered later. Each object
//! is written once.

use serde::{Deserialize, Serialize};

use crate::ids::{ControlIndex, Incarnation, Nonce, Offset, PartitionId};
use crate::position::OffsetVector;

/// A numbered, immutable entry. State depends only on these entries and the events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlEntry {
    pub index: ControlIndex,
    pub change: ControlChange,
    /// The incarnation that prepared the entry.
    pub coordinator: Incarnation,
    /// Distinguishes two attempts to write the same index.
    pub nonce: Nonce,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlChange {
    /// Entry 0: the permanent cluster parameters and the first definitions.
    Genesis {
        /// Number of ranges, a power of two.
        ranges: u32,
        /// Earliest offsets at cluster creation. If retention passes them before a snapshot, the partition is halted.
        v0: OffsetVector,
        /// Text of the definitions.
        definitions: String,
    },
    /// Replaces all definitions of the project.
    Definitions {
        /// Text of the definitions.
        definitions: String,
        /// Earliest offsets, at the time of the entry, of the partitions of the sources that it adds.
        start_offsets: OffsetVector,
    },
}

impl ControlChange {
    /// Text of the definitions.
    #[must_use]
    pub fn definitions(&self) -> &str {
        let (Self::Genesis { definitions, .. } | Self::Definitions { definitions, .. }) = self;
        definitions
    }

    /// Start offsets of the partitions that this entry introduces.
    #[must_use]
    pub fn start_offsets(&self) -> &OffsetVector {
        let (Self::Genesis { v0: start_offsets, .. } | Self::Definitions { start_offsets, .. }) = self;
        start_offsets
    }
}

/// The outcome of an entry. Only one decision per index is ever written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlDecision {
    /// The entry applies from these offsets on.
    Active(OffsetVector),
    /// The entry is a no-op.
    Aborted,
}

/// The start offset of a partition that was discovered after its source was added, and so is in no entry.
///
/// It is stored next to the numbered entries because it needs no barrier: no record of the partition is read before
/// this object exists, and every replay starts at its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStart {
    pub partition: PartitionId,
    /// The partition's earliest offset at discovery.
    pub begin: Offset,
}
