//! Erasures, which remove the entities and the earlier records of some keys (`docs/internals/protocols.md`, section X).
//!
//! An erasure is an entry of the control log, the numbered list of changes to a cluster. The entry is first proposed,
//! and then either aborted or activated at agreed offsets. The entry stores only a salted digest of each erased key,
//! and every later plan carries all digests (see `list`). `progress` defines the stored state of the background work
//! that removes the data.

mod list;
pub mod rewritten;
mod progress;
mod reach;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub use self::list::ErasureList;
pub use self::progress::{ErasureProgress, NodeErasureProgress, RewriteCheckpoint};
pub use self::reach::ErasureReach;
use crate::ids::{ControlIndex, Offset, PartitionId, SourceId, TopicId};
use crate::position::OffsetVector;
use crate::time::Timestamp;

/// A value of a join key, in clear text. The value must be neither stored nor logged.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ErasureKey {
    pub join_key: String,
    pub value: String,
}

impl fmt::Debug for ErasureKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ErasureKey").field("join_key", &self.join_key).finish_non_exhaustive()
    }
}

/// The salt of key digests. Every erasure reuses the first erasure's salt, so checking a key takes only one hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureSalt(pub [u64; 2]);

/// The first half of the SHA-256 of the salt, the join key's name, a zero byte and the value. Digests are stored, so
/// this formula must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyDigest([u8; 16]);

impl ErasureSalt {
    #[must_use]
    pub fn digest(self, join_key: &str, value: &[u8]) -> KeyDigest {
        let salted = Sha256::new_with_prefix(self.0.map(u64::to_le_bytes).as_flattened());
        let hash = salted.chain_update(join_key).chain_update([0]).chain_update(value).finalize();
        KeyDigest(std::array::from_fn(|at| hash[at]))
    }
}

/// An erasure as it is stored in the control log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureRequest {
    /// The cutoff for records that have no offset in the cluster, such as imported ones. Never earlier than the time of
    /// the previous erasure.
    pub time: Timestamp,
    pub salt: ErasureSalt,
    /// The names of the join keys whose values are erased, such as `user_id`.
    pub join_keys: BTreeSet<String>,
    /// The digests of the erased keys, sorted and without duplicates.
    pub digests: Vec<KeyDigest>,
    /// The tables and sources with `row_key` that have one of the join keys.
    pub tables: BTreeMap<SourceId, HeldTable>,
}

/// The position at which a table's loader, which copies its rows to the table log, is paused until the erasure is
/// activated or aborted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldTable {
    /// The end of the table log. The erasure is aborted unless it is activated at exactly this offset.
    pub log_end: Offset,
    /// The ends of the table's topic; `None` for a table of files, or if the topic did not respond.
    pub topic: Option<HeldTopic>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldTopic {
    pub id: TopicId,
    /// The end offsets, by partition number.
    pub ends: BTreeMap<u32, Offset>,
}

/// An erasure that is in force.
#[derive(Debug, PartialEq, Eq)]
pub struct Erasure {
    /// The number of the erasure's entry in the control log.
    pub index: ControlIndex,
    pub request: ErasureRequest,
    /// The activation offsets.
    pub at: OffsetVector,
    /// The number of sources at the activation. `at` does not apply to sources that were added later.
    pub sources: usize,
    pub reach: ErasureReach,
}

impl Erasure {
    /// Whether the erasure is complete only after this partition has been read up to its activation offset.
    #[must_use]
    pub fn awaits(&self, partition: PartitionId) -> bool {
        !self.reach.unread.contains(&partition.source())
    }

    /// Whether `offsets` are past all records that the erasure waits for.
    #[must_use]
    pub fn is_passed_by(&self, offsets: &OffsetVector) -> bool {
        self.at.0.iter().all(|(partition, at)| offsets.get(*partition) >= *at || !self.awaits(*partition))
    }
}
