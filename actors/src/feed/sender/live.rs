//! Appends live chunks to the ring buffer and sends them to subscribers.

use std::sync::Arc;

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::Generation;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Plant;
use featuregrid_protocol::time::Timestamp;

use super::subscription::{Stage, Subscription};
use super::{Effect, Sender};
use crate::decode::DecodedChunk;
use crate::feed::ring;

impl Sender {
    /// Handles the next live chunk. A chunk that does not begin at the head predates an [`Effect::Reread`] and is
    /// ignored. A chunk decoded under an outdated index triggers a reread.
    pub fn on_chunk(&mut self, now: Timestamp, chunk: DecodedChunk, out: &mut Vec<Effect>) {
        if self.halted.is_some() || chunk.from != self.ring.head().next || chunk.to <= chunk.from {
            return;
        }
        if chunk.index < self.active.0 && chunk.to > self.active.1 {
            let head = self.ring.head().clone();
            self.reread(head, out);
            return;
        }
        // The tail must not pass the hold offset: later chunks may have to be dropped and decoded again.
        if self.hold.is_some_and(|at| self.ring.tail_after_push() > at) {
            self.refused_chunks = true;
            return;
        }
        self.ring.push(Arc::new(chunk));
        let names: Vec<Generation> = self.subscriptions.keys().copied().collect();
        for name in names {
            self.pump(now, name, out);
        }
        self.open_queued(now, out);
    }

    /// Decides where the next frame of a subscription comes from.
    pub(super) fn place(&mut self, generation: Generation, out: &mut Vec<Effect>) {
        self.close_replay(generation, out);
        let Some(subscription) = self.subscriptions.get_mut(&generation) else { return };
        let next = subscription.cursor.next;
        let head = self.ring.head().next;
        subscription.stage = if next > head {
            Stage::Ahead
        } else if next == head || self.ring.rest(&subscription.cursor).is_some() {
            Stage::Live
        } else {
            Stage::Queued
        };
    }

    /// Sends the available chunks, as far as credit allows.
    pub(super) fn pump(&mut self, now: Timestamp, generation: Generation, out: &mut Vec<Effect>) {
        let Some(stage) = self.subscriptions.get(&generation).map(|subscription| subscription.stage) else { return };
        match stage {
            Stage::Live => self.pump_live(now, generation, out),
            Stage::Ahead => {
                self.place(generation, out);
                if self.subscriptions.get(&generation).is_some_and(|subscription| subscription.stage == Stage::Live) {
                    self.pump_live(now, generation, out);
                }
            }
            Stage::Replay { .. } => self.pull(generation, out),
            Stage::Queued | Stage::Parked => {}
        }
    }

    fn pump_live(&mut self, now: Timestamp, generation: Generation, out: &mut Vec<Effect>) {
        let head = self.ring.head().next;
        while let Some(subscription) = self.subscriptions.get_mut(&generation) {
            let next = subscription.cursor.next;
            if next == head {
                return;
            }
            let Some(chunk) = self.ring.rest(&subscription.cursor) else {
                // The cursor left the ring buffer. Only this slow subscriber needs a replay.
                self.statistics.fell_behind += u64::from(next < self.ring.tail());
                self.place(generation, out);
                return;
            };
            if !subscription.has_credit() || self.hold.is_some_and(|at| chunk.to > at) {
                return;
            }
            self.send(now, generation, &chunk, out);
        }
    }

    /// Sends `chunk`, which begins at the cursor, filtered to the subscription's set.
    pub(super) fn send(&mut self, now: Timestamp, generation: Generation, chunk: &DecodedChunk, out: &mut Vec<Effect>) {
        let tag = self.tag(generation);
        let Some(subscription) = self.subscriptions.get_mut(&generation) else { return };
        let rows = subscription.coverage.filter(&chunk.rows);
        #[cfg(feature = "plants")]
        let rows = match self.stale_map.get(&subscription.subscriber.node) {
            Some(owned) if mutations::enabled(Plant::A6StaleMap) => owned.filter(&rows),
            _ => rows,
        };
        ring::pass(&mut subscription.cursor, chunk);
        subscription.outstanding.push_back(chunk.to);
        subscription.sent = now;
        self.statistics.frames += 1;
        let frame = Frame {
            topic: self.origin.topic,
            partition: self.origin.partition,
            leader_epoch: self.origin.leader,
            index: chunk.index,
            generation: tag,
            from: chunk.from,
            to: chunk.to,
            max_before: chunk.max_before,
            max_after: chunk.max_after,
            deltas: chunk.deltas.clone(),
            rows,
        };
        out.push(Effect::Send { to: subscription.subscriber, frame });
    }

    /// The generation for a frame: always that of the set that its rows were filtered by (trace A4).
    fn tag(&self, generation: Generation) -> Generation {
        let Some(subscription) = self.subscriptions.get(&generation) else { return generation };
        if mutations::enabled(Plant::A4ReplayShared) && matches!(subscription.stage, Stage::Replay { .. }) {
            let of_same = |(_, other): &(&Generation, &Subscription)| other.subscriber == subscription.subscriber;
            let largest = self.subscriptions.iter().rev().filter(of_same).max_by_key(|(_, other)| other.set.len());
            return largest.map_or(generation, |(name, _)| *name);
        }
        generation
    }
}
