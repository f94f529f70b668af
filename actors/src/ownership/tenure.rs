//! The ownership state machine of one range on one incarnation: claims, commits and transfers. The caller applies rows
//! and supplies snapshots.
//!
//! Invariant: at most one manifest write is pending, and no other starts until its outcome is known. An owner stops its
//! effects before it sends a release, and then resumes them only after a new claim.

use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation};
use featuregrid_protocol::limits::RECONCILE_EVERY;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Plant, enabled};
use featuregrid_protocol::position::{OffsetVector, PartitionPositions, offsets};
use featuregrid_protocol::range::RangeId;
use thiserror::Error;

use super::claim::{Claim, Claimant, Claimed};
use super::commit::{Change, Commit, CommitError, Committed, Known, Snapshot};
use super::planned_move::{Giver, GiverPhase, Taker};
use super::takeover::Cleared;
use super::{Effect, Message};
use crate::ports::{Monotonic, Nonces, Requests, StoreReply};

/// The role of an incarnation for a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// May write while its lease is valid.
    Owner,
    /// Applies rows and serves reads, because the range is being transferred to this node or has just left it.
    Standby,
    /// No role in the protocols; placement may still assign a replica.
    None,
}

/// The node-wide inputs that all ranges share during one call.
#[derive(Clone, Copy, Debug)]
pub struct Circumstances<'a> {
    /// The node's clock.
    pub now: Monotonic,
    /// Whether its lease is valid.
    pub leased: bool,
    /// Incarnations that are known to have stopped.
    pub cleared: &'a Cleared,
    /// The start offsets from genesis.
    pub v0: &'a OffsetVector,
    /// The index in force.
    pub index: ControlIndex,
}

/// Why a transfer was not started. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum MoveError {
    #[error("range {0} is not owned by this node; send the request to its owner")]
    NotOwner(RangeId),
    #[error("range {0} is already being moved; wait until it has moved")]
    Moving(RangeId),
    #[error("range {0} is already owned by that node")]
    Here(RangeId),
}

#[derive(Clone, Debug)]
pub struct Tenure {
    range: RangeId,
    me: Incarnation,
    requests: Requests,
    nonces: Nonces,
    /// Whether placement assigns the range to this node.
    wished: bool,
    /// The manifest, while it names this incarnation as owner and no release is confirmed.
    known: Option<Known>,
    /// Whether the current positions are, or soon will be, stored only in the node record.
    recorded: bool,
    writing: Option<Writing>,
    moving: Option<Moving>,
    /// The next offsets of the local replica.
    applied: OffsetVector,
    /// When to claim (again).
    claim_due: Monotonic,
    blocked_by: Option<Incarnation>,
    /// Whether another process of this incarnation was seen.
    twin: bool,
}

#[derive(Clone, Debug)]
enum Writing {
    Claim(Box<Claim>),
    Commit(Box<Commit>),
}

#[derive(Clone, Debug)]
enum Moving {
    Giving(Giver),
    Taking(Taker),
}

impl Tenure {
    #[must_use]
    pub fn new(range: RangeId, me: Incarnation, requests: Requests, nonces: Nonces) -> Self {
        Self {
            range,
            me,
            requests,
            nonces,
            wished: false,
            known: None,
            recorded: false,
            writing: None,
            moving: None,
            applied: OffsetVector::default(),
            claim_due: Monotonic::MIN,
            blocked_by: None,
            twin: false,
        }
    }

    #[must_use]
    pub fn role(&self) -> Role {
        match (&self.known, &self.moving) {
            (Some(_), _) => Role::Owner,
            (None, Some(_)) => Role::Standby,
            (None, None) => Role::None,
        }
    }

    /// The manifest, while the range is owned. Its positions include advances by the node record.
    #[must_use]
    pub fn manifest(&self) -> Option<&Manifest> {
        self.known.as_ref().map(|known| &known.manifest)
    }

    /// Whether the range's state allows effects. The lease must be checked separately.
    #[must_use]
    pub fn may_act(&self) -> bool {
        self.known.is_some() && self.giving().is_none_or(|giver| giver.phase() == GiverPhase::Preparing)
    }

    /// The node that the range was transferred to, as a hint for reads.
    #[must_use]
    pub fn hint(&self) -> Option<Incarnation> {
        self.giving().filter(|giver| matches!(giver.phase(), GiverPhase::Released | GiverPhase::Moved)).map(Giver::to)
    }

    #[must_use]
    pub fn giving(&self) -> Option<&Giver> {
        match &self.moving {
            Some(Moving::Giving(giver)) => Some(giver),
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
    pub fn has_twin(&self) -> bool {
        self.twin
    }

    /// Whether a pending write refers to this part.
    #[must_use]
    pub fn may_refer_to(&self, name: &str) -> bool {
        matches!(&self.writing, Some(Writing::Commit(commit)) if commit.refers_to(name))
    }

    /// Sets whether placement assigns the range to this node.
    pub fn wish(&mut self, wished: bool) {
        self.wished = wished;
    }

    /// Sets the next offsets of the local replica.
    pub fn applied(&mut self, v: OffsetVector) {
        self.applied = v;
    }

    /// Starts a transfer to `to`.
    pub fn give(&mut self, with: Circumstances, to: Incarnation, out: &mut Vec<Effect>) -> Result<(), MoveError> {
        let Some(known) = &self.known else { return Err(MoveError::NotOwner(self.range)) };
        if to == self.me {
            return Err(MoveError::Here(self.range));
        }
        if self.moving.is_some() {
            return Err(MoveError::Moving(self.range));
        }
        self.moving = Some(Moving::Giving(Giver::new(with.now, self.range, known.manifest.epoch, to)));
        self.advance(with, out);
        Ok(())
    }

    pub fn commit(
        &mut self,
        with: Circumstances,
        snapshot: Snapshot,
        out: &mut Vec<Effect>,
    ) -> Result<(), CommitError> {
        if !self.may_act() {
            return Err(CommitError::NotOwner(self.range));
        }
        self.begin(with, Change::State(snapshot), out)
    }

    /// Whether the node record may advance the range: it is owned and no manifest write is pending. A write that landed
    /// later would store lower positions and invalidate the record's entry (trace C4).
    #[must_use]
    pub fn may_stand(&self) -> bool {
        self.may_act() && (self.writing.is_none() || enabled(Plant::C4RecordOvertakes))
    }

    /// Advances the range through the node record. No later manifest write has lower positions.
    pub fn stand(&mut self, positions: &PartitionPositions) {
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

    /// Commits the final snapshot that [`Effect::StopEffects`] requested and releases the range.
    ///
    /// # Errors
    /// After an error effects stay stopped, and the call may be retried until the phase's deadline.
    pub fn cut(&mut self, with: Circumstances, snapshot: Snapshot, out: &mut Vec<Effect>) -> Result<(), CommitError> {
        match self.giving() {
            Some(giver) if giver.phase() == GiverPhase::Cutting => {
                let to = giver.to();
                self.begin(with, Change::Release(snapshot, to), out)
            }
            _ => Err(CommitError::NotOwner(self.range)),
        }
    }

    /// Handles a message about this range.
    pub fn receive(&mut self, with: Circumstances, from: Incarnation, message: &Message, out: &mut Vec<Effect>) {
        let now = with.now;
        match (message, &mut self.moving) {
            (Message::Prepare { epoch, .. }, Some(Moving::Taking(taker)))
                if (taker.from(), taker.epoch()) == (from, *epoch) =>
            {
                taker.heard(now);
            }
            (Message::Prepare { epoch, .. }, moving) if self.known.is_none() && may_take(moving.as_ref(), *epoch) => {
                let is_new = !matches!(moving, Some(Moving::Taking(_)));
                self.moving = Some(Moving::Taking(Taker::new(now, self.range, from, *epoch)));
                if is_new {
                    out.push(Effect::StandBy { range: self.range });
                }
            }
            (Message::CatchingUp { epoch, v, .. }, Some(Moving::Giving(giver))) => {
                giver.catching_up(from, *epoch, v.clone());
            }
            (Message::Released { epoch, .. }, _) => match &self.known {
                Some(known) if known.manifest.epoch > *epoch => {
                    let message = Message::Claimed { range: self.range, epoch: known.manifest.epoch };
                    out.push(Effect::Send { to: from, message });
                }
                Some(_) => {}
                None => self.claim(with, None),
            },
            (Message::Claimed { epoch, .. }, Some(Moving::Giving(giver)))
                if *epoch > giver.epoch() && giver.phase() == GiverPhase::Released =>
            {
                giver.moved(now, from, out);
            }
            (Message::Cancelled { epoch, .. }, Some(Moving::Taking(taker)))
                if (taker.from(), taker.epoch()) == (from, *epoch) =>
            {
                self.leave_standby(out);
            }
            _ => {}
        }
        self.advance(with, out);
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, with: Circumstances, reply: &StoreReply, out: &mut Vec<Effect>) -> bool {
        let awaited = match &mut self.writing {
            Some(Writing::Claim(claim)) => claim.reply(with.now, reply, with.cleared, out),
            Some(Writing::Commit(commit)) => commit.reply(with.now, reply),
            None => false,
        };
        if awaited {
            self.advance(with, out);
        }
        awaited
    }

    pub fn advance(&mut self, with: Circumstances, out: &mut Vec<Effect>) {
        self.settle(with, out);
        self.proceed(with, out);
        let index_is_old = self.known.as_ref().is_some_and(|known| known.manifest.index < with.index);
        if index_is_old && self.writing.is_none() && self.may_act() && with.leased {
            // This fails only if the manifest is too large, which the next snapshot commit reports.
            let _ = self.begin(with, Change::Index(with.index), out);
        }
        if self.blocked_by.is_some_and(|life| with.cleared.contains_key(&life)) {
            self.blocked_by = None;
            self.claim_due = with.now;
        }
        let waits = match &self.moving {
            Some(Moving::Giving(giver)) => giver.phase() != GiverPhase::Moved,
            Some(Moving::Taking(_)) => true,
            None => false,
        };
        if self.wished && self.known.is_none() && !waits && self.claim_due <= with.now {
            self.claim(with, None);
        }
        match &mut self.writing {
            Some(Writing::Claim(claim)) => claim.advance(with.now, with.leased, &mut self.requests, out),
            Some(Writing::Commit(commit)) => commit.advance(with.now, with.leased, &mut self.requests, out),
            None => {}
        }
    }

    fn begin(&mut self, with: Circumstances, change: Change, out: &mut Vec<Effect>) -> Result<(), CommitError> {
        let Some(known) = &self.known else { return Err(CommitError::NotOwner(self.range)) };
        if self.writing.is_some() {
            return Err(CommitError::Undecided(self.range));
        }
        if !with.leased {
            return Err(CommitError::NotLeased(self.range));
        }
        let mut commit = Commit::new(known, change, self.nonces.next_nonce(), self.nonces.next_nonce())?;
        commit.advance(with.now, with.leased, &mut self.requests, out);
        self.writing = Some(Writing::Commit(Box::new(commit)));
        Ok(())
    }

    fn claim(&mut self, with: Circumstances, released: Option<Epoch>) {
        if self.writing.is_none() && self.known.is_none() {
            let me = self.me;
            let nonce = self.nonces.next_nonce();
            let claimant = Claimant { me, nonce, released, v0: with.v0.clone(), index: with.index };
            self.writing = Some(Writing::Claim(Box::new(Claim::new(self.range, claimant))));
        }
    }

    /// Completes the pending write if its outcome is known.
    fn settle(&mut self, with: Circumstances, out: &mut Vec<Effect>) {
        match &self.writing {
            Some(Writing::Claim(claim)) => {
                if let Some(outcome) = claim.outcome().cloned() {
                    self.writing = None;
                    self.claimed(with, outcome, out);
                }
            }
            Some(Writing::Commit(commit)) => {
                let releases = commit.releases();
                if let Some(outcome) = commit.outcome(out) {
                    self.writing = None;
                    self.committed(with, releases, outcome, out);
                }
            }
            None => {}
        }
    }

    fn claimed(&mut self, with: Circumstances, outcome: Claimed, out: &mut Vec<Effect>) {
        let range = self.range;
        self.claim_due = with.now + RECONCILE_EVERY;
        self.blocked_by = None;
        match outcome {
            Claimed::Mine(known) => {
                if let Some(Moving::Taking(taker)) = &self.moving {
                    let message = Message::Claimed { range, epoch: known.manifest.epoch };
                    out.push(Effect::Send { to: taker.from(), message });
                }
                self.moving = None;
                out.push(Effect::Promote { range, manifest: Arc::new(known.manifest.clone()) });
                self.stands(known);
            }
            Claimed::Refused { epoch, owner, released_to } => {
                self.blocked_by = owner.or(released_to);
                if let (None, Some(to)) = (owner, released_to) {
                    // The former owner may have crashed before notifying the target.
                    out.push(Effect::Send { to, message: Message::Released { range, epoch } });
                }
                match &mut self.moving {
                    Some(Moving::Giving(giver)) => match owner {
                        Some(owner) => giver.moved(with.now, owner, out),
                        None if giver.phase() == GiverPhase::Reclaiming => {
                            giver.enter(with.now, GiverPhase::Released);
                        }
                        None => {}
                    },
                    Some(Moving::Taking(taker)) if epoch > taker.epoch() => self.leave_standby(out),
                    _ => {}
                }
            }
        }
    }

    fn committed(&mut self, with: Circumstances, releases: bool, outcome: Committed, out: &mut Vec<Effect>) {
        let range = self.range;
        match outcome {
            Committed::Done(known) => {
                let epoch = known.manifest.epoch;
                out.push(Effect::Committed { range, epoch, v: offsets(&known.manifest.positions) });
                if releases {
                    self.known = None;
                    out.push(Effect::Demote { range, epoch, to: known.manifest.released_to });
                    if let Some(Moving::Giving(giver)) = &mut self.moving {
                        giver.enter(with.now, GiverPhase::Released);
                    }
                } else {
                    self.stands(known);
                }
            }
            Committed::Lost(found) => {
                let is_old = |found: &Known| self.known.as_ref().is_some_and(|known| known.etag == found.etag);
                if enabled(Plant::C1UnknownRelease) && found.as_ref().is_some_and(is_old) {
                    self.resume(out);
                    return;
                }
                let epoch = self.known.take().map(|known| known.manifest.epoch).unwrap_or_default();
                self.moving = None;
                let found = found.map(|known| known.manifest);
                self.twin = found.as_ref().is_some_and(|found| found.owner == Some(self.me));
                out.push(Effect::Demote { range, epoch, to: found.and_then(|found| found.owner) });
            }
        }
    }

    /// Adopts a stored manifest version, which includes all positions of the node record.
    fn stands(&mut self, known: Known) {
        self.known = Some(known);
        self.recorded = false;
    }

    fn proceed(&mut self, with: Circumstances, out: &mut Vec<Effect>) {
        let now = with.now;
        let range = self.range;
        // A write that was sent may still land, so its outcome must be awaited (trace C1).
        let undecided = matches!(&self.writing, Some(Writing::Commit(commit)) if commit.was_sent());
        match &mut self.moving {
            Some(Moving::Giving(giver)) => {
                giver.remind(now, out);
                let overdue = giver.is_overdue(now);
                match giver.phase() {
                    // A pending write would block the commit of the final snapshot.
                    GiverPhase::Preparing if self.writing.is_none() && with.leased && giver.is_close(&self.applied) => {
                        giver.enter(now, GiverPhase::Cutting);
                        out.push(Effect::StopEffects { range });
                    }
                    GiverPhase::Preparing if overdue => {
                        giver.cancel(out);
                        self.moving = None;
                    }
                    GiverPhase::Cutting if overdue && !undecided => self.resume(out),
                    GiverPhase::Released if overdue => {
                        let released = giver.epoch();
                        giver.enter(now, GiverPhase::Reclaiming);
                        self.claim(with, Some(released));
                    }
                    GiverPhase::Moved if overdue => {
                        self.moving = None;
                        out.push(Effect::Forget { range });
                    }
                    _ => {}
                }
            }
            Some(Moving::Taking(taker)) => {
                taker.remind(now, &self.applied, out);
                if taker.is_overdue(now) && self.writing.is_none() {
                    self.leave_standby(out);
                } else if taker.should_look(now) && self.claim_due <= now {
                    self.claim(with, None);
                }
            }
            None => {}
        }
    }

    /// Cancels the transfer and resumes as owner.
    fn resume(&mut self, out: &mut Vec<Effect>) {
        if let Some(Moving::Giving(giver)) = self.moving.take() {
            giver.cancel(out);
        }
        self.writing = None;
        out.push(Effect::ResumeEffects { range: self.range });
    }

    fn leave_standby(&mut self, out: &mut Vec<Effect>) {
        self.moving = None;
        out.push(Effect::LeaveStandby { range: self.range });
    }
}

/// Whether an incoming transfer may start. A completed outgoing transfer only provides a hint and can be replaced.
fn may_take(moving: Option<&Moving>, epoch: Epoch) -> bool {
    match moving {
        None | Some(Moving::Taking(_)) => true,
        Some(Moving::Giving(giver)) => giver.phase() == GiverPhase::Moved && epoch > giver.epoch(),
    }
}

#[cfg(test)]
mod tests;
