//! Computes which nodes should hold each key range and read each log partition. Every node does so from its own view of
//! the membership. The result only selects the node that attempts to *claim* a range, by writing itself as owner into
//! the range's manifest in the object store.
//!
//! `rendezvous` assigns ranges to members by hashing. `rebalancer` compares that assignment with the announced owners
//! (`claims`), and tells the ownership engine what to claim or transfer.
//!
//! Two nodes with different views may claim the same range; the conditional write of the manifest decides.

mod rebalancer;
mod claims;
mod discovery;
mod heartbeats;
mod rendezvous;

use std::sync::Arc;

pub use claims::AnnouncedClaims;
pub use discovery::AwaitedMembers;
use featuregrid_protocol::ids::{Incarnation, NodeId};
pub use heartbeats::{HeartbeatChange, HeartbeatSchedule, PeerRotation};
pub use rebalancer::Rebalancer;
pub use rendezvous::{Placement, PlacementCandidate, fallback_owner, reader_of};
use serde::{Deserialize, Serialize};

/// The state of a node according to the failure detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberLiveness {
    Alive,
    /// Unreachable for at least one node. Reads are routed elsewhere immediately, but no range moves.
    Suspect,
    /// Considered failed.
    Down,
}

/// Whether a node intends to stay in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberIntent {
    #[default]
    Stay,
    /// Shutting down, possibly to restart: other nodes own its ranges meanwhile, but its placement is reserved.
    Pause,
    /// Leaving permanently.
    Leave,
}

/// A cluster member, as input to placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementMember {
    pub incarnation: Incarnation,
    pub liveness: MemberLiveness,
    /// Replicas of a range are placed in different zones if possible. Empty if zones are not used.
    pub zone: Arc<str>,
    /// The member's relative share of the ranges.
    pub weight: u32,
    pub intent: MemberIntent,
}

impl PlacementMember {
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.incarnation.node
    }

    /// The member as a candidate for ranges. An absent candidate keeps its place, but owns nothing until it returns.
    #[must_use]
    pub fn candidate(&self, is_absent: bool) -> PlacementCandidate {
        PlacementCandidate { node: self.node(), zone: Arc::clone(&self.zone), weight: self.weight, is_absent }
    }
}
