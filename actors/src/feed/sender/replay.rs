//! Manages replays. A replay reads the log again for one subscriber that is behind the sender's ring buffer. The caller
//! does the reading, as directed by effects that open, pull and close each replay.
//!
//! A *generation* is the id of a subscription, and its *credit* limits its unacknowledged frames.

use featuregrid_protocol::ids::{Generation, Offset};
use featuregrid_protocol::limits::REPLAYS_MAX;
use featuregrid_protocol::time::Timestamp;

use super::effect::ReplayId;
use super::subscription::SubscriptionStage;
use super::{FeedSender, SenderEffect};
use crate::decode::DecodedChunk;
use crate::feed::messages::{SubscriptionRefusalReason, SubscriptionRefused};
use crate::feed::start::start_of;

impl FeedSender {
    /// Handles a replay chunk; chunks of closed replays are ignored.
    pub fn on_replay_chunk(&mut self, now: Timestamp, id: ReplayId, chunk: &DecodedChunk, out: &mut Vec<SenderEffect>) {
        let Some(generation) = self.replays.get(&id).copied() else { return };
        let Some(subscription) = self.subscriptions.get_mut(&generation) else { return };
        let SubscriptionStage::Replay { until, pulled, .. } = &mut subscription.stage else { return };
        let until = *until;
        // The requested chunk has arrived, so another may be requested.
        *pulled = false;

        let continues_at_cursor = chunk.from == subscription.cursor.next && chunk.to > chunk.from;
        // An index identifies a version of the feature definitions. The active version applies from its offset on.
        let (active_index, activation_offset) = self.active;
        let has_outdated_definitions = chunk.index < active_index && chunk.to > activation_offset;
        if !continues_at_cursor || has_outdated_definitions {
            // The chunk is unusable. Close this replay, and make the subscription live or queue it for another.
            self.update_stage(generation, out);
        } else {
            self.send(now, generation, chunk, out);
            if chunk.to >= until {
                // The replay is complete.
                self.update_stage(generation, out);
            }
            // Send or request the subscription's next chunks.
            self.pump(now, generation, out);
        }
        self.open_queued(now, out);
    }

    /// Refuses the subscription of a replay that needs records before `earliest`, the start of the log.
    pub fn on_replay_lost(&mut self, now: Timestamp, id: ReplayId, earliest: Offset, out: &mut Vec<SenderEffect>) {
        let Some(generation) = self.replays.get(&id).copied() else { return };
        if let Some(subscription) = self.subscriptions.get(&generation) {
            self.statistics.subscriptions_refused += 1;
            let partition = self.origin.partition;
            let answer = SubscriptionRefused {
                partition,
                generation,
                reason: SubscriptionRefusalReason::RetentionPassed { earliest },
            };
            out.push(SenderEffect::Refused { to: subscription.subscriber, answer });
        }
        self.remove_subscription(generation, out);
        self.open_queued(now, out);
    }

    /// Opens replays for queued subscriptions, up to the limit.
    pub(super) fn open_queued(&mut self, now: Timestamp, out: &mut Vec<SenderEffect>) {
        while self.replays.len() < REPLAYS_MAX {
            let next_queued =
                self.subscriptions.iter_mut().find(|(_, subscription)| subscription.stage == SubscriptionStage::Queued);
            let Some((generation, subscription)) = next_queued else { return };
            let generation = *generation;

            self.replay_last += 1;
            let id = ReplayId(self.replay_last);
            // Replay up to the newest end of the ring buffer, because its oldest chunks are dropped meanwhile.
            let until = self.ring.head().next;
            subscription.stage = SubscriptionStage::Replay { id, until, pulled: false };
            self.replays.insert(id, generation);
            self.statistics.replays += 1;
            out.push(SenderEffect::OpenReplay { id, from: start_of(&subscription.cursor), until });
            self.pump(now, generation, out);
        }
    }

    /// Asks for one chunk if credit allows.
    pub(super) fn pull(&mut self, generation: Generation, out: &mut Vec<SenderEffect>) {
        let Some(subscription) = self.subscriptions.get_mut(&generation) else { return };
        let credit = subscription.has_credit();
        if let SubscriptionStage::Replay { id, pulled, .. } = &mut subscription.stage
            && credit
            && !*pulled
        {
            *pulled = true;
            out.push(SenderEffect::PullReplay { id: *id });
        }
    }

    /// Closes the replay of a subscription, if any, and queues the subscription.
    pub(super) fn close_replay(&mut self, generation: Generation, out: &mut Vec<SenderEffect>) {
        let Some(subscription) = self.subscriptions.get_mut(&generation) else { return };
        if let SubscriptionStage::Replay { id, .. } = subscription.stage {
            subscription.stage = SubscriptionStage::Queued;
            self.replays.remove(&id);
            out.push(SenderEffect::CloseReplay { id });
        }
    }
}
