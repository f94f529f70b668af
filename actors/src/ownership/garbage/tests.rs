//! Tests that only old parts of owned ranges are deleted, and only if neither the manifest nor a pending write refers
//! to them.
use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, Epoch, Nonce};
use featuregrid_protocol::manifest::SnapshotPart;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions};
use proptest::prelude::*;

use super::*;
use crate::ownership::script::{bytes, incarnation, requests};
use crate::ports::objects::InMemoryObjects;
use crate::ports::{GetOutcome, PutCondition};

const SETTINGS: GarbageSettings = GarbageSettings { every: Span::seconds(10), age: Span::seconds(60) };

/// The indexes of the owned ranges, and the parts of pending writes.
struct FakeReferences(BTreeSet<usize>, BTreeSet<String>);

impl PartReferences for FakeReferences {
    fn owns(&self, range: RangeId) -> bool {
        self.0.contains(&range.index())
    }

    fn may_refer_to(&self, _: RangeId, name: &str) -> bool {
        self.1.contains(name)
    }
}

fn manifest(range: RangeId, owner: u32, parts: &[String]) -> Manifest {
    Manifest {
        range,
        epoch: Epoch(3),
        owner: Some(incarnation(owner, 1)),
        released_to: None,
        positions: PartitionPositions::new(),
        index: ControlIndex(0),
        parts: parts
            .iter()
            .map(|name| SnapshotPart { name: name.clone(), bytes: 1, v: OffsetVector::default() })
            .collect(),
        nonce: Nonce(9),
    }
}

fn at(seconds: i64) -> MonotonicTime {
    MonotonicTime(0) + Span::seconds(seconds)
}

proptest! {
    #[test]
    fn only_old_unreferenced_parts_are_deleted(
        // Of each part: range, whether old, whether in the manifest, whether a write names it.
        parts in prop::collection::vec((0usize..4, any::<bool>(), any::<bool>(), any::<bool>()), 0..40),
        owned in prop::collection::btree_set(0usize..4, 0..5),
        taken in prop::collection::btree_set(0usize..4, 0..3),
        refusals in prop::collection::vec(any::<bool>(), 0..60),
    ) {
        let ranges = RangeId::split_evenly(4);
        let name = |at: usize| format!("{at:016x}");
        let mut objects = InMemoryObjects::default();
        for (number, (range, old, ..)) in parts.iter().enumerate() {
            let written = if *old { at(0) } else { at(50) };
            objects.put(written, &ObjectKey::Part(ranges[*range], name(number)), Arc::from(&b"x"[..]), &PutCondition::Absent);
        }
        for range in &ranges {
            let named = parts.iter().enumerate().filter(|(_, part)| part.0 == range.index() && part.2);
            let named: Vec<String> = named.map(|(number, _)| name(number)).collect();
            // Another node has claimed some ranges, unknown to this node.
            let owner = if taken.contains(&range.index()) { 7 } else { 1 };
            objects.put(at(0), &ObjectKey::Manifest(*range), bytes(&manifest(*range, owner, &named)), &PutCondition::Absent);
        }
        let named = parts.iter().enumerate().filter(|(_, part)| part.3).map(|(number, _)| name(number));
        let held = FakeReferences(owned.clone(), named.collect());
        let mut collector = GarbageCollector::new(at(90), incarnation(1, 1), SETTINGS, RequestIdAllocator::new(1, 1));
        let mut now = at(100);
        let mut refusals = refusals.into_iter();
        let mut removed = 0;
        for _ in 0..400 {
            let mut out = Vec::new();
            collector.advance(now, &held, &mut out);
            for request in requests(&out) {
                let refused = refusals.next().unwrap_or(false);
                let id = request.id();
                let reply = match &request {
                    StoreRequest::List { .. } if refused => StoreReply::List { id, outcome: ListOutcome::Unavailable },
                    StoreRequest::Get { .. } if refused => StoreReply::Get { id, outcome: GetOutcome::Unavailable },
                    _ => objects.perform(now, &request),
                };
                removed += usize::from(matches!(request, StoreRequest::Delete { .. }));
                prop_assert!(collector.reply(now, &reply, &held));
                prop_assert!(!collector.reply(now, &reply, &held), "a reply counts once");
            }
            now = now + Span::millis(100);
            if matches!(collector.phase, CollectorPhase::Idle { until } if until > at(105)) {
                break;
            }
        }
        prop_assert!(matches!(collector.phase, CollectorPhase::Idle { .. }), "it rests");
        let mut garbage = 0;
        for (number, (range, old, in_manifest, in_pending_write)) in parts.iter().enumerate() {
            let is_garbage = *old && !in_manifest && !in_pending_write && owned.contains(range) && !taken.contains(range);
            garbage += usize::from(is_garbage);
            let is_there = objects.object(&ObjectKey::Part(ranges[*range], name(number))).is_some();
            prop_assert_eq!(is_there, !is_garbage, "part {}", number);
        }
        prop_assert_eq!(removed, garbage);
    }
}

/// The write is undecided while parts are listed, lands after the manifest was read, and is decided before garbage is
/// chosen.
#[test]
fn a_write_that_lands_after_the_manifest_was_read_keeps_its_part() {
    let range = RangeId::split_evenly(4)[0];
    let name = format!("{:016x}", 1);
    let part = ObjectKey::Part(range, name.clone());
    let key = ObjectKey::Manifest(range);
    let mut objects = InMemoryObjects::default();
    objects.put(at(0), &part, Arc::from(&b"x"[..]), &PutCondition::Absent);
    objects.put(at(0), &key, bytes(&manifest(range, 1, &[])), &PutCondition::Absent);
    let pending = FakeReferences([0].into(), [name.clone()].into());
    let completed = FakeReferences([0].into(), BTreeSet::new());
    let mut collector = GarbageCollector::new(at(90), incarnation(1, 1), SETTINGS, RequestIdAllocator::new(1, 1));
    for (seconds, held) in [(100, &pending), (101, &pending), (102, &completed), (103, &completed)] {
        let mut out = Vec::new();
        collector.advance(at(seconds), held, &mut out);
        for request in requests(&out) {
            let reply = objects.perform(at(seconds), &request);
            if matches!(request, StoreRequest::Get { .. }) {
                let landed = bytes(&manifest(range, 1, std::slice::from_ref(&name)));
                let before = objects.object(&key).unwrap().etag.clone();
                objects.put(at(seconds), &key, landed, &PutCondition::Matches(before));
            }
            assert!(collector.reply(at(seconds), &reply, held));
        }
    }
    assert!(objects.object(&part).is_some());
}
