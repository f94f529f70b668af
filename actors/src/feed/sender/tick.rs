//! Timers of a sender: idle frames and the expiry of subscriptions.

use featuregrid_protocol::frame::DecodedChunk;
use featuregrid_protocol::ids::Generation;
use featuregrid_protocol::limits::{IDLE_FRAME_EVERY, SUBSCRIPTION_TIMEOUT};
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::time::Timestamp;

use super::{FeedSender, SenderEffect};

impl FeedSender {
    /// Expires silent subscriptions and sends idle frames. Call this at least every [`IDLE_FRAME_EVERY`].
    ///
    /// A subscription that was sent nothing for that long gets an empty frame at its cursor, even without credit,
    /// unless it is at rest (fully acknowledged and recently active). The frame reveals a lost last frame as a gap, and
    /// its acknowledgement replaces lost ones.
    pub fn on_tick(&mut self, now: Timestamp, out: &mut Vec<SenderEffect>) {
        for subscription in self.subscriptions.values_mut() {
            if subscription.is_at_rest(now) {
                subscription.rested = now;
            }
        }

        let silent = |since| now - since >= SUBSCRIPTION_TIMEOUT;
        let gone: Vec<Generation> = self
            .subscriptions
            .iter()
            .filter(|(_, subscription)| silent(subscription.last_received.max(subscription.rested)))
            .map(|(generation, _)| *generation)
            .collect();
        for generation in gone {
            self.statistics.subscriptions_expired += 1;
            self.remove_subscription(generation, out);
        }

        for (generation, subscription) in &mut self.subscriptions {
            if subscription.is_at_rest(now) || now - subscription.last_sent < IDLE_FRAME_EVERY {
                continue;
            }
            subscription.last_sent = now;
            let next = subscription.cursor.next;
            let max = subscription.cursor.max;
            let chunk = DecodedChunk {
                index: self.active.0,
                from: next,
                to: next,
                max_before: max,
                max_after: max,
                last_before: None,
                last_after: None,
                deltas: PartitionCounters::default(),
                rows: RowBatch::default(),
            };
            out.push(SenderEffect::Send { to: subscription.subscriber, frame: self.origin.frame(*generation, chunk) });
        }

        self.open_queued(now, out);
    }
}
