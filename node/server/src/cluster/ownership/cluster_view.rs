//! The view of the cluster that the ownership task needs: members, the key ranges that they claim, and message
//! delivery. An *incarnation* is one run of a node's process.

use std::sync::Arc;

use featuregrid_actors::ownership::OwnershipMessage;
use featuregrid_actors::ownership::placement::{AnnouncedClaims, MemberIntent, MemberLiveness, PlacementMember};
use featuregrid_protocol::ids::{Incarnation, NodeId, Nonce};
use featuregrid_protocol::range::RangeId;
use parking_lot::Mutex;

use super::OwnershipHandle;

pub trait ClusterView: Send + Sync {
    /// Sets the recipient of incoming messages. Called before the incarnation starts.
    fn attach(&self, ownership: OwnershipHandle);
    /// Announces this incarnation to the cluster whose random id is `cluster`.
    ///
    /// # Errors
    /// Gossip cannot be started.
    fn join(&self, me: Incarnation, cluster: Nonce) -> std::io::Result<()>;
    /// Whether initial peer discovery has finished. A node that claims ranges before that would claim all of them.
    fn is_discovery_done(&self) -> bool;
    /// All known members, including this node.
    fn members(&self) -> Vec<PlacementMember>;
    /// Range ownership as advertised in heartbeats.
    fn claims(&self) -> AnnouncedClaims;
    /// The other nodes that advertise a replica of the range.
    fn serving_peers(&self, range: RangeId) -> Vec<NodeId>;
    /// Whether another node already serves reads. If so, a starting node keeps the cluster's definitions.
    fn has_serving_peer(&self) -> bool;
    /// Sends a message, best effort.
    fn send(&self, to: Incarnation, message: OwnershipMessage);
}

/// A cluster of one node.
#[derive(Debug, Default)]
pub struct SingleNode(Mutex<Option<Incarnation>>);

impl ClusterView for SingleNode {
    fn attach(&self, _: OwnershipHandle) {}

    fn join(&self, me: Incarnation, _: Nonce) -> std::io::Result<()> {
        *self.0.lock() = Some(me);
        Ok(())
    }

    fn is_discovery_done(&self) -> bool {
        true
    }

    fn members(&self) -> Vec<PlacementMember> {
        let me = *self.0.lock();
        let member = |incarnation| PlacementMember {
            incarnation,
            liveness: MemberLiveness::Alive,
            zone: Arc::from(""),
            weight: 1,
            intent: MemberIntent::Stay,
        };
        me.into_iter().map(member).collect()
    }

    fn claims(&self) -> AnnouncedClaims {
        AnnouncedClaims::default()
    }

    fn serving_peers(&self, _: RangeId) -> Vec<NodeId> {
        Vec::new()
    }

    fn has_serving_peer(&self) -> bool {
        false
    }

    // Any recipient is an earlier incarnation, which has ended.
    fn send(&self, _: Incarnation, _: OwnershipMessage) {}
}
