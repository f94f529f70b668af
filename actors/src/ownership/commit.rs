//! Commits a snapshot of an owned range, optionally releasing it: uploads a part, then replaces the manifest by a
//! conditional write.
//!
//! A *part* is a full snapshot (a base) or the changes since an earlier part (a delta). The *manifest* lists a range's
//! owner, positions and parts.
//!
//! Invariant: committed positions never decrease (trace C7), and each manifest version has one writer. Until the
//! outcome is known, the owner starts no other write, and the part is not garbage.
//!
//! A *control index* is the number of a change in the cluster's control log, such as new definitions or an erasure.
//! `Mutation` branches are deliberate bugs that only tests enable.
//!
//! A *trace* is a failure scenario listed in `docs/internals/protocols.md`.

use std::io;
use std::sync::Arc;

use featuregrid_protocol::codec::{self, CodecError};
use featuregrid_protocol::ids::{ControlIndex, Incarnation, Nonce, PartitionId};
use featuregrid_protocol::manifest::{Manifest, SnapshotPart};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::{OffsetVector, PartitionPositions, all_offsets};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::RangeHead;
use thiserror::Error;

use super::OwnershipEffect;
use super::control::participant::decode_or_report;
use crate::ports::write::{ConditionalWrite, WriteVerdict};
use crate::ports::{
    MonotonicTime, ObjectEtag, ObjectKey, PutCondition, PutOutcome, RequestIdAllocator, StoreReply, StoreRequest,
    StoredObject,
};
use crate::shard::{RangeSnapshot, ScannedRange};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionedManifest {
    /// The manifest. The positions may be ahead of the stored ones, because the owner of an idle range records its
    /// progress in its lease instead.
    pub manifest: Manifest,
    /// The condition for the next write.
    pub etag: ObjectEtag,
}

/// The state of a range at one vector of offsets: all records before these offsets, and none after.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedSnapshot {
    /// Offsets, maximum event times and counters.
    pub positions: PartitionPositions,
    /// The control index under which the snapshot's pages were written.
    pub index: ControlIndex,
    /// `None` for a base; otherwise the part is a delta with the changes after these offsets.
    pub since: Option<OffsetVector>,
    /// Whether `since` holds the offsets of the base, so that the other deltas are no longer needed.
    pub replaces_deltas: bool,
    /// The last erasure that was applied to the snapshot, or 0 if none was.
    pub erasure: ControlIndex,
    pub part: Arc<[u8]>,
}

impl EncodedSnapshot {
    /// Encodes a range snapshot.
    ///
    /// # Errors
    /// When memory for compression runs out.
    pub fn of(state: &RangeSnapshot) -> io::Result<Self> {
        let RangeHead { positions, index, since, .. } = state.head.clone();
        Ok(Self {
            positions,
            index,
            since,
            replaces_deltas: false,
            erasure: ControlIndex(0),
            part: state.encode()?.into(),
        })
    }

    /// Like [`Self::of`], and sorts the pages first.
    ///
    /// # Errors
    /// When memory for compression runs out.
    pub fn of_scan(scanned: ScannedRange) -> io::Result<Self> {
        Ok(Self {
            replaces_deltas: scanned.replaces_deltas,
            erasure: scanned.erasure,
            ..Self::of(&scanned.into_snapshot())?
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ManifestChange {
    /// A newer state.
    State(EncodedSnapshot),
    /// A newer state, and the transfer of the range to this process.
    Release(EncodedSnapshot, Incarnation),
    /// Only a newer control index. The next change of definitions waits until all manifests have the current one.
    Index(ControlIndex),
}

/// Why a commit was not started. Nothing was sent, and the manifest is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CommitError {
    /// The range is not owned by this node, or is being released.
    #[error("range {0} is not owned by this node; commit when it is")]
    NotOwner(RangeId),
    /// The outcome of an earlier write is not certain yet.
    #[error("range {0}: the result of an earlier write is unknown; commit again when it is known")]
    Undecided(RangeId),
    #[error("range {0}: the lease of this node is not valid; commit again when it is renewed")]
    NotLeased(RangeId),
    /// The state is behind the committed positions.
    #[error(
        "range {range}: the state is at offset {have} of {partition}, the manifest at {want}; restore or catch up, then commit"
    )]
    Behind {
        range: RangeId,
        partition: PartitionId,
        /// The state's next offset.
        have: u64,
        /// The manifest's next offset.
        want: u64,
    },
    /// The state was made under an index older than the manifest's.
    #[error("range {range}: the state has control index {have}, the manifest {want}; switch definitions, then commit")]
    OldIndex { range: RangeId, have: ControlIndex, want: ControlIndex },
    /// A delta that does not continue the committed parts.
    #[error("range {0}: changes between the manifest and the start of the delta would be lost; commit a base")]
    Detached(RangeId),
    #[error("range {range}: {error}")]
    Encode { range: RangeId, error: CodecError },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitOutcome {
    Done(VersionedManifest),
    /// The manifest was replaced by another writer; the ownership has ended.
    Lost(Option<VersionedManifest>),
}

/// A commit in progress.
#[derive(Clone, Debug)]
pub struct ManifestCommit {
    /// The manifest to store.
    next: Manifest,
    /// The upload of the part, until it has finished.
    part: Option<ConditionalWrite>,
    /// The write of `next`, which starts after the upload.
    write: ConditionalWrite,
    releases: bool,
    /// Whether to delete the part after an unknown outcome. Set only by a deliberate bug.
    deletes_part: bool,
}

impl ManifestCommit {
    /// Validates the change and prepares both writes. `name` becomes the name of the part, and `nonce` distinguishes
    /// this manifest write from all others.
    pub fn new(
        known: &VersionedManifest,
        change: ManifestChange,
        name: Nonce,
        nonce: Nonce,
    ) -> Result<Self, CommitError> {
        let old = &known.manifest;
        let range = old.range;
        let mut next = Manifest { nonce, ..old.clone() };
        let mut part = None;
        let releases = matches!(change, ManifestChange::Release(..));
        match change {
            ManifestChange::Index(index) => next.index = index.max(old.index),
            ManifestChange::State(snapshot) => part = Some(add_snapshot(&mut next, snapshot, name)?),
            ManifestChange::Release(snapshot, to) => {
                part = Some(add_snapshot(&mut next, snapshot, name)?);
                next.owner = None;
                next.released_to = Some(to);
            }
        }

        let body: Arc<[u8]> = codec::encode(&next).map_err(|error| CommitError::Encode { range, error })?.into();
        let key = ObjectKey::Manifest(range);
        let condition = PutCondition::Matches(known.etag.clone());
        let write = if releases {
            ConditionalWrite::release(key, body, condition)
        } else {
            ConditionalWrite::new(key, body, condition)
        };
        Ok(Self { next, part, write, releases, deletes_part: false })
    }

    /// Whether this commit releases the range.
    #[must_use]
    pub fn releases(&self) -> bool {
        self.releases
    }

    /// Whether only the manifest remains to be written.
    #[must_use]
    pub fn is_uploaded(&self) -> bool {
        self.part.is_none()
    }

    /// Whether the manifest write has been sent and may still take effect.
    #[must_use]
    pub fn may_land(&self) -> bool {
        self.write.was_sent()
    }

    /// Whether the pending manifest refers to this part.
    #[must_use]
    pub fn refers_to(&self, name: &str) -> bool {
        self.next.parts.iter().any(|part| part.name == name)
    }

    /// The outcome, once it is certain.
    pub fn outcome(&self, out: &mut Vec<OwnershipEffect>) -> Option<CommitOutcome> {
        Some(match self.write.verdict()? {
            WriteVerdict::Done { etag, .. } => {
                CommitOutcome::Done(VersionedManifest { manifest: self.next.clone(), etag: etag.clone() })
            }
            WriteVerdict::Lost { found } => {
                CommitOutcome::Lost(found.as_ref().and_then(|object| self.found(object, out)))
            }
        })
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, now: MonotonicTime, reply: &StoreReply) -> bool {
        if let Some(part) = &mut self.part
            && part.accept(now, reply)
        {
            // A random name has no other writer, so the part exists under either verdict.
            if part.verdict().is_some() {
                self.part = None;
            }
            return true;
        }

        let is_unknown = matches!(reply, StoreReply::Put { outcome: PutOutcome::Unknown, .. });
        let awaited = self.write.accept(now, reply);
        self.deletes_part = awaited && is_unknown && enabled(Mutation::C2PartsDeleted);
        awaited
    }

    /// Issues due requests. The manifest write starts only if `leased` is true.
    pub fn advance(
        &mut self,
        now: MonotonicTime,
        leased: bool,
        requests: &mut RequestIdAllocator,
        out: &mut Vec<OwnershipEffect>,
    ) {
        let request = match &mut self.part {
            Some(part) => part.poll(now, requests),
            None if leased || self.write.was_sent() => self.write.poll(now, requests),
            None => None,
        };
        if let Some(request) = request {
            out.push(OwnershipEffect::Store(request));
        }

        let deletes_part = std::mem::take(&mut self.deletes_part);
        if deletes_part && let Some(part) = self.next.parts.last() {
            let id = requests.next_id();
            let key = ObjectKey::Part(self.next.range, part.name.clone());
            out.push(OwnershipEffect::Store(StoreRequest::Delete { id, key }));
        }
    }

    fn found(&self, object: &StoredObject, out: &mut Vec<OwnershipEffect>) -> Option<VersionedManifest> {
        let manifest = decode_or_report(&ObjectKey::Manifest(self.next.range), object, out)?;
        Some(VersionedManifest { manifest, etag: object.etag.clone() })
    }
}

/// Refuses a snapshot whose `offsets` or control `index` would move the manifest backward.
fn check_not_behind(manifest: &Manifest, offsets: &OffsetVector, index: ControlIndex) -> Result<(), CommitError> {
    let range = manifest.range;
    let committed_offsets = all_offsets(&manifest.positions);
    let behind = committed_offsets.0.into_iter().find(|(partition, want)| offsets.get(*partition) < *want);
    if let Some((partition, want)) = behind
        && !enabled(Mutation::C7VRegresses)
    {
        return Err(CommitError::Behind { range, partition, have: offsets.get(partition), want });
    }
    if index < manifest.index {
        return Err(CommitError::OldIndex { range, have: index, want: manifest.index });
    }
    Ok(())
}

/// Adds a snapshot to the manifest and prepares the upload of its part.
fn add_snapshot(
    next: &mut Manifest,
    snapshot: EncodedSnapshot,
    part_nonce: Nonce,
) -> Result<ConditionalWrite, CommitError> {
    let range = next.range;
    if snapshot.replaces_deltas {
        // Keep only the base, which is the first part.
        next.parts.truncate(1);
    }

    // A delta must continue the parts without a gap. The parts can end before the manifest's positions.
    let parts_end = next.parts_offsets();
    let snapshot_offsets = all_offsets(&snapshot.positions);
    check_not_behind(next, &snapshot_offsets, snapshot.index)?;

    next.positions = snapshot.positions;
    next.index = snapshot.index;

    // A part's name ends with the last erasure (removal of a key's data) applied to it, so that a listing shows which
    // parts may still contain erased keys. A delta is newer than its base, and so is also free of the keys that were
    // erased before the base.
    let is_delta = snapshot.since.is_some();
    let erasure = match next.base_erasure() {
        Some(base_erasure) if is_delta => snapshot.erasure.max(base_erasure),
        _ => snapshot.erasure,
    };
    let name = SnapshotPart::name_after(ObjectKey::part_name(part_nonce), erasure);
    let part = SnapshotPart { name: name.clone(), bytes: snapshot.part.len() as u64, v: snapshot_offsets };
    match &snapshot.since {
        None => next.parts = vec![part],
        Some(since) if !next.parts.is_empty() && parts_end.covers(since) => next.parts.push(part),
        Some(_) => return Err(CommitError::Detached(range)),
    }
    Ok(ConditionalWrite::new(ObjectKey::Part(range, name), snapshot.part, PutCondition::Absent))
}

#[cfg(test)]
mod tests;
