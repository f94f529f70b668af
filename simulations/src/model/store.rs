//! The model's object store: performs conditional writes and checks the invariants after each.

use featuregrid_actors::ports::objects::InMemoryObjects;
use featuregrid_actors::ports::{MonotonicTime, ObjectKey, PutOutcome, StoreReply, StoreRequest};
use featuregrid_protocol::codec::{self, StoredRecord};
use featuregrid_protocol::control::ControlDecision;
use featuregrid_protocol::ids::ControlIndex;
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

    /// The stored manifest of the second child, or else of the range.
    pub(super) fn manifest(&self) -> Option<Manifest> {
        RANGE.split(1).skip(1).chain([RANGE]).find_map(|range| self.read(&ObjectKey::Manifest(range)))
    }

    /// Whether the split was activated; `None` without a decision.
    fn is_split(&self) -> Option<bool> {
        self.read::<ControlDecision>(&ObjectKey::Decision(ControlIndex(1))).map(|it| it.activation().is_some())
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
        if matches!(request, StoreRequest::Put { key: ObjectKey::Manifest(RANGE), .. }) && self.is_split() == Some(true)
        {
            return Err("the manifest of the range has changed after its split".to_owned());
        }
        rules::check(&ObservedFact::Manifest { before: Some(&before), after: &after })?;
        if let (Some(before), Some(after)) = (was_durable, self.durable()) {
            rules::check(&ObservedFact::Durable { range: RANGE, before: &before, after: &after })?;
        }
        if let Some(part) = after.parts.iter().find(|part| self.0.object(&ObjectKey::of_part(&after, part)).is_none()) {
            return Err(format!("the manifest of {} names part {}, which is gone", after.epoch, part.name));
        }
        Ok((reply, CoverageMark::of(&before, &after)))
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

/// Prints only leases, manifests and the stage of the split, because unreferenced parts must not distinguish states.
impl std::fmt::Debug for ModelStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let named = |key: &ObjectKey| matches!(key, ObjectKey::Lease(_) | ObjectKey::Manifest(_));
        f.debug_map()
            .entries(self.0.iter().filter(|(key, _)| named(key)))
            .entry(&self.0.object(&ObjectKey::Control(ControlIndex(1))).is_some(), &self.is_split())
            .finish()
    }
}
