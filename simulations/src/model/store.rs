//! The model's object store: performs conditional writes and checks the invariants after each.

use featuregrid_actors::ports::objects::InMemoryObjects;
use featuregrid_actors::ports::{MonotonicTime, ObjectKey, PutOutcome, StoreReply, StoreRequest};
use featuregrid_protocol::codec::{self, StoredRecord};
use featuregrid_protocol::lease::Lease;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::{OffsetVector, offsets};

use super::shared::CopyOnWrite;
use super::{CoverageMark, RANGE, rules};
use crate::invariants::ObservedFact;

#[derive(Clone, Default)]
pub(super) struct ModelStore(InMemoryObjects);

impl ModelStore {
    fn read<T: StoredRecord>(&self, key: &ObjectKey) -> Option<T> {
        self.0.object(key).and_then(|object| codec::decode(&object.bytes).ok())
    }

    /// The stored manifest of the range.
    pub(super) fn manifest(&self) -> Option<Manifest> {
        self.read(&ObjectKey::Manifest(RANGE))
    }

    /// The range's durable offsets, from its manifest and the record in its owner's lease.
    fn durable(&self) -> Option<OffsetVector> {
        let mut manifest = self.manifest()?;
        if let Some(lease) = manifest.owner.and_then(|owner| self.read::<Lease>(&ObjectKey::Lease(owner))) {
            lease.record.raise(&mut manifest);
        }
        Some(offsets(&manifest.positions))
    }

    fn perform(&mut self, request: &StoreRequest) -> Result<(StoreReply, Option<CoverageMark>), String> {
        let before = self.manifest();
        let was_durable = self.durable();
        let reply = self.0.perform(MonotonicTime(0), request);
        let StoreReply::Put { outcome, .. } = &reply else { return Ok((reply, None)) };
        let (Some(before), Some(after)) = (before, self.manifest()) else { return Ok((reply, None)) };
        if *outcome == PutOutcome::Lost {
            let refused = matches!(request, StoreRequest::Put { key: ObjectKey::Manifest(_), body, .. }
                if codec::decode::<Manifest>(body).is_ok_and(|theirs| theirs.epoch < after.epoch));
            return Ok((reply, refused.then_some(CoverageMark::ZombieRefused)));
        }
        rules::check(&ObservedFact::Manifest { before: Some(&before), after: &after })?;
        if let (Some(before), Some(after)) = (was_durable, self.durable()) {
            rules::check(&ObservedFact::Durable { range: RANGE, before: &before, after: &after })?;
        }
        if let Some(part) = after.parts.iter().find(|part| !self.has_part(&part.name)) {
            return Err(format!("the manifest of {} names part {}, which is gone", after.epoch, part.name));
        }
        Ok((reply, CoverageMark::of(&before, &after)))
    }

    fn has_part(&self, name: &str) -> bool {
        self.0.object(&ObjectKey::Part(RANGE, name.to_owned())).is_some()
    }
}

impl CopyOnWrite<ModelStore> {
    /// Performs a request; returns the reply and its coverage mark.
    ///
    /// # Errors
    /// The write violates an invariant.
    pub(super) fn perform(&mut self, request: &StoreRequest) -> Result<(StoreReply, Option<CoverageMark>), String> {
        match request {
            StoreRequest::Put { .. } | StoreRequest::Delete { .. } => self.make_mut().perform(request),
            // Reads leave the store shared.
            StoreRequest::Get { .. } | StoreRequest::List { .. } => ModelStore::clone(self).perform(request),
        }
    }
}

/// Prints only leases and manifests, because unreferenced parts must not distinguish states.
impl std::fmt::Debug for ModelStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let named = |key: &ObjectKey| matches!(key, ObjectKey::Lease(_) | ObjectKey::Manifest(_));
        f.debug_map().entries(self.0.iter().filter(|(key, _)| named(key))).finish()
    }
}
