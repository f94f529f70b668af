//! The source side of a range transfer, on the node that hands the range over: its phases, deadlines and messages.
//!
//! The range's *manifest* in the object store names its owner. The source *releases* the range there, and the target
//! then *claims* it. *Effects* are the owner's actions outside the node, such as sending sink records, and a *commit*
//! stores a snapshot. The *epoch* rises with each new owner.
//!
//! A *trace* is a failure scenario listed in `docs/internals/protocols.md`.

use featuregrid_protocol::ids::{Epoch, Incarnation};
use featuregrid_protocol::limits::{
    CUT_SPACING, MOVE_CATCH_UP_MAX, MOVE_CUT_MAX, MOVE_LAG_MAX, MOVE_RECLAIM_AFTER, MOVE_RESEND_EVERY, MOVED_HINT,
};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;

use crate::ownership::{OwnershipEffect, OwnershipMessage};
use crate::ports::MonotonicTime;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferPhase {
    /// The target catches up; effects and commits continue on the source.
    Preparing,
    /// The final snapshot is taken and uploaded; effects continue, but no other commit begins.
    Cutting,
    /// Effects have stopped; the manifest with the snapshot and the release is being written.
    Releasing,
    /// The release is stored; the target must claim the range.
    Released,
    /// The target did not respond; the source is reclaiming the range.
    Reclaiming,
    /// Another node owns the range; reads get a hint to it.
    Moved,
}

/// An outgoing transfer.
#[derive(Clone, Debug)]
pub struct TransferSource {
    range: RangeId,
    epoch: Epoch,
    to: Incarnation,
    phase: TransferPhase,
    /// When the current phase began.
    since: MonotonicTime,
    /// When the message of the current phase is next sent.
    next_send: MonotonicTime,
    /// The time from which other transfers may take their final snapshots without waiting for this one.
    delays_cuts_until: MonotonicTime,
    /// The next offsets of the target's replica.
    target_offsets: Option<OffsetVector>,
}

impl TransferSource {
    #[must_use]
    pub fn new(now: MonotonicTime, range: RangeId, epoch: Epoch, to: Incarnation) -> Self {
        Self {
            range,
            epoch,
            to,
            phase: TransferPhase::Preparing,
            since: now,
            next_send: now,
            delays_cuts_until: MonotonicTime::MIN,
            target_offsets: None,
        }
    }

    #[must_use]
    pub fn phase(&self) -> TransferPhase {
        self.phase
    }

    #[must_use]
    pub fn to(&self) -> Incarnation {
        self.to
    }

    /// The source's epoch as owner, which the transfer ends.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn enter(&mut self, now: MonotonicTime, phase: TransferPhase) {
        self.phase = phase;
        self.since = now;
        self.next_send = now;
        if phase == TransferPhase::Cutting {
            self.delays_cuts_until = now + CUT_SPACING;
        }
    }

    /// Records that `to` now owns the range.
    pub fn moved(&mut self, now: MonotonicTime, to: Incarnation, out: &mut Vec<OwnershipEffect>) {
        if self.phase != TransferPhase::Moved || self.to != to {
            self.to = to;
            self.enter(now, TransferPhase::Moved);
            out.push(OwnershipEffect::Moved { range: self.range, to });
        }
    }

    /// Records the progress that the target reported.
    pub fn catching_up(&mut self, from: Incarnation, epoch: Epoch, offsets: OffsetVector) {
        if from == self.to && epoch == self.epoch {
            self.target_offsets = Some(offsets);
        }
    }

    /// Whether the target's lag behind `source_offsets` is small enough for the handover.
    #[must_use]
    pub fn is_caught_up(&self, source_offsets: &OffsetVector) -> bool {
        let Some(target_offsets) = &self.target_offsets else { return false };
        let lags = source_offsets.0.iter().map(|(partition, next)| next.saturating_sub(target_offsets.get(*partition)));
        lags.sum::<u64>() <= MOVE_LAG_MAX
    }

    /// Whether other transfers must postpone their final snapshots (cuts), because this one has just begun its own.
    #[must_use]
    pub fn delays_other_cuts(&self, now: MonotonicTime) -> bool {
        self.phase != TransferPhase::Moved && now < self.delays_cuts_until
    }

    /// Whether the current phase has passed its deadline.
    #[must_use]
    pub fn is_overdue(&self, now: MonotonicTime) -> bool {
        let allowed = match self.phase {
            TransferPhase::Preparing => MOVE_CATCH_UP_MAX,
            TransferPhase::Cutting => MOVE_CUT_MAX,
            TransferPhase::Released => MOVE_RECLAIM_AFTER,
            // No deadline: these phases wait for a manifest write, which may still take effect (trace C1).
            TransferPhase::Releasing | TransferPhase::Reclaiming => Span(i64::MAX),
            TransferPhase::Moved => MOVED_HINT,
        };
        now - self.since >= allowed
    }

    /// Resends the message of the current phase when due.
    pub fn resend_if_due(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        let range = self.range;
        let epoch = self.epoch;
        let message = match self.phase {
            TransferPhase::Preparing => OwnershipMessage::Prepare { range, epoch },
            TransferPhase::Released => OwnershipMessage::Released { range, epoch },
            TransferPhase::Cutting | TransferPhase::Releasing | TransferPhase::Reclaiming | TransferPhase::Moved => {
                return;
            }
        };
        if self.next_send <= now {
            self.next_send = now + MOVE_RESEND_EVERY;
            out.push(OwnershipEffect::Send { to: self.to, message });
        }
    }

    pub fn cancel(&self, out: &mut Vec<OwnershipEffect>) {
        let message = OwnershipMessage::Cancelled { range: self.range, epoch: self.epoch };
        out.push(OwnershipEffect::Send { to: self.to, message });
    }
}
