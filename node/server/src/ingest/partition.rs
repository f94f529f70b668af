//! The feed of one partition on one node: the receiver for local ranges and, while there are subscribers, a decoder and
//! a sender. It does no I/O and returns each required action as a [`Want`].
//!
//! ```text
//! log -> decoder -> sender -+-> receiver -> shards      this node reads the partition
//!                           +-> other nodes
//! other node -----------------> receiver -> shards      another node reads it
//! ```
//! Local messages between sender and receiver are delivered immediately and in order, so a chunk becomes a frame for
//! the shards within one call.

use std::collections::VecDeque;
use std::sync::Arc;

use featuregrid_actors::decode::DecodedChunk;
use featuregrid_actors::feed::choice::{ReaderSelection, SelectionInput};
use featuregrid_actors::feed::receiver::ReceiverEffect;
use featuregrid_actors::feed::sender::{FeedOrigin, ReplayId, SenderEffect};
use featuregrid_actors::feed::{
    FeedMessage, FeedReceiver, FeedSender, FrameVerdict, HaltReason, SubscribeRequest, ToReader, ToReceiver,
};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ownership::placement::{PlacementCandidate, reader_of};
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Incarnation, LeaderEpoch, NodeId, Offset, PartitionId, TopicId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Timestamp;

use super::walk::Walk;

/// An action for the worker. Actions must be performed in order.
#[derive(Debug)]
pub enum Want {
    /// Apply the frame to these ranges, before the next frame of this partition.
    Apply(Frame, Arc<RangeSet>),
    /// Send a message to another node, best effort.
    Say(NodeId, FeedMessage),
    /// Read the log from the decoder's position; discard chunks that were not yet passed back.
    Read,
    /// Stop reading the log: there are no subscribers.
    Rest,
    /// Open a second consumer and decoder for a replay.
    OpenReplay {
        id: ReplayId,
        from: PartitionPosition,
        /// Its last chunk ends exactly here.
        until: Offset,
    },
    /// Decode one chunk of a replay and hand it to [`PartitionFeed::replayed`].
    PullReplay(ReplayId),
    CloseReplay(ReplayId),
    /// Halt the partition; an operator must intervene.
    Halt(String),
}

/// Exists while this node reads the partition.
struct Reading {
    walk: Walk,
    sender: FeedSender,
}

pub struct PartitionFeed {
    me: Incarnation,
    origin: FeedOrigin,
    pub history: Arc<ActivationHistory>,
    reading: Option<Reading>,
    receiver: FeedReceiver,
    choice: ReaderSelection,
    /// This node is switching to reading the partition itself. A consumer takes a while to start, so the remote
    /// subscription stays until the first local chunk.
    begins: bool,
    from_sender: VecDeque<SenderEffect>,
    from_receiver: VecDeque<ReceiverEffect>,
}

impl PartitionFeed {
    /// Creates a feed for ranges at the given positions. Snapshot offsets differ between ranges, so it reads the log
    /// once from the lowest position and adds the other ranges as it reaches them.
    #[must_use]
    pub fn new(
        me: Incarnation,
        topic: TopicId,
        partition: PartitionId,
        history: Arc<ActivationHistory>,
        mut groups: Vec<(PartitionPosition, RangeSet)>,
        now: Timestamp,
        wants: &mut Vec<Want>,
    ) -> Self {
        // The receiver's frontier is the group that comes first.
        groups.sort_by_key(|(position, _)| position.next);
        let origin = FeedOrigin { topic, partition, leader: LeaderEpoch(0) };
        let mut receiver = FeedReceiver::new(me, topic, partition);
        let mut out = Vec::new();
        for (position, set) in groups {
            receiver.add_ranges(now, &set, position, &mut out);
        }
        receiver.on_reader(now, me.node, &mut out);
        let choice = ReaderSelection::new(me.node, partition);
        let from_sender = VecDeque::new();
        let reading = None;
        let begins = false;
        let from_receiver = out.into();
        let mut feed = Self { me, origin, history, reading, receiver, choice, begins, from_sender, from_receiver };
        feed.settle(now, wants);
        feed
    }

    /// The decoder's next offset, if this node reads the partition.
    #[must_use]
    pub fn next(&self) -> Option<Offset> {
        self.reading.as_ref().map(|reading| reading.walk.next())
    }

    /// Whether another node reads the partition for this one.
    #[must_use]
    pub fn is_fed(&self) -> bool {
        self.receiver.reader().is_some_and(|reader| reader != self.me.node)
    }

    /// The next offset after all that was read or applied here.
    #[must_use]
    pub fn reached(&self) -> Offset {
        self.next().unwrap_or(0).max(self.receiver.next_offset())
    }

    /// Activates new definitions. The decoder switches at their activation offset, which is never before
    /// [`Self::reached`].
    pub fn activate(&mut self, now: Timestamp, history: &Arc<ActivationHistory>, wants: &mut Vec<Want>) {
        self.history = Arc::clone(history);
        let latest = history.latest();
        let mut out = Vec::new();
        if let Some(Reading { walk, sender }) = &mut self.reading {
            walk.know(Arc::clone(history));
            sender.activate(now, latest.index, latest.at.get(self.origin.partition), &mut out);
        }
        self.from_sender.extend(out);
        self.with_receiver(now, wants, |receiver, out| receiver.on_control(now, out));
    }

    /// The decoder, if this node reads the partition.
    pub fn walk(&mut self) -> Option<&mut Walk> {
        self.reading.as_mut().map(|reading| &mut reading.walk)
    }

    /// The chunks decoded since the last call. They must be passed back through [`Self::chunk`].
    pub fn decoded(&mut self) -> Vec<DecodedChunk> {
        let Some(walk) = self.walk() else { return Vec::new() };
        walk.cut();
        walk.take()
    }

    /// Takes a decoded chunk, in order, once its dead letters are written.
    pub fn chunk(&mut self, now: Timestamp, chunk: DecodedChunk, wants: &mut Vec<Want>) {
        self.with_sender(now, wants, |sender, out| sender.on_chunk(now, chunk, out));
        if std::mem::take(&mut self.begins) {
            self.listen_to(now, self.me.node, wants);
        }
    }

    /// Takes a chunk of a replay.
    pub fn replayed(&mut self, now: Timestamp, id: ReplayId, chunk: &DecodedChunk, wants: &mut Vec<Want>) {
        self.with_sender(now, wants, |sender, out| sender.on_replay_chunk(now, id, chunk, out));
    }

    /// A replay found that the log begins at `earliest`.
    pub fn replay_lost(&mut self, now: Timestamp, id: ReplayId, earliest: Offset, wants: &mut Vec<Want>) {
        self.with_sender(now, wants, |sender, out| sender.on_replay_lost(now, id, earliest, out));
    }

    /// Handles a feed message from another node.
    pub fn hear(&mut self, now: Timestamp, said: FeedMessage, wants: &mut Vec<Want>) {
        match said {
            FeedMessage::ToReader(message) => self.on_to_reader(now, message, wants),
            FeedMessage::ToReceiver { message: ToReceiver::Frame(frame), .. } if !frame.rows.is_consistent() => {
                tracing::warn!(partition = %self.origin.partition, "received a damaged frame from another node");
            }
            FeedMessage::ToReceiver { to, message } if to == self.me => self.on_to_receiver(now, message, wants),
            // Addressed to an earlier incarnation, whose subscription ids do not apply to this one.
            FeedMessage::ToReceiver { .. } => {}
        }
        self.settle(now, wants);
    }

    /// Must be called every [`IDLE_FRAME_EVERY`](featuregrid_protocol::limits::IDLE_FRAME_EVERY). Selects the
    /// partition's reader among `candidates`. `end` is the last known end offset.
    pub fn tick(&mut self, now: Timestamp, candidates: &[PlacementCandidate], end: Offset, wants: &mut Vec<Want>) {
        self.with_sender(now, wants, |sender, out| sender.on_tick(now, out));
        let asked = self.receiver.reader().unwrap_or(self.me.node);
        let standing = SelectionInput {
            current: asked,
            stays: candidates.iter().any(|it| it.node == asked),
            placed: reader_of(self.origin.partition, candidates),
            next: self.receiver.frontier().map_or(Offset::MAX, |position| position.next),
            end,
            is_joined: self.receiver.is_joined(),
        };
        let wanted = self.choice.tick(standing);
        self.begins = wanted == self.me.node && standing.current != wanted && !self.reads_on(end, wants);
        self.listen_to(now, if self.begins { standing.current } else { wanted }, wants);
        self.with_receiver(now, wants, |receiver, out| receiver.on_tick(now, out));
        if !self.begins && self.reading.as_ref().is_some_and(|reading| reading.sender.subscriptions() == 0) {
            self.reading = None;
            wants.push(Want::Rest);
        }
    }

    /// Subscribes to frames from `reader`.
    fn listen_to(&mut self, now: Timestamp, reader: NodeId, wants: &mut Vec<Want>) {
        let partition = self.origin.partition;
        let was = self.receiver.reader().unwrap_or(self.me.node);
        if was != reader {
            tracing::debug!(%partition, %was, now = %reader, "the partition is read by another node");
        }
        self.with_receiver(now, wants, |receiver, out| receiver.on_reader(now, reader, out));
    }

    /// Whether the local decoder can supply the next rows. Starts one if there is none.
    fn reads_on(&mut self, end: Offset, wants: &mut Vec<Want>) -> bool {
        let Some(frontier) = self.receiver.frontier().map(|position| position.next) else { return true };
        let Some(reading) = &self.reading else {
            self.reading = self.read_for(None);
            wants.push(Want::Read);
            return false;
        };
        reading.sender.ring_chunks() > 0 || frontier >= end
    }

    /// Restarts `set` at `position` after its state was lost.
    pub fn restart(&mut self, now: Timestamp, set: &RangeSet, position: PartitionPosition, wants: &mut Vec<Want>) {
        self.with_receiver(now, wants, |receiver, out| receiver.add_ranges(now, set, position, out));
    }

    /// Adds the ranges of `set` at `position`, except those already followed.
    pub fn join(&mut self, now: Timestamp, set: &RangeSet, position: PartitionPosition, wants: &mut Vec<Want>) {
        let is_followed = |range: &RangeId| self.receiver.groups().any(|(_, set, _)| set.contains(*range));
        let new: RangeSet = set.iter().filter(|range| !is_followed(range)).collect();
        self.restart(now, &new, position, wants);
    }

    /// Stops following these ranges.
    pub fn leave(&mut self, now: Timestamp, set: &RangeSet, wants: &mut Vec<Want>) {
        self.with_receiver(now, wants, |receiver, out| receiver.drop_ranges(now, set, out));
    }

    fn with_sender(
        &mut self,
        now: Timestamp,
        wants: &mut Vec<Want>,
        act: impl FnOnce(&mut FeedSender, &mut Vec<SenderEffect>),
    ) {
        let Some(reading) = &mut self.reading else { return };
        let mut out = Vec::new();
        act(&mut reading.sender, &mut out);
        self.from_sender.extend(out);
        self.settle(now, wants);
    }

    fn with_receiver(
        &mut self,
        now: Timestamp,
        wants: &mut Vec<Want>,
        act: impl FnOnce(&mut FeedReceiver, &mut Vec<ReceiverEffect>),
    ) {
        let mut out = Vec::new();
        act(&mut self.receiver, &mut out);
        self.from_receiver.extend(out);
        self.settle(now, wants);
    }

    /// Performs sender and receiver effects until none is left.
    fn settle(&mut self, now: Timestamp, wants: &mut Vec<Want>) {
        loop {
            if let Some(effect) = self.from_sender.pop_front() {
                self.perform_sender(now, effect, wants);
            } else if let Some(effect) = self.from_receiver.pop_front() {
                self.perform_receiver(now, effect, wants);
            } else {
                return;
            }
        }
    }

    fn perform_sender(&mut self, now: Timestamp, effect: SenderEffect, wants: &mut Vec<Want>) {
        match effect {
            SenderEffect::Send { to, frame } => self.pass(now, to, ToReceiver::Frame(frame), wants),
            SenderEffect::Included { to, answer } => self.pass(now, to, ToReceiver::Included(answer), wants),
            SenderEffect::Refused { to, answer } => self.pass(now, to, ToReceiver::Refused(answer), wants),
            SenderEffect::OpenReplay { id, from, until } => wants.push(Want::OpenReplay { id, from, until }),
            SenderEffect::PullReplay { id } => wants.push(Want::PullReplay(id)),
            SenderEffect::CloseReplay { id } => wants.push(Want::CloseReplay(id)),
            SenderEffect::Reread { from } => {
                if let Some(reading) = &mut self.reading {
                    reading.walk = Walk::new(Arc::clone(&self.history), self.origin.partition, from);
                    wants.push(Want::Read);
                }
            }
            SenderEffect::Halt(reason) => wants.push(halt(&reason)),
        }
    }

    fn pass(&mut self, now: Timestamp, to: Incarnation, message: ToReceiver, wants: &mut Vec<Want>) {
        if to == self.me {
            self.on_to_receiver(now, message, wants);
        } else {
            wants.push(Want::Say(to.node, FeedMessage::ToReceiver { to, message }));
        }
    }

    fn on_to_receiver(&mut self, now: Timestamp, message: ToReceiver, wants: &mut Vec<Want>) {
        let mut out = Vec::new();
        let verdict = self.receiver.on_message(now, &message, &*self.history, &mut out);
        match (message, verdict) {
            (ToReceiver::Frame(frame), Some(FrameVerdict::Apply(ranges))) => wants.push(Want::Apply(frame, ranges)),
            (_, Some(FrameVerdict::Dropped(why))) => {
                tracing::trace!(partition = %self.origin.partition, ?why, "frame dropped");
            }
            _ => {}
        }
        self.from_receiver.extend(out);
    }

    fn perform_receiver(&mut self, now: Timestamp, effect: ReceiverEffect, wants: &mut Vec<Want>) {
        let partition = self.origin.partition;
        match effect {
            ReceiverEffect::Send { to, message } if to == self.me.node => self.on_to_reader(now, message, wants),
            ReceiverEffect::Send { to, message } => wants.push(Want::Say(to, FeedMessage::ToReader(message))),
            // Every node follows the control log anyway; `activate` is called when the entry arrives.
            ReceiverEffect::FetchControl { .. } => {}
            // All readers use leader epoch 0, so a newer one is unexpected.
            ReceiverEffect::CheckTruncation { leader, .. } => {
                wants.push(Want::Halt(format!("{partition}: unknown leader epoch {leader}")));
            }
            // The second reader is this node.
            ReceiverEffect::RequestCrossCheck { at, first, .. } if first != Some(self.me.node) => {
                tracing::warn!(%partition, next = at.next, "the reader of this partition has a different history; this node reads the partition itself");
                self.choice.back_off();
                let mut out = Vec::new();
                self.receiver.on_reader(now, self.me.node, &mut out);
                self.from_receiver.extend(out);
            }
            ReceiverEffect::RequestCrossCheck { at, .. } => {
                let why = format!(
                    "{partition}: the log and the state differ before offset {}; restart the node, and report this as a bug",
                    at.next
                );
                wants.push(Want::Halt(why));
            }
            ReceiverEffect::Halt(reason) => wants.push(halt(&reason)),
        }
    }

    /// A node starts reading the partition for any subscriber.
    fn on_to_reader(&mut self, now: Timestamp, message: ToReader, wants: &mut Vec<Want>) {
        if let (None, ToReader::Subscribe(subscribe)) = (&self.reading, &message) {
            self.reading = self.read_for(Some(subscribe).filter(|subscribe| subscribe.subscriber != self.me));
            wants.push(Want::Read);
        }
        let Some(reading) = &mut self.reading else { return };
        let mut out = Vec::new();
        reading.sender.on_message(now, message, &mut out);
        self.from_sender.extend(out);
    }

    /// Starts at the remote subscriber's position, or else at the lowest position of the local ranges.
    fn read_for(&self, other: Option<&SubscribeRequest>) -> Option<Reading> {
        let own = || self.receiver.groups().map(|(_, _, at)| at).filter(|_| other.is_none());
        let start = own().min_by_key(|position| position.next).or(other.map(|other| &other.position))?.clone();
        let latest = self.history.latest();
        let FeedOrigin { partition, .. } = self.origin;
        let sender = FeedSender::new(self.me, self.origin, &start, latest.index, latest.at.get(partition));
        let walk =
            Walk::new(Arc::clone(&self.history), partition, start).ending_at(own().map(|position| position.next));
        Some(Reading { walk, sender })
    }
}

fn halt(reason: &HaltReason) -> Want {
    Want::Halt(reason.to_string())
}
