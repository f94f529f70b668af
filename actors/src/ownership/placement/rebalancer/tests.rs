//! Tests that ownerless ranges are claimed despite differing views, and that a restarting node keeps its placement.
use std::sync::Arc;

use featuregrid_protocol::ids::Epoch;
use proptest::prelude::*;

use super::*;

fn member(node: u32, boot: u64) -> PlacementMember {
    let incarnation = Incarnation { node: NodeId(node), boot };
    PlacementMember {
        incarnation,
        liveness: MemberLiveness::Alive,
        zone: Arc::default(),
        weight: 1,
        intent: MemberIntent::Stay,
    }
}

proptest! {
    #[test]
    fn no_range_stays_without_an_owner(
        boots in prop::collection::vec(1_u64..3, 1..5),
        // Per range: its last owner, the nodes that know it, and whether it is alive and transferred the range to a
        // failed node.
        received in prop::collection::vec((0_u32..6, 0_u8..32, any::<bool>()), 16),
    ) {
        let members: Vec<PlacementMember> = boots.iter().zip(0..).map(|(boot, node)| member(node, *boot)).collect();
        let ranges = RangeId::split_evenly(16);
        let mut nodes: Vec<(Rebalancer, AnnouncedClaims)> = Vec::new();
        for node in 0..boots.len() as u32 {
            let mut claims = AnnouncedClaims::default();
            for (range, (owner, by, gave_it_away)) in ranges.iter().zip(&received) {
                let dead = Incarnation { node: NodeId(*owner), boot: 0 };
                let incarnation = members.get(*owner as usize).filter(|_| *gave_it_away).map_or(dead, |member| member.incarnation);
                if by & (1 << node) != 0 {
                    claims.update(incarnation, [(*range, Epoch(1))]);
                }
            }
            members.iter().for_each(|member| claims.update(member.incarnation, []));
            let mut rebalancer = Rebalancer::new(NodeId(node), 2);
            // A member that only some nodes have seen.
            if node % 2 == 0 {
                rebalancer.update_members(MonotonicTime(0), &[&members[..], &[member(5, 0)]].concat());
            }
            rebalancer.update_members(MonotonicTime(0), &members);
            nodes.push((rebalancer, claims));
        }
        for at in [MonotonicTime(0), MonotonicTime(0) + ORPHANED_AFTER] {
            let desired: Vec<RangeSet> =
                nodes.iter_mut().map(|(rebalancer, claims)| rebalancer.desired_ranges(at, &ranges, claims, |_| false)).collect();
            if at > MonotonicTime(0) {
                prop_assert!(ranges.iter().all(|range| desired.iter().any(|desired| desired.contains(*range))));
            }
        }
    }
}

#[test]
fn placement_is_reserved_for_a_pausing_node() {
    let stay = [member(0, 1), member(1, 1)];
    for (intent, keeps_its_place) in
        [(MemberIntent::Stay, true), (MemberIntent::Pause, true), (MemberIntent::Leave, false)]
    {
        let goes = PlacementMember { intent, ..member(2, 1) };
        let mut rebalancer = Rebalancer::new(NodeId(0), 2);
        let place = |rebalancer: &Rebalancer| rebalancer.candidates().into_iter().find(|it| it.node == NodeId(2));
        rebalancer.update_members(MonotonicTime(0), &[&stay[..], &[goes]].concat());
        let is_away = (intent != MemberIntent::Leave).then_some(intent == MemberIntent::Pause);
        assert_eq!(place(&rebalancer).map(|it| it.is_absent), is_away, "{intent:?}, while it is there");
        rebalancer.update_members(MonotonicTime(1), &stay);
        assert_eq!(
            place(&rebalancer).map(|it| it.is_absent),
            keeps_its_place.then_some(true),
            "{intent:?}, once it is gone"
        );
        rebalancer.update_members(MonotonicTime(1) + ABSENCE_GRACE, &stay);
        assert_eq!(place(&rebalancer), None, "{intent:?}, in the end");
    }
}

#[test]
fn placement_is_not_reserved_for_a_leaving_node() {
    let here = [member(0, 1), member(1, 1), member(2, 1)];
    let gone = |intent| {
        [member(0, 1), member(1, 1), PlacementMember { liveness: MemberLiveness::Down, intent, ..member(2, 1) }]
    };
    let is_awaited = |rebalancer: &Rebalancer| rebalancer.candidates().iter().any(|it| it.node == NodeId(2));
    // The intent to leave arrives together with the departure, after it, or never.
    for (received, awaited) in [
        ([MemberIntent::Leave, MemberIntent::Leave], [false, false]),
        ([MemberIntent::Stay, MemberIntent::Leave], [true, false]),
        ([MemberIntent::Stay, MemberIntent::Stay], [true, true]),
    ] {
        let mut rebalancer = Rebalancer::new(NodeId(0), 2);
        rebalancer.update_members(MonotonicTime(0), &here);
        let seen = received.map(|intent| {
            rebalancer.update_members(MonotonicTime(1), &gone(intent));
            is_awaited(&rebalancer)
        });
        assert_eq!(seen, awaited, "{received:?}");
    }
}
