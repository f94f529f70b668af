//! The target side of a transfer: progress reports, its deadline, and when to poll the manifest for the release.

use featuregrid_protocol::ids::{Epoch, Incarnation};
use featuregrid_protocol::limits::{MOVE_CATCH_UP_MAX, MOVE_RESEND_EVERY, RECONCILE_EVERY};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;

use crate::ownership::{Effect, Message};
use crate::ports::Monotonic;

/// An incoming transfer.
#[derive(Clone, Debug)]
pub struct Taker {
    range: RangeId,
    from: Incarnation,
    epoch: Epoch,
    since: Monotonic,
    /// When the last message from the source arrived.
    heard: Monotonic,
    resend: Monotonic,
}

impl Taker {
    #[must_use]
    pub fn new(now: Monotonic, range: RangeId, from: Incarnation, epoch: Epoch) -> Self {
        Self { range, from, epoch, since: now, heard: now, resend: now }
    }

    #[must_use]
    pub fn from(&self) -> Incarnation {
        self.from
    }

    /// The source's epoch.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn heard(&mut self, now: Monotonic) {
        self.heard = now;
    }

    /// Whether to read the manifest because the source is silent: it may have released the range and crashed.
    #[must_use]
    pub fn should_look(&self, now: Monotonic) -> bool {
        now - self.heard >= RECONCILE_EVERY
    }

    #[must_use]
    pub fn is_overdue(&self, now: Monotonic) -> bool {
        now - self.since >= MOVE_CATCH_UP_MAX
    }

    /// Resends the progress report when due.
    pub fn remind(&mut self, now: Monotonic, v: &OffsetVector, out: &mut Vec<Effect>) {
        if self.resend <= now {
            self.resend = now + MOVE_RESEND_EVERY;
            let message = Message::CatchingUp { range: self.range, epoch: self.epoch, v: v.clone() };
            out.push(Effect::Send { to: self.from, message });
        }
    }
}
