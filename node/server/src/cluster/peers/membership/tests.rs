//! Tests of stale heartbeats from failed nodes and of the ordering of unresponsive nodes.
use featuregrid_protocol::ids::{Epoch, Offset, PartitionId};

use super::*;

fn incarnation(node: u32) -> Incarnation {
    Incarnation { node: NodeId(node), boot: 1 }
}

/// A heartbeat that claims these ranges, out of four, with the given epoch and snapshot offset.
fn heartbeat(node: u32, owned: &[usize], epoch: u64, durable: Offset) -> Heartbeat {
    let ranges = RangeId::split_evenly(4);
    Heartbeat {
        from: incarnation(node),
        name: format!("node-{node}"),
        zone: String::new(),
        weight: 1,
        intent: MemberIntent::Stay,
        serves: true,
        index: ControlIndex(0),
        address: String::new(),
        owned: owned.iter().map(|at| (ranges[*at], Epoch(epoch))).collect(),
        durable: OffsetVector([(PartitionId(0), durable)].into()),
        held: RangeSet::default(),
    }
}

#[test]
fn failed_node_does_not_hold_back_durable_offsets() {
    let membership = Membership::default();
    let durable = || membership.durable().map(|durable| durable.get(PartitionId(0)));
    membership.record_heartbeat(heartbeat(1, &[0, 1], 1, 70));
    assert_eq!(durable(), None, "the other ranges have no known owner");
    membership.record_heartbeat(heartbeat(2, &[2, 3], 1, 50));
    assert_eq!(durable(), Some(50));
    // The second is lost, and the first has taken one of its ranges so far.
    let member_id = |node| MemberId { incarnation: incarnation(node), address: ([127, 0, 0, 1], 1).into(), joined: 0 };
    membership.set_members(vec![(member_id(1), MemberLiveness::Alive), (member_id(2), MemberLiveness::Down)]);
    membership.record_heartbeat(heartbeat(1, &[0, 1, 2], 2, 80));
    assert_eq!(durable(), Some(50), "the other range has not advanced");
    membership.record_heartbeat(heartbeat(1, &[0, 1, 2, 3], 2, 90));
    assert_eq!(durable(), Some(90));
    let owned: Vec<_> = membership.all().iter().map(|member| (member.state(), member.owned)).collect();
    assert_eq!(owned, [("alive", 4), ("down", 0)]);
}

#[test]
fn unresponsive_node_is_queried_last_until_its_next_heartbeat() {
    let membership = Membership::default();
    let range = RangeId::split_evenly(4)[0];
    let member_id = |node| MemberId { incarnation: incarnation(node), address: ([127, 0, 0, 1], 1).into(), joined: 0 };
    membership.set_members(vec![(member_id(1), MemberLiveness::Alive), (member_id(2), MemberLiveness::Alive)]);
    let holds =
        |node, owned: &[usize]| Heartbeat { held: [range].into_iter().collect(), ..heartbeat(node, owned, 1, 0) };
    membership.record_heartbeat(holds(1, &[0]));
    membership.record_heartbeat(holds(2, &[]));
    assert_eq!(membership.holders(range), [NodeId(1), NodeId(2)]);
    let replies = membership.unresponsive_nodes().replies(&NodeId(1));
    membership.unresponsive_nodes().record_timeout(&NodeId(1), replies);
    assert_eq!(membership.holders(range), [NodeId(2), NodeId(1)]);
    membership.record_heartbeat(holds(1, &[0]));
    assert_eq!(membership.holders(range), [NodeId(1), NodeId(2)]);
}

#[test]
fn claims_from_another_copy_of_the_store_are_forgotten() {
    let membership = Membership::default();
    let owner = || membership.claims().owner(RangeId::split_evenly(4)[0]);
    membership.record_heartbeat(heartbeat(1, &[0, 1, 2, 3], 1, 70));
    membership.record_heartbeat(heartbeat(2, &[0, 1, 2, 3], 5, 50));
    assert_eq!(owner(), Some(incarnation(2)));

    membership.set_stores(PeerStores { same: [incarnation(1)].into(), foreign: [incarnation(2)].into() });
    assert_eq!(owner(), Some(incarnation(1)));
    membership.record_heartbeat(heartbeat(2, &[0], 6, 50));
    assert_eq!(owner(), Some(incarnation(1)));

    // The node returns on the right store, where it gets the same incarnation.
    membership.set_stores(PeerStores { same: [incarnation(1)].into(), foreign: [].into() });
    membership.record_heartbeat(heartbeat(2, &[0], 2, 70));
    assert_eq!(owner(), Some(incarnation(2)));
}

#[test]
fn claims_of_a_peer_that_fails_before_its_store_is_compared_are_forgotten() {
    let membership = Membership::default();
    let owners = || Vec::from_iter(RangeId::split_evenly(4).into_iter().map(|range| membership.claims().owner(range)));
    let member_id = |node| MemberId { incarnation: incarnation(node), address: ([127, 0, 0, 1], 1).into(), joined: 0 };
    let compare_with = |liveness| {
        membership.set_members(vec![(member_id(1), MemberLiveness::Down), (member_id(2), liveness)]);
        membership.set_stores(PeerStores { same: [incarnation(1)].into(), foreign: [].into() });
    };
    membership.record_heartbeat(heartbeat(1, &[0, 1], 1, 70));
    membership.record_heartbeat(heartbeat(2, &[1, 2], 5, 50));
    compare_with(MemberLiveness::Suspect);
    assert_eq!(owners(), [Some(1), Some(2), Some(2), None].map(|node| node.map(incarnation)));
    compare_with(MemberLiveness::Down);
    assert_eq!(owners(), [Some(1), Some(1), None, None].map(|node| node.map(incarnation)));
}
