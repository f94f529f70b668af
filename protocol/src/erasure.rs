//! Erasures, which remove the entities and the earlier records of some keys (PROTOCOLS X).
//!
//! The control log has a digest of each key, and every later plan has all of them in a `list`.
//! `progress` has the stored records of the work in the background.

mod list;
pub mod rewritten;
mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub use self::list::ErasureList;
pub use self::progress::{ErasureProgress, NodeErasureProgress, RewriteCheckpoint};
use crate::ids::{ControlIndex, Offset, SourceId, TopicId};
use crate::position::OffsetVector;
use crate::time::Timestamp;

/// A value of a join key, in clear text. It must be neither stored nor logged.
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

/// All erasures of a cluster have that of the first, so that a key is hashed only one time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureSalt(pub [u64; 2]);

/// Half of the SHA-256 of the salt, the name of a join key, a zero byte and the value. That must never change.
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

/// What the control log has of an erasure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureRequest {
    /// Not below that of the erasure before it. It decides for the records that have no offset in the cluster.
    pub time: Timestamp,
    pub salt: ErasureSalt,
    pub join_keys: BTreeSet<String>,
    /// Ascending, without repeats.
    pub digests: Vec<KeyDigest>,
    /// The tables and sources with `row_key` that have one of the join keys.
    pub tables: BTreeMap<SourceId, HeldTable>,
}

/// Where a loader waits for the decision on an erasure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldTable {
    /// The erasure is aborted unless this is its activation offset in the table log.
    pub log_end: Offset,
    /// `None` for files, and for a topic that did not answer.
    pub topic: Option<HeldTopic>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldTopic {
    pub id: TopicId,
    /// By the number of a partition.
    pub ends: BTreeMap<u32, Offset>,
}

/// An erasure that is in force.
#[derive(Debug, PartialEq, Eq)]
pub struct Erasure {
    pub index: ControlIndex,
    pub request: ErasureRequest,
    /// The activation offsets.
    pub at: OffsetVector,
    /// The number of sources then. `at` tells nothing about later ones.
    pub sources: usize,
}
