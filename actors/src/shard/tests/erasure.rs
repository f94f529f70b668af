//! Checks that an erased entity returns by no way: older rows, older parts, or the eviction store.

use std::cell::Cell;
use std::iter::once;
use std::sync::Arc;

use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::ids::{ControlIndex, Offset};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::snapshot::SnapshotPage;

use super::activation::far;
use super::loading::StoredSnapshot;
use super::support::{ShardTestEvent, ShardTestLog, key_bytes, shard, six_events, two_level_plan};
use crate::shard::{BoundedShard, CleanupProgress, MemoryBound, MemoryEvictionStore, ScanProgress, Shard};
use crate::snapshot::RangeLoader;

const RANGE: RangeId = RangeId::WHOLE;
const ERASED: u8 = 7;
/// Each user has one event before this offset. The erased one has another at it.
const USERS: Offset = 200;

struct ErasureRig {
    old: Arc<Plan>,
    new: Arc<Plan>,
    log: ShardTestLog,
    bounded: BoundedShard,
    ranges: RangeSet,
}

impl ErasureRig {
    /// With the events before `end`.
    fn at(end: Offset) -> Self {
        let old = two_level_plan(0);
        let key = ErasureKey { join_key: "user_id".into(), value: format!("user-{ERASED}") };
        let new = Arc::new(Plan { index: ControlIndex(1), ..old.erasure_rules().searching(&[key]) });
        let event = |(offset, key)| ShardTestEvent { offset, key: Some(key), ..six_events().remove(0) };
        let log = ShardTestLog::new(&Vec::from_iter((0..).zip((0..USERS as u8).chain([ERASED])).map(event)));
        let (mut shard, ranges) = shard(&old, 1);
        shard.apply(&log.frame(&old, 0, 0, end), &ranges);
        let bound = MemoryBound { bytes: usize::MAX, store: Box::new(MemoryEvictionStore::default()) };
        Self { old, new, log, bounded: BoundedShard::new(shard, Some(bound)), ranges }
    }

    fn evicted(mut self) -> Self {
        self.bounded.evict(usize::MAX).unwrap();
        assert_eq!(self.bounded.shard().statistics().page_bytes(), 0);
        self
    }

    fn switched(mut self) -> Self {
        assert!(self.bounded.switch(&self.new, &far()).unwrap().is_empty());
        self
    }

    fn apply(mut self, from: Offset, to: Offset) -> Self {
        let frame = self.log.frame(if from < USERS { &self.old } else { &self.new }, 0, from, to);
        self.bounded.with_entities_of(&frame).unwrap().apply(&frame, &self.ranges);
        self
    }

    /// The pages of the running scan, or else of a new scan.
    fn pages(&mut self) -> Vec<SnapshotPage> {
        self.bounded.shard_mut().scanner().begin_scan(RANGE, None);
        while self.bounded.scan(RANGE, 100).unwrap() == Some(ScanProgress::More) {}
        self.bounded.shard_mut().scanner().take_scan(RANGE).unwrap().into_snapshot().pages
    }

    fn clean(&mut self) -> CleanupProgress {
        let mut slices = std::iter::repeat_with(|| self.bounded.clean(self.new.index).unwrap());
        slices.find(|progress| *progress != CleanupProgress::More).unwrap()
    }

    fn holds_erased(&mut self) -> bool {
        !self.bounded.pages_with(&[KeyHash::of(&key_bytes(ERASED))]).unwrap().is_empty()
    }
}

fn pages_of_others() -> Vec<SnapshotPage> {
    let mut pages = ErasureRig::at(USERS).pages();
    pages.retain(|page| page.key != key_bytes(ERASED));
    assert_eq!(pages.len() as u64, USERS - 1);
    pages
}

#[test]
fn switch_drops_only_the_erased_entity() {
    let mut rig = ErasureRig::at(USERS);
    assert!(rig.holds_erased());
    assert_eq!(rig.switched().pages(), pages_of_others());
}

/// Trace X1.
#[test]
fn older_rows_after_the_switch_give_the_same_state() {
    let [early, late] = [ErasureRig::at(1).switched().apply(1, USERS), ErasureRig::at(USERS).switched()]
        .map(|mut rig| rig.bounded.shard_mut().snapshot(RANGE));
    assert_eq!(early, late);
}

#[test]
fn restore_from_an_older_part_leaves_the_entity_out() {
    let ErasureRig { old, new, mut bounded, .. } = ErasureRig::at(USERS);
    let StoredSnapshot { mut manifest, part } = StoredSnapshot::new(&bounded.shard_mut().snapshot(RANGE).unwrap());
    manifest.index = new.index;
    let plan = |index| [&old, &new].into_iter().find(|plan| plan.index == index).cloned();
    let loader = RangeLoader::new(Shard::new(Arc::clone(&new)), &manifest, &[part], plan, &manifest.positions).unwrap();
    let mut restored = Shard::new(Arc::clone(&new));
    loader.for_each(|slice| restored.load(slice.unwrap()).unwrap());
    assert_eq!(restored.snapshot(RANGE).unwrap().pages, pages_of_others());
}

/// Trace X2.
#[test]
fn evicted_entity_is_in_no_scan_and_no_reload() {
    let mut rig = ErasureRig::at(USERS).evicted().switched();
    assert_eq!(rig.pages(), pages_of_others());
    assert_eq!(rig.bounded.reloaded(), 0);
    assert_eq!(rig.bounded.with_range(RANGE).unwrap().snapshot(RANGE).unwrap().pages, pages_of_others());
}

#[test]
fn later_event_starts_an_entity_that_survives_eviction_split_and_cleanup() {
    let mut rig = ErasureRig::at(USERS).evicted().switched().apply(USERS, USERS + 1).evicted();
    assert_eq!(rig.pages(), ErasureRig::at(USERS).switched().apply(USERS, USERS + 1).pages());
    assert!(rig.bounded.shard_mut().split_next(2));
    assert_eq!(rig.clean(), CleanupProgress::Done);
    rig.bounded.with_entities(once(KeyHash::of(&key_bytes(ERASED)))).unwrap();
    assert!(rig.holds_erased());
}

#[test]
fn cleanup_removes_the_record_also_after_a_split() {
    let mut rig = ErasureRig::at(USERS).evicted();
    assert_eq!(rig.clean(), CleanupProgress::Waiting);
    rig = rig.switched();
    let bytes = rig.bounded.evicted_bytes();
    assert_eq!(rig.bounded.clean(rig.new.index).unwrap(), CleanupProgress::More);
    assert!(rig.bounded.shard_mut().split_next(2) && rig.holds_erased());
    assert_eq!(rig.clean(), CleanupProgress::Done);
    assert!(!rig.holds_erased() && rig.bounded.evicted_bytes() < bytes);
    assert_eq!(rig.bounded.shard().statistics().evicted() as u64, USERS - 1);
}

#[test]
fn scan_from_before_the_switch_keeps_its_state_and_delays_the_cleanup() {
    let mut rig = ErasureRig::at(USERS).evicted();
    rig.bounded.shard_mut().scanner().begin_scan(RANGE, None).unwrap();
    rig = rig.switched();
    assert_eq!(rig.clean(), CleanupProgress::Waiting);
    assert_eq!(rig.pages(), ErasureRig::at(USERS).pages());
    assert_eq!(rig.clean(), CleanupProgress::Done);
}

#[test]
fn switch_shows_progress_for_each_range() {
    let ErasureRig { old, new, .. } = ErasureRig::at(USERS);
    let mut bounded = BoundedShard::new(shard(&old, 4).0, None);
    let slices = Cell::new(0);
    let count = |slice: &mut dyn FnMut()| {
        slice();
        slices.set(slices.get() + 1);
    };
    assert!(bounded.switch_in_slices(&new, &far(), &count).unwrap().is_empty());
    assert_eq!(slices.get(), 4);
}
