//! Tracks ownership and durable offsets in the store: manifests, the lease records that advance them, and manifests in
//! flight.

use std::collections::BTreeMap;

use featuregrid_actors::ports::{ObjectEtag, ObjectKey, PutCondition, RequestId, StoreRequest};
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::Incarnation;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::node_record::NodeRecord;
use featuregrid_protocol::position::{OffsetVector, all_offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};

use super::SimWorld;
use crate::invariants::ObservedFact;

#[derive(Debug, Default)]
pub(super) struct DurabilityTracker {
    manifests: BTreeMap<RangeId, Manifest>,
    records: BTreeMap<Incarnation, NodeRecord>,
    /// The durable offsets last reported to the invariants.
    reported: BTreeMap<RangeId, OffsetVector>,
    /// Manifests that were sent and have not arrived.
    in_flight: BTreeMap<RequestId, (PutCondition, Manifest)>,
}

impl DurabilityTracker {
    /// The manifest of a range, as it was written.
    pub(super) fn manifest(&self, range: RangeId) -> Option<&Manifest> {
        self.manifests.get(&range)
    }

    /// The manifest of a range, advanced by its owner's lease record.
    pub(super) fn effective_manifest(&self, range: RangeId) -> Option<Manifest> {
        let mut manifest = self.manifests.get(&range)?.clone();
        let record = manifest.owner.and_then(|owner| self.records.get(&owner));
        record.into_iter().for_each(|record| record.raise(&mut manifest));
        Some(manifest)
    }

    /// The durable offsets of a range.
    pub(super) fn v(&self, range: RangeId) -> OffsetVector {
        range.and_ancestors().find_map(|range| self.reported.get(&range)).cloned().unwrap_or_default()
    }

    /// The manifest of a range, or else that of the range from which it was split.
    fn own_or_inherited(&self, range: RangeId) -> Option<&Manifest> {
        range.and_ancestors().find_map(|range| self.manifests.get(&range))
    }

    /// Whether the range was split, and all of its children have manifests.
    pub(super) fn is_replaced(&self, range: RangeId) -> bool {
        let children: RangeSet =
            self.manifests.keys().copied().filter(|it| it.bits > range.bits && range.includes(*it)).collect();
        children.contains(range)
    }

    /// Records a written manifest and returns the previous one, or that of its parent.
    pub(super) fn write_manifest(&mut self, manifest: Manifest) -> Option<Manifest> {
        let before = self.own_or_inherited(manifest.range).cloned();
        self.manifests.insert(manifest.range, manifest);
        before
    }

    /// Records a written lease and returns the ranges whose offsets may have changed.
    pub(super) fn write_record(&mut self, incarnation: Incarnation, record: NodeRecord) -> Vec<RangeId> {
        let before = self.records.insert(incarnation, record.clone()).unwrap_or_default();
        if before == record {
            return Vec::new();
        }
        let mut ranges: Vec<RangeId> = before.ranges().chain(record.ranges()).collect();
        ranges.sort_unstable();
        ranges.dedup();
        ranges
    }

    /// Tracks a write that was sent and will reach the store.
    pub(super) fn on_sent(&mut self, request: &StoreRequest) {
        if let StoreRequest::Put { id, key: ObjectKey::Manifest(_), body, condition } = request
            && let Ok(manifest) = codec::decode::<Manifest>(body)
        {
            self.in_flight.insert(*id, (condition.clone(), manifest));
        }
    }

    pub(super) fn on_arrived(&mut self, request: &StoreRequest) {
        self.in_flight.remove(&request.id());
    }

    /// The current manifest, and those in flight whose condition matches the current version.
    pub(super) fn live_or_in_flight(&self, range: RangeId, current: Option<&ObjectEtag>) -> Vec<&Manifest> {
        let may_land = |condition: &PutCondition| match condition {
            PutCondition::Absent => current.is_none(),
            PutCondition::Matches(etag) => current == Some(etag),
        };
        let in_flight = self.in_flight.values().filter(|(condition, _)| may_land(condition)).map(|(_, next)| next);
        self.own_or_inherited(range).into_iter().chain(in_flight.filter(|next| next.range == range)).collect()
    }
}

impl SimWorld<'_, '_> {
    /// Reports the durable offsets of a range to the invariants.
    pub(super) fn report_durable(&mut self, range: RangeId) {
        let Some(effective_manifest) = self.durable.effective_manifest(range) else { return };
        let after = all_offsets(&effective_manifest.positions);
        let before = self.durable.v(range);
        self.durable.reported.insert(range, after.clone());
        self.observer.observe(self.heap.now(), &ObservedFact::Durable { range, before: &before, after: &after });
    }
}
