//! Decides which partitions of the event history are written early because another node has started.
//!
//! History files record when the cluster applied each event. A starting node does not have these times for the events
//! that are not in a file yet. The nodes that were already running therefore write those events immediately, each for
//! its share of the partitions.

use featuregrid_actors::ownership::placement::{PlacementMember, reader_of};
use featuregrid_protocol::ids::{NodeId, PartitionId};
use featuregrid_protocol::position::OffsetVector;

#[derive(Debug, Default)]
pub(super) struct HistoryHandover {
    /// The members at the last update.
    members: Vec<PlacementMember>,
    /// The offsets up to which this node has to write early.
    goals: OffsetVector,
}

impl HistoryHandover {
    /// Sets new goals if a member has joined. `members` are the nodes that apply events as they arrive, and `visible`
    /// holds the offsets that this node has applied.
    pub(super) fn update(&mut self, me: NodeId, members: Vec<PlacementMember>, visible: OffsetVector) {
        let is_known =
            |member: &&PlacementMember| self.members.iter().any(|known| known.incarnation == member.incarnation);
        let earlier: Vec<_> = members.iter().filter(is_known).map(|member| member.candidate(false)).collect();
        let has_new_member = earlier.len() < members.len();
        if has_new_member {
            // `reader_of` assigns each partition to one of the members that were already running.
            let share = visible.0.into_iter().filter(|(partition, _)| reader_of(*partition, &earlier) == Some(me));
            self.goals.0.extend(share);
        }
        self.members = members;
    }

    /// Drops the goals that are reached, and returns the partitions that cannot wait for the next write interval.
    pub(super) fn due(&mut self, written: &OffsetVector) -> Vec<PartitionId> {
        self.goals.0.retain(|partition, goal| written.get(*partition) < *goal);
        self.goals.0.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::ownership::placement::{MemberIntent, MemberLiveness};
    use featuregrid_protocol::ids::Incarnation;

    use super::*;

    #[test]
    fn the_others_share_all_partitions_after_a_restart() {
        let offsets = |next| OffsetVector((0..24).map(|partition| (PartitionId(partition), next)).collect());
        let member = |(node, boot)| PlacementMember {
            incarnation: Incarnation { node: NodeId(node), boot },
            liveness: MemberLiveness::Alive,
            zone: "".into(),
            weight: 100,
            intent: MemberIntent::Stay,
        };
        let shares = [0, 1, 2].map(|me| {
            let mut handover = HistoryHandover::default();
            let mut due = |boots: [_; 3], written| {
                handover.update(NodeId(me), (0..).zip(boots).map(member).collect(), offsets(9));
                handover.due(&offsets(written))
            };
            assert!(due([1, 1, 1], 0).is_empty() && due([1, 1, 1], 0).is_empty());
            let share = due([1, 1, 2], 0);
            assert_eq!(due([1, 1, 2], 8), share);
            assert!(due([1, 1, 2], 9).is_empty());
            share
        });
        assert_eq!(shares.each_ref().map(Vec::is_empty), [false, false, true]);
        let mut all = shares.concat();
        all.sort_unstable();
        assert!(all.iter().eq(offsets(0).0.keys()));
    }
}
