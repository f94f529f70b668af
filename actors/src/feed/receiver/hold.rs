//! Temporary stops of a receiver: an undecided control entry, an unknown control index, an unchecked leader.

use featuregrid_protocol::ids::{LeaderEpoch, Offset};
use featuregrid_protocol::time::Timestamp;

use super::Receiver;
use super::effect::Effect;
use crate::feed::halt::HaltReason;

impl Receiver {
    /// An entry is prepared and this node has reported: nothing past `at` is applied until a decision.
    pub fn hold(&mut self, at: Offset) {
        self.hold = Some(at);
    }

    /// Ends the hold after either decision and requests the dropped frames again. From an activation on, only frames of
    /// the index in force are accepted; see [`InForce`](super::InForce).
    pub fn release(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        self.hold = None;
        self.settle(now, out);
    }

    /// The control log was read, so frames with a previously unknown index may be acceptable now.
    pub fn on_control(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        self.control_asked.answered();
        self.settle(now, out);
    }

    /// Handles a truncation check: according to `leader`, the previous leader's log ends at `end`.
    pub fn on_leader_checked(&mut self, now: Timestamp, leader: LeaderEpoch, end: Offset, out: &mut Vec<Effect>) {
        self.leader_asked.answered();
        if self.halted.is_some() || self.leader.is_some_and(|since| leader <= since) {
            return;
        }
        let next = self.groups.values().map(|group| group.position.next).max().unwrap_or(0);
        if end < next {
            self.halt(HaltReason::Truncated { partition: self.partition, leader, end, next }, out);
            return;
        }
        self.leader = Some(leader);
        self.settle(now, out);
    }
}
