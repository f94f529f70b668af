//! The target side of a transfer: progress reports, its deadline, and when to poll the manifest for the release.

use featuregrid_protocol::ids::{Epoch, Incarnation};
use featuregrid_protocol::limits::{MOVE_CATCH_UP_MAX, MOVE_RESEND_EVERY, RECONCILE_EVERY};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;

use crate::ownership::{OwnershipEffect, OwnershipMessage};
use crate::ports::MonotonicTime;

/// An incoming transfer.
#[derive(Clone, Debug)]
pub struct TransferTarget {
    range: RangeId,
    from: Incarnation,
    epoch: Epoch,
    since: MonotonicTime,
    /// When the last message from the source arrived.
    contacted_at: MonotonicTime,
    resend: MonotonicTime,
}

impl TransferTarget {
    #[must_use]
    pub fn new(now: MonotonicTime, range: RangeId, from: Incarnation, epoch: Epoch) -> Self {
        Self { range, from, epoch, since: now, contacted_at: now, resend: now }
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

    pub fn contacted_at(&mut self, now: MonotonicTime) {
        self.contacted_at = now;
    }

    /// Whether to read the manifest because the source is silent: it may have released the range and crashed.
    #[must_use]
    pub fn should_poll_manifest(&self, now: MonotonicTime) -> bool {
        now - self.contacted_at >= RECONCILE_EVERY
    }

    #[must_use]
    pub fn is_overdue(&self, now: MonotonicTime) -> bool {
        now - self.since >= MOVE_CATCH_UP_MAX
    }

    /// Resends the progress report when due.
    pub fn resend_if_due(&mut self, now: MonotonicTime, v: &OffsetVector, out: &mut Vec<OwnershipEffect>) {
        if self.resend <= now {
            self.resend = now + MOVE_RESEND_EVERY;
            let message = OwnershipMessage::CatchingUp { range: self.range, epoch: self.epoch, v: v.clone() };
            out.push(OwnershipEffect::Send { to: self.from, message });
        }
    }
}
