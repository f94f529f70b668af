//! The actual content of the test's object store. Checks the invariants of every manifest write.

use featuregrid_actors::ports::objects::InMemoryObjects;
use featuregrid_actors::ports::{MonotonicTime, ObjectKey, PutOutcome, StoreReply, StoreRequest};
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::RangeId;

#[derive(Default)]
pub(crate) struct InvariantCheckingStore {
    objects: InMemoryObjects,
    pub(crate) violations: Vec<String>,
    pub(crate) claims: u64,
    pub(crate) commits: u64,
}

impl InvariantCheckingStore {
    pub(crate) fn read<T: codec::StoredRecord>(&self, key: &ObjectKey) -> Option<T> {
        self.objects.object(key).map(|object| codec::decode(&object.bytes).unwrap())
    }

    pub(crate) fn manifest(&self, range: RangeId) -> Option<Manifest> {
        self.read(&ObjectKey::Manifest(range))
    }

    /// Up to where the range is durable, and under which index that state was made.
    pub(crate) fn durable(&self, range: RangeId) -> Option<(OffsetVector, ControlIndex)> {
        let manifest = self.manifest(range)?;
        let part = self.objects.object(&ObjectKey::Part(range, manifest.parts.last()?.name.clone()))?;
        Some((offsets(&manifest.positions), ControlIndex(u64::from_le_bytes(part.bytes[..].try_into().unwrap()))))
    }

    pub(crate) fn perform(&mut self, now: MonotonicTime, request: &StoreRequest) -> StoreReply {
        let previous = match request {
            StoreRequest::Put { key: ObjectKey::Manifest(range), .. } => self.manifest(*range),
            _ => None,
        };
        let reply = self.objects.perform(now, request);
        if let StoreRequest::Put { key: ObjectKey::Manifest(range), body, .. } = request
            && matches!(reply, StoreReply::Put { outcome: PutOutcome::Done(_), .. })
        {
            self.check(*range, previous, &codec::decode(body).unwrap());
        }
        reply
    }

    /// Epochs increase by one and have one owner each, and durable offsets never decrease.
    fn check(&mut self, range: RangeId, old: Option<Manifest>, next: &Manifest) {
        let Some(old) = old else {
            self.claims += 1;
            return;
        };
        if !offsets(&next.positions).covers(&offsets(&old.positions)) {
            self.violations.push(format!("{range}: committed v fell"));
        }
        if next.epoch.0 == old.epoch.0 + 1 && next.owner.is_some() {
            self.claims += 1;
        } else if next.epoch == old.epoch && old.owner.is_some() && (next.owner == old.owner || next.owner.is_none()) {
            self.commits += 1;
        } else {
            self.violations
                .push(format!("{range}: {} {:?} after {} {:?}", next.epoch, next.owner, old.epoch, old.owner));
        }
        if next.index < old.index {
            self.violations.push(format!("{range}: index fell"));
        }
    }
}
