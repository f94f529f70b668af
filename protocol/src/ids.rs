//! Identifiers used in messages and stored data.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits::SOURCES_MAX;

/// Next or last position in one source partition. Offsets are sparse: transaction markers and
/// compaction leave holes, so `last + 1` is never assumed to hold a record.
pub type Offset = u64;

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

number_id!(
    /// A source of a project, numbered in the order of addition; never reused.
    SourceId(u16),
    "s"
);
number_id!(
    /// A node of the cluster; survives restarts, unlike an [`Incarnation`].
    NodeId(u32),
    "n"
);
number_id!(
    /// Version of a range's ownership; incremented by every claim.
    Epoch(u64),
    "e"
);
number_id!(
    /// Number of an entry of the control log, the list of all changes to the definitions; 0 is the first definitions.
    ControlIndex(u64),
    "k"
);
number_id!(
    /// Canonical hash of a feature view's name and entity.
    ViewId(u64),
    "view-"
);
number_id!(
    /// A hash of all that decides a looked-up value: the definition of its result, its key and its `wait`.
    LookupId(u64),
    "lookup-"
);
number_id!(
    /// Canonical hash of a measure (an aggregated value and its filter). Equal measures share their stored state.
    ColumnId(u64),
    "col-"
);
number_id!(
    /// A random number that distinguishes two writes of equal content.
    Nonce(u64),
    "x"
);

impl SourceId {
    /// Whether no source can have this id, because its partitions are those of backfills.
    #[must_use]
    pub const fn is_reserved(self) -> bool {
        self.0 & SOURCES_MAX as u16 != 0
    }
}

/// A partition of a source: the source id in the high bits, the partition number in the low bits. Positions of all
/// sources thus fit one ordered map with small keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PartitionId(pub u32);

impl PartitionId {
    const NUMBER_BITS: u32 = 20;
    /// How many partitions a log may have.
    pub const NUMBERS: u32 = 1 << Self::NUMBER_BITS;
    /// The bit of the source id that marks the partition of a backfill. See `backfill`.
    const BACKFILL_BIT: u32 = SOURCES_MAX as u32 * Self::NUMBERS;

    /// `None` if the source id or the partition number is too large.
    #[must_use]
    pub fn of(source: SourceId, number: u32) -> Option<Self> {
        let first_id = u32::from(source.0).checked_mul(Self::NUMBERS)?;
        (number < Self::NUMBERS).then_some(Self(first_id | number))
    }

    #[must_use]
    pub const fn source(self) -> SourceId {
        SourceId((self.0 >> Self::NUMBER_BITS) as u16)
    }

    /// The partition number within the source's log.
    #[must_use]
    pub const fn number(self) -> u32 {
        self.0 % Self::NUMBERS
    }

    /// The partition with the same number in another source.
    #[must_use]
    pub const fn in_source(self, source: SourceId) -> Self {
        Self(source.0 as u32 * Self::NUMBERS + self.number())
    }

    /// The virtual partition whose records are the imported rows of a source. Uses the highest partition number.
    #[must_use]
    pub const fn import(source: SourceId) -> Self {
        Self((source.0 as u32 + 1) * Self::NUMBERS - 1)
    }

    #[must_use]
    pub const fn is_import(self) -> bool {
        self.number() == Self::NUMBERS - 1
    }

    /// The virtual partition whose position records how far a backfill has read this partition. Its source id is
    /// reserved.
    #[must_use]
    pub const fn backfill(self) -> Self {
        Self(self.0 | Self::BACKFILL_BIT)
    }

    #[must_use]
    pub const fn is_backfill(self) -> bool {
        self.0 & Self::BACKFILL_BIT != 0
    }

    /// The inverse of [`Self::backfill`].
    #[must_use]
    pub const fn live(self) -> Self {
        Self(self.0 & !Self::BACKFILL_BIT)
    }
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.source() {
            SourceId(0) => write!(f, "p{}", self.number()),
            source => write!(f, "{source}p{}", self.number()),
        }
    }
}

/// Identity of a topic that a re-created topic of the same name does not share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicId(pub [u8; 16]);

/// One process run of a node. `boot` changes whenever the node's memory was lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation {
    pub node: NodeId,
    /// Larger than in every earlier incarnation of the node.
    pub boot: u64,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.boot)
    }
}

/// Identifies an immutable set of key ranges whose rows a node subscribes to. Includes the incarnation, so that even a
/// restarted node never reuses an id (trace A1 in `docs/internals/protocols.md`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation {
    /// The subscriber.
    pub incarnation: Incarnation,
    /// Increases within the incarnation.
    pub counter: u64,
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}#{}", self.incarnation, self.counter)
    }
}
