//! Tests of an engine that owns all ranges: idle ranges advance with the lease, and due effects survive a refused
//! input.
use featuregrid_protocol::control::{ControlChange, ControlDecision};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::lease::{Lease, LeaseState};
use featuregrid_protocol::limits::RECONCILING_RANGES_MAX;
use featuregrid_protocol::position::{PartitionPosition, PartitionPositions, offsets};

use super::*;
use crate::ownership::ProgressSource;
use crate::ownership::script::*;
use crate::ports::{ObjectKey, StoreRequest};

struct Script {
    engine: OwnershipEngine,
    store: ScriptedStore,
    now: MonotonicTime,
}

impl Script {
    /// A node that owns none of the ranges.
    fn running(ranges: u32) -> Self {
        let genesis = ControlChange::Genesis { ranges, v0: v(&[(0, 5), (1, 5)]), definitions: String::new() };
        let engine = OwnershipEngine::new(NodeId(1), 7, Some(genesis));
        let mut script = Self { engine, store: ScriptedStore::default(), now: ms(0) };
        while !script.engine.is_running() {
            script.tick();
        }
        script
    }

    /// A node that owns four ranges.
    fn owning() -> Self {
        let mut script = Self::running(4);
        script.claim_all();
        script
    }

    /// Returns the number of requests before the first reply.
    fn claim_all(&mut self) -> usize {
        let all: RangeSet = self.engine.ranges().into_iter().collect();
        let effects = self.engine.set_desired(self.now, &all);
        let first = requests(&effects).len();
        self.serve(effects);
        assert!(self.engine.ranges().into_iter().all(|range| self.engine.manifest(range).is_some()));
        first
    }

    fn serve(&mut self, effects: Vec<OwnershipEffect>) -> Vec<OwnershipEffect> {
        let engine = &mut self.engine;
        let now = self.now;
        self.store.serve(effects, |reply, out| out.extend(engine.reply(now, reply)))
    }

    /// Time passes, and everything is answered at once.
    fn tick(&mut self) -> Vec<OwnershipEffect> {
        self.now = self.now + Span::millis(100);
        [ProgressSource::Reader, ProgressSource::Fold, ProgressSource::Disk]
            .into_iter()
            .for_each(|what| self.engine.report_progress(what));
        let effects = self.engine.tick(self.now);
        let mut seen = self.serve(effects);
        if seen.contains(&OwnershipEffect::Restore) {
            let effects = self.engine.on_restored(self.now);
            seen.extend(self.serve(effects));
        }
        seen
    }

    fn advance_idle(&mut self, at: &[(usize, &[(u32, u64)])]) -> Result<(), IdleAdvanceError> {
        let ranges = self.engine.ranges();
        let position = |(partition, next): &(u32, u64)| (PartitionId(*partition), PartitionPosition::start(*next));
        let positions: Vec<(RangeId, PartitionPositions)> =
            at.iter().map(|(range, at)| (ranges[*range], at.iter().map(position).collect())).collect();
        self.engine.advance_idle(self.now, &positions)
    }

    /// Ticks until the node record is stored; returns the indexes of the advanced ranges.
    fn recorded(&mut self) -> Vec<usize> {
        for _ in 0..10 {
            let seen = self.tick();
            if let Some(ranges) =
                seen.iter().find_map(|e| if let OwnershipEffect::Recorded { ranges } = e { Some(ranges) } else { None })
            {
                return ranges.iter().map(|range| range.index()).collect();
            }
        }
        panic!("no renewal carried it");
    }

    /// The offsets of the ranges as a successor would read them from the store.
    fn stored(&self) -> Vec<OffsetVector> {
        let lease: Lease = self.store.read(&ObjectKey::Lease(Incarnation { node: NodeId(1), boot: 1 })).unwrap();
        let ranges = self.engine.ranges().into_iter();
        let positions = ranges.map(|range| {
            let mut manifest = self.store.read(&ObjectKey::Manifest(range)).unwrap();
            lease.record.raise(&mut manifest);
            offsets(&manifest.positions)
        });
        positions.collect()
    }
}

#[test]
fn many_ranges_are_claimed_a_few_at_a_time() {
    assert_eq!(Script::running(1024).claim_all(), RECONCILING_RANGES_MAX);
}

#[test]
fn idle_ranges_advance_to_their_common_positions() {
    let mut script = Script::owning();
    assert_eq!(script.advance_idle(&[(0, &[(0, 20), (1, 9)]), (2, &[(0, 21), (1, 8)])]), Ok(()));
    assert_eq!(script.advance_idle(&[]), Err(IdleAdvanceError::Undecided));
    assert_eq!(script.recorded(), [0, 2]);
    let begin = v(&[(0, 5), (1, 5)]);
    let moved = v(&[(0, 20), (1, 8)]);
    assert_eq!(script.stored(), [moved.clone(), begin.clone(), moved.clone(), begin.clone()]);
    // A range that is still being rebuilt is skipped, and earlier entries of the record are preserved.
    assert_eq!(script.advance_idle(&[(0, &[(0, 30), (1, 30)]), (1, &[(0, 6), (1, 6)])]), Ok(()));
    assert_eq!(script.recorded(), [0]);
    assert_eq!(script.stored(), [v(&[(0, 30), (1, 30)]), begin.clone(), moved, begin]);
}

#[test]
fn idle_ranges_do_not_advance_without_a_lease() {
    let mut script = Script::owning();
    script.now = script.now + Span::seconds(3);
    assert_eq!(script.advance_idle(&[(0, &[(0, 20)])]), Err(IdleAdvanceError::NotLeased));
}

#[test]
fn due_effects_survive_a_refused_input() {
    let mut script = Script::owning();
    let range = script.engine.ranges()[0];
    let now = script.now + Span::seconds(1);
    let positions = PartitionPositions::new();
    let part = [][..].into();
    let snapshot = EncodedSnapshot {
        positions,
        index: ControlIndex(0),
        since: None,
        replaces_deltas: false,
        erasure: ControlIndex(0),
        part,
    };
    [ProgressSource::Reader, ProgressSource::Fold, ProgressSource::Disk]
        .into_iter()
        .for_each(|what| script.engine.report_progress(what));
    assert!(matches!(script.engine.commit(now, range, snapshot), Err(CommitError::Behind { .. })));
    // The lease renewal was due during the refused call.
    let asked = requests(&script.engine.tick(now));
    assert!(
        asked.iter().any(|request| matches!(request, StoreRequest::Put { key: ObjectKey::Lease(_), .. })),
        "{asked:?}"
    );
}

fn propose(script: &mut Script) {
    let change = ControlChange::Definitions { definitions: String::new(), start_offsets: OffsetVector::default() };
    let effects = script.engine.propose(script.now, change, false).unwrap();
    script.serve(effects);
}

#[test]
fn report_covers_what_the_node_has_made_durable() {
    let mut script = Script::owning();
    script.advance_idle(&[(0, &[(0, 20), (1, 9)])]).unwrap();
    propose(&mut script);
    let effects = script.engine.on_held(script.now, ControlIndex(1), ActivationPoint::default());
    script.serve(effects);
    let decision = script.store.read(&ObjectKey::Decision(ControlIndex(1)));
    assert_eq!(decision, Some(ControlDecision::Active(v(&[(0, 20), (1, 9)]))));
}

#[test]
fn repeated_aborts_are_no_progress() {
    let mut script = Script::owning();
    propose(&mut script);
    let mut longest = None;
    for _ in 0..200 {
        script.tick();
        longest = longest.max(script.engine.proposal_stalled_for(script.now));
    }
    assert!(longest > Some(Span::seconds(14)), "{longest:?}");
}

#[test]
fn c14_delayed_start_ends_if_its_node_has_a_later_lease() {
    let genesis = ControlChange::Genesis { ranges: 1, v0: v(&[]), definitions: String::new() };
    let engine = OwnershipEngine::new(NodeId(1), 7, Some(genesis));
    let mut script = Script { engine, store: ScriptedStore::default(), now: ms(0) };
    let empty_listing = script.store.answer(&request(&script.engine.tick(ms(0))));
    let (key, later) = lease(incarnation(1, 2), LeaseState::Active);
    script.store.put(key, &later);

    let effects = script.engine.reply(ms(0), &empty_listing);
    assert!(!script.serve(effects).contains(&OwnershipEffect::Restore));
    assert_eq!(script.engine.lease_loss(), Some(LeaseLoss::Fenced));
}
