//! Reads the latest durable state of a range: its manifest, then its owner's lease, which may have later positions, and
//! then its snapshot parts.
//!
//! The manifest names the owner, the log positions and the parts. While a range receives no rows, its owner advances
//! the positions in the `record` of its lease instead of rewriting the manifest.

use std::sync::Arc;

use featuregrid_protocol::codec::CodecError;
use featuregrid_protocol::lease::Lease;
use featuregrid_protocol::limits::RECONCILE_EVERY;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::range::RangeId;

use super::OwnershipEffect;
use super::control::participant::decode_or_report;
use crate::ports::batch_get::{BatchGet, FetchedObjects};
use crate::ports::{MonotonicTime, ObjectKey, RequestIdAllocator, StoreReply};

/// A restore in progress.
#[derive(Clone, Debug)]
pub struct RangeRestore {
    range: RangeId,
    /// The range from which this one was split. The parent's manifest is used until this range has its own.
    parent: Option<RangeId>,
    requests: RequestIdAllocator,
    phase: RestorePhase,
    /// The part that the last attempt could not read.
    missing_part: Option<ObjectKey>,
    /// The lease that the last attempt did not find.
    missing_lease: Option<ObjectKey>,
}

#[derive(Clone, Debug)]
enum RestorePhase {
    /// Starts or retries at this time.
    Due(MonotonicTime),
    /// Reads the manifest of this range, which is the restored range or its parent.
    Manifest(RangeId, BatchGet),
    /// Reads the owner's lease, which may hold later positions for the range.
    Lease(Manifest, ObjectKey, BatchGet),
    Parts(Arc<Manifest>, BatchGet),
    Ended,
}

impl RangeRestore {
    /// Starts a restore, which ends with [`OwnershipEffect::Restored`]. An owner passes its `manifest` to skip reading
    /// it.
    #[must_use]
    pub fn new(range: RangeId, requests: RequestIdAllocator, manifest: Option<Manifest>) -> Self {
        let phase = manifest.map_or(RestorePhase::Due(MonotonicTime::MIN), parts_of);
        Self { range, parent: None, requests, phase, missing_part: None, missing_lease: None }
    }

    /// Sets the range from which this one was split.
    #[must_use]
    pub fn with_parent(self, parent: Option<RangeId>) -> Self {
        Self { parent, ..self }
    }

    #[must_use]
    pub fn has_ended(&self) -> bool {
        matches!(self.phase, RestorePhase::Ended)
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, now: MonotonicTime, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) -> bool {
        let awaited = match &mut self.phase {
            RestorePhase::Manifest(_, reads) | RestorePhase::Lease(_, _, reads) | RestorePhase::Parts(_, reads) => {
                reads.accept(now, reply)
            }
            RestorePhase::Due(_) | RestorePhase::Ended => false,
        };
        if awaited {
            self.advance(now, out);
        }
        awaited
    }

    pub fn advance(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        while let Some(next) = self.step(now, out) {
            self.phase = next;
        }

        if let RestorePhase::Manifest(_, reads) | RestorePhase::Lease(_, _, reads) | RestorePhase::Parts(_, reads) =
            &mut self.phase
        {
            out.extend(reads.poll(now, &mut self.requests).into_iter().map(OwnershipEffect::Store));
        }
    }

    /// Returns the next phase if the current one is complete.
    fn step(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) -> Option<RestorePhase> {
        let range = self.range;
        let retry_later = || retry_after(now);
        // Each `reads.done()?` returns while the store has not answered.
        match &self.phase {
            RestorePhase::Due(due) => (*due <= now).then(|| read_manifest(range)),
            RestorePhase::Manifest(requested, reads) => self.after_manifest_read(*requested, reads.done()?, now, out),
            RestorePhase::Lease(manifest, key, reads) => {
                let mut manifest = manifest.clone();
                if let Some(object) = reads.done()?.get(key)? {
                    let Some(lease) = decode_or_report::<Lease>(key, object, out) else { return Some(retry_later()) };
                    // The lease refers to a later manifest, so start again. The log may no longer have the records from
                    // the positions of the outdated one.
                    if lease.record.is_newer_than(&manifest) {
                        return Some(retry_later());
                    }
                    // Adopt the lease's positions for the range, if they are later.
                    lease.record.raise(&mut manifest);
                } else if self.missing_lease.as_ref() != Some(key) {
                    // When another node takes the range over, it moves the lease's positions into a new manifest, and
                    // the lease is deleted. So read the manifest again. If the same lease is missing a second time,
                    // continue without it.
                    self.missing_lease = Some(key.clone());
                    return Some(read_manifest(range));
                }
                Some(parts_of(manifest.for_child(range)))
            }
            RestorePhase::Parts(manifest, reads) => {
                let parts = match part_contents(manifest, reads.done()?) {
                    Ok(parts) => parts,
                    // The manifest may have been replaced, so read it again. A part that is missing twice in a row is
                    // lost.
                    Err(key) => {
                        let previously_missing = self.missing_part.replace(key.clone());
                        if previously_missing.as_ref() == Some(&key) {
                            out.push(OwnershipEffect::Damaged { key, error: CodecError::Incomplete("snapshot part") });
                        }
                        return Some(retry_later());
                    }
                };
                out.push(OwnershipEffect::Restored { range, manifest: Some(Arc::clone(manifest)), parts });
                Some(RestorePhase::Ended)
            }
            RestorePhase::Ended => None,
        }
    }

    /// The next phase after the store has answered the read of the manifest of `requested`.
    fn after_manifest_read(
        &self,
        requested: RangeId,
        fetched: &FetchedObjects,
        now: MonotonicTime,
        out: &mut Vec<OwnershipEffect>,
    ) -> Option<RestorePhase> {
        let key = ObjectKey::Manifest(requested);
        // Every requested key has an entry, which is `None` if the object does not exist.
        let Some(object) = fetched.get(&key)? else {
            return Some(self.after_missing_manifest(requested, now, out));
        };
        let Some(manifest) = decode_or_report::<Manifest>(&key, object, out) else {
            return Some(retry_after(now));
        };

        Some(match manifest.owner.map(ObjectKey::Lease) {
            Some(lease) => RestorePhase::Lease(manifest, lease.clone(), BatchGet::keys([lease])),
            // `for_child` turns a parent's manifest into one for this range, and leaves the range's own as it is.
            None => parts_of(manifest.for_child(self.range)),
        })
    }

    /// The next phase if the store has no manifest for `requested`, which is the restored range or its parent.
    fn after_missing_manifest(
        &self,
        requested: RangeId,
        now: MonotonicTime,
        out: &mut Vec<OwnershipEffect>,
    ) -> RestorePhase {
        let has_tried_parent = requested != self.range;
        if has_tried_parent {
            return retry_after(now);
        }
        if let Some(parent) = self.parent {
            return read_manifest(parent);
        }

        // The range has never had an owner, so it starts empty.
        out.push(OwnershipEffect::Restored { range: self.range, manifest: None, parts: Vec::new() });
        RestorePhase::Ended
    }
}

fn read_manifest(range: RangeId) -> RestorePhase {
    RestorePhase::Manifest(range, BatchGet::keys([ObjectKey::Manifest(range)]))
}

/// The phase that starts the restore again after a pause.
fn retry_after(now: MonotonicTime) -> RestorePhase {
    RestorePhase::Due(now + RECONCILE_EVERY)
}

/// The phase that reads the parts of `manifest`.
fn parts_of(manifest: Manifest) -> RestorePhase {
    let parts = BatchGet::keys(manifest.parts.iter().map(|part| ObjectKey::of_part(&manifest, part)));
    RestorePhase::Parts(Arc::new(manifest), parts)
}

/// The bytes of all parts of `manifest`, or else the key of the first part that is missing or has the wrong size.
fn part_contents(manifest: &Manifest, read: &FetchedObjects) -> Result<Vec<Arc<[u8]>>, ObjectKey> {
    let mut contents = Vec::new();
    for part in &manifest.parts {
        let key = ObjectKey::of_part(manifest, part);
        match read.get(&key) {
            Some(Some(object)) if object.bytes.len() as u64 == part.bytes => contents.push(Arc::clone(&object.bytes)),
            _ => return Err(key),
        }
    }
    Ok(contents)
}

#[cfg(test)]
mod tests;
