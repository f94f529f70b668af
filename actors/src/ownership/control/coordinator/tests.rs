//! Tests of the coordinator's decision, including traces B5 and B9.
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::ids::{Epoch, Nonce, PartitionId};
use featuregrid_protocol::lease::{Lease, LeaseState};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::time::Span;
use proptest::prelude::*;

use super::*;
use crate::ownership::script::*;
use crate::ports::StoreRequest;

fn ranges() -> Vec<RangeId> {
    RangeId::split_evenly(2)
}

fn proposal() -> ControlProposal {
    let index = ControlIndex(3);
    let change = ControlChange::Definitions { definitions: "d".to_owned(), start_offsets: OffsetVector::default() };
    ControlProposal {
        entry: ControlEntry { index, change, coordinator: incarnation(1, 1), nonce: Nonce(3) },
        active: (ControlIndex(1), v(&[(0, 10)]).into()),
        level: FormatLevel::ONE,
        upgrade: None,
        ranges: ranges(),
        overridden: false,
        have_parents: false,
        ended_leases: EndedLeases::default(),
        upgraded_nodes: BTreeSet::new(),
    }
}

fn manifest(range: usize, owner: Option<Incarnation>, index: u64, at: &[(u32, u64)]) -> Manifest {
    Manifest {
        range: ranges()[range],
        epoch: Epoch(1),
        owner,
        released_to: None,
        positions: at.iter().map(|(p, next)| (PartitionId(*p), PartitionPosition::start(*next))).collect(),
        index: ControlIndex(index),
        parts: Vec::new(),
        nonce: Nonce(7),
    }
}

/// A store with these leases and manifests.
fn scripted_store(leases: &[(ObjectKey, Lease)], manifests: &[Manifest]) -> ScriptedStore {
    let mut scripted_store = ScriptedStore::default();
    leases.iter().for_each(|(key, lease)| {
        scripted_store.put(key.clone(), lease);
    });
    manifests.iter().for_each(|manifest| {
        scripted_store.put(ObjectKey::Manifest(manifest.range), manifest);
    });
    scripted_store
}

/// Advances the coordinator and serves all store requests immediately.
fn advance(
    coordinator: &mut ControlCoordinator,
    now: MonotonicTime,
    scripted_store: &mut ScriptedStore,
) -> Vec<OwnershipEffect> {
    let mut out = Vec::new();
    coordinator.advance(now, &mut out);
    scripted_store.serve(out, |reply, out| assert!(coordinator.reply(now, reply, out)))
}

fn report(
    coordinator: &mut ControlCoordinator,
    scripted_store: &mut ScriptedStore,
    from: Incarnation,
    at: &[(u32, u64)],
) {
    let mut out = Vec::new();
    coordinator.report(ms(10), from, ControlIndex(3), v(at).into(), &mut out);
    scripted_store.serve(out, |reply, out| assert!(coordinator.reply(ms(10), reply, out)));
}

fn decision(coordinator: &ControlCoordinator) -> Option<ControlDecision> {
    match coordinator.outcome() {
        Some(ProposalOutcome::Decided(decision)) => Some(decision.clone()),
        _ => None,
    }
}

#[test]
fn activation_is_maximum_of_reports_manifests_and_previous() {
    let leases = [lease(incarnation(1, 1), LeaseState::Active), lease(incarnation(2, 1), LeaseState::Active)];
    let manifests =
        [manifest(0, Some(incarnation(1, 1)), 1, &[(0, 4), (1, 60)]), manifest(1, Some(incarnation(2, 1)), 1, &[])];
    let mut scripted_store = scripted_store(&leases, &manifests);
    let mut coordinator = ControlCoordinator::new(proposal(), RequestIdAllocator::new(1, 1));
    let look = |to| OwnershipEffect::Send { to, message: OwnershipMessage::PollControlLog { index: ControlIndex(3) } };
    let seen = advance(&mut coordinator, ms(0), &mut scripted_store);
    assert_eq!(seen, [look(incarnation(1, 1)), look(incarnation(2, 1))]);
    assert_eq!(scripted_store.read::<ControlEntry>(&ObjectKey::Control(ControlIndex(3))), Some(proposal().entry));
    report(&mut coordinator, &mut scripted_store, incarnation(1, 1), &[(0, 7), (1, 50)]);
    assert_eq!(decision(&coordinator), None);
    report(&mut coordinator, &mut scripted_store, incarnation(2, 1), &[(2, 3)]);
    let active = ControlDecision::Active(v(&[(0, 10), (1, 60), (2, 3)]));
    assert_eq!(decision(&coordinator), Some(active.clone()));
    assert_eq!(scripted_store.read(&ObjectKey::Decision(ControlIndex(3))), Some(active));
}

#[test]
fn b5_the_manifest_of_a_released_or_dead_owner_counts() {
    let manifests = [manifest(0, None, 1, &[(0, 500)])];
    let mut scripted_store = scripted_store(&[lease(incarnation(1, 1), LeaseState::Active)], &manifests);
    let mut coordinator = ControlCoordinator::new(proposal(), RequestIdAllocator::new(1, 1));
    advance(&mut coordinator, ms(0), &mut scripted_store);
    report(&mut coordinator, &mut scripted_store, incarnation(1, 1), &[(0, 20)]);
    assert_eq!(decision(&coordinator), Some(ControlDecision::Active(v(&[(0, 500)]))));
}

#[test]
fn b10_level_rises_only_if_every_listed_and_joining_node_is_confirmed() {
    let [first, second, joiner] = [1, 2, 3].map(|node| incarnation(node, 1));
    for (confirmed, level) in [
        (vec![first, second, joiner], Some(FormatLevel::TWO)),
        (vec![first, second], None),
        (vec![first, joiner], None),
        (vec![first, incarnation(2, 0), joiner], None),
    ] {
        let mut store = scripted_store(&[lease(first, LeaseState::Active), lease(second, LeaseState::Active)], &[]);
        let upgrade = Some(LevelUpgrade { to: FormatLevel::TWO, confirmed: confirmed.into_iter().collect() });
        let mut coordinator =
            ControlCoordinator::new(ControlProposal { upgrade, ..proposal() }, RequestIdAllocator::new(1, 1));
        advance(&mut coordinator, ms(0), &mut store);
        let (key, joined) = lease(joiner, LeaseState::Active);
        store.put(key, &joined);
        report(&mut coordinator, &mut store, first, &[]);
        assert_eq!(coordinator.unreported(), [second]);
        report(&mut coordinator, &mut store, second, &[]);
        assert_eq!(decision(&coordinator).unwrap().activation().map(|(level, _)| level), level);
    }
}

#[test]
fn b9_activation_covers_the_previous_one() {
    let mut scripted_store = scripted_store(&[lease(incarnation(1, 1), LeaseState::Active)], &[]);
    let mut coordinator = ControlCoordinator::new(proposal(), RequestIdAllocator::new(1, 1));
    advance(&mut coordinator, ms(0), &mut scripted_store);
    report(&mut coordinator, &mut scripted_store, incarnation(1, 1), &[(0, 2)]);
    assert_eq!(decision(&coordinator), Some(ControlDecision::Active(v(&[(0, 10)]))));
}

#[test]
fn entry_is_aborted_if_an_owner_is_fenced() {
    let leases = [lease(incarnation(1, 1), LeaseState::Active), lease(incarnation(2, 1), LeaseState::Fenced)];
    let mut scripted_store = scripted_store(&leases, &[manifest(0, Some(incarnation(2, 1)), 1, &[])]);
    let mut coordinator = ControlCoordinator::new(proposal(), RequestIdAllocator::new(1, 1));
    advance(&mut coordinator, ms(0), &mut scripted_store);
    report(&mut coordinator, &mut scripted_store, incarnation(1, 1), &[]);
    assert_eq!(decision(&coordinator), Some(ControlDecision::Aborted));
}

#[test]
fn owner_that_joined_during_the_hold_need_not_report() {
    let mut scripted_store = scripted_store(&[lease(incarnation(1, 1), LeaseState::Active)], &[]);
    let mut coordinator = ControlCoordinator::new(proposal(), RequestIdAllocator::new(1, 1));
    advance(&mut coordinator, ms(0), &mut scripted_store);
    let (key, joiner) = lease(incarnation(2, 1), LeaseState::Active);
    scripted_store.put(key, &joiner);
    scripted_store.put(ObjectKey::Manifest(ranges()[0]), &manifest(0, Some(incarnation(2, 1)), 1, &[(0, 30)]));
    report(&mut coordinator, &mut scripted_store, incarnation(1, 1), &[]);
    assert_eq!(decision(&coordinator), Some(ControlDecision::Active(v(&[(0, 30)]))));
}

#[test]
fn entry_is_aborted_if_a_report_is_missing_for_two_seconds() {
    let leases = [lease(incarnation(1, 1), LeaseState::Active), lease(incarnation(2, 1), LeaseState::Active)];
    let mut scripted_store = scripted_store(&leases, &[]);
    let mut coordinator = ControlCoordinator::new(proposal(), RequestIdAllocator::new(1, 1));
    advance(&mut coordinator, ms(0), &mut scripted_store);
    report(&mut coordinator, &mut scripted_store, incarnation(1, 1), &[]);
    advance(&mut coordinator, ms(1_999), &mut scripted_store);
    assert_eq!(decision(&coordinator), None);
    advance(&mut coordinator, ms(2_000), &mut scripted_store);
    assert_eq!(decision(&coordinator), Some(ControlDecision::Aborted));
}

#[test]
fn existing_decision_is_adopted() {
    let mut scripted_store = scripted_store(&[lease(incarnation(1, 1), LeaseState::Active)], &[]);
    let mut coordinator = ControlCoordinator::new(proposal(), RequestIdAllocator::new(1, 1));
    advance(&mut coordinator, ms(0), &mut scripted_store);
    scripted_store.put(ObjectKey::Decision(ControlIndex(3)), &ControlDecision::Aborted);
    report(&mut coordinator, &mut scripted_store, incarnation(1, 1), &[]);
    assert_eq!(decision(&coordinator), Some(ControlDecision::Aborted));
}

#[test]
fn existing_entry_is_not_overwritten() {
    let mut scripted_store = scripted_store(&[], &[]);
    let other = ControlEntry { nonce: Nonce(99), ..proposal().entry };
    scripted_store.put(ObjectKey::Control(ControlIndex(3)), &other);
    let mut coordinator = ControlCoordinator::new(proposal(), RequestIdAllocator::new(1, 1));
    advance(&mut coordinator, ms(0), &mut scripted_store);
    assert_eq!(coordinator.outcome(), Some(&ProposalOutcome::Superseded));
    assert_eq!(scripted_store.read(&ObjectKey::Control(ControlIndex(3))), Some(other));
}

#[test]
fn nothing_is_prepared_while_a_manifest_is_behind_the_index_in_force() {
    let behind = [manifest(1, None, 0, &[])];
    let mut store = scripted_store(&[], &behind);
    let mut coordinator = ControlCoordinator::new(proposal(), RequestIdAllocator::new(1, 1));
    advance(&mut coordinator, ms(0), &mut store);
    assert_eq!(coordinator.outcome(), Some(&ProposalOutcome::NotReady(ranges()[1])));
    assert_eq!(store.read::<ControlEntry>(&ObjectKey::Control(ControlIndex(3))), None);
    let overridden = ControlProposal { overridden: true, ..proposal() };
    let mut coordinator = ControlCoordinator::new(overridden, RequestIdAllocator::new(1, 1));
    advance(&mut coordinator, ms(0), &mut store);
    assert_eq!(store.read::<ControlEntry>(&ObjectKey::Control(ControlIndex(3))), Some(proposal().entry));
}

/// Node 1 owns all ranges, after this many earlier starts.
fn large_cluster(ranges: u32, starts: u64, level: FormatLevel) -> (ControlCoordinator, ScriptedStore) {
    let ranges = RangeId::split_evenly(ranges);
    let mut leases = vec![lease(incarnation(1, 1), LeaseState::Active)];
    leases.extend((1..=starts).map(|boot| lease(incarnation(2, boot), LeaseState::Fenced)));
    let owned = manifest(0, Some(incarnation(1, 1)), 1, &[(0, 40)]);
    let manifests: Vec<Manifest> = ranges.iter().map(|range| Manifest { range: *range, ..owned.clone() }).collect();
    let proposal = ControlProposal { ranges, level, ..proposal() };
    (ControlCoordinator::new(proposal, RequestIdAllocator::new(1, 1)), scripted_store(&leases, &manifests))
}

/// Runs a proposal with replies after 30 ms. Returns the number of requests from the entry to the decision.
fn requests_in_hold(coordinator: &mut ControlCoordinator, store: &mut ScriptedStore) -> usize {
    let mut count = 0;
    let mut out = Vec::new();
    let mut now = ms(0);
    while coordinator.outcome().is_none() {
        now = now + Span::millis(30);
        for request in requests(&std::mem::take(&mut out)) {
            count += usize::from(count > 0 || matches!(request, StoreRequest::Put { .. }));
            coordinator.reply(now, &store.answer(&request), &mut out);
        }
        coordinator.advance(now, &mut out);
        if count > 0 {
            coordinator.report(now, incarnation(1, 1), ControlIndex(3), v(&[(0, 20)]).into(), &mut out);
        }
    }
    count
}

#[test]
fn hold_takes_five_requests_with_16384_ranges_and_5000_past_starts() {
    let (mut coordinator, mut store) = large_cluster(16_384, 5_000, FormatLevel::FOUR);
    assert_eq!(requests_in_hold(&mut coordinator, &mut store), 5);
    assert_eq!(decision(&coordinator).unwrap().activation().unwrap().1.offsets, v(&[(0, 40)]));
}

#[test]
fn few_manifests_are_read_again_after_a_recent_fence_or_beside_earlier_releases() {
    for (starts, level, reads) in [(0, FormatLevel::NEWEST, 0), (1, FormatLevel::NEWEST, 4), (0, FormatLevel::FOUR, 4)]
    {
        let (mut coordinator, mut store) = large_cluster(4, starts, level);
        assert_eq!(requests_in_hold(&mut coordinator, &mut store), 5 + reads);
    }
}

#[test]
fn many_manifests_are_read_again_unless_every_node_is_known_to_be_upgraded() {
    for (upgraded, reads) in [(None, 1024), (Some(incarnation(1, 1)), 0)] {
        let (mut coordinator, mut store) = large_cluster(1024, 0, FormatLevel::FOUR);
        coordinator.proposal.entry.coordinator = incarnation(3, 1);
        coordinator.proposal.upgraded_nodes.extend(upgraded);
        assert_eq!(requests_in_hold(&mut coordinator, &mut store), 5 + reads);
    }
}

#[test]
fn b11_commit_of_a_node_that_ended_before_the_hold_counts() {
    for has_started_before in [true, false] {
        let (mut coordinator, mut store) = large_cluster(2, 0, FormatLevel::NEWEST);
        let (key, other) = lease(incarnation(2, 1), LeaseState::Active);
        if has_started_before {
            store.put(key.clone(), &other);
        }
        let mut out = Vec::new();
        coordinator.advance(ms(0), &mut out);
        while !matches!(requests(&out)[0], StoreRequest::Put { .. }) {
            for request in requests(&std::mem::take(&mut out)) {
                coordinator.reply(ms(0), &store.answer(&request), &mut out);
            }
        }

        store.put(key, &Lease { state: LeaseState::Released, ..other });
        store.put(ObjectKey::Manifest(ranges()[0]), &manifest(0, Some(incarnation(1, 1)), 1, &[(0, 500)]));
        store.serve(out, |reply, out| assert!(coordinator.reply(ms(0), reply, out)));
        report(&mut coordinator, &mut store, incarnation(1, 1), &[(0, 50)]);
        assert_eq!(decision(&coordinator).unwrap().activation().unwrap().1.offsets, v(&[(0, 500)]));
    }
}

proptest! {
    /// A is exactly the maximum of reports, manifests and the previous activation.
    #[test]
    fn activation_is_exactly_the_maximum_of_its_inputs(
        reports in prop::collection::vec(prop::collection::btree_map(0u32..4, 0u64..100, 0..4), 1..4),
        stored in prop::collection::vec(prop::collection::btree_map(0u32..4, 0u64..100, 0..4), 2),
    ) {
        let incarnations: Vec<Incarnation> = (0..reports.len() as u32).map(|node| incarnation(node, 1)).collect();
        let leases: Vec<_> = incarnations.iter().map(|incarnation| lease(*incarnation, LeaseState::Active)).collect();
        let pairs = |map: &BTreeMap<u32, u64>| map.iter().map(|(p, next)| (*p, *next)).collect::<Vec<_>>();
        let manifests: Vec<_> = stored.iter().enumerate().map(|(i, at)| manifest(i, Some(incarnations[0]), 1, &pairs(at))).collect();
        let mut scripted_store = scripted_store(&leases, &manifests);
        let mut coordinator = ControlCoordinator::new(proposal(), RequestIdAllocator::new(1, 1));
        advance(&mut coordinator, ms(0), &mut scripted_store);
        for (incarnation, at) in incarnations.iter().zip(&reports) {
            report(&mut coordinator, &mut scripted_store, *incarnation, &pairs(at));
        }
        let Some(ControlDecision::Active(at)) = decision(&coordinator) else { return Err(TestCaseError::fail("not active")) };
        for p in 0..4u32 {
            let named = reports.iter().chain(&stored).filter_map(|map| map.get(&p).copied());
            let want = named.chain((p == 0).then_some(10)).max().unwrap_or(0);
            prop_assert_eq!(at.get(PartitionId(p)), want);
        }
    }
}
