//! The receiving side of a partition's feed: tracks the positions of the node's ranges and decides to which ranges a
//! frame applies.
//!
//! A *frame* holds all rows of an interval of offsets for a set of ranges, and a *generation* is the id of that set.
//!
//! Ranges at the same offset form a *group* with one generation, so the cost does not grow with the number of ranges.
//! The main group, whose position most ranges share, is the node's *frontier*.
//!
//! For example, the frontier is at offset 900 when a range is restored at offset 700. This range forms a second group,
//! and *joins* the frontier when their offsets are equal.
//!
//! A group advances only by frames of its own generation, because a frame of an older one may lack the rows of a range
//! added since.
//!
//! Parts: `admit` (frame checks), `group`, `join`, `ranges`, `tick` (timeouts) and `effect`.

mod admit;
mod effect;
mod group;
mod join;
mod ranges;
mod tick;

use std::collections::BTreeMap;

pub use effect::{DropReason, FrameVerdict, ReceiverEffect};
use featuregrid_protocol::ids::{ControlIndex, Generation, Incarnation, NodeId, Offset, PartitionId, TopicId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Timestamp;
use group::RangeGroup;

use super::generation::GenerationAllocator;
use super::halt::HaltReason;
use super::messages::{FrameAck, FrameNack, NackReason, SubscribeRequest, ToReader, UnsubscribeRequest};
use super::statistics::FeedStatistics;
use super::throttle::RequestThrottle;
use crate::ownership::control::ActivationHistory;

/// Looks up which version of the definitions applies at an offset. A *control index* is the number of such a version.
pub trait ControlIndexLookup {
    /// The control index in force at `offset` of `partition`.
    fn index_at(&self, partition: PartitionId, offset: Offset) -> ControlIndex;
    /// The latest known activated entry.
    fn newest(&self) -> ControlIndex;
}

impl ControlIndexLookup for ActivationHistory {
    fn index_at(&self, partition: PartitionId, offset: Offset) -> ControlIndex {
        self.index_at(partition, offset)
    }

    fn newest(&self) -> ControlIndex {
        self.latest().index
    }
}

/// The feed of one source partition, on one node.
#[derive(Clone, Debug)]
pub struct FeedReceiver {
    /// This run of the node's process.
    me: Incarnation,
    topic: TopicId,
    partition: PartitionId,
    /// The *log reader*: the node that decodes the partition and sends the frames.
    reader: Option<NodeId>,
    generations: GenerationAllocator,
    groups: BTreeMap<Generation, RangeGroup>,
    /// The group that is the node's frontier; `None` only if there are no groups.
    shared: Option<Generation>,
    joining: join::JoinState,
    /// Limits how often a frame that contradicts the local state is reported.
    mismatch_throttle: RequestThrottle,
    /// The largest end offset of any frame so far. Used only by a mutation (a deliberate bug for tests).
    to_largest: Offset,
    halted: Option<HaltReason>,
    statistics: FeedStatistics,
}

impl FeedReceiver {
    /// Creates a receiver without ranges. `me` must differ from all earlier incarnations.
    #[must_use]
    pub fn new(me: Incarnation, topic: TopicId, partition: PartitionId) -> Self {
        Self {
            me,
            topic,
            partition,
            reader: None,
            generations: GenerationAllocator::new(me),
            groups: BTreeMap::new(),
            shared: None,
            joining: join::JoinState::default(),
            mismatch_throttle: RequestThrottle::default(),
            to_largest: 0,
            halted: None,
            statistics: FeedStatistics::default(),
        }
    }

    #[must_use]
    pub fn position(&self, range: RangeId) -> Option<&PartitionPosition> {
        self.groups.values().find(|group| group.set.overlaps(range)).map(|group| &group.position)
    }

    /// The node's frontier: the position that most of its ranges share.
    #[must_use]
    pub fn frontier(&self) -> Option<&PartitionPosition> {
        self.shared.and_then(|generation| self.groups.get(&generation)).map(|group| &group.position)
    }

    /// All groups, including the frontier.
    pub fn groups(&self) -> impl Iterator<Item = (Generation, &RangeSet, &PartitionPosition)> {
        self.groups.iter().map(|(generation, group)| (*generation, &*group.set, &group.position))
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

    /// The counts since the last call.
    pub fn take_statistics(&mut self) -> FeedStatistics {
        std::mem::take(&mut self.statistics)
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
        group.waiting_since = now;
        group.last_received = None;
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

    /// Asks the reader to resend from the group's position, which covers any frames that the group has skipped.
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
