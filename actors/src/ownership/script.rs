//! Helpers for scripted tests of state machines: request accessors, store replies and a fault-free store.

use std::sync::Arc;

use featuregrid_protocol::codec::{self, StoredRecord};
use featuregrid_protocol::ids::{Incarnation, NodeId, Nonce, PartitionId};
use featuregrid_protocol::lease::{Lease, LeaseState};
use featuregrid_protocol::node_record::NodeRecord;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;

use super::OwnershipEffect;
use crate::ports::objects::InMemoryObjects;
use crate::ports::{
    GetOutcome, MonotonicTime, ObjectEtag, ObjectKey, PutCondition, PutOutcome, StoreReply, StoreRequest, StoredObject,
};

pub(crate) fn ms(ms: i64) -> MonotonicTime {
    MonotonicTime(0) + Span::millis(ms)
}

pub(crate) fn incarnation(node: u32, boot: u64) -> Incarnation {
    Incarnation { node: NodeId(node), boot }
}

pub(crate) fn v(offsets: &[(u32, u64)]) -> OffsetVector {
    OffsetVector(offsets.iter().map(|(partition, next)| (PartitionId(*partition), *next)).collect())
}

pub(crate) fn lease(holder: Incarnation, state: LeaseState) -> (ObjectKey, Lease) {
    (
        ObjectKey::Lease(holder),
        Lease {
            holder,
            sequence: 1,
            state,
            nonce: Nonce(1),
            record: NodeRecord::default(),
            renewal: Default::default(),
        },
    )
}

pub(crate) fn bytes<T: StoredRecord>(record: &T) -> Arc<[u8]> {
    codec::encode(record).unwrap().into()
}

/// The requests among effects.
pub(crate) fn requests(effects: &[OwnershipEffect]) -> Vec<StoreRequest> {
    effects.iter().filter_map(|e| if let OwnershipEffect::Store(r) = e { Some(r.clone()) } else { None }).collect()
}

/// Everything but requests.
pub(crate) fn other_effects(effects: &[OwnershipEffect]) -> Vec<OwnershipEffect> {
    effects.iter().filter(|e| !matches!(e, OwnershipEffect::Store(_))).cloned().collect()
}

/// The one request among effects.
pub(crate) fn request(effects: &[OwnershipEffect]) -> StoreRequest {
    let requests = requests(effects);
    assert_eq!(requests.len(), 1, "{effects:?}");
    requests[0].clone()
}

/// The decoded body of a put.
pub(crate) fn body<T: StoredRecord>(request: &StoreRequest) -> T {
    match request {
        StoreRequest::Put { body, .. } => codec::decode(body).unwrap(),
        other => panic!("no put: {other:?}"),
    }
}

pub(crate) fn condition(request: &StoreRequest) -> PutCondition {
    match request {
        StoreRequest::Put { condition, .. } => condition.clone(),
        other => panic!("no put: {other:?}"),
    }
}

pub(crate) fn etag(version: u64) -> ObjectEtag {
    ObjectEtag(version.to_string())
}

pub(crate) fn put(request: &StoreRequest, outcome: PutOutcome) -> StoreReply {
    assert!(matches!(request, StoreRequest::Put { .. }), "no put: {request:?}");
    StoreReply::Put { id: request.id(), outcome }
}

pub(crate) fn done(request: &StoreRequest, version: u64) -> StoreReply {
    put(request, PutOutcome::Done(etag(version)))
}

pub(crate) fn get(request: &StoreRequest, outcome: GetOutcome) -> StoreReply {
    assert!(matches!(request, StoreRequest::Get { .. }), "no get: {request:?}");
    StoreReply::Get { id: request.id(), outcome }
}

pub(crate) fn found<T: StoredRecord>(request: &StoreRequest, record: &T, version: u64) -> StoreReply {
    get(request, GetOutcome::Found(StoredObject { bytes: bytes(record), etag: etag(version) }))
}

pub(crate) fn absent(request: &StoreRequest) -> StoreReply {
    get(request, GetOutcome::Absent)
}

/// A store without faults.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScriptedStore(InMemoryObjects);

impl ScriptedStore {
    /// Writes a record unconditionally.
    pub(crate) fn put<T: StoredRecord>(&mut self, key: ObjectKey, record: &T) -> ObjectEtag {
        self.write(key, bytes(record))
    }

    /// Writes bytes unconditionally.
    pub(crate) fn write(&mut self, key: ObjectKey, bytes: Arc<[u8]>) -> ObjectEtag {
        let current = self.0.object(&key).map(|object| PutCondition::Matches(object.etag.clone()));
        match self.0.put(MonotonicTime(0), &key, bytes, &current.unwrap_or(PutCondition::Absent)) {
            PutOutcome::Done(etag) => etag,
            other => panic!("{key}: {other:?}"),
        }
    }

    pub(crate) fn read<T: StoredRecord>(&self, key: &ObjectKey) -> Option<T> {
        self.0.object(key).map(|object| codec::decode(&object.bytes).unwrap())
    }

    pub(crate) fn answer(&mut self, request: &StoreRequest) -> StoreReply {
        self.0.perform(MonotonicTime(0), request)
    }

    /// Serves store requests until none are left; returns the other effects.
    pub(crate) fn serve(
        &mut self,
        effects: Vec<OwnershipEffect>,
        mut reply: impl FnMut(&StoreReply, &mut Vec<OwnershipEffect>),
    ) -> Vec<OwnershipEffect> {
        let mut seen = other_effects(&effects);
        let mut open = requests(&effects);
        while !open.is_empty() {
            let mut out = Vec::new();
            for request in std::mem::take(&mut open) {
                reply(&self.answer(&request), &mut out);
            }
            seen.extend(other_effects(&out));
            open = requests(&out);
        }
        seen
    }
}
