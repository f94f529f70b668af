//! Checks that eviction does not affect updates, reads, digests, snapshots or activations.

use std::iter::once;
use std::sync::Arc;

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::ViewId;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::{LadderLevel, LadderPlan, Plan, ViewPlan};
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::{Span, Timestamp};
use proptest::prelude::*;

use super::activation;
use super::support::{
    SECOND, ShardTestEvent, ShardTestLog, columns, events, key_bytes, measures, plan, plans, schedules, shard,
    six_events, source, view,
};
use crate::shard::{
    BoundedShard, MemoryBound, MemoryEvictionStore, RangeSnapshot, ResultSelection, ScanProgress, Shard, SweepBudget,
};
use crate::window::AsOf;

/// An operation between two frames.
#[derive(Clone, Copy, Debug)]
enum TestStep {
    Evict {
        bytes: usize,
    },
    Read {
        key: u8,
    },
    /// Starts a full or incremental snapshot scan.
    Begin {
        base: bool,
    },
    /// Continues the scan.
    Slice {
        words: usize,
    },
    /// Finishes the scan.
    End,
    /// Frees expired entities.
    Sweep,
    /// Compares the whole state.
    Digest,
    /// Restores the range from its parts, if they are up to date.
    Restart,
}

fn acts() -> impl Strategy<Value = Vec<Vec<TestStep>>> {
    let act = prop_oneof![
        6 => (1usize..6000).prop_map(|bytes| TestStep::Evict { bytes }),
        3 => (0u8..4).prop_map(|key| TestStep::Read { key }),
        3 => any::<bool>().prop_map(|base| TestStep::Begin { base }),
        3 => (0usize..200).prop_map(|words| TestStep::Slice { words }),
        3 => Just(TestStep::End),
        3 => Just(TestStep::Sweep),
        1 => Just(TestStep::Digest),
        1 => Just(TestStep::Restart),
    ];
    prop::collection::vec(prop::collection::vec(act, 0..5), 40)
}

/// A shard that evicts, and a reference shard that does not.
struct ShardPair {
    bounded: BoundedShard,
    reference: Shard,
    set: RangeSet,
    range: RangeId,
    /// The range's committed snapshot parts.
    parts: Vec<RangeSnapshot>,
    /// The expected result of the running scan.
    expected: Option<RangeSnapshot>,
}

impl ShardPair {
    fn new(plan: &Arc<Plan>, ranges: u32, which: usize) -> Self {
        let (one, set) = shard(plan, ranges);
        let bounded =
            BoundedShard::new(one, Some(MemoryBound { bytes: 0, store: Box::new(MemoryEvictionStore::default()) }));
        let ranges: Vec<RangeId> = set.iter().collect();
        let range = ranges[which % ranges.len()];
        Self { bounded, reference: shard(plan, ranges.len() as u32).0, set, range, parts: Vec::new(), expected: None }
    }

    fn since(&self) -> Option<OffsetVector> {
        self.parts.last().map(|part| offsets(&part.head.positions))
    }

    fn act(&mut self, act: TestStep) -> Result<(), TestCaseError> {
        let range = self.range;
        match act {
            TestStep::Evict { bytes } => prop_assert!(self.bounded.evict(bytes).unwrap()),
            TestStep::Read { key } => {
                let key = key_bytes(key);
                let as_of = AsOf::Now { clock: Timestamp(0) };
                let views = [ResultSelection::whole(self.reference.plan(), 0)];
                let reading = self.bounded.read_views(once(KeyHash::of(&key)), &views, |it| it.read(0, &key, as_of));
                prop_assert_eq!(reading.unwrap(), self.reference.read(0, &key, as_of));
            }
            TestStep::Begin { base } => {
                let since = self.since().filter(|_| !base);
                if self.bounded.shard_mut().scanner().begin_scan(range, since.as_ref()).is_some() {
                    self.expected = self.reference.snapshot(range);
                }
            }
            TestStep::Slice { words } => {
                self.bounded.scan(range, words).unwrap();
            }
            TestStep::End => self.end()?,
            TestStep::Sweep => _ = self.bounded.sweep(SweepBudget::PER_RUN).unwrap(),
            TestStep::Digest => self.compare()?,
            TestStep::Restart => {
                let current = self.reference.positions(range).map(offsets);
                if self.since() == current && !self.parts.is_empty() {
                    let plan = Arc::clone(self.reference.plan());
                    let shard = self.bounded.shard_mut();
                    shard.install(&self.parts, |_| Some(Arc::clone(&plan))).unwrap();
                    self.expected = None;
                }
            }
        }
        Ok(())
    }

    /// Checks that base and deltas restore the state at the start of the last scan.
    fn end(&mut self) -> Result<(), TestCaseError> {
        let Some(expected) = self.expected.take() else { return Ok(()) };
        while self.bounded.scan(self.range, 100).unwrap() == Some(ScanProgress::More) {}
        let snapshot = self.bounded.shard_mut().scanner().take_scan(self.range).unwrap().into_snapshot();
        if snapshot.head.since.is_none() {
            self.parts.clear();
        }
        self.parts.push(snapshot);
        let plan = Arc::clone(self.reference.plan());
        let mut restored = Shard::new(Arc::clone(&plan));
        restored.install(&self.parts, |_| Some(Arc::clone(&plan))).unwrap();
        prop_assert_eq!(restored.snapshot(self.range), Some(expected));
        Ok(())
    }

    fn compare(&mut self) -> Result<(), TestCaseError> {
        for range in self.set.iter() {
            let snapshot = self.bounded.with_range(range).unwrap().snapshot(range);
            prop_assert_eq!(snapshot, self.reference.snapshot(range));
        }
        prop_assert_eq!(self.bounded.shard_mut().digest(), self.reference.digest());
        prop_assert_eq!(self.bounded.shard().statistics().evicted(), 0);
        Ok(())
    }

    fn apply(&mut self, frame: &Frame) {
        let hashes = frame.chunk.rows.iter().map(|row| row.head.hash);
        self.bounded.with_entities(hashes).unwrap().apply(frame, &self.set);
        self.reference.apply(frame, &self.set);
    }
}

fn with_copies_of_view(plan: &Plan, views: u64) -> Arc<Plan> {
    let view = &plan.views[0];
    let copies = (0..views).map(|number| ViewPlan { id: ViewId(view.id.0 + number), ..view.clone() });
    Arc::new(Plan { views: Vec::from_iter(copies).into(), ..plan.clone() })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(featuregrid_fixtures::cases(200)))]

    #[test]
    fn eviction_is_not_observable(
        plan in plans(), list in events(), schedule in schedules(), acts in acts(), split in 0u32..3, which: usize,
        views in prop_oneof![4 => Just(1), 1 => Just(8)],
    ) {
        // With eight views, most reads only borrow their pages.
        let plan = with_copies_of_view(&plan, views);
        let log = ShardTestLog::new(&list);
        let mut pair = ShardPair::new(&plan, 1 << split, which);
        for (number, (partition, from, to)) in schedule.cuts(&log).into_iter().enumerate() {
            for act in acts.get(number).into_iter().flatten() {
                pair.act(*act)?;
            }
            pair.apply(&log.frame(&plan, partition, from, to));
        }
        pair.end()?;
        pair.compare()?;
    }

    #[test]
    fn activation_converts_evicted_entities(
        list in events(), schedule in schedules(), kind: activation::LadderFlags, split in 0u32..3, bytes in 1usize..6000, same: bool,
        which: usize, when: prop::sample::Index,
    ) {
        let (old, changed) = activation::plans(kind);
        // An unchanged plan reloads no entities.
        let again = Plan { index: changed.index, ..(*old).clone() };
        let new = if same { Arc::new(again) } else { changed };
        let log = ShardTestLog::new(&list);
        let cuts = schedule.cuts(&log);
        let when = when.index(cuts.len());
        let mut pair = ShardPair::new(&old, 1 << split, which);
        let mut v = OffsetVector::default();
        for (number, (partition, from, to)) in cuts.into_iter().enumerate() {
            if number == when {
                pair.bounded.evict(bytes).unwrap();
                let before = pair.bounded.shard().statistics().evicted();
                prop_assert!(pair.bounded.switch(&new, &v).unwrap().is_empty());
                prop_assert!(pair.reference.switch(Arc::clone(&new), &v).is_empty());
                prop_assert!(!same || pair.bounded.shard().statistics().evicted() >= before);
            }
            pair.bounded.evict(bytes).unwrap();
            let plan = if number < when { &old } else { &new };
            pair.apply(&log.frame(plan, partition, from, to));
            v.0.insert(featuregrid_protocol::ids::PartitionId(partition), to);
        }
        pair.compare()?;
    }
}

#[test]
fn eviction_frees_memory_and_expired_records_are_dropped() {
    // The longest window is 20 s.
    let (plan, _) = activation::plans((false, false));
    let mut list = six_events();
    let much_later = ShardTestEvent { offset: 9, ts: Timestamp(1000 * SECOND), key: Some(3), ..list[0].clone() };
    list.push(much_later);
    let log = ShardTestLog::new(&list);
    let mut pair = ShardPair::new(&plan, 1, 0);
    pair.apply(&log.frame(&plan, 0, 0, 5));
    pair.apply(&log.frame(&plan, 1, 0, 2));
    let keys = pair.reference.statistics().entities();
    let bytes = pair.reference.statistics().bytes();
    pair.bounded.enforce_limit().unwrap();
    let shard = pair.bounded.shard();
    assert_eq!((shard.statistics().entities(), shard.statistics().evicted()), (keys, 2));
    assert!(shard.statistics().bytes() < bytes);

    pair.apply(&log.frame(&plan, 0, 5, 10));
    assert_eq!(pair.bounded.shard().statistics().evicted(), 2);
    pair.act(TestStep::Begin { base: true }).unwrap();
    assert_eq!((pair.bounded.shard().statistics().evicted(), pair.bounded.shard().statistics().entities()), (0, 1));
    pair.end().unwrap();
    pair.compare().unwrap();
}

#[test]
fn reads_of_one_view_among_many_leave_an_entity_evicted_until_they_have_paid_for_its_reload() {
    let plan = with_copies_of_view(&activation::plans((false, false)).0, 20);
    let list = six_events();
    let mut pair = ShardPair::new(&plan, 1, 0);
    pair.apply(&ShardTestLog::new(&list).frame(&plan, 0, 0, 5));
    pair.bounded.enforce_limit().unwrap();
    let entities = pair.bounded.shard().statistics().entities();

    for reads in 1..=20 {
        pair.act(TestStep::Read { key: list[0].key.unwrap() }).unwrap();
        assert_eq!(pair.bounded.reloaded(), reads / 20);
        assert_eq!(pair.bounded.shard().statistics().entities(), entities);
    }
    pair.compare().unwrap();
}

#[test]
fn sweep_frees_expired_entities_but_a_running_snapshot_keeps_them() {
    let (plan, _) = activation::plans((false, false));
    let mut list = six_events();
    list.push(ShardTestEvent { offset: 9, ts: Timestamp(1000 * SECOND), key: Some(3), ..list[0].clone() });
    let log = ShardTestLog::new(&list);
    for evicted_bytes in [0, 1, usize::MAX] {
        let mut pair = ShardPair::new(&plan, 1, 0);
        pair.apply(&log.frame(&plan, 0, 0, 5));
        pair.apply(&log.frame(&plan, 1, 0, 2));
        pair.bounded.evict(evicted_bytes).unwrap();
        pair.act(TestStep::Sweep).unwrap();
        assert_eq!(pair.bounded.shard().statistics().entities(), 2);

        pair.act(TestStep::Begin { base: true }).unwrap();
        pair.apply(&log.frame(&plan, 0, 5, 10));
        pair.act(TestStep::Sweep).unwrap();
        assert_eq!(pair.bounded.shard().statistics().entities(), 1);

        pair.end().unwrap();
        pair.act(TestStep::Sweep).unwrap();
        assert_eq!(pair.bounded.evicted_bytes(), 0);
        pair.compare().unwrap();
    }
}

/// Text hashes are large, so their sum needs a wide cell, also in a page that is reloaded before its rows are tiled.
#[test]
fn reloaded_page_keeps_the_magnitude_of_text_hashes() {
    let levels = vec![LadderLevel { hop: Span::seconds(1), span: Span::seconds(60) }];
    let windows = levels.iter().map(|level| (level.span, level.hop)).collect();
    let ladder = LadderPlan { levels, lifetime: false, exact: false, quarters: None, columns: columns([0, 4]) };
    let plan = plan(0, source(Span::seconds(5), Span::seconds(3)), vec![view(vec![ladder], &[windows], measures())]);
    let event = |offset, seconds: i64, number| ShardTestEvent {
        partition: 0,
        offset,
        ts: Timestamp(seconds * SECOND),
        key: Some(1),
        present: if number == 0 { 1 } else { 0b10001 },
        bad: 0,
        numbers: [0, 0, 0, 0, number, 0],
        id: None,
    };
    let log = ShardTestLog::new(&[event(0, 0, 44), event(1, 0, 62), event(2, 30, 0)]);
    let mut pair = ShardPair::new(&plan, 1, 0);
    pair.apply(&log.frame(&plan, 0, 0, 2));
    pair.bounded.evict(1).unwrap();
    pair.apply(&log.frame(&plan, 0, 2, 3));
    pair.compare().unwrap();
}
