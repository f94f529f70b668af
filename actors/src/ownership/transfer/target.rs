//! The target side of a range transfer, on the node that receives the range. The target reports the progress of its
//! replica to the current owner, the *source*. The source then *releases* the range in its manifest, the stored object
//! that names the owner.

use featuregrid_protocol::ids::{Epoch, Incarnation};
use featuregrid_protocol::limits::{MOVE_CATCH_UP_MAX, RECONCILE_EVERY};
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
    /// When the transfer began.
    since: MonotonicTime,
    /// When the last message from the source arrived.
    contacted_at: MonotonicTime,
    /// Whether that message has no reply yet.
    is_report_due: bool,
}

impl TransferTarget {
    #[must_use]
    pub fn new(now: MonotonicTime, range: RangeId, from: Incarnation, epoch: Epoch) -> Self {
        Self { range, from, epoch, since: now, contacted_at: now, is_report_due: true }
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

    /// Records a message from the source, which `report` then answers.
    pub fn contacted_at(&mut self, now: MonotonicTime) {
        self.contacted_at = now;
        self.is_report_due = true;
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

    /// Replies to the last message of the source, if `applied` has the offsets of the local replica. The reply consumes
    /// the offsets, so the next one waits for fresh ones.
    pub fn report(&mut self, applied: &mut Option<OffsetVector>, out: &mut Vec<OwnershipEffect>) {
        if self.is_report_due
            && let Some(v) = applied.take()
        {
            self.is_report_due = false;
            let message = OwnershipMessage::CatchingUp { range: self.range, epoch: self.epoch, v };
            out.push(OwnershipEffect::Send { to: self.from, message });
        }
    }
}
