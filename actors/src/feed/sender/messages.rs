//! Handles the messages that a feed sender receives: subscriptions, acknowledgements and requests to resend. Messages
//! may be duplicated or reordered, so a position before the acknowledged offset is ignored.
//!
//! A *generation* is the id of a subscription. After a change, `update_stage` decides whether frames come from the ring
//! buffer or from a replay of the log, `pump` sends what is available, and `open_queued` starts waiting replays.

use featuregrid_protocol::ids::Generation;
use featuregrid_protocol::limits::SUBSCRIPTIONS_MAX;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use super::subscription::FeedSubscription;
use super::{FeedSender, SenderEffect};
use crate::feed::messages::{
    FrameAck, FrameNack, SubscribeRequest, SubscriptionAccepted, SubscriptionRefusalReason, SubscriptionRefused,
    ToReader, UnsubscribeRequest,
};

impl FeedSender {
    /// Handles a message from a receiver; messages for other partitions are ignored.
    pub fn on_message(&mut self, now: Timestamp, message: ToReader, out: &mut Vec<SenderEffect>) {
        if message.partition() != self.origin.partition {
            return;
        }
        match message {
            ToReader::Subscribe(message) => self.on_subscribe(now, message, out),
            ToReader::Unsubscribe(message) => self.on_unsubscribe(now, message, out),
            ToReader::Nack(message) => self.on_nack(now, message, out),
            ToReader::Ack(message) => self.on_ack(now, message, out),
        }
    }

    fn on_subscribe(&mut self, now: Timestamp, message: SubscribeRequest, out: &mut Vec<SenderEffect>) {
        let SubscribeRequest { subscriber, generation, set, position, .. } = message;

        // Only the newest process of a node, which has the highest `boot`, may subscribe.
        let is_same_node = |other: &FeedSubscription| other.subscriber.node == subscriber.node;
        if self.subscriptions.values().any(|other| is_same_node(other) && other.subscriber.boot > subscriber.boot) {
            return;
        }

        // Drop the subscriptions of the node's earlier processes.
        let is_outdated = |other: &FeedSubscription| is_same_node(other) && other.subscriber.boot < subscriber.boot;
        let outdated: Vec<Generation> =
            self.subscriptions.iter().filter(|(_, other)| is_outdated(other)).map(|(id, _)| *id).collect();
        for stale in outdated {
            self.remove_subscription(stale, out);
        }

        if let Some(known) = self.subscriptions.get_mut(&generation) {
            // A generation always identifies the same set, so the set of a repeated request is ignored.
            known.last_received = now;
            if position.next < known.acked {
                return;
            }
            self.reset_cursor(now, generation, position, out);
        } else {
            if self.subscriptions.len() >= SUBSCRIPTIONS_MAX {
                self.statistics.subscriptions_refused += 1;
                let partition = self.origin.partition;
                let answer = SubscriptionRefused { partition, generation, reason: SubscriptionRefusalReason::TooMany };
                out.push(SenderEffect::Refused { to: subscriber, answer });
                return;
            }
            self.subscriptions.insert(generation, FeedSubscription::new(subscriber, set, position, now));
        }

        let partition = self.origin.partition;
        let included_from = self.ring.tail();
        let answer = SubscriptionAccepted { partition, reader: self.me, generation, included_from };
        out.push(SenderEffect::Included { to: subscriber, answer });
        self.update_stage(generation, out);
        self.pump(now, generation, out);
        self.open_queued(now, out);
    }

    fn on_unsubscribe(&mut self, now: Timestamp, message: UnsubscribeRequest, out: &mut Vec<SenderEffect>) {
        self.remove_subscription(message.generation, out);
        self.open_queued(now, out);
    }

    fn on_nack(&mut self, now: Timestamp, message: FrameNack, out: &mut Vec<SenderEffect>) {
        let Some(subscription) = self.subscriptions.get_mut(&message.generation) else { return };
        subscription.last_received = now;
        if message.position.next < subscription.acked {
            return;
        }

        self.reset_cursor(now, message.generation, message.position, out);
        self.update_stage(message.generation, out);
        self.pump(now, message.generation, out);
        self.open_queued(now, out);
    }

    fn on_ack(&mut self, now: Timestamp, message: FrameAck, out: &mut Vec<SenderEffect>) {
        let Some(subscription) = self.subscriptions.get_mut(&message.generation) else { return };
        subscription.last_received = now;
        subscription.acknowledge(message.next);
        self.pump(now, message.generation, out);
        self.open_queued(now, out);
    }

    /// Resets the cursor to `position`; frames sent after it are considered lost.
    fn reset_cursor(
        &mut self,
        now: Timestamp,
        generation: Generation,
        position: PartitionPosition,
        out: &mut Vec<SenderEffect>,
    ) {
        self.close_replay(generation, out);
        if let Some(subscription) = self.subscriptions.get_mut(&generation) {
            subscription.outstanding.clear();
            subscription.acked = position.next;
            subscription.cursor = position;
            subscription.last_received = now;
        }
    }

    /// Removes a subscription and closes its replay.
    pub(super) fn remove_subscription(&mut self, generation: Generation, out: &mut Vec<SenderEffect>) {
        self.close_replay(generation, out);
        self.subscriptions.remove(&generation);
    }
}
