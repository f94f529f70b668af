//! Chooses the recipients of a node's heartbeats. Changes are broadcast to all peers. Otherwise each round sends to one
//! peer in rotation, which makes up for lost messages. So the traffic of an idle cluster does not grow quadratically.

use featuregrid_protocol::ids::{Incarnation, NodeId};

use super::MemberLiveness;

/// The number of rounds for which a change is broadcast, because messages can be lost and connections may have to be
/// opened.
const BROADCASTS: u8 = 5;

/// How a heartbeat differs from the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatChange {
    None,
    /// Only the durable offsets have changed, which is frequent, and harmless to learn late.
    Offsets,
    /// Something other than the offsets has changed, such as the ranges that the node owns or serves.
    Role,
}

/// Visits peers in turn. Each node begins after itself, so that all are visited equally.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerRotation(Option<NodeId>);

impl PeerRotation {
    pub fn next_peer(&mut self, me: NodeId, peers: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        let last = self.0.unwrap_or(me);
        // `false` sorts first, so this picks the smallest id after `last`, or else the smallest of all.
        self.0 = peers.min_by_key(|peer| (*peer <= last, *peer));
        self.0
    }
}

#[derive(Clone, Debug, Default)]
pub struct HeartbeatSchedule {
    peers: Vec<(Incarnation, MemberLiveness)>,
    broadcasts_left: u8,
    rotation: PeerRotation,
}

impl HeartbeatSchedule {
    /// Starts a round and returns its recipients. A membership change also causes a broadcast, because a peer may have
    /// missed earlier heartbeats.
    pub fn recipients(
        &mut self,
        me: NodeId,
        peers: Vec<(Incarnation, MemberLiveness)>,
        change: HeartbeatChange,
    ) -> Vec<NodeId> {
        let has_changed = change == HeartbeatChange::Role || peers != self.peers;
        self.broadcasts_left = if has_changed { BROADCASTS } else { self.broadcasts_left.saturating_sub(1) };
        self.peers = peers;

        let living = self.peers.iter().filter(|(peer, liveness)| peer.node != me && *liveness < MemberLiveness::Down);
        let living = living.map(|(peer, _)| peer.node);
        // New offsets are broadcast in this round only, without repetition.
        if self.broadcasts_left > 0 || change == HeartbeatChange::Offsets {
            return living.collect();
        }
        self.rotation.next_peer(me, living).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn news_reach_all_peers_and_repetitions_one_after_the_other() {
        let mut schedule = HeartbeatSchedule::default();
        let mut round = |boot, change| -> Vec<u32> {
            let liveness = |node| if node == 4 { MemberLiveness::Down } else { MemberLiveness::Alive };
            let peers = (0..5).map(|node| (Incarnation { node: NodeId(node), boot }, liveness(node))).collect();
            schedule.recipients(NodeId(1), peers, change).into_iter().map(|node| node.0).collect()
        };
        for (boot, change) in [(1, HeartbeatChange::None), (1, HeartbeatChange::Role), (2, HeartbeatChange::None)] {
            assert_eq!(round(boot, change), [0, 2, 3]);
            (1..BROADCASTS).for_each(|_| assert_eq!(round(boot, HeartbeatChange::None), [0, 2, 3]));
            assert_eq!(round(boot, HeartbeatChange::Offsets), [0, 2, 3]);
            assert_eq!([(); 3].map(|()| round(boot, HeartbeatChange::None)), [[2], [3], [0]]);
        }
    }
}
