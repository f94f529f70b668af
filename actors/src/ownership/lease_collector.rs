//! Deletes the leases of past starts (PROTOCOLS C R8). The owner of the first range runs the collector.
//!
//! Each *incarnation* (run of a node's process) holds one lease, its right to write. A lease is *open* until it has
//! *ended*: released by its holder, or *fenced* by another incarnation. A fenced holder may write until the lease
//! expires, and has then *stopped*.
//!
//! A lease is retained while any of these is true:
//! - The lease is the newest of its node, because the next start derives its incarnation number from it.
//! - The holder may still write.
//! - A manifest names the holder, because the lease may contain the newest positions of that range (trace C13).
//! - The lease is younger than the garbage age.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! PROTOCOLS is `docs/internals/protocols.md`, and a *trace* is a failure scenario listed there.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::codec;
use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::limits::STORE_READS_MAX;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;

use super::OwnershipEffect;
use super::garbage::GarbageSettings;
use super::lease_survey::{EndedLeases, LeaseSurvey, ListedLeases};
use crate::ports::batch_get::{BatchGet, FetchedObjects};
use crate::ports::{MonotonicTime, ObjectKey, RequestId, RequestIdAllocator, StoreReply, StoreRequest};

/// The delay before a deletion, so that a node that has just read an outdated manifest can still read its owner's
/// lease.
const READER_GRACE: Span = Span::seconds(10);

#[derive(Clone, Debug)]
pub(super) struct LeaseCollector {
    settings: GarbageSettings,
    requests: RequestIdAllocator,
    phase: LeasePhase,
    abandoned: Vec<Incarnation>,
}

/// The steps of one collection, in order. `old` has the holders whose leases are candidates for deletion.
#[derive(Clone, Debug)]
enum LeasePhase {
    Idle {
        until: MonotonicTime,
    },
    /// Lists the leases and finds those that have ended.
    Surveying(LeaseSurvey),
    /// Waits until no holder of an ended lease can claim a range any more.
    Expiring {
        old: BTreeSet<Incarnation>,
    },
    /// Reads all manifests, to retain the leases that they name.
    Reading {
        old: BTreeSet<Incarnation>,
        manifests: BatchGet,
    },
    /// From `due` on, deletes the leases of `garbage`. `removing` has the requests in flight.
    Removing {
        due: MonotonicTime,
        garbage: BTreeSet<Incarnation>,
        removing: BTreeSet<RequestId>,
    },
}

impl LeaseCollector {
    /// The first collection starts at once, so that nodes that restart often still delete their leases.
    pub(super) fn new(settings: GarbageSettings, requests: RequestIdAllocator) -> Self {
        Self { settings, requests, phase: LeasePhase::Surveying(LeaseSurvey::new()), abandoned: Vec::new() }
    }

    /// The holders of old leases that are still open although their node has started again. These leases must be fenced
    /// before they can be deleted.
    pub(super) fn abandoned(&self) -> &[Incarnation] {
        &self.abandoned
    }

    /// Issues due requests. `ranges` is the number of ranges. Do not call this while a range split is undecided.
    pub(super) fn advance(
        &mut self,
        now: MonotonicTime,
        ranges: u32,
        ended: &mut EndedLeases,
        out: &mut Vec<OwnershipEffect>,
    ) {
        while let Some(next) = self.step(now, ranges, ended, out) {
            self.phase = next;
        }

        match &mut self.phase {
            LeasePhase::Surveying(survey) => {
                out.extend(survey.poll(now, &mut self.requests).into_iter().map(OwnershipEffect::Store));
            }
            LeasePhase::Reading { manifests, .. } => {
                out.extend(manifests.poll(now, &mut self.requests).into_iter().map(OwnershipEffect::Store));
            }
            LeasePhase::Removing { due, garbage, removing } if *due <= now => {
                while removing.len() < STORE_READS_MAX
                    && let Some(holder) = garbage.pop_first()
                {
                    let id = self.requests.next_id();
                    removing.insert(id);
                    out.push(OwnershipEffect::Store(StoreRequest::Delete { id, key: ObjectKey::Lease(holder) }));
                }
            }
            LeasePhase::Idle { .. } | LeasePhase::Expiring { .. } | LeasePhase::Removing { .. } => {}
        }
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub(super) fn reply(&mut self, now: MonotonicTime, reply: &StoreReply) -> bool {
        match &mut self.phase {
            LeasePhase::Surveying(survey) => survey.accept(now, reply),
            LeasePhase::Reading { manifests, .. } => manifests.accept(now, reply),
            // The next collection repeats a failed deletion.
            LeasePhase::Removing { removing, .. } => removing.remove(&reply.id()),
            LeasePhase::Idle { .. } | LeasePhase::Expiring { .. } => false,
        }
    }

    /// Returns the next phase if the current one is complete.
    fn step(
        &mut self,
        now: MonotonicTime,
        ranges: u32,
        ended: &mut EndedLeases,
        out: &mut Vec<OwnershipEffect>,
    ) -> Option<LeasePhase> {
        let idle = LeasePhase::Idle { until: now + self.settings.every };
        match &mut self.phase {
            LeasePhase::Idle { until } => (*until < now).then(|| LeasePhase::Surveying(LeaseSurvey::new())),
            LeasePhase::Surveying(survey) => {
                // `finish` adds the survey's findings to `ended`, and returns `None` while the survey still runs.
                let listed = survey.finish(now, ended, out)?;
                let mut old = superseded(&listed, self.settings.age);
                self.abandoned = old.iter().copied().filter(|holder| !ended.contains(*holder)).collect();
                old.retain(|holder| ended.contains(*holder));
                Some(if old.is_empty() { idle } else { LeasePhase::Expiring { old } })
            }
            LeasePhase::Expiring { old } if ended.have_all_stopped(now) => {
                // `ended` is shared with the engine, and may have forgotten a candidate since the survey. Nothing
                // proves that such a holder has stopped, so its lease stays.
                old.retain(|holder| ended.has_stopped(now, *holder));
                let manifests = BatchGet::keys(RangeId::split_evenly(ranges).into_iter().map(ObjectKey::Manifest));
                Some(LeasePhase::Reading { old: std::mem::take(old), manifests })
            }
            LeasePhase::Expiring { .. } => None,
            LeasePhase::Reading { old, manifests } => {
                let Some(named) = named_incarnations(manifests.done()?) else { return Some(idle) };
                old.retain(|holder| !named.contains(holder) || enabled(Mutation::C13DeletesNamedLease));
                let due = now + READER_GRACE.min(self.settings.age);
                Some(LeasePhase::Removing { due, garbage: std::mem::take(old), removing: BTreeSet::new() })
            }
            LeasePhase::Removing { garbage, removing, .. } => {
                (garbage.is_empty() && removing.is_empty()).then_some(idle)
            }
        }
    }
}

/// The leases of at least this age whose node has a newer one.
fn superseded(listed: &ListedLeases, age_min: Span) -> BTreeSet<Incarnation> {
    // The keys ascend, so the last incarnation of each node overwrites the earlier ones.
    let newest: BTreeMap<NodeId, Incarnation> = listed.keys().map(|holder| (holder.node, *holder)).collect();
    let old = listed.iter().filter(|(holder, age)| **age >= age_min && newest[&holder.node] != **holder);
    old.map(|(holder, _)| *holder).collect()
}

/// The owners and transfer targets that the manifests name. Returns `None` if a manifest is damaged or missing: after a
/// split, a range without a manifest still depends on its parent's.
fn named_incarnations(manifests: &FetchedObjects) -> Option<BTreeSet<Incarnation>> {
    let mut named = BTreeSet::new();
    for object in manifests.values() {
        let manifest: Manifest = codec::decode(&object.as_ref()?.bytes).ok()?;
        named.extend(manifest.owner);
        named.extend(manifest.released_to);
    }
    Some(named)
}

#[cfg(test)]
mod tests;
