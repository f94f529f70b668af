//! Tests of the conditions for a claim and of its epoch.
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::node_record::NodeRecord;
use featuregrid_protocol::position::offsets;
use proptest::prelude::*;

use super::*;
use crate::ownership::script::*;
use crate::ports::PutOutcome;

fn range() -> RangeId {
    RangeId::split_evenly(4)[1]
}

fn claimant() -> ClaimRequest {
    let nonce = Nonce(1);
    let v0 = v(&[(0, 5)]);
    ClaimRequest {
        me: incarnation(1, 1),
        nonce,
        released: None,
        v0,
        index: ControlIndex(2),
        origin: RangeOrigin::Genesis,
    }
}

fn manifest(epoch: u64, owner: Option<Incarnation>, released_to: Option<Incarnation>) -> Manifest {
    let positions = [(PartitionId(0), PartitionPosition::start(70))].into();
    let epoch = Epoch(epoch);
    let index = ControlIndex(1);
    Manifest { range: range(), epoch, owner, released_to, positions, index, parts: Vec::new(), nonce: Nonce(9) }
}

struct Script {
    claim: RangeClaim,
    requests: RequestIdAllocator,
    fenced: FencedNodes,
}

impl Script {
    fn new(claimant: ClaimRequest, fenced: &[Incarnation]) -> Self {
        let fenced = fenced.iter().map(|incarnation| (*incarnation, NodeRecord::default())).collect();
        Self { claim: RangeClaim::new(range(), claimant), requests: RequestIdAllocator::new(1, 1), fenced }
    }

    fn at(&mut self, now: MonotonicTime, leased: bool) -> Vec<OwnershipEffect> {
        let mut out = Vec::new();
        self.claim.advance(now, leased, &mut self.requests, &mut out);
        out
    }

    fn answer(&mut self, reply: &StoreReply) {
        let mut out = Vec::new();
        assert!(self.claim.reply(ms(10), reply, &self.fenced, &mut out));
        assert_eq!(out, []);
    }

    /// Serves the manifest read; returns the resulting write, if any.
    fn read(&mut self, found_there: &Manifest) -> Option<StoreRequest> {
        let read = request(&self.at(ms(0), true));
        self.answer(&found(&read, found_there, 4));
        let out = self.at(ms(20), true);
        requests(&out).into_iter().find(|request| matches!(request, StoreRequest::Put { .. }))
    }
}

#[test]
fn first_claim_starts_at_genesis_offsets() {
    let mut script = Script::new(claimant(), &[]);
    let read = request(&script.at(ms(0), true));
    script.answer(&absent(&read));
    let write = request(&script.at(ms(1), true));
    assert_eq!(condition(&write), PutCondition::Absent);
    let first: Manifest = body(&write);
    assert_eq!((first.epoch, first.owner, first.index), (Epoch(1), Some(incarnation(1, 1)), ControlIndex(2)));
    assert_eq!(offsets(&first.positions), v(&[(0, 5)]));
    script.answer(&done(&write, 1));
    assert_eq!(
        script.claim.outcome(),
        Some(&ClaimOutcome::Acquired(VersionedManifest { manifest: first, etag: etag(1) }))
    );
}

#[test]
fn a_released_range_is_taken_with_the_next_epoch_and_all_its_state() {
    let released = manifest(6, None, Some(incarnation(1, 1)));
    let mut script = Script::new(claimant(), &[]);
    let write = script.read(&released).unwrap();
    assert_eq!(condition(&write), PutCondition::Matches(etag(4)));
    let next =
        Manifest { epoch: Epoch(7), owner: Some(incarnation(1, 1)), released_to: None, nonce: Nonce(1), ..released };
    assert_eq!(body::<Manifest>(&write), next);
}

#[test]
fn c6_claim_merges_positions_from_the_fenced_lease() {
    let dead = manifest(6, Some(incarnation(2, 1)), None);
    let mut script = Script::new(claimant(), &[]);
    let mut record = NodeRecord::default();
    record.add(&[(PartitionId(0), PartitionPosition::start(95))].into(), [&dead]);
    script.fenced.insert(incarnation(2, 1), record);
    let write = script.read(&dead).unwrap();
    assert_eq!(offsets(&body::<Manifest>(&write).positions), v(&[(0, 95)]));
}

#[test]
fn claim_requires_a_free_released_or_fenced_range() {
    let me = incarnation(1, 1);
    let other = incarnation(2, 1);
    let reclaimer = ClaimRequest { released: Some(Epoch(6)), ..claimant() };
    for (claimant, owner, released_to, fenced, may) in [
        (claimant(), Some(other), None, vec![], false),
        (claimant(), Some(other), None, vec![other], true),
        (claimant(), Some(incarnation(1, 0)), None, vec![], false),
        (claimant(), None, None, vec![], true),
        (claimant(), None, Some(me), vec![], true),
        (claimant(), None, Some(other), vec![], false),
        (claimant(), None, Some(other), vec![other], true),
        (reclaimer.clone(), None, Some(other), vec![], true),
        (reclaimer, Some(other), None, vec![], false),
    ] {
        let mut script = Script::new(claimant, &fenced);
        let write = script.read(&manifest(6, owner, released_to));
        assert_eq!(write.is_some(), may, "{owner:?} {released_to:?} {fenced:?}");
        if !may {
            assert_eq!(script.claim.outcome(), Some(&ClaimOutcome::Refused { epoch: Epoch(6), owner, released_to }));
        }
    }
    // A release in an earlier epoch gives no right to reclaim.
    let mut script = Script::new(ClaimRequest { released: Some(Epoch(5)), ..self::claimant() }, &[]);
    assert_eq!(script.read(&manifest(6, None, Some(other))), None);
}

#[test]
fn nothing_is_written_without_a_lease() {
    let mut script = Script::new(claimant(), &[]);
    let read = request(&script.at(ms(0), false));
    script.answer(&absent(&read));
    assert_eq!(script.at(ms(5), false), []);
    assert_eq!(requests(&script.at(ms(6), true)).len(), 1);
}

#[test]
fn claim_that_loses_the_race_is_refused() {
    let mut script = Script::new(claimant(), &[]);
    let write = script.read(&manifest(6, None, None)).unwrap();
    script.answer(&put(&write, PutOutcome::Lost));
    let back = request(&script.at(ms(30), true));
    script.answer(&found(&back, &manifest(7, Some(incarnation(2, 1)), None), 5));
    let refused = ClaimOutcome::Refused { epoch: Epoch(7), owner: Some(incarnation(2, 1)), released_to: None };
    assert_eq!(script.claim.outcome(), Some(&refused));
}

proptest! {
    /// Exactly one of several concurrent claims wins, with the next epoch, under any interleaving.
    #[test]
    fn one_claimant_wins(order in prop::collection::vec(0usize..3, 0..40)) {
        let mut store = ScriptedStore::default();
        store.put(ObjectKey::Manifest(range()), &manifest(6, None, None));
        let mut claims: Vec<_> = (0..3u32).map(|node| {
            let claimant = ClaimRequest { me: incarnation(node, 1), nonce: Nonce(100 + u64::from(node)), ..claimant() };
            (Script::new(claimant, &[]), None::<StoreRequest>)
        }).collect();
        for at in order.into_iter().chain((0..30).map(|i| i % 3)) {
            let (script, open) = &mut claims[at];
            match open.take() {
                Some(request) => script.answer(&store.answer(&request)),
                None => *open = requests(&script.at(ms(1_000), true)).pop(),
            }
        }
        let winners: Vec<_> = claims.iter().filter(|(s, _)| matches!(s.claim.outcome(), Some(ClaimOutcome::Acquired(_)))).collect();
        prop_assert_eq!(winners.len(), 1);
        prop_assert!(claims.iter().all(|(script, _)| script.claim.outcome().is_some()));
        let stored: Manifest = store.read(&ObjectKey::Manifest(range())).unwrap();
        prop_assert_eq!(stored.epoch, Epoch(7));
        prop_assert_eq!(stored.owner, Some(winners[0].0.claim.claimant.me));
    }
}
