//! The local replica's part in the transfer of a range from a *source* node to a *target* node
//! (`docs/internals/protocols.md`, C7).
//!
//! The ownership `engine` takes a transfer through these phases:
//! 1. `Preparing`: the target catches up. Both replicas report their offsets.
//! 2. `Cutting`: the source takes its final snapshot, the *cut*.
//! 3. `Releasing`: the source stops the range's external output, and writes the release.
//! 4. `Released`: the target must claim the range. Otherwise the source takes the range back (`Reclaiming`).
//! 5. `Moved`: another node owns the range.

use featuregrid_protocol::limits::CUT_RETRY_AFTER;
use featuregrid_protocol::range::RangeId;

use super::{ControllerEffect, RangeController};
use crate::ownership::transfer::TransferPhase;
use crate::ownership::{EncodedSnapshot, OwnershipMessage, RangeOwnership};
use crate::ports::MonotonicTime;
use crate::replicas::{ReplicaCommand, ReplicaState};
use crate::snapshot::compaction::next_delta_start;

/// An outgoing transfer whose target has caught up.
#[derive(Debug)]
pub(super) enum RangeHandover {
    /// When to request the final snapshot.
    CutDue(MonotonicTime),
    /// The final snapshot has been requested.
    Cutting,
    /// The range's external output, such as sink records, was stopped at this time.
    Stopped(MonotonicTime),
}

impl RangeController {
    /// If `message` is a `Prepare`, which starts a transfer, asks the shard for the range's offsets. Both nodes do so,
    /// to measure how far the target lags behind the source.
    ///
    /// A replica passes through `Restoring`, `CatchingUp`, `Serving` and `Draining`. Nothing is requested before the
    /// state `least`, or after `Serving`.
    pub(super) fn request_offsets(&mut self, message: &OwnershipMessage, least: ReplicaState) {
        if let OwnershipMessage::Prepare { range, .. } = *message
            && (least..=ReplicaState::Serving).contains(&self.view.state(range))
        {
            self.effects.push_back(ControllerEffect::Replica(ReplicaCommand::ReportOffsets(range)));
        }
    }

    /// Makes the handover of `range` follow the phase of the engine's outgoing transfer.
    pub(super) fn update_handover(&mut self, now: MonotonicTime, range: RangeId) {
        let transfer = self.engine.ownership(range).and_then(RangeOwnership::outgoing_transfer);
        match transfer.map(|transfer| transfer.phase()) {
            Some(TransferPhase::Cutting) => {
                self.handovers.entry(range).or_insert(RangeHandover::CutDue(now));
                self.request_cuts(now);
            }
            Some(TransferPhase::Releasing) => {
                self.handovers.insert(range, RangeHandover::Stopped(now));
            }
            // The range has no new owner yet, so its output stays stopped.
            Some(TransferPhase::Released | TransferPhase::Reclaiming) => {}
            Some(TransferPhase::Moved | TransferPhase::Preparing) | None => {
                if let Some(RangeHandover::Stopped(since)) = self.handovers.remove(&range) {
                    // The new owner, or `None` if the transfer failed.
                    let to = self.engine.hint(range);
                    self.effects.push_back(ControllerEffect::TransferEnded { range, to, paused: now - since });
                }
            }
        }
    }

    /// Requests the final snapshots that are due, for the ranges that are restored and still owned.
    pub(super) fn request_cuts(&mut self, now: MonotonicTime) {
        for (&range, handover) in &mut self.handovers {
            if self.view.state(range) >= ReplicaState::CatchingUp
                && let Some(manifest) = self.engine.manifest(range)
                && matches!(handover, RangeHandover::CutDue(due) if *due <= now)
            {
                *handover = RangeHandover::Cutting;
                let since = next_delta_start(manifest);
                self.effects.push_back(ControllerEffect::Replica(ReplicaCommand::Cut { range, since }));
            }
        }
    }

    /// Commits the final snapshot, or schedules another attempt. The engine cancels the transfer if none succeeds in
    /// time.
    pub(super) fn on_cut(&mut self, now: MonotonicTime, range: RangeId, snapshot: Option<Box<EncodedSnapshot>>) {
        let is_accepted = match snapshot {
            Some(snapshot) => {
                self.try_drive(now, |engine, now| engine.commit_and_release(now, range, *snapshot)).is_ok()
            }
            None => false,
        };
        if !is_accepted && let Some(handover @ RangeHandover::Cutting) = self.handovers.get_mut(&range) {
            *handover = RangeHandover::CutDue(now + CUT_RETRY_AFTER);
        }
    }
}
