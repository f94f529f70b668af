//! Checks that a snapshot scan captures the state at its start despite concurrent changes, and that base and committed
//! deltas restore the state even if some commits fail.

use std::sync::Arc;

use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Timestamp;
use proptest::prelude::*;

use super::support::{FrameSchedule, ShardTestLog, events, key_bytes, plans, schedules, shard};
use crate::shard::{RangeSnapshot, ScanProgress, Shard, SnapshotScope};
use crate::window::AsOf;

/// An operation between two frames.
#[derive(Clone, Copy, Debug)]
enum TestStep {
    /// Starts a full or incremental scan.
    Begin { base: bool },
    /// Starts a scan that is to replace the deltas.
    BeginSinceBase,
    /// Continues the scan.
    Slice { words: usize },
    /// Finishes the scan. `commits` is whether the manifest write succeeds.
    End { commits: bool },
    /// Reads an entity, which folds its pages.
    Read { key: u8 },
    /// Computes the digest, which also folds pages.
    Digest,
    /// Takes a one-step snapshot during the scan.
    Snapshot,
    /// Restores from the committed parts.
    Restart,
}

fn acts() -> impl Strategy<Value = Vec<Vec<TestStep>>> {
    let act = prop_oneof![
        3 => any::<bool>().prop_map(|base| TestStep::Begin { base }),
        2 => Just(TestStep::BeginSinceBase),
        4 => (0usize..200).prop_map(|words| TestStep::Slice { words }),
        3 => any::<bool>().prop_map(|commits| TestStep::End { commits }),
        3 => (0u8..4).prop_map(|key| TestStep::Read { key }),
        1 => Just(TestStep::Digest),
        1 => Just(TestStep::Snapshot),
        1 => Just(TestStep::Restart),
    ];
    prop::collection::vec(prop::collection::vec(act, 0..4), 40)
}

/// A range and its committed parts.
struct StoredRange {
    range: RangeId,
    parts: Vec<RangeSnapshot>,
    /// The expected result of the running scan.
    expected: Option<RangeSnapshot>,
}

impl StoredRange {
    fn since(&self) -> Option<OffsetVector> {
        self.parts.last().map(|part| offsets(&part.head.positions))
    }

    fn end(&mut self, shard: &mut Shard, commits: bool, fresh: impl Fn() -> Shard) -> Result<(), TestCaseError> {
        let Some(expected) = self.expected.take() else { return Ok(()) };
        while shard.scanner().scan(self.range, 100) == Some(ScanProgress::More) {}
        let scanned = shard.scanner().take_scan(self.range).unwrap();
        let mut parts = self.parts.clone();
        if scanned.replaces_deltas {
            parts.truncate(1);
        }
        let snapshot = scanned.into_snapshot();
        if snapshot.head.since.is_none() {
            prop_assert_eq!(&snapshot, &expected);
            parts.clear();
        }
        parts.push(snapshot);
        let mut restored = fresh();
        let plan = Arc::clone(restored.plan());
        restored.install(&parts, |_| Some(Arc::clone(&plan))).unwrap();
        prop_assert_eq!(restored.snapshot(self.range), Some(expected));
        if commits {
            self.parts = parts;
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(featuregrid_fixtures::cases(150)))]

    #[test]
    fn scan_captures_the_state_at_its_start(
        plan in plans(), list in events(), schedule in schedules(), acts in acts(), split in 0u32..3, which: prop::sample::Index,
    ) {
        let log = ShardTestLog::new(&list);
        let (mut scanned, set) = shard(&plan, 1 << split);
        let (mut reference, _) = shard(&plan, 1 << split);
        let ranges: Vec<RangeId> = set.iter().collect();
        let mut stored = StoredRange { range: ranges[which.index(ranges.len())], parts: Vec::new(), expected: None };
        let fresh = || Shard::new(Arc::clone(&plan));
        for (number, (partition, from, to)) in schedule.cuts(&log).into_iter().enumerate() {
            for act in acts.get(number).into_iter().flatten() {
                match act {
                    TestStep::Begin { base } => {
                        let since = stored.since().filter(|_| !base);
                        if let Some(head) = scanned.scanner().begin_scan(stored.range, since.as_ref()) {
                            prop_assert_eq!(head.since.is_some(), since.is_some());
                            stored.expected = reference.snapshot(stored.range);
                        }
                    }
                    TestStep::BeginSinceBase => {
                        let base = stored.parts.first().map(|base| offsets(&base.head.positions));
                        let scope = base.map_or(SnapshotScope::All, SnapshotScope::SinceBase);
                        if scanned.scanner().begin_scan_of(stored.range, &scope).is_some() {
                            stored.expected = reference.snapshot(stored.range);
                        }
                    }
                    TestStep::Slice { words } => {
                        scanned.scanner().scan(stored.range, *words);
                    }
                    TestStep::End { commits } => stored.end(&mut scanned, *commits, fresh)?,
                    TestStep::Read { key } => {
                        scanned.read(0, &key_bytes(*key), AsOf::Now { clock: Timestamp(0) });
                    }
                    TestStep::Digest => prop_assert_eq!(scanned.digest(), reference.digest()),
                    TestStep::Snapshot => prop_assert_eq!(scanned.snapshot(stored.range), reference.snapshot(stored.range)),
                    TestStep::Restart => {
                        let current = reference.positions(stored.range).cloned();
                        if stored.since() == current.as_ref().map(offsets) && !stored.parts.is_empty() {
                            scanned.install(&stored.parts, |_| Some(Arc::clone(&plan))).unwrap();
                            stored.expected = None;
                        }
                    }
                }
            }
            let frame = log.frame(&plan, partition, from, to);
            let rows = (scanned.apply(&frame, &set).rows, reference.apply(&frame, &set).rows);
            prop_assert_eq!(rows.0, rows.1);
        }
        stored.end(&mut scanned, false, fresh)?;
        prop_assert_eq!(scanned.snapshot(stored.range), reference.snapshot(stored.range));
        prop_assert_eq!(scanned.digest(), reference.digest());
    }

    /// A range counts as changed only if it received rows itself.
    #[test]
    fn range_without_rows_is_unchanged(plan in plans(), list in events(), schedule in schedules()) {
        let log = ShardTestLog::new(&list);
        let (mut shard, set) = shard(&plan, 4);
        let begins: Vec<_> = set.iter().map(|range| (range, offsets(shard.positions(range).unwrap()))).collect();
        let mut cuts = schedule.cuts(&log);
        cuts.truncate(3);
        for (partition, from, to) in cuts {
            shard.apply(&log.frame(&plan, partition, from, to), &set);
        }
        for (range, begin) in begins {
            let has_rows = shard.snapshot(range).is_some_and(|snapshot| !snapshot.head.rows.is_empty());
            prop_assert_eq!(shard.has_changed_since(range, &begin), Some(has_rows));
        }
    }
}

#[test]
fn scan_respects_the_slice_budget() {
    let plan = super::support::two_level_plan(0);
    let list: Vec<_> = (0..200).flat_map(|_| super::support::six_events()).collect();
    let log = ShardTestLog::new(&list);
    let (mut shard, set) = shard(&plan, 1);
    for (partition, from, to) in FrameSchedule(vec![]).cuts(&log) {
        shard.apply(&log.frame(&plan, partition, from, to), &set);
    }
    let range = RangeId::WHOLE;
    assert!(shard.scanner().begin_scan(range, None).is_some());
    assert!(shard.scanner().begin_scan(range, None).is_none(), "one at a time");
    assert!(shard.scanner().take_scan(range).is_none(), "not done yet");
    let mut slices = 0;
    while shard.scanner().scan(range, 1) == Some(ScanProgress::More) {
        slices += 1;
    }
    assert!(slices > 1);
    assert!(shard.statistics().scan_bytes() > 0);
    assert!(shard.scanner().take_scan(range).is_some());
    assert_eq!((shard.statistics().scan_bytes(), shard.scanner().scan(range, 1)), (0, None));
}
