//! Checks that eviction does not affect updates, reads, digests, snapshots or activations.

use std::iter::once;
use std::sync::Arc;

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::{LadderLevel, LadderPlan, Plan};
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::{Span, Timestamp};
use proptest::prelude::*;

use super::activation;
use super::support::{
    Event, Log, SECOND, columns, events, key_bytes, measures, plan, plans, schedules, shard, six_events, source, view,
};
use crate::shard::{Bound, BoundedShard, InMemory, Progress, RangeSnapshot, Shard};
use crate::window::AsOf;

/// An operation between two frames.
#[derive(Clone, Copy, Debug)]
enum Act {
    Passivate {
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
    /// Compares the whole state.
    Digest,
    /// Restores the range from its parts, if they are up to date.
    Restart,
}

fn acts() -> impl Strategy<Value = Vec<Vec<Act>>> {
    let act = prop_oneof![
        6 => (1usize..6000).prop_map(|bytes| Act::Passivate { bytes }),
        3 => (0u8..4).prop_map(|key| Act::Read { key }),
        3 => any::<bool>().prop_map(|base| Act::Begin { base }),
        3 => (0usize..200).prop_map(|words| Act::Slice { words }),
        3 => Just(Act::End),
        1 => Just(Act::Digest),
        1 => Just(Act::Restart),
    ];
    prop::collection::vec(prop::collection::vec(act, 0..5), 40)
}

/// A shard that evicts, and a reference shard that does not.
struct Pair {
    bounded: BoundedShard,
    through: Shard,
    set: RangeSet,
    range: RangeId,
    /// The range's committed snapshot parts.
    parts: Vec<RangeSnapshot>,
    /// The expected result of the running scan.
    truth: Option<RangeSnapshot>,
}

impl Pair {
    fn new(plan: &Arc<Plan>, ranges: u32, which: usize) -> Self {
        let (one, set) = shard(plan, ranges);
        let bounded = BoundedShard::new(one, Some(Bound { bytes: 0, store: Box::new(InMemory::default()) }));
        let ranges: Vec<RangeId> = set.iter().collect();
        let range = ranges[which % ranges.len()];
        Self { bounded, through: shard(plan, ranges.len() as u32).0, set, range, parts: Vec::new(), truth: None }
    }

    fn since(&self) -> Option<OffsetVector> {
        self.parts.last().map(|part| offsets(&part.head.positions))
    }

    fn act(&mut self, act: Act) -> Result<(), TestCaseError> {
        let range = self.range;
        match act {
            Act::Passivate { bytes } => prop_assert!(self.bounded.passivate(bytes).unwrap()),
            Act::Read { key } => {
                let key = key_bytes(key);
                let as_of = AsOf::Now { clock: Timestamp(0) };
                let reading = self.bounded.with(once(KeyHash::of(&key))).unwrap().read(0, &key, as_of);
                prop_assert_eq!(reading, self.through.read(0, &key, as_of));
            }
            Act::Begin { base } => {
                let since = self.since().filter(|_| !base);
                if self.bounded.shard_mut().begin_walk(range, since.as_ref()).is_some() {
                    self.truth = self.through.snapshot(range);
                }
            }
            Act::Slice { words } => {
                self.bounded.walk(range, words).unwrap();
            }
            Act::End => self.end()?,
            Act::Digest => self.compare()?,
            Act::Restart => {
                let stands = self.through.positions(range).map(offsets);
                if self.since() == stands && !self.parts.is_empty() {
                    let plan = Arc::clone(self.through.plan());
                    let shard = self.bounded.shard_mut();
                    shard.install(&self.parts, |_| Some(Arc::clone(&plan))).unwrap();
                    self.truth = None;
                }
            }
        }
        Ok(())
    }

    /// Checks that base and deltas restore the state at the start of the last scan.
    fn end(&mut self) -> Result<(), TestCaseError> {
        let Some(truth) = self.truth.take() else { return Ok(()) };
        while self.bounded.walk(self.range, 100).unwrap() == Some(Progress::More) {}
        let snapshot = self.bounded.shard_mut().take_walk(self.range).unwrap().into_snapshot();
        if snapshot.head.since.is_none() {
            self.parts.clear();
        }
        self.parts.push(snapshot);
        let plan = Arc::clone(self.through.plan());
        let mut restored = Shard::new(Arc::clone(&plan));
        restored.install(&self.parts, |_| Some(Arc::clone(&plan))).unwrap();
        prop_assert_eq!(restored.snapshot(self.range), Some(truth));
        Ok(())
    }

    fn compare(&mut self) -> Result<(), TestCaseError> {
        for range in self.set.iter() {
            let snapshot = self.bounded.with_range(range).unwrap().snapshot(range);
            prop_assert_eq!(snapshot, self.through.snapshot(range));
        }
        prop_assert_eq!(self.bounded.shard_mut().digest(), self.through.digest());
        prop_assert_eq!(self.bounded.shard().passivated(), 0);
        Ok(())
    }

    fn apply(&mut self, frame: &Frame) {
        let hashes = frame.rows.iter().map(|row| row.head.hash);
        self.bounded.with(hashes).unwrap().apply(frame, &self.set);
        self.through.apply(frame, &self.set);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn eviction_is_not_observable(
        plan in plans(), list in events(), schedule in schedules(), acts in acts(), split in 0u32..3, which: usize,
    ) {
        let log = Log::new(&list);
        let mut pair = Pair::new(&plan, 1 << split, which);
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
        list in events(), schedule in schedules(), kind: activation::Kind, split in 0u32..3, bytes in 1usize..6000, same: bool,
        which: usize, when: prop::sample::Index,
    ) {
        let (old, changed) = activation::plans(kind);
        // An unchanged plan reloads no entities.
        let again = Plan { index: changed.index, ..(*old).clone() };
        let new = if same { Arc::new(again) } else { changed };
        let log = Log::new(&list);
        let cuts = schedule.cuts(&log);
        let when = when.index(cuts.len());
        let mut pair = Pair::new(&old, 1 << split, which);
        let mut v = OffsetVector::default();
        for (number, (partition, from, to)) in cuts.into_iter().enumerate() {
            if number == when {
                pair.bounded.passivate(bytes).unwrap();
                let before = pair.bounded.shard().passivated();
                prop_assert!(pair.bounded.switch(&new, &v).unwrap().is_empty());
                prop_assert!(pair.through.switch(Arc::clone(&new), &v).is_empty());
                prop_assert!(!same || pair.bounded.shard().passivated() >= before);
            }
            pair.bounded.passivate(bytes).unwrap();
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
    let much_later = Event { offset: 9, ts: Timestamp(1000 * SECOND), key: Some(3), ..list[0].clone() };
    list.push(much_later);
    let log = Log::new(&list);
    let mut pair = Pair::new(&plan, 1, 0);
    pair.apply(&log.frame(&plan, 0, 0, 5));
    pair.apply(&log.frame(&plan, 1, 0, 2));
    let keys = pair.through.entities();
    let bytes = pair.through.bytes();
    pair.bounded.settle().unwrap();
    let shard = pair.bounded.shard();
    assert_eq!((shard.entities(), shard.passivated()), (keys, 2));
    assert!(shard.bytes() < bytes);

    pair.apply(&log.frame(&plan, 0, 5, 10));
    assert_eq!(pair.bounded.shard().passivated(), 2);
    pair.act(Act::Begin { base: true }).unwrap();
    assert_eq!((pair.bounded.shard().passivated(), pair.bounded.shard().entities()), (0, 1));
    pair.end().unwrap();
    pair.compare().unwrap();
}

/// Text hashes are large, so their sum needs a wide cell, also in a page that is reloaded before its rows are tiled.
#[test]
fn reloaded_page_keeps_the_magnitude_of_text_hashes() {
    let levels = vec![LadderLevel { hop: Span::seconds(1), span: Span::seconds(60) }];
    let windows = levels.iter().map(|level| (level.span, level.hop)).collect();
    let ladder = LadderPlan { levels, lifetime: false, exact: false, columns: columns([0, 4]) };
    let plan = plan(0, source(Span::seconds(5), Span::seconds(3)), vec![view(vec![ladder], &[windows], measures())]);
    let event = |offset, seconds: i64, number| Event {
        partition: 0,
        offset,
        ts: Timestamp(seconds * SECOND),
        key: Some(1),
        present: if number == 0 { 1 } else { 0b10001 },
        bad: 0,
        numbers: [0, 0, 0, 0, number, 0],
        id: None,
    };
    let log = Log::new(&[event(0, 0, 44), event(1, 0, 62), event(2, 30, 0)]);
    let mut pair = Pair::new(&plan, 1, 0);
    pair.apply(&log.frame(&plan, 0, 0, 2));
    pair.bounded.passivate(1).unwrap();
    pair.apply(&log.frame(&plan, 0, 2, 3));
    pair.compare().unwrap();
}
