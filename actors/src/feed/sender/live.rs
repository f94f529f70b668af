//! Sends the newly decoded rows of a partition to the nodes that subscribe to them.
//!
//! A *chunk* has the rows of consecutive offsets. The latest chunks are in a ring buffer, whose *head* is the position
//! after the newest one. A *frame* is a chunk reduced to the key ranges of one subscription.
//!
//! A subscription is identified by its *generation*, and its *credit* limits its unacknowledged frames. The position
//! after its last frame, the *cursor*, decides its stage:
//!
//! - `Live`: the cursor is in the buffer, which supplies the frames.
//! - `Ahead`: the cursor is past the head, so there is nothing to send yet.
//! - `Queued`, and later `Replay`: the buffer lacks the next rows, so they must be read from the log again.
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use std::sync::Arc;

use featuregrid_protocol::ids::Generation;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::Timestamp;

use super::subscription::{FeedSubscription, SubscriptionStage};
use super::{FeedSender, SenderEffect};
use crate::decode::DecodedChunk;

impl FeedSender {
    /// Handles the next live chunk. A chunk decoded under outdated definitions triggers a [`SenderEffect::Reread`]. A
    /// chunk that does not begin at the head is left over from before such a reread, and is ignored.
    pub fn on_chunk(&mut self, now: Timestamp, chunk: DecodedChunk, out: &mut Vec<SenderEffect>) {
        if chunk.from != self.ring.head().next || chunk.to <= chunk.from {
            return;
        }
        let (latest_version, applies_from) = self.active;
        let is_outdated = chunk.index < latest_version && chunk.to > applies_from;
        if is_outdated {
            self.reread(out);
            return;
        }

        self.ring.push(Arc::new(chunk));
        let generations: Vec<Generation> = self.subscriptions.keys().copied().collect();
        for generation in generations {
            self.pump(now, generation, out);
        }
        self.open_queued(now, out);
    }

    /// Decides where the next frame of a subscription comes from.
    pub(super) fn update_stage(&mut self, generation: Generation, out: &mut Vec<SenderEffect>) {
        self.close_replay(generation, out);
        let Some(subscription) = self.subscriptions.get_mut(&generation) else { return };
        let next = subscription.cursor.next;
        let head = self.ring.head().next;
        subscription.stage = if next > head {
            SubscriptionStage::Ahead
        } else if next == head || self.ring.remainder(&subscription.cursor).is_some() {
            SubscriptionStage::Live
        } else {
            SubscriptionStage::Queued
        };
    }

    /// Sends the available chunks, as far as credit allows.
    pub(super) fn pump(&mut self, now: Timestamp, generation: Generation, out: &mut Vec<SenderEffect>) {
        let Some(stage) = self.subscriptions.get(&generation).map(|subscription| subscription.stage) else { return };
        match stage {
            SubscriptionStage::Live => self.pump_live(now, generation, out),
            SubscriptionStage::Ahead => {
                self.update_stage(generation, out);
                let new_stage = self.subscriptions.get(&generation).map(|subscription| subscription.stage);
                if new_stage == Some(SubscriptionStage::Live) {
                    self.pump_live(now, generation, out);
                }
            }
            SubscriptionStage::Replay { .. } => self.pull(generation, out),
            SubscriptionStage::Queued => {}
        }
    }

    fn pump_live(&mut self, now: Timestamp, generation: Generation, out: &mut Vec<SenderEffect>) {
        let head = self.ring.head().next;
        while let Some(subscription) = self.subscriptions.get_mut(&generation) {
            let next = subscription.cursor.next;
            if next == head {
                return;
            }
            let Some(chunk) = self.ring.remainder(&subscription.cursor) else {
                // The cursor left the ring buffer. Only this slow subscriber needs a replay.
                self.statistics.fell_behind += u64::from(next < self.ring.tail());
                self.update_stage(generation, out);
                return;
            };
            if !subscription.has_credit() {
                return;
            }
            self.send(now, generation, &chunk, out);
        }
    }

    /// Sends those rows of `chunk` that are in the subscription's key ranges. The chunk must begin at the cursor.
    pub(super) fn send(
        &mut self,
        now: Timestamp,
        generation: Generation,
        chunk: &DecodedChunk,
        out: &mut Vec<SenderEffect>,
    ) {
        let tag = self.tag(generation);
        let Some(subscription) = self.subscriptions.get_mut(&generation) else { return };
        let mut rows = subscription.coverage.filter(&chunk.rows);
        if mutations::enabled(Mutation::A6StaleMap)
            && let Some(owned) = self.stale_map.get(&subscription.subscriber.node)
        {
            rows = owned.filter(&rows);
        }

        chunk.advance(&mut subscription.cursor);
        subscription.outstanding.push_back(chunk.to);
        subscription.last_sent = now;
        self.statistics.frames += 1;
        let frame = self.origin.frame(tag, DecodedChunk { deltas: chunk.deltas.clone(), rows, ..*chunk });
        out.push(SenderEffect::Send { to: subscription.subscriber, frame });
    }

    /// The generation to put on a frame, which is `generation` itself. Only the deliberate bug labels a replayed frame
    /// with the subscriber's largest subscription instead.
    fn tag(&self, generation: Generation) -> Generation {
        let Some(subscription) = self.subscriptions.get(&generation) else { return generation };
        if mutations::enabled(Mutation::A4ReplayShared)
            && matches!(subscription.stage, SubscriptionStage::Replay { .. })
        {
            let of_same = |(_, other): &(&Generation, &FeedSubscription)| other.subscriber == subscription.subscriber;
            let largest = self.subscriptions.iter().rev().filter(of_same).max_by_key(|(_, other)| other.set.len());
            return largest.map_or(generation, |(name, _)| *name);
        }
        generation
    }
}
