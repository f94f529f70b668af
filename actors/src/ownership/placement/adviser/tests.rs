//! Tests that ownerless ranges are claimed despite differing views, and that a restarting node keeps its placement.
use std::sync::Arc;

use featuregrid_protocol::ids::Epoch;
use proptest::prelude::*;

use super::*;

fn member(node: u32, boot: u64) -> Member {
    let life = Incarnation { node: NodeId(node), boot };
    Member { life, liveness: Liveness::Alive, zone: Arc::default(), weight: 1, intent: Intent::Stay }
}

proptest! {
    #[test]
    fn no_range_stays_without_an_owner(
        boots in prop::collection::vec(1_u64..3, 1..5),
        // Per range: its last owner, the nodes that know it, and whether it is alive and transferred the range to a
        // failed node.
        heard in prop::collection::vec((0_u32..6, 0_u8..32, any::<bool>()), 16),
    ) {
        let members: Vec<Member> = boots.iter().zip(0..).map(|(boot, node)| member(node, *boot)).collect();
        let ranges = RangeId::split_evenly(16);
        let mut nodes: Vec<(Adviser, Claims)> = Vec::new();
        for node in 0..boots.len() as u32 {
            let mut claims = Claims::default();
            for (range, (owner, by, gave_it_away)) in ranges.iter().zip(&heard) {
                let dead = Incarnation { node: NodeId(*owner), boot: 0 };
                let life = members.get(*owner as usize).filter(|_| *gave_it_away).map_or(dead, |member| member.life);
                if by & (1 << node) != 0 {
                    claims.heard(life, [(*range, Epoch(1))]);
                }
            }
            members.iter().for_each(|member| claims.heard(member.life, []));
            let mut adviser = Adviser::new(NodeId(node), 2);
            // A member that only some nodes have seen.
            if node % 2 == 0 {
                adviser.notice(Monotonic(0), &[&members[..], &[member(5, 0)]].concat());
            }
            adviser.notice(Monotonic(0), &members);
            nodes.push((adviser, claims));
        }
        for at in [Monotonic(0), Monotonic(0) + ORPHANED_AFTER] {
            let wished: Vec<RangeSet> =
                nodes.iter_mut().map(|(adviser, claims)| adviser.wishes(at, &ranges, claims, |_| false)).collect();
            if at > Monotonic(0) {
                prop_assert!(ranges.iter().all(|range| wished.iter().any(|wished| wished.contains(*range))));
            }
        }
    }
}

#[test]
fn placement_is_reserved_for_a_pausing_node() {
    let stay = [member(0, 1), member(1, 1)];
    for (intent, keeps_its_place) in [(Intent::Stay, true), (Intent::Pause, true), (Intent::Leave, false)] {
        let goes = Member { intent, ..member(2, 1) };
        let mut adviser = Adviser::new(NodeId(0), 2);
        let place = |adviser: &Adviser| adviser.candidates().into_iter().find(|it| it.node == NodeId(2));
        adviser.notice(Monotonic(0), &[&stay[..], &[goes]].concat());
        let is_away = (intent != Intent::Leave).then_some(intent == Intent::Pause);
        assert_eq!(place(&adviser).map(|it| it.is_away), is_away, "{intent:?}, while it is there");
        adviser.notice(Monotonic(1), &stay);
        assert_eq!(
            place(&adviser).map(|it| it.is_away),
            keeps_its_place.then_some(true),
            "{intent:?}, once it is gone"
        );
        adviser.notice(Monotonic(1) + ABSENCE_GRACE, &stay);
        assert_eq!(place(&adviser), None, "{intent:?}, in the end");
    }
}

#[test]
fn placement_is_not_reserved_for_a_leaving_node() {
    let here = [member(0, 1), member(1, 1), member(2, 1)];
    let gone = |intent| [member(0, 1), member(1, 1), Member { liveness: Liveness::Down, intent, ..member(2, 1) }];
    let is_awaited = |adviser: &Adviser| adviser.candidates().iter().any(|it| it.node == NodeId(2));
    // The intent to leave arrives together with the departure, after it, or never.
    for (heard, awaited) in [
        ([Intent::Leave, Intent::Leave], [false, false]),
        ([Intent::Stay, Intent::Leave], [true, false]),
        ([Intent::Stay, Intent::Stay], [true, true]),
    ] {
        let mut adviser = Adviser::new(NodeId(0), 2);
        adviser.notice(Monotonic(0), &here);
        let seen = heard.map(|intent| {
            adviser.notice(Monotonic(1), &gone(intent));
            is_awaited(&adviser)
        });
        assert_eq!(seen, awaited, "{heard:?}");
    }
}
