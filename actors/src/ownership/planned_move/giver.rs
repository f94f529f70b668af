//! The source side of a transfer: its phases, deadlines and messages.

use featuregrid_protocol::ids::{Epoch, Incarnation};
use featuregrid_protocol::limits::{
    MOVE_CATCH_UP_MAX, MOVE_CUT_MAX, MOVE_LAG_MAX, MOVE_RECLAIM_AFTER, MOVE_RESEND_EVERY, MOVED_HINT,
};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;

use crate::ownership::{Effect, Message};
use crate::ports::Monotonic;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GiverPhase {
    /// The target catches up; effects and commits continue on the source.
    Preparing,
    /// Effects have stopped; the final snapshot is awaited, then committed with the release.
    Cutting,
    /// The release is stored; the target must claim the range.
    Released,
    /// The target did not respond; the source is reclaiming the range.
    Reclaiming,
    /// Another node owns the range; reads get a hint to it.
    Moved,
}

/// An outgoing transfer.
#[derive(Clone, Debug)]
pub struct Giver {
    range: RangeId,
    epoch: Epoch,
    to: Incarnation,
    phase: GiverPhase,
    since: Monotonic,
    resend: Monotonic,
    /// The next offsets of the target's replica.
    theirs: Option<OffsetVector>,
}

impl Giver {
    #[must_use]
    pub fn new(now: Monotonic, range: RangeId, epoch: Epoch, to: Incarnation) -> Self {
        Self { range, epoch, to, phase: GiverPhase::Preparing, since: now, resend: now, theirs: None }
    }

    #[must_use]
    pub fn phase(&self) -> GiverPhase {
        self.phase
    }

    #[must_use]
    pub fn to(&self) -> Incarnation {
        self.to
    }

    /// The epoch that ends or ended here.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn enter(&mut self, now: Monotonic, phase: GiverPhase) {
        (self.phase, self.since, self.resend) = (phase, now, now);
    }

    /// Records that `to` now owns the range.
    pub fn moved(&mut self, now: Monotonic, to: Incarnation, out: &mut Vec<Effect>) {
        if self.phase != GiverPhase::Moved || self.to != to {
            self.to = to;
            self.enter(now, GiverPhase::Moved);
            out.push(Effect::Moved { range: self.range, to });
        }
    }

    /// Records the progress that the target reported.
    pub fn catching_up(&mut self, from: Incarnation, epoch: Epoch, v: OffsetVector) {
        if from == self.to && epoch == self.epoch {
            self.theirs = Some(v);
        }
    }

    /// Whether the target's lag behind `mine` is small enough for the handover.
    #[must_use]
    pub fn is_close(&self, mine: &OffsetVector) -> bool {
        self.theirs.as_ref().is_some_and(|theirs| {
            let lag: u64 = mine.0.iter().map(|(partition, next)| next.saturating_sub(theirs.get(*partition))).sum();
            lag <= MOVE_LAG_MAX
        })
    }

    /// Whether the current phase has passed its deadline.
    #[must_use]
    pub fn is_overdue(&self, now: Monotonic) -> bool {
        let allowed = match self.phase {
            GiverPhase::Preparing => MOVE_CATCH_UP_MAX,
            GiverPhase::Cutting => MOVE_CUT_MAX,
            GiverPhase::Released => MOVE_RECLAIM_AFTER,
            // Only the store can end it.
            GiverPhase::Reclaiming => Span(i64::MAX),
            GiverPhase::Moved => MOVED_HINT,
        };
        now - self.since >= allowed
    }

    /// Resends the message of the current phase when due.
    pub fn remind(&mut self, now: Monotonic, out: &mut Vec<Effect>) {
        let range = self.range;
        let epoch = self.epoch;
        let message = match self.phase {
            GiverPhase::Preparing => Message::Prepare { range, epoch },
            GiverPhase::Released => Message::Released { range, epoch },
            GiverPhase::Cutting | GiverPhase::Reclaiming | GiverPhase::Moved => return,
        };
        if self.resend <= now {
            self.resend = now + MOVE_RESEND_EVERY;
            out.push(Effect::Send { to: self.to, message });
        }
    }

    pub fn cancel(&self, out: &mut Vec<Effect>) {
        let message = Message::Cancelled { range: self.range, epoch: self.epoch };
        out.push(Effect::Send { to: self.to, message });
    }
}
