//! The part of the local replica in a transfer (PROTOCOLS C7): its offsets and its final snapshot.

use featuregrid_protocol::limits::CUT_RETRY_AFTER;
use featuregrid_protocol::range::RangeId;

use super::{ControllerEffect, RangeController};
use crate::ownership::transfer::TransferPhase;
use crate::ownership::{EncodedSnapshot, OwnershipMessage, RangeOwnership};
use crate::ports::MonotonicTime;
use crate::replicas::{ReplicaCommand, ReplicaState};
use crate::snapshot::compaction::next_delta_start;

/// An outgoing transfer for which effects are stopped.
#[derive(Debug)]
pub(super) struct RangeHandover {
    stopped_at: MonotonicTime,
    /// When to request the final snapshot; `None` while it is being taken or committed.
    cut_due: Option<MonotonicTime>,
}

impl RangeController {
    /// Both sides ask their shard once per `Prepare`, the source when it sends and the target when it receives one.
    pub(super) fn request_offsets(&mut self, message: &OwnershipMessage, least: ReplicaState) {
        if let OwnershipMessage::Prepare { range, .. } = *message
            && (least..=ReplicaState::Serving).contains(&self.view.state(range))
        {
            self.effects.push_back(ControllerEffect::Replica(ReplicaCommand::ReportOffsets(range)));
        }
    }

    pub(super) fn update_handover(&mut self, now: MonotonicTime, range: RangeId) {
        let source = self.engine.ownership(range).and_then(RangeOwnership::outgoing_transfer);
        match source.map(|source| source.phase()) {
            Some(TransferPhase::Cutting) => {
                self.handovers.entry(range).or_insert(RangeHandover { stopped_at: now, cut_due: Some(now) });
                self.request_cuts(now);
            }
            Some(TransferPhase::Released | TransferPhase::Reclaiming) => {
                self.handovers.entry(range).and_modify(|handover| handover.cut_due = None);
            }
            Some(TransferPhase::Moved | TransferPhase::Preparing) | None => {
                if let Some(handover) = self.handovers.remove(&range) {
                    let to = self.engine.hint(range);
                    self.effects.push_back(ControllerEffect::TransferEnded {
                        range,
                        to,
                        paused: now - handover.stopped_at,
                    });
                }
            }
        }
    }

    pub(super) fn request_cuts(&mut self, now: MonotonicTime) {
        for (&range, handover) in &mut self.handovers {
            if self.view.state(range) >= ReplicaState::CatchingUp
                && let Some(manifest) = self.engine.manifest(range)
                && handover.cut_due.take_if(|due| *due <= now).is_some()
            {
                let since = next_delta_start(manifest);
                self.effects.push_back(ControllerEffect::Replica(ReplicaCommand::Cut { range, since }));
            }
        }
    }

    /// The engine cancels the transfer if no attempt succeeds in time.
    pub(super) fn on_cut(&mut self, now: MonotonicTime, range: RangeId, snapshot: Option<Box<EncodedSnapshot>>) {
        let commit =
            |snapshot: Box<_>| self.try_drive(now, |engine, now| engine.commit_and_release(now, range, *snapshot));
        if snapshot.map(commit) != Some(Ok(())) {
            self.handovers.entry(range).and_modify(|handover| handover.cut_due = Some(now + CUT_RETRY_AFTER));
        }
    }
}
