//! Manages replays. A replay reads the log again for one subscriber that is behind the sender's ring buffer. The caller
//! does the reading, as directed by effects that open, pull and close each replay.
//!
//! Restored ranges resume at the offsets of their snapshots, which all differ. So that they do not need one consumer
//! each, a queued subscription also receives the chunks of any replay that passes its position.
//!
//! A *generation* is the id of a subscription, and its *credit* limits its unacknowledged frames.

use std::sync::Arc;

use featuregrid_protocol::ids::{Generation, Offset};
use featuregrid_protocol::limits::{REPLAY_SHARING_OFFSETS_MAX, REPLAYS_MAX};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use super::effect::ReplayId;
use super::subscription::{FeedSubscription, SubscriptionStage};
use super::{FeedSender, SenderEffect};
use crate::decode::DecodedChunk;
use crate::feed::messages::{SubscriptionRefusalReason, SubscriptionRefused};
use crate::feed::ring::ChunkRing;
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
            let before_chunk = subscription.cursor.clone();
            self.send(now, generation, chunk, out);
            self.share_chunk(now, before_chunk, chunk, out);
            if chunk.to >= until {
                // The replay is complete.
                self.update_stage(generation, out);
            }
            // Send or request the subscription's next chunks.
            self.pump(now, generation, out);
        }
        self.open_queued(now, out);
    }

    /// Sends the rest of a replayed chunk to each queued subscription whose cursor is inside it. `start` is the position
    /// before the chunk.
    fn share_chunk(
        &mut self,
        now: Timestamp,
        start: PartitionPosition,
        chunk: &DecodedChunk,
        out: &mut Vec<SenderEffect>,
    ) {
        let can_receive = |subscription: &FeedSubscription| {
            subscription.stage == SubscriptionStage::Queued
                && subscription.has_credit()
                && (chunk.from..chunk.to).contains(&subscription.cursor.next)
        };
        let receivers = self.subscriptions.iter().filter(|(_, subscription)| can_receive(subscription));
        let cursors = Vec::from_iter(receivers.map(|(generation, receiver)| (*generation, receiver.cursor.clone())));
        if cursors.is_empty() {
            return;
        }

        // A ring buffer splits a chunk at a position, and checks that the two agree.
        let mut buffer = ChunkRing::new(start);
        buffer.push(Arc::new(chunk.clone()));
        for (generation, cursor) in cursors {
            let Some(remainder) = buffer.remainder(&cursor) else { continue };
            self.send(now, generation, &remainder, out);
            self.update_stage(generation, out);
            self.pump(now, generation, out);
        }
    }

    /// Whether an open replay will soon pass the cursor of a queued subscription. Only replays for the same node count,
    /// so that a slow node does not delay another one.
    fn will_share_replay(&self, queued: &FeedSubscription) -> bool {
        let next = queued.cursor.next;
        self.replays.values().filter_map(|generation| self.subscriptions.get(generation)).any(|replayed| {
            let SubscriptionStage::Replay { until, .. } = replayed.stage else { return false };
            replayed.subscriber == queued.subscriber
                && (replayed.cursor.next..until).contains(&next)
                && next - replayed.cursor.next <= REPLAY_SHARING_OFFSETS_MAX
        })
    }

    /// The queued subscription that needs its own replay first. The one furthest behind can serve the most others.
    fn next_to_replay(&self) -> Option<Generation> {
        let needs_replay = |subscription: &FeedSubscription| {
            subscription.stage == SubscriptionStage::Queued && !self.will_share_replay(subscription)
        };
        let waiting = self.subscriptions.iter().filter(|(_, subscription)| needs_replay(subscription));
        waiting.min_by_key(|(_, subscription)| subscription.cursor.next).map(|(generation, _)| *generation)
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
            let Some(generation) = self.next_to_replay() else { return };
            let Some(subscription) = self.subscriptions.get_mut(&generation) else { return };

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
