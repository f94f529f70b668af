//! Handles changes of the control index, the partition leader and the topic.

use featuregrid_protocol::ids::{ControlIndex, Generation, LeaderEpoch, Offset, TopicId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use super::subscription::SubscriptionStage;
use super::{FeedSender, SenderEffect};
use crate::feed::halt::HaltReason;
use crate::feed::start::start_of;

impl FeedSender {
    /// Sends nothing past `at` until the pending control entry is decided. Decoding continues as long as the ring
    /// buffer can still be truncated to `at`.
    pub fn hold(&mut self, at: Offset) {
        self.hold = Some(at);
    }

    /// Resumes sending after the entry was aborted.
    pub fn release(&mut self, now: Timestamp, out: &mut Vec<SenderEffect>) {
        self.hold = None;
        if self.refused_chunks {
            let head = self.ring.head().clone();
            self.reread(head, out);
        }
        self.resume(now, out);
    }

    /// Activates entry `index` at `at`. Chunks decoded past it under the old index are dropped and read again.
    pub fn activate(&mut self, now: Timestamp, index: ControlIndex, at: Offset, out: &mut Vec<SenderEffect>) {
        if index <= self.active.0 {
            return;
        }
        self.active = (index, at);
        self.hold = None;
        let truncated = self.ring.truncate(at);
        if truncated || self.refused_chunks {
            let head = self.ring.head().clone();
            self.reread(head, out);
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
        self.resume(now, out);
    }

    /// Handles a new partition leader. Its log matches the old leader's up to `end`.
    pub fn on_leader_change(&mut self, leader: LeaderEpoch, end: Offset, out: &mut Vec<SenderEffect>) {
        if leader <= self.origin.leader || self.halted.is_some() {
            return;
        }
        let next = self.ring.head().next;
        if end < next {
            let partition = self.origin.partition;
            self.halt(HaltReason::Truncated { partition, leader, end, next }, out);
            return;
        }
        // The ring is a prefix of the new leader's log too, so its frames may carry the new epoch.
        self.origin.leader = leader;
    }

    /// Halts the partition if the topic id has changed.
    pub fn on_topic_change(&mut self, topic: TopicId, out: &mut Vec<SenderEffect>) {
        if topic != self.origin.topic && self.halted.is_none() {
            let partition = self.origin.partition;
            let expected = self.origin.topic;
            self.halt(HaltReason::TopicRecreated { partition, expected, found: topic }, out);
        }
    }

    /// Restarts live decoding at `from`. Clears the ring buffer unless `from` is its head.
    pub(super) fn reread(&mut self, from: PartitionPosition, out: &mut Vec<SenderEffect>) {
        if from != *self.ring.head() {
            self.ring.reset(start_of(&from));
        }
        self.refused_chunks = false;
        self.statistics.rereads += 1;
        out.push(SenderEffect::Reread { from: self.ring.head().clone() });
    }

    /// Resumes all subscriptions after a hold.
    fn resume(&mut self, now: Timestamp, out: &mut Vec<SenderEffect>) {
        let names: Vec<Generation> = self.subscriptions.keys().copied().collect();
        for name in names {
            if self.subscriptions.get(&name).is_some_and(|subscription| subscription.stage == SubscriptionStage::Parked)
            {
                self.update_stage(name, out);
            }
            self.pump(now, name, out);
        }
        self.open_queued(now, out);
    }
}
