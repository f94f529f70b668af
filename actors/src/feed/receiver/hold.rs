//! Temporary stops of a receiver: an undecided control entry, an unknown control index, an unchecked leader.

use featuregrid_protocol::ids::{LeaderEpoch, Offset};
use featuregrid_protocol::time::Timestamp;

use super::FeedReceiver;
use super::effect::ReceiverEffect;
use crate::feed::halt::HaltReason;

impl FeedReceiver {
    /// An entry is prepared and this node has reported: nothing past `at` is applied until a decision.
    pub fn hold(&mut self, at: Offset) {
        self.hold = Some(at);
    }

    /// Ends the hold after either decision and requests the dropped frames again. From an activation on, only frames of
    /// the index in force are accepted; see [`ControlIndexLookup`](super::ControlIndexLookup).
    pub fn release(&mut self, now: Timestamp, out: &mut Vec<ReceiverEffect>) {
        self.hold = None;
        self.reconcile(now, out);
    }

    /// The control log was read, so frames with a previously unknown index may be acceptable now.
    pub fn on_control(&mut self, now: Timestamp, out: &mut Vec<ReceiverEffect>) {
        self.control_throttle.reset();
        self.reconcile(now, out);
    }

    /// Handles a truncation check: according to `leader`, the previous leader's log ends at `end`.
    pub fn on_leader_checked(
        &mut self,
        now: Timestamp,
        leader: LeaderEpoch,
        end: Offset,
        out: &mut Vec<ReceiverEffect>,
    ) {
        self.leader_throttle.reset();
        if self.halted.is_some() || self.leader.is_some_and(|since| leader <= since) {
            return;
        }
        let next = self.groups.values().map(|group| group.position.next).max().unwrap_or(0);
        if end < next {
            self.halt(HaltReason::Truncated { partition: self.partition, leader, end, next }, out);
            return;
        }
        self.leader = Some(leader);
        self.reconcile(now, out);
    }
}
