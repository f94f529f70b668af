//! The receiving side of a partition's feed: tracks the positions of the node's ranges and decides to which ranges a
//! frame applies.
//!
//! Ranges at the same offset form a *group* with one generation, so the cost does not grow with the number of ranges.
//! One group is the node's frontier. Ranges added at another position form their own groups, which join the frontier
//! when the offsets are equal. A group advances only by frames of its own generation, because a frame of an older one
//! may lack the rows of a range added since.
//!
//! Parts: `admit` (frame checks), `group`, `join`, `ranges`, `hold`, `cross_check`, `tick` (timeouts) and `effect`.

mod admit;
mod effect;
mod group;
mod hold;
mod join;
mod cross_check;
mod ranges;
mod tick;

use std::collections::BTreeMap;

pub use cross_check::CrossCheck;
pub use effect::{DropReason, FrameVerdict, ReceiverEffect};
use featuregrid_protocol::ids::{
    ControlIndex, Generation, Incarnation, LeaderEpoch, NodeId, Offset, PartitionId, TopicId,
};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Timestamp;
use group::RangeGroup;

use super::generation::GenerationAllocator;
use super::halt::HaltReason;
use super::messages::{FrameAck, FrameNack, NackReason, SubscribeRequest, ToReader, UnsubscribeRequest};
use super::throttle::RequestThrottle;

/// Looks up the activations known to a node.
pub trait ControlIndexLookup {
    /// The control index in force at `offset` of `partition`.
    fn index_at(&self, partition: PartitionId, offset: Offset) -> ControlIndex;
    /// The latest known activated entry.
    fn newest(&self) -> ControlIndex;
}

/// Monotonic counters of a receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReceiverStatistics {
    /// Frames applied.
    pub applied: u64,
    /// Frames at or before `v`.
    pub duplicates: u64,
    /// Empty frames that proved that nothing was lost.
    pub idle: u64,
    /// Frames that began after `v` or spanned it.
    pub gaps: u64,
    /// Nacks sent, whatever the reason.
    pub nacks: u64,
    /// Frames of an unknown or outdated generation.
    pub stale_generation_frames: u64,
    /// Frames decoded under an index that is not in force over their interval.
    pub other_index_frames: u64,
    /// Frames of an older leader.
    pub lower_leader_frames: u64,
    /// Frames dropped because their group had to wait.
    pub held_frames: u64,
    /// Times a leading group began to wait for a lagging one.
    pub holds: u64,
    /// Groups merged.
    pub joins: u64,
    /// Subscriptions repeated after a timeout.
    pub resubscribes: u64,
    /// Cross-checks requested.
    pub second_readers: u64,
}

/// The feed of one source partition, on one node.
#[derive(Clone, Debug)]
pub struct FeedReceiver {
    me: Incarnation,
    topic: TopicId,
    partition: PartitionId,
    leader: Option<LeaderEpoch>,
    reader: Option<NodeId>,
    generations: GenerationAllocator,
    groups: BTreeMap<Generation, RangeGroup>,
    /// The group that is the node's frontier; `None` only if there are no groups.
    shared: Option<Generation>,
    /// Nothing at or after it is applied.
    hold: Option<Offset>,
    joining: join::JoinState,
    control_throttle: RequestThrottle,
    leader_throttle: RequestThrottle,
    cross_check_throttle: RequestThrottle,
    /// The largest `to` seen; used only by a mutation.
    to_largest: Offset,
    halted: Option<HaltReason>,
    statistics: ReceiverStatistics,
}

impl FeedReceiver {
    /// Creates a receiver without ranges. `me` must differ from all earlier incarnations.
    #[must_use]
    pub fn new(me: Incarnation, topic: TopicId, partition: PartitionId) -> Self {
        Self {
            me,
            topic,
            partition,
            leader: None,
            reader: None,
            generations: GenerationAllocator::new(me),
            groups: BTreeMap::new(),
            shared: None,
            hold: None,
            joining: join::JoinState::default(),
            control_throttle: RequestThrottle::default(),
            leader_throttle: RequestThrottle::default(),
            cross_check_throttle: RequestThrottle::default(),
            to_largest: 0,
            halted: None,
            statistics: ReceiverStatistics::default(),
        }
    }

    #[must_use]
    pub fn position(&self, range: RangeId) -> Option<&PartitionPosition> {
        self.groups.values().find(|group| group.set.contains(range)).map(|group| &group.position)
    }

    /// The node's frontier: the position that most of its ranges share.
    #[must_use]
    pub fn frontier(&self) -> Option<&PartitionPosition> {
        self.shared.and_then(|name| self.groups.get(&name)).map(|group| &group.position)
    }

    /// The offset to report during a hold: the next offset after all applied rows, or 0.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        let next = self.groups.values().map(|group| group.position.next).max().unwrap_or(0);
        if mutations::enabled(Mutation::B2ReportsLargest) { next.saturating_sub(1) } else { next }
    }

    /// All groups, including the frontier.
    pub fn groups(&self) -> impl Iterator<Item = (Generation, &RangeSet, &PartitionPosition)> {
        self.groups.iter().map(|(name, group)| (*name, &*group.set, &group.position))
    }

    /// Whether all ranges are at the node's frontier.
    #[must_use]
    pub fn is_joined(&self) -> bool {
        self.groups.len() <= 1
    }

    #[must_use]
    pub fn halted(&self) -> Option<&HaltReason> {
        self.halted.as_ref()
    }

    /// The current log reader.
    #[must_use]
    pub fn reader(&self) -> Option<NodeId> {
        self.reader
    }

    #[must_use]
    pub fn statistics(&self) -> &ReceiverStatistics {
        &self.statistics
    }

    fn halt(&mut self, reason: HaltReason, out: &mut Vec<ReceiverEffect>) {
        self.halted = Some(reason.clone());
        out.push(ReceiverEffect::Halt(reason));
    }

    fn send_to_reader(&self, message: ToReader, out: &mut Vec<ReceiverEffect>) {
        if let Some(to) = self.reader {
            out.push(ReceiverEffect::Send { to, message });
        }
    }

    fn subscribe(&mut self, now: Timestamp, generation: Generation, out: &mut Vec<ReceiverEffect>) {
        let Some(group) = self.groups.get_mut(&generation) else { return };
        group.last_subscribed = now;
        let set = (*group.set).clone();
        let position = group.position.clone();
        let message = SubscribeRequest { partition: self.partition, subscriber: self.me, generation, set, position };
        self.send_to_reader(ToReader::Subscribe(message), out);
    }

    fn unsubscribe(&self, generation: Generation, out: &mut Vec<ReceiverEffect>) {
        self.send_to_reader(ToReader::Unsubscribe(UnsubscribeRequest { partition: self.partition, generation }), out);
    }

    fn acknowledge(&self, generation: Generation, out: &mut Vec<ReceiverEffect>) {
        if let Some(group) = self.groups.get(&generation) {
            let ack = FrameAck { partition: self.partition, generation, next: group.position.next };
            self.send_to_reader(ToReader::Ack(ack), out);
        }
    }

    fn nack(&mut self, generation: Generation, reason: NackReason, out: &mut Vec<ReceiverEffect>) {
        let Some(group) = self.groups.get_mut(&generation) else { return };
        group.skipped = false;
        self.statistics.nacks += 1;
        let nack = FrameNack { partition: self.partition, generation, position: group.position.clone(), reason };
        self.send_to_reader(ToReader::Nack(nack), out);
    }
}

#[cfg(test)]
mod tests;
