//! Checks that a range is restored in slices between other work, and that a split changes no state.

use std::sync::Arc;

use featuregrid_protocol::ids::{Epoch, Nonce};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::SLICE_WORDS;
use featuregrid_protocol::manifest::{Manifest, SnapshotPart};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::all_offsets;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Timestamp;
use proptest::prelude::*;

use super::support::{
    ShardTestEvent, ShardTestLog, VIEW, events, key_bytes, plans, schedules, shard, six_events, two_level_plan,
};
use crate::shard::{RangeSnapshot, RestoreSlice, Shard};
use crate::snapshot::RangeLoader;
use crate::window::AsOf;

const NOW: AsOf = AsOf::Now { clock: Timestamp(0) };

/// A range as it is in the store, with one part.
pub(super) struct StoredSnapshot {
    pub(super) manifest: Manifest,
    pub(super) part: Arc<[u8]>,
}

impl StoredSnapshot {
    pub(super) fn new(snapshot: &RangeSnapshot) -> Self {
        let part: Arc<[u8]> = snapshot.encode().unwrap().into();
        let head = &snapshot.head;
        let manifest = Manifest {
            range: head.range,
            epoch: Epoch(1),
            owner: None,
            released_to: None,
            positions: head.positions.clone(),
            index: head.index,
            parts: vec![SnapshotPart {
                name: "base".into(),
                bytes: part.len() as u64,
                v: all_offsets(&head.positions),
            }],
            nonce: Nonce(0),
        };
        Self { manifest, part }
    }

    /// For the range or one of its children.
    fn loader(&self, plan: &Arc<Plan>, range: RangeId) -> RangeLoader {
        let manifest = self.manifest.for_child(range);
        let empty = Shard::new(Arc::clone(plan));
        let parts = [Arc::clone(&self.part)];
        RangeLoader::new(empty, &manifest, &parts, |_| Some(Arc::clone(plan)), &manifest.positions).unwrap()
    }
}

/// One range with 256 entities, and the slices that restore it.
fn large_range() -> (Shard, Vec<RestoreSlice>) {
    let plan = two_level_plan(0);
    let event = |key: u8| ShardTestEvent { offset: key.into(), key: Some(key), ..six_events().remove(0) };
    let log = ShardTestLog::new(&(0..=u8::MAX).map(event).collect::<Vec<_>>());
    let (mut original, ranges) = shard(&plan, 1);
    original.apply(&log.frame(&plan, 0, 0, 256), &ranges);
    let stored = StoredSnapshot::new(&original.snapshot(RangeId::WHOLE).unwrap());
    let slices: Vec<RestoreSlice> = stored.loader(&plan, RangeId::WHOLE).map(Result::unwrap).collect();
    assert!(slices.len() > 2, "{} slices", slices.len());
    (original, slices)
}

#[test]
fn no_slice_exceeds_its_size_by_more_than_one_entity() {
    let (_, slices) = large_range();
    let sizes: Vec<Vec<usize>> = slices.iter().map(|slice| slice.entities().collect()).collect();
    assert_eq!(sizes.iter().map(Vec::len).sum::<usize>(), 256);
    for entities in sizes {
        assert!(entities.iter().rev().skip(1).sum::<usize>() < SLICE_WORDS, "{entities:?}");
    }
}

#[test]
fn a_loading_range_is_absent_until_its_last_slice() {
    let (mut original, slices) = large_range();
    let mut restored = Shard::new(Arc::clone(original.plan()));
    for slice in slices {
        assert!((0..=u8::MAX).all(|key| restored.read(0, &key_bytes(key), NOW).is_none()));
        assert_eq!((restored.ranges().count(), restored.range_of(KeyHash(0))), (0, None));
        assert!(restored.positions(RangeId::WHOLE).is_none() && restored.snapshot(RangeId::WHOLE).is_none());
        restored.load(slice).unwrap();
    }
    assert_eq!(restored.read(0, &key_bytes(7), NOW), original.read(0, &key_bytes(7), NOW));
    assert_eq!(restored.digest(), original.digest());
}

#[test]
fn a_dropped_range_is_absent_before_its_pages_are_freed() {
    let (mut shard, _) = large_range();
    assert!(shard.drop_range(RangeId::WHOLE));
    assert!(shard.read(0, &key_bytes(7), NOW).is_none() && shard.statistics().page_bytes() > 0);
    let slices = std::iter::from_fn(|| shard.free_dropped(SLICE_WORDS).then_some(())).count();
    assert!(slices > 2, "{slices} slices");
    assert_eq!(shard.statistics().page_bytes(), 0);
}

#[cfg(feature = "host")]
#[tokio::test]
async fn reads_are_answered_between_the_slices_of_a_restore() {
    use crate::host::{
        ActorSupervisor, EntityLookup, ShardActor, ShardArguments, ShardRead, ShardReadItem, ShardReadOutcome,
    };
    use crate::shard::ResultSelection;

    let (mut original, _) = large_range();
    let plan = Arc::clone(original.plan());
    let stored = StoredSnapshot::new(&original.snapshot(RangeId::WHOLE).unwrap());
    let supervisor = ActorSupervisor::start(Vec::new()).await.unwrap();
    let arguments = ShardArguments {
        plan: Arc::clone(&plan),
        bound: None,
        apply_hook: Arc::new(|_, fold| fold()),
        slice_hook: Arc::new(|slice| slice()),
        view_sampler: Default::default(),
    };
    let handle = ShardActor::start(arguments, supervisor.get_cell()).await.unwrap();
    // It requires no offsets, like a read with `max_staleness`.
    let read = async || {
        let key = key_bytes(7);
        let read = ShardRead {
            index: plan.index,
            selections: [ResultSelection::whole(&plan, 0)].into(),
            sent: Arc::default(),
            items: [ShardReadItem { entity: 0, selection: 0, hash: KeyHash::of(&key) }].into(),
            entities: [EntityLookup { key: key.into(), as_of: NOW }].into(),
            at_least: Arc::default(),
            meter: None,
        };
        handle.read(read).await.unwrap().outcomes[0]
    };

    // The read is queued behind the first slice. The range is complete with the last one, and would then answer.
    let (loaded, early) = tokio::join!(biased; handle.load(stored.loader(&plan, RangeId::WHOLE)), read());
    assert_eq!(loaded, Ok(Ok(())));
    assert!(matches!(early, ShardReadOutcome::NotLocal), "{early:?}");
    assert!(matches!(read().await, ShardReadOutcome::Answered(0)));

    // The caller leaves while its read is in the mailbox.
    tokio::select! { biased; _ = read() => panic!("the shard has not run yet"), () = async {} => {} }
    assert_eq!(handle.status().await.unwrap().reads, 2);
    supervisor.stop(None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(featuregrid_fixtures::cases(100)))]

    /// Children that are split in memory, and children that are restored from their parent's part, continue like it.
    #[test]
    fn children_continue_like_their_parent(
        plan in plans(), list in events(), schedule in schedules(), stop: prop::sample::Index, bits in 1u8..4,
    ) {
        let log = ShardTestLog::new(&list);
        let cuts = schedule.cuts(&log);
        let stop = stop.index(cuts.len());
        let (mut parent, set) = shard(&plan, 1);
        let (mut split, _) = shard(&plan, 1);
        let mut restored = Shard::new(Arc::clone(&plan));
        for (at, (partition, from, to)) in cuts.into_iter().enumerate() {
            let frame = log.frame(&plan, partition, from, to);
            parent.apply(&frame, &set);
            split.apply(&frame, &set);
            if at > stop {
                restored.apply(&frame, &set);
            } else if at == stop {
                let stored = StoredSnapshot::new(&parent.snapshot(RangeId::WHOLE).unwrap());
                for child in RangeId::WHOLE.split(bits) {
                    stored.loader(&plan, child).load_into(&mut restored).unwrap();
                }
                prop_assert!(split.split_next(bits) && !split.split_next(bits));
            }
        }
        for children in [&mut split, &mut restored] {
            prop_assert!(children.ranges().eq(RangeId::WHOLE.split(bits)));
            prop_assert_eq!(children.digest(), parent.digest());
            prop_assert_eq!(children.statistics().rows(VIEW), parent.statistics().rows(VIEW));
        }
    }
}
