//! Determines which peers a starting node waits for. If it did not wait, the node would restore the ranges of these
//! peers too, only to drop them again.

use std::collections::BTreeSet;

use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::limits::ABSENCE_GRACE;
use featuregrid_protocol::time::Span;

use super::{MemberLiveness, PlacementMember};
use crate::ports::{ListedObject, ObjectKey};

/// Pods that are created together start within a few seconds, and DNS takes a few more to name them.
const WAIT_MAX: Span = Span::seconds(15);

#[derive(Clone, Debug, Default)]
pub struct AwaitedMembers(BTreeSet<NodeId>);

impl AwaitedMembers {
    /// Selects the nodes that ran shortly before `me` stopped, or later, judging by the ages of their leases. `leases`
    /// must be listed before `me` creates its new lease.
    ///
    /// Each run of a node has a lease in the object store. A lease's age is the time since its last write, which
    /// approximates how long ago that run stopped. `open` has the runs whose leases have not ended.
    #[must_use]
    pub fn of(me: NodeId, leases: &[ListedObject], open: &BTreeSet<Incarnation>) -> Self {
        let youngest_age = leases.iter().map(|lease| lease.age).min().unwrap_or_default();
        let age_and_node = |lease: &ListedObject| {
            let ObjectKey::Lease(holder) = lease.key else { return None };
            // An open lease is renewed by reading, which does not reset its age. So assume that its holder ran as
            // recently as any other.
            let age = if open.contains(&holder) { youngest_age } else { lease.age };
            Some((age, holder.node))
        };
        let ages = || leases.iter().filter_map(age_and_node);

        // If this node has never run, use the last run of any node.
        let own_last_run = ages().filter(|(_, node)| *node == me).min();
        let Some((stopped_ago, _)) = own_last_run.or_else(|| ages().min()) else { return Self::default() };
        let recent_peers = ages().filter(|(age, node)| *node != me && age.0 <= stopped_ago.0 + ABSENCE_GRACE.0);
        Self(recent_peers.map(|(_, node)| node).collect())
    }

    /// Whether the node should continue to wait, `waited` after it joined. A serving peer ends the wait, because that
    /// peer knows all members.
    #[must_use]
    pub fn are_missing(&self, waited: Span, members: &[PlacementMember], has_serving_peer: bool) -> bool {
        let is_present = |node: &NodeId| {
            members.iter().any(|member| member.node() == *node && member.liveness < MemberLiveness::Down)
        };
        waited < WAIT_MAX && !has_serving_peer && !self.0.iter().all(is_present)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn awaited(me: u32, ages: &[(u32, i64)]) -> Vec<u32> {
        awaited_with_open(me, ages, &BTreeSet::new())
    }

    fn awaited_with_open(me: u32, ages: &[(u32, i64)], open: &BTreeSet<Incarnation>) -> Vec<u32> {
        let lease = |(boot, &(node, seconds)): (u64, &(u32, i64))| ListedObject {
            key: ObjectKey::Lease(Incarnation { node: NodeId(node), boot }),
            bytes: 1,
            age: Span::seconds(seconds),
        };
        let leases: Vec<_> = (1..).zip(ages).map(lease).collect();
        AwaitedMembers::of(NodeId(me), &leases, open).0.into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn nodes_that_stopped_together_are_awaited_however_long_ago() {
        let leases = [(0, 90_000), (0, 3_600), (1, 3_610), (2, 3_590), (2, 1), (3, 7_200)];
        assert_eq!(awaited(0, &leases), [1, 2]);
        assert_eq!(awaited(9, &leases), [2]);
        assert!(awaited(0, &[]).is_empty());
    }

    #[test]
    fn holder_of_an_open_lease_is_awaited_whatever_its_age() {
        let open = [Incarnation { node: NodeId(1), boot: 2 }].into();
        assert_eq!(awaited_with_open(0, &[(0, 60), (1, 90_000), (2, 90_000)], &open), [1]);
    }
}
