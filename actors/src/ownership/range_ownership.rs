//! Decides when this node owns one key range, and writes the range's manifest. The caller applies rows and supplies
//! snapshots.
//!
//! The *manifest* in the object store names the range's owner, which is an *incarnation*: one run of a node's process.
//! Only the owner may have *effects* outside the node, such as sending sink records. The manifest changes in three
//! ways:
//!
//! - A *claim* makes this incarnation the owner, and raises the manifest's *epoch*.
//! - A *commit* adds a snapshot, or a new *control index* (the number of the definitions in force).
//! - A *release* adds a final snapshot, the *cut*, and names the next owner.
//!
//! A range without new rows needs no commit. The positions of such a range advance in the *node record*, which is part
//! of the node's lease.
//!
//! A transfer moves the range from its owner, the *source*, to a *target*. The source passes through these phases:
//!
//! ```text
//! Preparing    The source repeats `Prepare`. The target loads a replica, and reports its offsets in `CatchingUp`.
//! Cutting      The target has caught up. The source takes and uploads the final snapshot.
//! Releasing    The source stops its effects, and writes the manifest with that snapshot and the release.
//! Released     The source sends `Released`. The target claims the range, and answers `Claimed`.
//! Reclaiming   Only if the target does not answer in time: the source claims the range back.
//! Moved        Another node owns the range. For a while, the source points readers to that node.
//! ```
//!
//! Invariant: at most one manifest write is pending, and no other starts until its outcome is known. An owner stops its
//! effects before it sends a release, and then resumes them only after a new claim.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! A *trace* is a failure scenario listed in `docs/internals/protocols.md`.

use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation};
use featuregrid_protocol::limits::RECONCILE_EVERY;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::{OffsetVector, PartitionPositions, offsets};
use featuregrid_protocol::range::RangeId;
use thiserror::Error;

use super::claim::{ClaimOutcome, ClaimRequest, RangeClaim, RangeOrigin};
use super::commit::{CommitError, CommitOutcome, EncodedSnapshot, ManifestChange, ManifestCommit, VersionedManifest};
use super::takeover::FencedNodes;
use super::transfer::{TransferPhase, TransferSource, TransferTarget};
use super::{OwnershipEffect, OwnershipMessage};
use crate::ports::{MonotonicTime, NonceGenerator, RequestIdAllocator, StoreReply};

/// The role of an incarnation for a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RangeRole {
    /// May write while its lease is valid.
    Owner,
    /// Applies rows and serves reads, because the range is being transferred to this node or has just left it.
    Standby,
    /// No role in the protocols; placement may still assign a replica.
    None,
}

/// The node-wide inputs that all ranges share during one call.
#[derive(Clone, Copy, Debug)]
pub struct OwnershipContext<'a> {
    /// The node's clock.
    pub now: MonotonicTime,
    /// Whether the node may begin to write a manifest: its lease is valid, and it is not waiting for a split.
    pub leased: bool,
    /// Incarnations that are known to have stopped.
    pub fenced: &'a FencedNodes,
    /// The offsets at which the cluster began to read.
    pub v0: &'a OffsetVector,
    /// The active control index.
    pub index: ControlIndex,
    /// Whether an outgoing transfer may begin its final snapshot now.
    pub may_cut: bool,
    /// Whether the range may begin a claim, or write a new control index. Only a limited number of ranges do so at a
    /// time.
    pub may_reconcile: bool,
}

/// Why a transfer was not started. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TransferError {
    #[error("range {0} is not owned by this node; send the request to its owner")]
    NotOwner(RangeId),
    #[error("range {0} is already being moved; wait until it has moved")]
    InProgress(RangeId),
    #[error("range {0} is already owned by that node")]
    TargetIsSelf(RangeId),
}

#[derive(Clone, Debug)]
pub struct RangeOwnership {
    range: RangeId,
    me: Incarnation,
    requests: RequestIdAllocator,
    nonces: NonceGenerator,
    origin: RangeOrigin,
    /// Whether placement assigns the range to this node.
    desired: bool,
    /// The manifest, while it names this incarnation as owner and no release is confirmed.
    known: Option<VersionedManifest>,
    /// Whether the current positions are, or soon will be, stored only in the node record.
    recorded: bool,
    pending_write: Option<PendingManifestWrite>,
    active_transfer: Option<ActiveTransfer>,
    /// The next offsets of the local replica, if they were set since the transfer began. A source uses them to tell
    /// whether the target has caught up. A target reports them to the source, and then clears this field.
    applied: Option<OffsetVector>,
    /// When to claim (again).
    claim_due: MonotonicTime,
    /// The owner, or the target of a release, that the manifest named when the last claim was refused.
    blocked_by: Option<Incarnation>,
    /// Whether another process of this incarnation was seen.
    duplicate_process: bool,
}

#[derive(Clone, Debug)]
enum PendingManifestWrite {
    Claim(Box<RangeClaim>),
    Commit(Box<ManifestCommit>),
}

#[derive(Clone, Debug)]
enum ActiveTransfer {
    Outgoing(TransferSource),
    Incoming(TransferTarget),
}

impl RangeOwnership {
    #[must_use]
    pub fn new(range: RangeId, me: Incarnation, requests: RequestIdAllocator, nonces: NonceGenerator) -> Self {
        Self {
            range,
            me,
            requests,
            nonces,
            origin: RangeOrigin::Genesis,
            desired: false,
            known: None,
            recorded: false,
            pending_write: None,
            active_transfer: None,
            applied: None,
            claim_due: MonotonicTime::MIN,
            blocked_by: None,
            duplicate_process: false,
        }
    }

    #[must_use]
    pub fn role(&self) -> RangeRole {
        match (&self.known, &self.active_transfer) {
            (Some(_), _) => RangeRole::Owner,
            (None, Some(_)) => RangeRole::Standby,
            (None, None) => RangeRole::None,
        }
    }

    /// Marks this range as split from `parent`. `owned` is the parent's manifest if this node was its owner, in which
    /// case the node claims the range immediately.
    pub fn set_parent(&mut self, parent: RangeId, owned: Option<&Manifest>) {
        self.origin =
            owned.map_or(RangeOrigin::Parent(parent), |manifest| RangeOrigin::OwnedParent(Box::new(manifest.clone())));
    }

    /// The range from which this one was split.
    #[must_use]
    pub fn parent(&self) -> Option<RangeId> {
        self.origin.parent()
    }

    /// Whether this node owned the parent, and the range may still lack a manifest.
    #[must_use]
    pub fn is_inheriting(&self) -> bool {
        matches!(self.origin, RangeOrigin::OwnedParent(_))
    }

    /// Whether the range is being claimed, or its manifest is being updated to the active control `index`.
    #[must_use]
    pub fn is_reconciling(&self, index: ControlIndex) -> bool {
        self.pending_write.is_some() && (self.known.is_none() || self.has_index_below(index))
    }

    /// Whether [`Self::advance`] has nothing to do at any time, until an input arrives or another `index` is in force.
    #[must_use]
    pub fn is_at_rest(&self, index: ControlIndex) -> bool {
        self.pending_write.is_none()
            && self.active_transfer.is_none()
            && self.blocked_by.is_none()
            && !self.has_index_below(index)
            && !self.wants_claim()
            && !self.duplicate_process
    }

    fn wants_claim(&self) -> bool {
        (self.desired || self.is_inheriting()) && self.known.is_none()
    }

    fn has_index_below(&self, index: ControlIndex) -> bool {
        self.known.as_ref().is_some_and(|known| known.manifest.index < index)
    }

    /// Whether a manifest was sent whose outcome is unknown.
    #[must_use]
    pub fn has_write_in_flight(&self) -> bool {
        match &self.pending_write {
            Some(PendingManifestWrite::Claim(claim)) => claim.may_land(),
            Some(PendingManifestWrite::Commit(commit)) => commit.may_land(),
            None => false,
        }
    }

    /// The manifest, while the range is owned. The positions include advances by the node record.
    #[must_use]
    pub fn manifest(&self) -> Option<&Manifest> {
        self.known.as_ref().map(|known| &known.manifest)
    }

    /// Whether the range's state allows effects. The lease must be checked separately.
    #[must_use]
    pub fn may_act(&self) -> bool {
        self.known.is_some() && self.outgoing_transfer().is_none_or(|source| source.phase() != TransferPhase::Releasing)
    }

    /// Whether a write other than the release may begin.
    fn may_commit(&self) -> bool {
        self.known.is_some() && self.outgoing_transfer().is_none_or(|source| source.phase() == TransferPhase::Preparing)
    }

    /// The node that the range was transferred to, as a hint for reads.
    #[must_use]
    pub fn hint(&self) -> Option<Incarnation> {
        self.outgoing_transfer()
            .filter(|source| matches!(source.phase(), TransferPhase::Released | TransferPhase::Moved))
            .map(TransferSource::to)
    }

    #[must_use]
    pub fn outgoing_transfer(&self) -> Option<&TransferSource> {
        match &self.active_transfer {
            Some(ActiveTransfer::Outgoing(source)) => Some(source),
            _ => None,
        }
    }

    /// The incarnation that prevents a claim.
    #[must_use]
    pub fn blocked_by(&self) -> Option<Incarnation> {
        self.blocked_by
    }

    /// Whether a manifest showed that another process of this incarnation acts.
    #[must_use]
    pub fn has_duplicate_process(&self) -> bool {
        self.duplicate_process
    }

    /// Whether a pending write refers to this part.
    #[must_use]
    pub fn may_refer_to(&self, name: &str) -> bool {
        matches!(&self.pending_write, Some(PendingManifestWrite::Commit(commit)) if commit.refers_to(name))
    }

    /// Sets whether placement assigns the range to this node.
    pub fn set_desired(&mut self, desired: bool) {
        self.desired = desired;
    }

    /// Sets the next offsets of the local replica.
    pub fn applied(&mut self, v: OffsetVector) {
        self.applied = Some(v);
    }

    /// Starts a transfer to `to`.
    pub fn transfer(
        &mut self,
        context: OwnershipContext,
        to: Incarnation,
        out: &mut Vec<OwnershipEffect>,
    ) -> Result<(), TransferError> {
        let Some(known) = &self.known else { return Err(TransferError::NotOwner(self.range)) };
        if to == self.me {
            return Err(TransferError::TargetIsSelf(self.range));
        }
        if self.active_transfer.is_some() {
            return Err(TransferError::InProgress(self.range));
        }

        self.applied = None;
        self.active_transfer =
            Some(ActiveTransfer::Outgoing(TransferSource::new(context.now, self.range, known.manifest.epoch, to)));
        self.advance(context, out);
        Ok(())
    }

    /// Cancels an outgoing transfer whose target is still catching up.
    pub fn cancel_preparing(&mut self, out: &mut Vec<OwnershipEffect>) {
        if let Some(source) = self.outgoing_transfer().filter(|source| source.phase() == TransferPhase::Preparing) {
            source.cancel(out);
            self.active_transfer = None;
        }
    }

    /// Starts to upload a periodic snapshot and to add it to the manifest.
    pub fn commit(
        &mut self,
        context: OwnershipContext,
        snapshot: EncodedSnapshot,
        out: &mut Vec<OwnershipEffect>,
    ) -> Result<(), CommitError> {
        if !self.may_commit() {
            return Err(CommitError::NotOwner(self.range));
        }
        self.begin(context, ManifestChange::State(snapshot), out)
    }

    /// Whether the node record may advance the range: it is owned and no manifest write is pending. A write that landed
    /// later would store lower positions and invalidate the record's entry (trace C4).
    #[must_use]
    pub fn may_advance_idle(&self) -> bool {
        self.may_commit() && (self.pending_write.is_none() || enabled(Mutation::C4RecordOvertakes))
    }

    /// Advances the range through the node record. No later manifest write has lower positions.
    pub fn advance_idle(&mut self, positions: &PartitionPositions) {
        if let Some(known) = &mut self.known {
            known.manifest.advance(positions);
            self.recorded = true;
        }
    }

    /// The manifest, if its positions are stored only in the node record.
    #[must_use]
    pub fn recorded(&self) -> Option<&Manifest> {
        self.manifest().filter(|_| self.recorded)
    }

    /// Commits the final snapshot that [`OwnershipEffect::Cut`] requested and releases the range.
    ///
    /// # Errors
    /// After an error the call may be retried until the phase's deadline.
    pub fn commit_and_release(
        &mut self,
        context: OwnershipContext,
        snapshot: EncodedSnapshot,
        out: &mut Vec<OwnershipEffect>,
    ) -> Result<(), CommitError> {
        match self.outgoing_transfer() {
            Some(source) if source.phase() == TransferPhase::Cutting => {
                let to = source.to();
                self.begin(context, ManifestChange::Release(snapshot, to), out)
            }
            _ => Err(CommitError::NotOwner(self.range)),
        }
    }

    /// Handles a message about this range.
    pub fn receive(
        &mut self,
        context: OwnershipContext,
        from: Incarnation,
        message: &OwnershipMessage,
        out: &mut Vec<OwnershipEffect>,
    ) {
        let now = context.now;
        match (message, &mut self.active_transfer) {
            // The source repeats its request for the transfer that is already under way.
            (OwnershipMessage::Prepare { epoch, .. }, Some(ActiveTransfer::Incoming(target)))
                if (target.from(), target.epoch()) == (from, *epoch) =>
            {
                target.contacted_at(now);
            }
            // A new transfer to this node begins, possibly in place of an earlier one.
            (OwnershipMessage::Prepare { epoch, .. }, active_transfer)
                if self.known.is_none() && may_accept_transfer(active_transfer.as_ref(), *epoch) =>
            {
                let enters_standby = !matches!(active_transfer, Some(ActiveTransfer::Incoming(_)));
                self.active_transfer =
                    Some(ActiveTransfer::Incoming(TransferTarget::new(now, self.range, from, *epoch)));
                if enters_standby {
                    self.applied = None;
                    out.push(OwnershipEffect::StandBy { range: self.range });
                }
            }
            (OwnershipMessage::CatchingUp { epoch, v, .. }, Some(ActiveTransfer::Outgoing(source))) => {
                source.catching_up(from, *epoch, v.clone());
            }
            // The range was released to this node. Claim it, or repeat the confirmation if that is already done.
            (OwnershipMessage::Released { epoch, .. }, _) => match &self.known {
                Some(known) if known.manifest.epoch > *epoch => {
                    let message = OwnershipMessage::Claimed { range: self.range, epoch: known.manifest.epoch };
                    out.push(OwnershipEffect::Send { to: from, message });
                }
                Some(_) => {}
                None => self.claim(context, None),
            },
            (OwnershipMessage::Claimed { epoch, .. }, Some(ActiveTransfer::Outgoing(source)))
                if *epoch > source.epoch() && source.phase() == TransferPhase::Released =>
            {
                source.moved(now, from, out);
            }
            (OwnershipMessage::Cancelled { epoch, .. }, Some(ActiveTransfer::Incoming(target)))
                if (target.from(), target.epoch()) == (from, *epoch) =>
            {
                self.leave_standby(out);
            }
            _ => {}
        }

        self.advance(context, out);
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, context: OwnershipContext, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) -> bool {
        let awaited = match &mut self.pending_write {
            Some(PendingManifestWrite::Claim(claim)) => claim.reply(context.now, reply, context.fenced, out),
            Some(PendingManifestWrite::Commit(commit)) => commit.reply(context.now, reply),
            None => false,
        };
        if awaited {
            self.advance(context, out);
        }
        awaited
    }

    /// Takes all steps that are due. Writes that were prepared in these steps send their store requests at the end.
    pub fn advance(&mut self, context: OwnershipContext, out: &mut Vec<OwnershipEffect>) {
        self.complete_write(context, out);
        self.advance_transfer(context, out);
        self.update_manifest_index(context, out);
        self.claim_if_due(context);

        match &mut self.pending_write {
            Some(PendingManifestWrite::Claim(claim)) => {
                claim.advance(context.now, context.leased, &mut self.requests, out)
            }
            Some(PendingManifestWrite::Commit(commit)) => {
                commit.advance(context.now, context.leased, &mut self.requests, out)
            }
            None => {}
        }
    }

    /// Brings the manifest of an owned range up to the active control index.
    fn update_manifest_index(&mut self, context: OwnershipContext, out: &mut Vec<OwnershipEffect>) {
        let may_write = self.pending_write.is_none() && self.may_commit() && context.leased;
        if context.may_reconcile && self.has_index_below(context.index) && may_write {
            // This fails only if the manifest is too large, which the next snapshot commit reports.
            let _ = self.begin(context, ManifestChange::Index(context.index), out);
        }
    }

    fn claim_if_due(&mut self, context: OwnershipContext) {
        // Retry immediately if the incarnation that blocked the last claim has stopped.
        if self.blocked_by.is_some_and(|incarnation| context.fenced.contains_key(&incarnation)) {
            self.blocked_by = None;
            self.claim_due = context.now;
        }
        // Forget the blocker if no claim is wanted. Otherwise the node would probe the lease of a healthy owner
        // forever.
        if !self.wants_claim() && self.active_transfer.is_none() {
            self.blocked_by = None;
        }

        let is_in_transfer = match &self.active_transfer {
            Some(ActiveTransfer::Outgoing(source)) => source.phase() != TransferPhase::Moved,
            Some(ActiveTransfer::Incoming(_)) => true,
            None => false,
        };
        let is_due = context.may_reconcile && self.claim_due <= context.now;
        if is_due && self.wants_claim() && !is_in_transfer {
            self.claim(context, None);
        }
    }

    /// Starts the commit of `change` to the manifest.
    fn begin(
        &mut self,
        context: OwnershipContext,
        change: ManifestChange,
        out: &mut Vec<OwnershipEffect>,
    ) -> Result<(), CommitError> {
        let Some(known) = &self.known else { return Err(CommitError::NotOwner(self.range)) };
        if self.pending_write.is_some() {
            return Err(CommitError::Undecided(self.range));
        }
        if !context.leased {
            return Err(CommitError::NotLeased(self.range));
        }

        let part_name = self.nonces.next_nonce();
        let write_nonce = self.nonces.next_nonce();
        let mut commit = ManifestCommit::new(known, change, part_name, write_nonce)?;
        commit.advance(context.now, context.leased, &mut self.requests, out);
        self.pending_write = Some(PendingManifestWrite::Commit(Box::new(commit)));
        Ok(())
    }

    /// Starts a claim, unless the range is owned or a write is pending. `released` is the epoch that this node has
    /// released, when it reclaims the range after a failed transfer.
    fn claim(&mut self, context: OwnershipContext, released: Option<Epoch>) {
        if self.pending_write.is_none() && self.known.is_none() {
            let me = self.me;
            let nonce = self.nonces.next_nonce();
            let origin = self.origin.clone();
            let claimant = ClaimRequest { me, nonce, released, v0: context.v0.clone(), index: context.index, origin };
            self.pending_write = Some(PendingManifestWrite::Claim(Box::new(RangeClaim::new(self.range, claimant))));
        }
    }

    /// Completes the pending write if its outcome is known.
    fn complete_write(&mut self, context: OwnershipContext, out: &mut Vec<OwnershipEffect>) {
        match &self.pending_write {
            Some(PendingManifestWrite::Claim(claim)) => {
                if let Some(outcome) = claim.outcome().cloned() {
                    self.pending_write = None;
                    self.on_claim_outcome(context, outcome, out);
                }
            }
            Some(PendingManifestWrite::Commit(commit)) => {
                let releases = commit.releases();
                if let Some(outcome) = commit.outcome(out) {
                    self.pending_write = None;
                    self.on_commit_outcome(context, releases, outcome, out);
                }
            }
            None => {}
        }
    }

    fn on_claim_outcome(&mut self, context: OwnershipContext, outcome: ClaimOutcome, out: &mut Vec<OwnershipEffect>) {
        let range = self.range;
        self.claim_due = context.now + RECONCILE_EVERY;
        self.blocked_by = None;
        // The range now has a manifest of its own, so drop the copy of the parent's.
        self.origin = self.parent().map_or(RangeOrigin::Genesis, RangeOrigin::Parent);

        match outcome {
            ClaimOutcome::Acquired(known) => {
                if let Some(ActiveTransfer::Incoming(target)) = &self.active_transfer {
                    let message = OwnershipMessage::Claimed { range, epoch: known.manifest.epoch };
                    out.push(OwnershipEffect::Send { to: target.from(), message });
                }
                self.active_transfer = None;
                out.push(OwnershipEffect::Promote { range, manifest: Arc::new(known.manifest.clone()) });
                self.adopt_manifest(known);
            }
            ClaimOutcome::Refused { epoch, owner, released_to } => {
                self.blocked_by = owner.or(released_to);
                if let (None, Some(to)) = (owner, released_to) {
                    // The former owner may have crashed before notifying the target.
                    out.push(OwnershipEffect::Send { to, message: OwnershipMessage::Released { range, epoch } });
                }
                self.update_transfer_after_refusal(context.now, epoch, owner, out);
            }
        }
    }

    /// Adjusts a running transfer to the `epoch` and `owner` that a refused claim has found in the manifest.
    fn update_transfer_after_refusal(
        &mut self,
        now: MonotonicTime,
        epoch: Epoch,
        owner: Option<Incarnation>,
        out: &mut Vec<OwnershipEffect>,
    ) {
        match &mut self.active_transfer {
            // If this node was handing the range over, a new owner completes the transfer. Without one, wait again.
            Some(ActiveTransfer::Outgoing(source)) => match owner {
                Some(owner) => source.moved(now, owner, out),
                None if source.phase() == TransferPhase::Reclaiming => {
                    source.enter(now, TransferPhase::Released);
                }
                None => {}
            },
            // The range was claimed again since this transfer began, so the transfer is obsolete.
            Some(ActiveTransfer::Incoming(target)) if epoch > target.epoch() => self.leave_standby(out),
            _ => {}
        }
    }

    fn on_commit_outcome(
        &mut self,
        context: OwnershipContext,
        releases: bool,
        outcome: CommitOutcome,
        out: &mut Vec<OwnershipEffect>,
    ) {
        let range = self.range;
        match outcome {
            CommitOutcome::Done(known) => {
                let epoch = known.manifest.epoch;
                out.push(OwnershipEffect::Committed { range, epoch, v: offsets(&known.manifest.positions) });
                if releases {
                    self.known = None;
                    out.push(OwnershipEffect::Demote { range, epoch, to: known.manifest.released_to });
                    if let Some(ActiveTransfer::Outgoing(source)) = &mut self.active_transfer {
                        source.enter(context.now, TransferPhase::Released);
                    }
                } else {
                    self.adopt_manifest(known);
                }
            }
            // The conditional write failed because another process changed the manifest, so ownership has ended.
            CommitOutcome::Lost(found) => {
                // The deliberate bug takes an unchanged manifest as proof that the write will never land.
                let is_old =
                    |stored: &VersionedManifest| self.known.as_ref().is_some_and(|known| known.etag == stored.etag);
                if enabled(Mutation::C1UnknownRelease) && found.as_ref().is_some_and(is_old) {
                    self.resume(out);
                    return;
                }

                let epoch = self.known.take().map(|known| known.manifest.epoch).unwrap_or_default();
                self.active_transfer = None;
                let stored_owner = found.and_then(|stored| stored.manifest.owner);
                // Only a second process of this incarnation can have written a version that still names it as owner.
                self.duplicate_process = stored_owner == Some(self.me);
                out.push(OwnershipEffect::Demote { range, epoch, to: stored_owner });
            }
        }
    }

    /// Adopts a stored manifest version, which includes all positions of the node record.
    fn adopt_manifest(&mut self, known: VersionedManifest) {
        self.known = Some(known);
        self.recorded = false;
    }

    fn advance_transfer(&mut self, context: OwnershipContext, out: &mut Vec<OwnershipEffect>) {
        match self.active_transfer {
            Some(ActiveTransfer::Outgoing(_)) => self.advance_outgoing(context, out),
            Some(ActiveTransfer::Incoming(_)) => self.advance_incoming(context, out),
            None => {}
        }
    }

    /// Moves a transfer to its next phase when the current one has reached its goal. Otherwise, handles an expired
    /// deadline: before the release the transfer is cancelled, and after the release the range is reclaimed.
    fn advance_outgoing(&mut self, context: OwnershipContext, out: &mut Vec<OwnershipEffect>) {
        let Some(ActiveTransfer::Outgoing(source)) = &mut self.active_transfer else { return };
        let now = context.now;
        let range = self.range;
        let is_uploaded =
            matches!(&self.pending_write, Some(PendingManifestWrite::Commit(commit)) if commit.is_uploaded());

        source.resend_if_due(now, out);
        let overdue = source.is_overdue(now);
        match source.phase() {
            // A pending write would block the commit of the final snapshot.
            TransferPhase::Preparing
                if self.pending_write.is_none()
                    && context.leased
                    && context.may_cut
                    && self.applied.as_ref().is_some_and(|v| source.is_caught_up(v)) =>
            {
                source.enter(now, TransferPhase::Cutting);
                out.push(OwnershipEffect::Cut { range });
            }
            TransferPhase::Preparing if overdue => self.cancel_preparing(out),
            TransferPhase::Cutting if is_uploaded && context.leased => {
                source.enter(now, TransferPhase::Releasing);
                out.push(OwnershipEffect::StopEffects { range });
            }
            TransferPhase::Cutting if overdue => self.resume(out),
            TransferPhase::Released if overdue => {
                let released = source.epoch();
                source.enter(now, TransferPhase::Reclaiming);
                self.claim(context, Some(released));
            }
            TransferPhase::Moved if overdue => {
                self.active_transfer = None;
                out.push(OwnershipEffect::Forget { range });
            }
            _ => {}
        }
    }

    /// Reports the replica's offsets to the source, and abandons the transfer when it is overdue.
    fn advance_incoming(&mut self, context: OwnershipContext, out: &mut Vec<OwnershipEffect>) {
        let Some(ActiveTransfer::Incoming(target)) = &mut self.active_transfer else { return };
        let now = context.now;
        target.report(&mut self.applied, out);
        if target.is_overdue(now) && self.pending_write.is_none() {
            self.leave_standby(out);
        } else if target.should_poll_manifest(now) && self.claim_due <= now {
            // The `Released` message may have been lost. The claim reads the manifest to find out.
            self.claim(context, None);
        }
    }

    /// Cancels the transfer and resumes as owner.
    fn resume(&mut self, out: &mut Vec<OwnershipEffect>) {
        if let Some(ActiveTransfer::Outgoing(source)) = self.active_transfer.take() {
            source.cancel(out);
        }
        self.pending_write = None;
        out.push(OwnershipEffect::CancelCut { range: self.range });
    }

    fn leave_standby(&mut self, out: &mut Vec<OwnershipEffect>) {
        self.active_transfer = None;
        out.push(OwnershipEffect::LeaveStandby { range: self.range });
    }
}

/// Whether an incoming transfer may start. A completed outgoing transfer only provides a hint and can be replaced.
fn may_accept_transfer(active_transfer: Option<&ActiveTransfer>, epoch: Epoch) -> bool {
    match active_transfer {
        None | Some(ActiveTransfer::Incoming(_)) => true,
        Some(ActiveTransfer::Outgoing(source)) => source.phase() == TransferPhase::Moved && epoch > source.epoch(),
    }
}

#[cfg(test)]
mod tests;
