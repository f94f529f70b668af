//! Each lost object of a control log is named, and so is each manifest from which no range can be restored.
use featuregrid_protocol::backfill::{BackfillEnd, BackfillRequest};
use featuregrid_protocol::ids::{Epoch, NodeId, PartitionId};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};

use super::*;
use crate::ownership::control::ControlParticipant;
use crate::ownership::script::{ScriptedStore, ms};
use crate::ports::RequestIdAllocator;

const TEXT: &str = "
project: shop
entities:
  user: { join_keys: [user_id] }
sources:
  payments: { kafka: { topic: payments }, format: json, fields: { user_id: user_id }, event_timestamp: ts }
feature_views:
  visits: { entity: user, source: payments, features: { n: { count: true, window: 1d } } }
";
const OWNER: Incarnation = Incarnation { node: NodeId(0), boot: 1 };

fn entry(index: u64) -> ObjectKey {
    ObjectKey::Control(ControlIndex(index))
}

fn decision(index: u64) -> ObjectKey {
    ObjectKey::Decision(ControlIndex(index))
}

/// A cluster of one range, in which each of `changes` was activated.
fn log_of(changes: Vec<ControlChange>) -> ControlObjects {
    let genesis = ControlChange::genesis(FormatLevel::NEWEST, 1, OffsetVector::default(), TEXT.to_owned());
    let active = ControlDecision::active(FormatLevel::NEWEST, OffsetVector([(PartitionId(0), 5)].into()).into());
    let mut objects = ControlObjects::new();
    for (index, change) in (0..).zip([genesis].into_iter().chain(changes)) {
        let stored = ControlEntry { index: ControlIndex(index), change, coordinator: OWNER, nonce: Nonce(7) };
        objects.insert(entry(index), codec::encode(&stored).unwrap().into());
        objects.extend((index > 0).then(|| (decision(index), codec::encode(&active).unwrap().into())));
    }
    objects
}

fn replay_at_once(
    objects: &ControlObjects,
    manifests: &StoredManifests,
) -> Result<Option<StoredControlLog>, ControlLogDamage> {
    let mut replay = ControlLogReplay::default();
    replay.add(objects)?;
    replay.finish(manifests)
}

fn apply() -> ControlChange {
    ControlChange::Definitions { definitions: TEXT.to_owned(), start_offsets: OffsetVector::default() }
}

fn split() -> ControlChange {
    ControlChange::Split { definitions: TEXT.to_owned(), ranges: 2 }
}

fn backfill() -> Vec<ControlChange> {
    let rebuild = ["visits".to_owned()].into();
    let request = Box::new(BackfillRequest { definitions: TEXT.into(), rebuild, ..BackfillRequest::default() });
    vec![
        ControlChange::Backfill { definitions: TEXT.to_owned(), start_offsets: OffsetVector::default(), request },
        ControlChange::EndBackfill { definitions: TEXT.to_owned(), end: BackfillEnd::Switched },
    ]
}

fn manifests(range: RangeId, index: u64, offsets: &OffsetVector) -> StoredManifests {
    let manifest = Manifest {
        range,
        epoch: Epoch(1),
        owner: Some(OWNER),
        released_to: None,
        positions: offsets.0.iter().map(|(partition, next)| (*partition, PartitionPosition::start(*next))).collect(),
        index: ControlIndex(index),
        parts: Vec::new(),
        nonce: Nonce(1),
    };
    StoredManifests { readable: [(range, manifest)].into(), ..StoredManifests::default() }
}

fn replay(objects: &ControlObjects) -> StoredControlLog {
    replay_at_once(objects, &StoredManifests::default()).unwrap().unwrap()
}

fn missing(objects: &ControlObjects, manifests: &StoredManifests) -> Option<ObjectKey> {
    match replay_at_once(objects, manifests) {
        Ok(_) => None,
        Err(ControlLogDamage::Missing { key, .. }) => Some(key),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn only_the_last_decision_can_be_lost_without_a_gap() {
    let whole = log_of(vec![apply(), apply()]);
    let at_last = manifests(RangeId::WHOLE, 2, &OffsetVector::default());
    assert_eq!(missing(&whole, &at_last), None);
    for key in whole.keys() {
        let mut objects = whole.clone();
        objects.remove(key);
        assert_eq!(missing(&objects, &StoredManifests::default()), (*key != decision(2)).then(|| key.clone()));
        assert_eq!(missing(&objects, &at_last).as_ref(), Some(key));
    }
}

#[test]
fn undecided_and_aborted_entries_change_no_plan() {
    let mut objects = log_of(vec![apply(), apply()]);
    objects.remove(&decision(2));
    assert_eq!(replay(&objects).served().index, ControlIndex(1));
    objects.insert(decision(2), codec::encode(&ControlDecision::Aborted).unwrap().into());
    assert_eq!(replay(&objects).served().index, ControlIndex(1));
    let damage = replay_at_once(&objects, &manifests(RangeId::WHOLE, 2, &OffsetVector::default())).err();
    let witness = ObjectKey::Manifest(RangeId::WHOLE);
    assert_eq!(damage, Some(ControlLogDamage::Aborted { key: decision(2), witness }));
}

#[test]
fn manifest_of_a_later_cluster_split_or_backfill_is_ahead() {
    let none = OffsetVector::default();
    assert!(replay_at_once(&ControlObjects::new(), &StoredManifests::default()).unwrap().is_none());
    assert_eq!(missing(&ControlObjects::new(), &manifests(RangeId::WHOLE, 0, &none)), Some(entry(0)));
    let child = manifests(RangeId::split_evenly(2)[0], 0, &none);
    assert_eq!(missing(&log_of(Vec::new()), &child), Some(entry(1)));
    assert_eq!(missing(&log_of(vec![split()]), &child), None);
    let required = replay(&log_of(backfill())).served().backfills.required.clone();
    let backfilled = manifests(RangeId::WHOLE, 0, &required);
    assert_eq!(missing(&log_of(Vec::new()), &backfilled), Some(entry(1)));
    assert_eq!(missing(&log_of(backfill()), &backfilled), None);
}

#[test]
fn range_needs_a_snapshot_from_after_the_last_backfill() {
    let key = || ObjectKey::Manifest(RangeId::WHOLE);
    let none = StoredManifests::default();
    assert_eq!(replay(&log_of(vec![apply()])).lost_snapshots(&none), [SnapshotLoss::Unclaimed(key())]);
    let log = replay(&log_of(backfill()));
    assert_eq!(log.lost_snapshots(&none), [SnapshotLoss::Missing(key())]);
    assert_eq!(log.lost_snapshots(&manifests(RangeId::WHOLE, 2, &log.served().backfills.required)), []);
    let mut older = manifests(RangeId::WHOLE, 2, &OffsetVector::default());
    assert_eq!(log.lost_snapshots(&older), [SnapshotLoss::Outdated { manifest: key(), backfill: 1 }]);
    older.without_lease.insert(OWNER);
    assert_eq!(log.lost_snapshots(&older), [SnapshotLoss::Lease { lease: ObjectKey::Lease(OWNER), manifest: key() }]);
}

#[test]
fn child_without_a_manifest_has_that_of_its_parent() {
    let children = || RangeId::split_evenly(2).into_iter().map(ObjectKey::Manifest);
    let parent = manifests(RangeId::WHOLE, 0, &OffsetVector::default());
    let log = replay(&log_of(vec![split()]));
    assert_eq!(log.lost_snapshots(&parent), []);
    assert_eq!(log.current(&parent).count(), 2);
    assert_eq!(log.lost_snapshots(&StoredManifests::default()), Vec::from_iter(children().map(SnapshotLoss::Missing)));
    let later = replay(&log_of(vec![split(), apply()]));
    assert_eq!(later.lost_snapshots(&parent), Vec::from_iter(children().map(SnapshotLoss::Unclaimed)));
}

#[test]
fn an_amendment_without_a_decision_is_no_gap() {
    let amendment = || ControlChange::Amendment { definitions: TEXT.to_owned() };
    let mut objects = log_of(vec![amendment(), apply(), amendment()]);
    objects.retain(|key, _| ![decision(1), decision(3)].contains(key));
    let log = replay(&objects);
    assert_eq!([log.served().index, log.served().revision()], [2, 3].map(ControlIndex));
}

#[test]
fn participant_that_resumes_equals_one_that_reads_the_whole_log() {
    let mut objects =
        log_of(vec![apply(), split(), ControlChange::Amendment { definitions: TEXT.to_owned() }, apply()]);
    objects.remove(&decision(3));
    objects.remove(&decision(4));
    let position = replay_at_once(&objects, &StoredManifests::default()).unwrap().unwrap().position();
    let mut store = ScriptedStore::default();
    for (key, bytes) in objects {
        store.write(key, bytes);
    }

    let mut follow = |mut participant: ControlParticipant| {
        let mut out = Vec::new();
        participant.advance(ms(0), &mut out);
        store.serve(out, |reply, out| assert!(participant.reply(ms(0), reply, out)));
        assert_eq!(participant.held_by(), Some(ControlIndex(4)));
        (participant.active().cloned(), participant.revision(), participant.level(), participant.layout().cloned())
    };
    let requests = || RequestIdAllocator::new(1, 1);
    let resumed = follow(ControlParticipant::resume(OWNER, requests(), position));
    assert_eq!(resumed, follow(ControlParticipant::new(OWNER, requests(), None)));
}

#[test]
fn gap_between_two_batches_is_named() {
    let mut first = log_of(vec![apply(), apply()]);
    let second: ControlObjects = [entry(2), decision(2)].iter().filter_map(|key| first.remove_entry(key)).collect();
    first.remove(&decision(1));
    let mut replay = ControlLogReplay::default();
    assert_eq!(replay.add(&first), Ok(()));
    assert_eq!(replay.add(&second), Err(ControlLogDamage::Missing { key: decision(1), witness: entry(2) }));
}
