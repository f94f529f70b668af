//! Makes this *incarnation* (run of a node's process) the owner of a key range.
//!
//! A range's *manifest* is the stored object with its owner, offsets and snapshot parts. An *epoch* in the manifest
//! numbers the successive owners. A claim reads the manifest and, if the range is free, writes the next epoch and the
//! new owner. The write is conditional on the version that was read, so each epoch has exactly one owner.
//!
//! A range is free if it has no owner, or if another node has *fenced* (ended) the owner's lease. In a transfer, the
//! owner *releases* the range to one target, which reserves the range for that target.
//!
//! A range from a split has no manifest at first, so its claim derives one from the parent's manifest (H2 in
//! `docs/internals/protocols.md`).
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation, Nonce};
use featuregrid_protocol::limits::RECONCILE_EVERY;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::range::RangeId;

use super::control::participant::{decode_or_report, encode_or_report};
use super::{FencedNodes, OwnershipEffect, VersionedManifest};
use crate::ports::write::{ConditionalWrite, WriteVerdict};
use crate::ports::{
    GetOutcome, MonotonicTime, ObjectKey, PutCondition, RequestId, RequestIdAllocator, StoreReply, StoreRequest,
    StoredObject,
};

/// Where the first manifest of a range comes from.
#[derive(Clone, Debug, Default)]
pub enum RangeOrigin {
    /// The range has existed since the cluster was created.
    #[default]
    Genesis,
    /// The range was split from this parent.
    Parent(RangeId),
    /// The range was split from a parent that this node owned, so the parent's manifest is known.
    OwnedParent(Box<Manifest>),
}

impl RangeOrigin {
    #[must_use]
    pub fn parent(&self) -> Option<RangeId> {
        match self {
            Self::Parent(parent) if !enabled(Mutation::H2ChildStartsEmpty) => Some(*parent),
            Self::OwnedParent(manifest) => Some(manifest.range),
            Self::Genesis | Self::Parent(_) => None,
        }
    }
}

/// The claiming node, and the initial state for a range that was never claimed.
#[derive(Clone, Debug)]
pub struct ClaimRequest {
    pub me: Incarnation,
    /// Distinguishes this write from all other writes.
    pub nonce: Nonce,
    /// The epoch that this incarnation released; it may reclaim the range from an unresponsive transfer target.
    pub released: Option<Epoch>,
    /// The offsets at which the cluster began to read.
    pub v0: OffsetVector,
    /// The version of the definitions in force.
    pub index: ControlIndex,
    pub origin: RangeOrigin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimOutcome {
    Acquired(VersionedManifest),
    /// The range was not free, or another node claimed it first.
    Refused {
        /// The epoch of the current or last owner.
        epoch: Epoch,
        owner: Option<Incarnation>,
        released_to: Option<Incarnation>,
    },
}

/// A claim in progress.
#[derive(Clone, Debug)]
pub struct RangeClaim {
    range: RangeId,
    claimant: ClaimRequest,
    phase: ClaimPhase,
}

#[derive(Clone, Debug)]
enum ClaimPhase {
    /// Reads the manifest of `range`, which is the claimed range or its parent. `reading` is the request in flight, and
    /// `due` the time of the next attempt.
    Reading {
        range: RangeId,
        reading: Option<RequestId>,
        due: MonotonicTime,
    },
    Writing {
        write: ConditionalWrite,
        manifest: Box<Manifest>,
    },
    Ended(ClaimOutcome),
}

impl RangeClaim {
    #[must_use]
    pub fn new(range: RangeId, claimant: ClaimRequest) -> Self {
        Self { range, claimant, phase: ClaimPhase::Reading { range, reading: None, due: MonotonicTime::MIN } }
    }

    /// The outcome, once it is certain.
    #[must_use]
    pub fn outcome(&self) -> Option<&ClaimOutcome> {
        match &self.phase {
            ClaimPhase::Ended(outcome) => Some(outcome),
            _ => None,
        }
    }

    /// Whether a manifest write has been sent and may still take effect.
    #[must_use]
    pub fn may_land(&self) -> bool {
        matches!(&self.phase, ClaimPhase::Writing { write, .. } if write.was_sent())
    }

    /// Issues due requests. A new write starts only while this node has a valid lease (`leased`). A write that was
    /// already sent may have taken effect, so it is pursued even without the lease.
    pub fn advance(
        &mut self,
        now: MonotonicTime,
        leased: bool,
        requests: &mut RequestIdAllocator,
        out: &mut Vec<OwnershipEffect>,
    ) {
        match &mut self.phase {
            ClaimPhase::Reading { range, reading: reading @ None, due } if *due <= now => {
                let id = requests.next_id();
                *reading = Some(id);
                *due = now + RECONCILE_EVERY;
                out.push(OwnershipEffect::Store(StoreRequest::Get {
                    id,
                    key: ObjectKey::Manifest(*range),
                    bytes: None,
                }));
            }
            ClaimPhase::Writing { write, .. } if leased || write.was_sent() => {
                if let Some(request) = write.poll(now, requests) {
                    out.push(OwnershipEffect::Store(request));
                }
            }
            _ => {}
        }
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(
        &mut self,
        now: MonotonicTime,
        reply: &StoreReply,
        fenced: &FencedNodes,
        out: &mut Vec<OwnershipEffect>,
    ) -> bool {
        match (&mut self.phase, reply) {
            (ClaimPhase::Reading { range, reading, .. }, StoreReply::Get { id, outcome }) if *reading == Some(*id) => {
                let range = *range;
                *reading = None;
                let next_phase = match outcome {
                    GetOutcome::Found(object) => self.on_manifest_found(range, object, fenced, out),
                    GetOutcome::Absent => self.on_manifest_absent(range, out),
                    // The phase stays, so `advance` repeats the read.
                    GetOutcome::Unavailable => None,
                };
                if let Some(phase) = next_phase {
                    self.phase = phase;
                }
                true
            }
            (ClaimPhase::Writing { write, manifest }, _) => {
                let is_for_write = write.accept(now, reply);
                if !is_for_write {
                    return false;
                }

                let ended = match write.verdict() {
                    None => return true,
                    Some(WriteVerdict::Done { etag, .. }) => Some(ClaimOutcome::Acquired(VersionedManifest {
                        manifest: (**manifest).clone(),
                        etag: etag.clone(),
                    })),
                    Some(WriteVerdict::Lost { found }) => {
                        let key = ObjectKey::Manifest(self.range);
                        let winner: Option<Manifest> =
                            found.as_ref().and_then(|object| decode_or_report(&key, object, out));
                        winner.as_ref().map(refused)
                    }
                };
                // A manifest that vanished or does not decode is read again.
                let again = ClaimPhase::Reading { range: self.range, reading: None, due: now + RECONCILE_EVERY };
                self.phase = ended.map_or(again, ClaimPhase::Ended);
                true
            }
            _ => false,
        }
    }

    /// Chooses the next phase when `read_range`, the claimed range or its parent, has no manifest. Returns `None` if
    /// the read must be repeated.
    fn on_manifest_absent(&self, read_range: RangeId, out: &mut Vec<OwnershipEffect>) -> Option<ClaimPhase> {
        if let RangeOrigin::OwnedParent(parent_manifest) = &self.claimant.origin {
            return self.begin_write(self.next_manifest(parent_manifest), PutCondition::Absent, out);
        }

        match self.claimant.origin.parent() {
            // The range does not come from a split, so this is its first claim ever.
            None => self.begin_write(self.first_manifest(), PutCondition::Absent, out),
            // The range comes from a split, and has no manifest of its own yet. Read the parent's next.
            Some(parent) if read_range == self.range => {
                Some(ClaimPhase::Reading { range: parent, reading: None, due: MonotonicTime::MIN })
            }
            // The parent's manifest is missing too.
            Some(_) => None,
        }
    }

    /// Chooses the next phase when `object` is the manifest of `read_range`, the claimed range or its parent. Returns
    /// `None` if the read must be repeated.
    fn on_manifest_found(
        &self,
        read_range: RangeId,
        object: &StoredObject,
        fenced: &FencedNodes,
        out: &mut Vec<OwnershipEffect>,
    ) -> Option<ClaimPhase> {
        let is_parent = read_range != self.range;
        let mut found: Manifest = decode_or_report(&ObjectKey::Manifest(read_range), object, out)?;
        // This incarnation is already the owner, so nothing needs to be written.
        if found.owner == Some(self.claimant.me) && !is_parent {
            let known = VersionedManifest { manifest: found, etag: object.etag.clone() };
            return Some(ClaimPhase::Ended(ClaimOutcome::Acquired(known)));
        }
        if !self.may_claim(&found, fenced) {
            return Some(ClaimPhase::Ended(refused(&found)));
        }

        // For an idle range, the last owner may have recorded newer offsets only in its lease. Adopt them, because
        // retention may have deleted the records at the manifest's offsets.
        if let Some(lease_offsets) = found.owner.and_then(|owner| fenced.get(&owner))
            && !enabled(Mutation::C6RecordIgnored)
            && !(is_parent && enabled(Mutation::H5ChildLacksIdlePositions))
        {
            lease_offsets.raise(&mut found);
        }

        // The write always goes to the claimed range. If the parent was read, that range had no manifest.
        let condition = if is_parent { PutCondition::Absent } else { PutCondition::Matches(object.etag.clone()) };
        self.begin_write(self.next_manifest(&found), condition, out)
    }

    /// The phase that writes the claimed range's manifest, or `None` if `manifest` cannot be encoded.
    fn begin_write(
        &self,
        manifest: Manifest,
        condition: PutCondition,
        out: &mut Vec<OwnershipEffect>,
    ) -> Option<ClaimPhase> {
        let key = ObjectKey::Manifest(self.range);
        let write = ConditionalWrite::new(key.clone(), encode_or_report(&key, &manifest, out)?, condition);
        Some(ClaimPhase::Writing { write, manifest: Box::new(manifest) })
    }

    /// Whether the range is free, released to or by this incarnation, or assigned to a fenced one.
    fn may_claim(&self, found: &Manifest, fenced: &FencedNodes) -> bool {
        match (found.owner, found.released_to) {
            (Some(owner), _) => fenced.contains_key(&owner),
            (None, None) => true,
            (None, Some(to)) => {
                to == self.claimant.me || fenced.contains_key(&to) || self.claimant.released == Some(found.epoch)
            }
        }
    }

    fn first_manifest(&self) -> Manifest {
        let starts = self.claimant.v0.0.iter();
        Manifest {
            range: self.range,
            epoch: Epoch(1),
            owner: Some(self.claimant.me),
            released_to: None,
            positions: starts.map(|(partition, next)| (*partition, PartitionPosition::start(*next))).collect(),
            index: self.claimant.index,
            parts: Vec::new(),
            nonce: self.claimant.nonce,
        }
    }

    fn next_manifest(&self, found: &Manifest) -> Manifest {
        Manifest {
            epoch: Epoch(found.epoch.0 + 1),
            owner: Some(self.claimant.me),
            released_to: None,
            nonce: self.claimant.nonce,
            // If `found` is this range's own manifest, `for_child` keeps its parts.
            ..found.for_child(self.range)
        }
    }
}

fn refused(found: &Manifest) -> ClaimOutcome {
    ClaimOutcome::Refused { epoch: found.epoch, owner: found.owner, released_to: found.released_to }
}

#[cfg(test)]
mod tests;
