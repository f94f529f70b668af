//! Timers of a sender: idle frames and the expiry of subscriptions.

use featuregrid_protocol::frame::DecodedChunk;
use featuregrid_protocol::ids::Generation;
use featuregrid_protocol::limits::{IDLE_FRAME_EVERY, SUBSCRIPTION_TIMEOUT};
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::time::Timestamp;

use super::{FeedSender, SenderEffect};

impl FeedSender {
    /// Runs the timers. Call this at least every [`IDLE_FRAME_EVERY`].
    pub fn on_tick(&mut self, now: Timestamp, out: &mut Vec<SenderEffect>) {
        self.expire_silent_subscriptions(now, out);
        self.send_idle_frames(now, out);
        // Only a few replays of the log run at a time. Start those that have waited for a free place.
        self.open_queued(now, out);
    }

    /// A subscriber *at rest* (fully acknowledged and recently active) is sent nothing that it could answer, so time at
    /// rest does not count as silence.
    fn expire_silent_subscriptions(&mut self, now: Timestamp, out: &mut Vec<SenderEffect>) {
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
    }

    /// Sends an empty frame to each subscriber that is not at rest, and was sent nothing for `IDLE_FRAME_EVERY`.
    ///
    /// If the previous frame was lost, the subscriber notices the gap. If an acknowledgement was lost, the subscriber
    /// sends a new one. Idle frames are exempt from flow control.
    fn send_idle_frames(&mut self, now: Timestamp, out: &mut Vec<SenderEffect>) {
        for (generation, subscription) in &mut self.subscriptions {
            if subscription.is_at_rest(now) || now - subscription.last_sent < IDLE_FRAME_EVERY {
                continue;
            }
            subscription.last_sent = now;
            let next = subscription.cursor.next;
            let max = subscription.cursor.max;
            let (active_index, _) = self.active;
            let chunk = DecodedChunk {
                index: active_index,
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
    }
}
