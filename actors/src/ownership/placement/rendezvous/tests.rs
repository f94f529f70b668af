//! Shares are even, moves are few, and zones are kept apart.
use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

const RANGES: u32 = 256;

fn candidate(node: u32, weight: u32) -> PlacementCandidate {
    PlacementCandidate {
        node: NodeId(node),
        zone: Arc::from(["a", "b", "c"][node as usize % 3]),
        weight,
        is_absent: false,
    }
}

fn ranges() -> Vec<RangeId> {
    RangeId::split_evenly(RANGES)
}

fn fresh(candidates: &[PlacementCandidate]) -> Placement {
    Placement::of(&ranges(), 2, candidates, |_| None)
}

fn again(candidates: &[PlacementCandidate], before: &Placement) -> Placement {
    Placement::of(&ranges(), 2, candidates, |range| before.owner(range))
}

fn counts(placement: &Placement) -> BTreeMap<NodeId, u32> {
    let mut counts = BTreeMap::new();
    ranges()
        .into_iter()
        .filter_map(|range| placement.owner(range))
        .for_each(|owner| *counts.entry(owner).or_default() += 1);
    counts
}

fn moved(before: &Placement, after: &Placement) -> Vec<RangeId> {
    ranges().into_iter().filter(|range| before.owner(*range) != after.owner(*range)).collect()
}

proptest! {
    #[test]
    fn placement_is_proportional_and_stable(weights in proptest::collection::vec(1u32..4, 1..12)) {
        let mut candidates: Vec<PlacementCandidate> = weights.iter().zip(0..).map(|(weight, node)| candidate(node, *weight)).collect();
        let placement = fresh(&candidates);
        let total: u32 = weights.iter().sum();
        let counts = counts(&placement);
        for it in &candidates {
            let count = counts.get(&it.node).copied().unwrap_or_default();
            prop_assert!(count <= (RANGES * it.weight).div_ceil(total), "{} of {}", count, it.weight);
        }
        prop_assert_eq!(&again(&candidates, &placement), &placement);
        candidates.reverse();
        prop_assert_eq!(fresh(&candidates), placement);
    }

    #[test]
    fn join_moves_ranges_only_to_the_new_node(nodes in 1u32..12) {
        let mut candidates: Vec<PlacementCandidate> = (0..nodes).map(|node| candidate(node, 1)).collect();
        let before = fresh(&candidates);
        candidates.push(candidate(nodes, 1));
        let after = again(&candidates, &before);
        let moved = moved(&before, &after);
        prop_assert!(moved.iter().all(|range| after.owner(*range) == Some(NodeId(nodes))));
        let ideal = RANGES / (nodes + 1);
        prop_assert!((ideal.saturating_sub(nodes)..=ideal + nodes).contains(&(moved.len() as u32)), "{} of {ideal}", moved.len());
        prop_assert!(again(&candidates, &after) == after);
    }

    #[test]
    fn absent_node_is_replaced_by_replicas_and_regains_its_ranges(nodes in 2u32..12, away in 0u32..12) {
        let away = away % nodes;
        let mut candidates: Vec<PlacementCandidate> = (0..nodes).map(|node| candidate(node, 1)).collect();
        let before = fresh(&candidates);
        candidates[away as usize].is_absent = true;
        let meanwhile = again(&candidates, &before);
        for range in ranges() {
            let stays = before.owner(range).filter(|owner| *owner != NodeId(away));
            prop_assert!(stays.is_none_or(|owner| meanwhile.owner(range) == Some(owner)), "only its own ranges change hands");
            let owner = meanwhile.owner(range).unwrap();
            prop_assert!(before.replicas(range).contains(&owner), "the temporary owner has a replica");
        }
        candidates[away as usize].is_absent = false;
        let after = again(&candidates, &meanwhile);
        let back = ranges().into_iter().filter(|range| after.owner(*range) == Some(NodeId(away)));
        let own = back.clone().filter(|range| before.owner(*range) == Some(NodeId(away))).count();
        prop_assert!(own * 2 > back.count(), "mostly what it had");
    }
}

#[test]
fn replicas_are_in_different_zones_if_possible() {
    let candidates: Vec<PlacementCandidate> = (0..6).map(|node| candidate(node, 1)).collect();
    let placement = fresh(&candidates);
    for range in ranges() {
        let [one, other] = placement.replicas(range) else { panic!("two copies of {range}") };
        assert_ne!(one.0 % 3, other.0 % 3, "{range}");
    }
    let alone: Vec<PlacementCandidate> = (0..2).map(|node| candidate(node * 3, 1)).collect();
    assert!(
        ranges().into_iter().all(|range| fresh(&alone).replicas(range).len() == 2),
        "one zone is better than one copy"
    );
}

#[test]
fn readers_are_spread_and_stay() {
    let candidates: Vec<PlacementCandidate> = (0..4).map(|node| candidate(node, 1)).collect();
    let readers =
        |candidates: &[PlacementCandidate]| (0..64).map(|p| reader_of(PartitionId(p), candidates)).collect::<Vec<_>>();
    let all = readers(&candidates);
    let fewer = readers(&candidates[..3]);
    assert!((0..4).all(|node| all.contains(&Some(NodeId(node)))));
    assert!(all.iter().zip(&fewer).all(|(one, other)| one == other || *one == Some(NodeId(3))));
    assert_eq!(reader_of(PartitionId(0), &[]), None);
}
