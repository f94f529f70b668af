//! Stored format of a lease: the time-limited right of an incarnation to write.

use serde::{Deserialize, Serialize};

use crate::ids::{Incarnation, Nonce};
use crate::node_record::NodeRecord;

/// One object per node incarnation, changed only by conditional write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub holder: Incarnation,
    /// Counts renewals.
    pub sequence: u64,
    pub state: LeaseState,
    /// Distinguishes writes of equal content.
    pub nonce: Nonce,
    /// The offsets of the holder's idle ranges. Fencing or releasing the lease preserves them.
    pub record: NodeRecord,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseState {
    /// The holder may write while it renews the lease.
    Active,
    /// A successor is taking over; the next renewal fails.
    Fenced,
    /// The holder shut down, so successors need not wait for expiry.
    Released,
}

/// Leases name only the id of a node, which is a hash of this. Format level 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeName(pub String);
