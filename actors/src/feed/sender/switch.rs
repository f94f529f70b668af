//! Handles the activation of new definitions in a feed sender. Readers normally stop before the activation offset, so
//! only a node that missed the activation barrier has to decode records again.

use featuregrid_protocol::ids::{ControlIndex, Generation, Offset};
use featuregrid_protocol::time::Timestamp;

use super::subscription::SubscriptionStage;
use super::{FeedSender, SenderEffect};

impl FeedSender {
    /// Activates the definitions of control log entry `index` at offset `at`. Chunks that were decoded past that offset
    /// under the old definitions are dropped and read again.
    pub fn activate(&mut self, now: Timestamp, index: ControlIndex, at: Offset, out: &mut Vec<SenderEffect>) {
        let (active_index, _) = self.active;
        if index <= active_index {
            return;
        }

        self.active = (index, at);
        let has_decoded_past = self.ring.truncate(at);
        if has_decoded_past {
            self.reread(out);
        }

        // Restart the replays that would cross the activation offset under the old definitions.
        let crossing: Vec<Generation> = self
            .subscriptions
            .iter()
            .filter(
                |(_, subscription)| matches!(subscription.stage, SubscriptionStage::Replay { until, .. } if until > at),
            )
            .map(|(generation, _)| *generation)
            .collect();
        for generation in crossing {
            self.update_stage(generation, out);
        }
        self.open_queued(now, out);
    }

    /// Restarts live decoding at the head of the ring buffer.
    pub(super) fn reread(&mut self, out: &mut Vec<SenderEffect>) {
        self.statistics.rereads += 1;
        out.push(SenderEffect::Reread { from: self.ring.head().clone() });
    }
}
