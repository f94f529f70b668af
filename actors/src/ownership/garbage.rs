//! Deletes unreferenced snapshot parts (PROTOCOLS C4). A *part* is an object with a base or a delta of a range's state.
//! The range's *manifest* names its owner and the parts in use.
//!
//! Only the owner of a range collects its parts. No referenced part is deleted, because:
//! - The owner lists the parts first and reads the manifest afterwards, so the manifest is at least as new as the
//!   listing.
//! - The owner's own pending write may take effect later, so its parts are retained (trace C2). Pending writes are
//!   checked before the manifest is read, so each write is seen either as pending or in the manifest.
//! - No other node's write can take effect, because it is conditional on a manifest version that the owner has
//!   replaced.
//!
//! The parts of a range that was split are collected by the owner of its first child, when all children have manifests
//! and none names them. No later manifest can name them again (PROTOCOLS H3).
//!
//! The minimum age, measured by the store's clock, protects nodes that still read the parts of an older manifest.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! PROTOCOLS is `docs/internals/protocols.md`, and a *trace* is a failure scenario listed there.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use featuregrid_protocol::ids::Incarnation;
use featuregrid_protocol::limits::{GARBAGE_AGE, GARBAGE_EVERY, STORE_READS_MAX, STORE_RETRY_AFTER};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;

use super::OwnershipEffect;
use super::control::participant::decode_or_report;
use crate::ports::batch_get::{BatchGet, FetchedObjects};
use crate::ports::{
    ListOutcome, ListedObject, MonotonicTime, ObjectKey, ObjectPrefix, RequestId, RequestIdAllocator, StoreReply,
    StoreRequest,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GarbageSettings {
    /// The interval between collections.
    pub every: Span,
    /// The minimum age of a part, since its upload, for deletion.
    pub age: Span,
}

impl GarbageSettings {
    /// Collects nothing.
    pub const NEVER: Self = Self { every: Span(i64::MAX), age: GARBAGE_AGE };

    /// Sets the minimum age, and limits the interval to it: a short age would have little effect otherwise.
    #[must_use]
    pub fn with_age(age: Span) -> Self {
        Self { every: GARBAGE_EVERY.min(age), age }
    }
}

impl Default for GarbageSettings {
    fn default() -> Self {
        Self::with_age(GARBAGE_AGE)
    }
}

/// The local ownership state that garbage collection needs.
pub trait PartReferences {
    /// The number of key hash bits that identify a range: the cluster has `1 << bits` ranges.
    fn bits(&self) -> u8 {
        0
    }

    /// Whether the range is owned here.
    fn owns(&self, range: RangeId) -> bool;
    /// Whether a pending write refers to this part.
    fn may_refer_to(&self, range: RangeId, name: &str) -> bool;
}

#[derive(Clone, Debug)]
pub struct GarbageCollector {
    me: Incarnation,
    settings: GarbageSettings,
    requests: RequestIdAllocator,
    phase: CollectorPhase,
}

/// A collection lists all parts, reads the manifests of the ranges with `old` parts, and deletes what is unreferenced.
#[derive(Clone, Debug)]
enum CollectorPhase {
    Idle {
        until: MonotonicTime,
    },
    /// `listing` is the request in flight. If there is none, the next is sent at `due`.
    Listing {
        listing: Option<RequestId>,
        due: MonotonicTime,
    },
    /// `old` has the names of the candidates for deletion, `bits` is the cluster's value at the listing, and `gather`
    /// reads the manifests.
    Reading {
        old: BTreeMap<RangeId, Vec<String>>,
        bits: u8,
        gather: BatchGet,
    },
    /// `garbage` has the parts that wait for their deletion, and `removing` the requests in flight.
    Removing {
        garbage: VecDeque<ObjectKey>,
        removing: BTreeSet<RequestId>,
    },
}

impl GarbageCollector {
    /// The first collection starts after one interval.
    #[must_use]
    pub fn new(now: MonotonicTime, me: Incarnation, settings: GarbageSettings, requests: RequestIdAllocator) -> Self {
        Self { me, settings, requests, phase: CollectorPhase::Idle { until: now + settings.every } }
    }

    /// Issues due requests. Call it only while the lease is valid.
    pub fn advance(&mut self, now: MonotonicTime, references: &dyn PartReferences, out: &mut Vec<OwnershipEffect>) {
        if let Some(next) = self.step(now, references, out) {
            self.phase = next;
        }

        match &mut self.phase {
            CollectorPhase::Listing { listing: listing @ None, due } if *due <= now => {
                let id = self.requests.next_id();
                *listing = Some(id);
                out.push(OwnershipEffect::Store(StoreRequest::List { id, prefix: ObjectPrefix::Parts }));
            }
            CollectorPhase::Reading { gather, .. } => {
                out.extend(gather.poll(now, &mut self.requests).into_iter().map(OwnershipEffect::Store));
            }
            CollectorPhase::Removing { garbage, removing } => {
                while removing.len() < STORE_READS_MAX
                    && let Some(key) = garbage.pop_front()
                {
                    let id = self.requests.next_id();
                    removing.insert(id);
                    out.push(OwnershipEffect::Store(StoreRequest::Delete { id, key }));
                }
            }
            CollectorPhase::Idle { .. } | CollectorPhase::Listing { .. } => {}
        }
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, now: MonotonicTime, reply: &StoreReply, references: &dyn PartReferences) -> bool {
        match (&mut self.phase, reply) {
            (CollectorPhase::Listing { listing, due }, StoreReply::List { id, outcome }) if *listing == Some(*id) => {
                *listing = None;
                match outcome {
                    ListOutcome::Unavailable => *due = now + STORE_RETRY_AFTER,
                    ListOutcome::Objects(objects) => self.phase = self.after_listing(objects, references),
                }
                true
            }
            (CollectorPhase::Reading { gather, .. }, _) => gather.accept(now, reply),
            (CollectorPhase::Removing { removing, .. }, StoreReply::Delete { id, .. }) => removing.remove(id),
            _ => false,
        }
    }

    /// Selects the listed parts that this node may delete unless a manifest names them, and returns the phase that
    /// reads these manifests.
    fn after_listing(&self, objects: &[ListedObject], references: &dyn PartReferences) -> CollectorPhase {
        let mut old: BTreeMap<RangeId, Vec<String>> = BTreeMap::new();
        let bits = references.bits();
        for listed in objects.iter().filter(|listed| listed.age >= self.settings.age) {
            let ObjectKey::Part(range, name) = &listed.key else { continue };
            // The range itself, or its first child if it was split (has fewer bits than the cluster).
            let responsible_range = range.with_bits(bits.max(range.bits));
            if references.owns(responsible_range) && !references.may_refer_to(*range, name) {
                old.entry(*range).or_default().push(name.clone());
            }
        }

        // `split` yields the children of a split range, or else the range itself.
        let gather = BatchGet::keys(old.keys().flat_map(|range| range.split(bits)).map(ObjectKey::Manifest));
        CollectorPhase::Reading { old, bits, gather }
    }

    /// Returns the next phase if the current one is complete.
    fn step(
        &self,
        now: MonotonicTime,
        references: &dyn PartReferences,
        out: &mut Vec<OwnershipEffect>,
    ) -> Option<CollectorPhase> {
        match &self.phase {
            CollectorPhase::Idle { until } => {
                (*until <= now).then_some(CollectorPhase::Listing { listing: None, due: now })
            }
            CollectorPhase::Listing { .. } => None,
            CollectorPhase::Reading { old, bits, gather } => {
                let read = gather.done()?;
                let mut garbage = VecDeque::new();
                for (range, names) in old {
                    let Some(manifests) = manifests_covering(*range, *bits, read, out) else { continue };
                    // The first manifest is that of the range or of its first child, which must still be owned here.
                    if manifests[0].owner != Some(self.me) || !references.owns(manifests[0].range) {
                        continue;
                    }

                    let unused = names.iter().filter(|name| !is_referenced(&manifests, *range, name));
                    garbage.extend(unused.map(|name| ObjectKey::Part(*range, name.clone())));
                }
                Some(CollectorPhase::Removing { garbage, removing: BTreeSet::new() })
            }
            // Failed deletions are retried by the next collection.
            CollectorPhase::Removing { garbage, removing } => (garbage.is_empty() && removing.is_empty())
                .then_some(CollectorPhase::Idle { until: now + self.settings.every }),
        }
    }
}

/// Whether any of the manifests names the part `name` that is stored under `range`.
fn is_referenced(manifests: &[Manifest], range: RangeId, name: &str) -> bool {
    manifests.iter().any(|manifest| manifest.parts.iter().any(|part| manifest.location_of(part) == (range, name)))
}

/// Decodes the manifest of `range`, or those of its children if it was split. Returns `None` if one is missing or
/// damaged.
fn manifests_covering(
    range: RangeId,
    bits: u8,
    read: &FetchedObjects,
    out: &mut Vec<OwnershipEffect>,
) -> Option<Vec<Manifest>> {
    let limit = if enabled(Mutation::H3DeletesPartsOfSibling) { 1 } else { usize::MAX };
    let mut manifests = Vec::new();
    for key in range.split(bits).map(ObjectKey::Manifest).take(limit) {
        let object = read.get(&key)?.as_ref()?;
        manifests.push(decode_or_report(&key, object, out)?);
    }
    Some(manifests)
}

#[cfg(test)]
mod tests;
