//! Handles activations. Only a node that missed the activation barrier has decoded past one.

use featuregrid_protocol::ids::{ControlIndex, Generation, Offset};
use featuregrid_protocol::time::Timestamp;

use super::subscription::SubscriptionStage;
use super::{FeedSender, SenderEffect};

impl FeedSender {
    /// Activates entry `index` at `at`. Chunks decoded past it under the old index are dropped and read again.
    pub fn activate(&mut self, now: Timestamp, index: ControlIndex, at: Offset, out: &mut Vec<SenderEffect>) {
        if index <= self.active.0 {
            return;
        }
        self.active = (index, at);
        if self.ring.truncate(at) {
            self.reread(out);
        }
        let past: Vec<Generation> = self
            .subscriptions
            .iter()
            .filter(
                |(_, subscription)| matches!(subscription.stage, SubscriptionStage::Replay { until, .. } if until > at),
            )
            .map(|(name, _)| *name)
            .collect();
        for name in past {
            self.update_stage(name, out);
        }
        self.open_queued(now, out);
    }

    /// Restarts live decoding at the head of the ring buffer.
    pub(super) fn reread(&mut self, out: &mut Vec<SenderEffect>) {
        self.statistics.rereads += 1;
        out.push(SenderEffect::Reread { from: self.ring.head().clone() });
    }
}
