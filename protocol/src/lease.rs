//! Stored format of a lease: the time-limited right of an incarnation (one run of a node's process) to write.
//!
//! A successor is a node that takes over the holder's key ranges. The successor first fences the lease, which stops the
//! holder from renewing it.
//!
//! "Format level 3" marks what is written only after the whole cluster has been upgraded to that version of the stored
//! formats.

use serde::{Deserialize, Serialize};

use crate::ids::{Incarnation, Nonce};
use crate::node_record::NodeRecord;

/// One object per node incarnation, changed only by conditional write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub holder: Incarnation,
    /// Counts the writes of the holder.
    pub sequence: u64,
    pub state: LeaseState,
    /// Distinguishes writes of equal content.
    pub nonce: Nonce,
    /// The offsets of the holder's ranges that have no new events to snapshot. Fencing or releasing the lease preserves
    /// them.
    pub record: NodeRecord,
    /// The renewal mode, which is encoded in the version number of the stored object instead of a field. A successor
    /// must use this mode, and not derive one from the format level that it knows.
    #[serde(skip)]
    pub renewal: LeaseRenewal,
}

/// How the holder extends the lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaseRenewal {
    /// The holder rewrites the lease. A lease that does not change expires.
    #[default]
    Rewrite,
    /// The holder rereads the lease, which expires only after a successor has changed it. Format level 3.
    Read,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseState {
    /// The holder may write while it renews the lease.
    Active,
    /// A successor is taking over; the next renewal fails.
    Fenced,
    /// The holder shut down, so successors need not wait for expiry.
    Released,
    /// Another node asks whether the holder is alive. The holder answers by writing [`Self::Active`]. Format level 3.
    Asked,
}

impl LeaseState {
    /// Whether the holder may still renew the lease.
    #[must_use]
    pub fn is_open(self) -> bool {
        matches!(self, Self::Active | Self::Asked)
    }
}

/// The name of a node. Stored separately, because a lease contains only the node id, a hash of the name. Format level
/// 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeName(pub String);
