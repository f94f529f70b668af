//! Supplies this node's key ranges with the rows of one partition.
//!
//! The node that reads and decodes the partition is called its *reader*, and runs a *sender*. Each node has a
//! *receiver*, which subscribes to the sender of this node or of another one:
//!
//! ```text
//! log -> decoder -> sender -+-> receiver -> shards      this node reads the partition
//!                           +-> other nodes
//! other node -----------------> receiver -> shards      another node reads it
//! ```
//! A *chunk* is the decoded rows of consecutive offsets, and a *frame* is a chunk filtered to a subscriber's ranges.
//! The sender buffers recent chunks in a *ring*, and serves older offsets by a *replay* of the log. The receiver groups
//! its ranges by position, and the main group is the *frontier*.
//!
//! Sender and receiver do no I/O, and return *effects*. An effect that is a message for this node is delivered within
//! the same call. The remaining work is returned to the caller as a [`FeedAction`].
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use std::collections::VecDeque;
use std::sync::Arc;

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Incarnation, NodeId, Offset, PartitionId, TopicId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::{PartitionPosition, RangePositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Timestamp;

use super::partition_decoder::PartitionDecoder;
use crate::decode::DecodedChunk;
use crate::feed::reader_selection::{ReaderSelection, SETTLE_TICKS, SelectionInput};
use crate::feed::receiver::ReceiverEffect;
use crate::feed::sender::{FeedOrigin, ReplayId, SenderEffect};
use crate::feed::{
    FeedMessage, FeedReceiver, FeedSender, FeedStatistics, FrameVerdict, HaltReason, SubscribeRequest, ToReader,
    ToReceiver,
};
use crate::ownership::control::ActivationHistory;
use crate::ownership::placement::{PlacementCandidate, reader_of};

/// An action for the caller. Actions must be performed in order.
#[derive(Debug)]
pub enum FeedAction {
    /// Apply the frame to these ranges, before the next frame of this partition.
    Apply(Frame, Arc<RangeSet>),
    /// Send a message to another node, best effort.
    Send(NodeId, FeedMessage),
    /// Read the log from the decoder's position; discard chunks that were not yet passed back.
    Read,
    /// Stop reading the log: there are no subscribers.
    StopReading,
    /// Open a second consumer and decoder for a replay.
    OpenReplay {
        id: ReplayId,
        from: PartitionPosition,
        /// The offset at which the replay's last chunk must end.
        until: Offset,
    },
    /// Decode one chunk of a replay and hand it to [`PartitionFeed::replayed`].
    PullReplay(ReplayId),
    CloseReplay(ReplayId),
    /// Halt the partition; an operator must intervene.
    Halt(HaltReason),
    /// Log a fault from which the feed recovers.
    Warn(&'static str),
}

/// Exists while this node reads the partition.
struct LocalReader {
    decoder: PartitionDecoder,
    sender: FeedSender,
}

pub struct PartitionFeed {
    /// This run of the node's process.
    me: Incarnation,
    origin: FeedOrigin,
    /// The versions of the definitions, with the offsets at which each takes effect.
    pub history: Arc<ActivationHistory>,
    local_reader: Option<LocalReader>,
    receiver: FeedReceiver,
    /// Chooses the *reader*: the node that reads the log for this node's ranges.
    selection: ReaderSelection,
    /// This node is switching to reading the partition itself. A consumer takes a while to start, so the remote
    /// subscription stays until the first local chunk.
    is_switching_to_local: bool,
    /// The sender's effects that are not performed yet. `from_receiver` is the same for the receiver.
    from_sender: VecDeque<SenderEffect>,
    from_receiver: VecDeque<ReceiverEffect>,
}

impl PartitionFeed {
    /// Creates a feed without ranges, whose reader is this node.
    #[must_use]
    pub fn new(me: Incarnation, topic: TopicId, partition: PartitionId, history: Arc<ActivationHistory>) -> Self {
        let mut receiver = FeedReceiver::new(me, topic, partition);
        // Without ranges there is nothing to subscribe, so the time and the effects are irrelevant.
        receiver.on_reader(Timestamp(0), me.node, &mut Vec::new());
        Self {
            me,
            origin: FeedOrigin { topic, partition },
            history,
            local_reader: None,
            receiver,
            selection: ReaderSelection::new(me.node, partition, SETTLE_TICKS),
            is_switching_to_local: false,
            from_sender: VecDeque::new(),
            from_receiver: VecDeque::new(),
        }
    }

    /// Sets how many ticks must pass before a newly assigned remote reader is used. For simulated runs, which last only
    /// seconds.
    #[must_use]
    pub fn with_settle_ticks(self, ticks: u32) -> Self {
        Self { selection: ReaderSelection::new(self.me.node, self.origin.partition, ticks), ..self }
    }

    /// The sender, if this node reads the partition.
    pub fn sender(&mut self) -> Option<&mut FeedSender> {
        self.local_reader.as_mut().map(|local_reader| &mut local_reader.sender)
    }

    /// The non-zero counters since the last call, by name. Call this before each tick, which may drop the sender.
    pub fn take_statistics(&mut self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let both = self.sender().map(FeedSender::take_statistics).into_iter().chain([self.receiver.take_statistics()]);
        both.flat_map(FeedStatistics::by_name).filter(|(_, count)| *count > 0)
    }

    fn is_attached(&self, range: RangeId) -> bool {
        self.receiver.position(range).is_some()
    }

    /// The ranges that this feed supplies, grouped by position.
    pub fn attached(&self) -> impl Iterator<Item = &RangeSet> {
        self.receiver.groups().map(|(_, set, _)| set)
    }

    /// The position up to which each range has been fed.
    pub fn positions(&self) -> impl Iterator<Item = (RangeId, &PartitionPosition)> {
        self.receiver.groups().flat_map(|(_, set, position)| set.iter().map(move |range| (range, position)))
    }

    /// The decoder's next offset, if this node reads the partition.
    #[must_use]
    pub fn next(&self) -> Option<Offset> {
        self.local_reader.as_ref().map(|local_reader| local_reader.decoder.next())
    }

    /// The decoder's position, if this node reads the partition.
    #[must_use]
    pub fn read_position(&self) -> Option<&PartitionPosition> {
        self.local_reader.as_ref().map(|local_reader| local_reader.decoder.position())
    }

    /// Whether another node reads the partition for this one.
    #[must_use]
    pub fn is_fed_remotely(&self) -> bool {
        self.receiver.reader().is_some_and(|reader| reader != self.me.node)
    }

    /// The position after all that was read or applied here.
    #[must_use]
    pub fn reached(&self) -> Option<&PartitionPosition> {
        let read = self.read_position();
        self.receiver.groups().map(|(_, _, applied)| applied).chain(read).max_by_key(|position| position.next)
    }

    /// Activates new definitions. The decoder switches at their activation offset, which is never before
    /// [`Self::reached`].
    pub fn activate(&mut self, now: Timestamp, history: &Arc<ActivationHistory>, actions: &mut Vec<FeedAction>) {
        self.history = Arc::clone(history);
        let latest = history.latest();
        let mut out = Vec::new();
        if let Some(LocalReader { decoder, sender }) = &mut self.local_reader {
            decoder.update_history(Arc::clone(history));
            sender.activate(now, latest.index, latest.at.get(self.origin.partition), &mut out);
        }
        self.from_sender.extend(out);
        // The receiver has dropped any frames of definitions that it did not know yet, and now requests them again.
        self.with_receiver(now, actions, |receiver, out| receiver.on_control(now, out));
    }

    /// The decoder, if this node reads the partition.
    pub fn decoder(&mut self) -> Option<&mut PartitionDecoder> {
        self.local_reader.as_mut().map(|local_reader| &mut local_reader.decoder)
    }

    /// The chunks decoded since the last call. They must be passed back through [`Self::chunk`].
    pub fn decoded(&mut self) -> Vec<DecodedChunk> {
        let Some(decoder) = self.decoder() else { return Vec::new() };
        decoder.cut();
        decoder.take()
    }

    /// Takes a decoded chunk, in order, once its dead letters are written.
    pub fn chunk(&mut self, now: Timestamp, chunk: DecodedChunk, actions: &mut Vec<FeedAction>) {
        self.with_sender(now, actions, |sender, out| sender.on_chunk(now, chunk, out));
        if self.is_switching_to_local {
            self.is_switching_to_local = false;
            self.subscribe_to(now, self.me.node, actions);
        }
    }

    /// Takes a chunk of a replay.
    pub fn replayed(&mut self, now: Timestamp, id: ReplayId, chunk: &DecodedChunk, actions: &mut Vec<FeedAction>) {
        self.with_sender(now, actions, |sender, out| sender.on_replay_chunk(now, id, chunk, out));
    }

    /// A replay found that the log begins at `earliest`.
    pub fn replay_lost(&mut self, now: Timestamp, id: ReplayId, earliest: Offset, actions: &mut Vec<FeedAction>) {
        self.with_sender(now, actions, |sender, out| sender.on_replay_lost(now, id, earliest, out));
    }

    /// Handles a feed message from another node.
    pub fn on_message(&mut self, now: Timestamp, message: FeedMessage, actions: &mut Vec<FeedAction>) {
        match message {
            FeedMessage::ToReader(message) => self.on_to_reader(now, message, actions),
            FeedMessage::ToReceiver { message: ToReceiver::Frame(frame), .. } if !frame.chunk.rows.is_consistent() => {
                actions.push(FeedAction::Warn("received a damaged frame from another node"));
            }
            FeedMessage::ToReceiver { to, message } if to == self.me || enabled(Mutation::A1GenerationRestarts) => {
                self.on_to_receiver(now, message, actions)
            }
            // Addressed to an earlier incarnation, whose subscription ids do not apply to this one.
            FeedMessage::ToReceiver { .. } => {}
        }
        self.drain_effects(now, actions);
    }

    /// Must be called every [`IDLE_FRAME_EVERY`](featuregrid_protocol::limits::IDLE_FRAME_EVERY). Selects the
    /// partition's reader among `candidates`. `end` is the last known end offset.
    pub fn tick(
        &mut self,
        now: Timestamp,
        candidates: &[PlacementCandidate],
        end: Offset,
        actions: &mut Vec<FeedAction>,
    ) {
        self.with_sender(now, actions, |sender, out| sender.on_tick(now, out));

        self.update_subscription(now, candidates, end, actions);
        self.with_receiver(now, actions, |receiver, out| receiver.on_tick(now, end, out));

        // Stop a local reader without subscribers, unless this node is about to subscribe.
        let is_unused = self.local_reader.as_ref().is_some_and(|local_reader| local_reader.sender.subscriptions() == 0);
        if is_unused && !self.is_switching_to_local {
            self.local_reader = None;
            actions.push(FeedAction::StopReading);
        }
    }

    /// Subscribes to the selected reader. If that is this node and its decoder is not ready, the remote subscription
    /// stays until `chunk` or a later tick completes the switch.
    fn update_subscription(
        &mut self,
        now: Timestamp,
        candidates: &[PlacementCandidate],
        end: Offset,
        actions: &mut Vec<FeedAction>,
    ) {
        let current = self.receiver.reader().unwrap_or(self.me.node);
        let wanted = self.select_reader(current, candidates, end);

        let is_taking_over = wanted == self.me.node && current != wanted;
        let is_wanted_ready = if is_taking_over { self.prepare_local_reader(end, actions) } else { true };
        self.is_switching_to_local = !is_wanted_ready;
        self.subscribe_to(now, if is_wanted_ready { wanted } else { current }, actions);
    }

    /// Advances the selection by one tick, and returns the node that should read the partition for this one.
    fn select_reader(&mut self, current: NodeId, candidates: &[PlacementCandidate], end: Offset) -> NodeId {
        let current_is_candidate = candidates.iter().any(|candidate| candidate.node == current);
        let assigned_reader = reader_of(self.origin.partition, candidates);
        // The selection compares `next` with `end`. A node without ranges is never behind.
        let next = self.receiver.frontier().map_or(Offset::MAX, |position| position.next);
        let are_all_ranges_at_frontier = self.receiver.is_joined();
        self.selection.tick(SelectionInput {
            current,
            stays: current_is_candidate,
            placed: assigned_reader,
            next,
            end,
            is_joined: are_all_ranges_at_frontier,
        })
    }

    /// Subscribes to frames from `reader`.
    fn subscribe_to(&mut self, now: Timestamp, reader: NodeId, actions: &mut Vec<FeedAction>) {
        self.with_receiver(now, actions, |receiver, out| receiver.on_reader(now, reader, out));
    }

    /// Whether the local decoder can supply the next rows. Starts one if there is none.
    fn prepare_local_reader(&mut self, end: Offset, actions: &mut Vec<FeedAction>) -> bool {
        // Without a frontier, no range waits for rows.
        let Some(frontier) = self.receiver.frontier().map(|position| position.next) else { return true };
        let Some(local_reader) = &self.local_reader else {
            self.local_reader = self.start_local_reader(None);
            actions.push(FeedAction::Read);
            return false;
        };
        // The decoder has produced its first chunk, or there is nothing to read.
        local_reader.sender.ring_chunks() > 0 || frontier >= end
    }

    /// Feeds ranges from their positions, or from `start` if they have none in this partition. Ranges that are attached
    /// already stay where they are. A new reader begins at the lowest position and adds ranges as it reaches them.
    pub fn attach(&mut self, now: Timestamp, ranges: &RangePositions, start: Offset, actions: &mut Vec<FeedAction>) {
        let start = PartitionPosition::start(start);
        let mut groups: Vec<(&PartitionPosition, RangeSet)> = Vec::new();
        for (range, positions) in ranges.iter().filter(|(range, _)| !self.is_attached(**range)) {
            let position = positions.get(&self.origin.partition).unwrap_or(&start);
            match groups.iter_mut().find(|(known, _)| *known == position) {
                Some((_, set)) => set.insert(*range),
                None => groups.push((position, RangeSet::from_iter([*range]))),
            }
        }

        // If the receiver has no frontier yet, the first group added becomes it. Make that the lowest.
        groups.sort_by_key(|(position, _)| position.next);
        self.with_receiver(now, actions, |receiver, out| {
            for (position, set) in groups {
                receiver.add_ranges(now, &set, position.clone(), out);
            }
        });
    }

    /// Starts anew with these ranges, after the partition has been resumed. What was read or requested before may be
    /// from another topic. The ranges get new generations, so that frames in flight are refused (trace M3).
    pub fn restart(&mut self, now: Timestamp, ranges: &RangePositions, start: Offset, actions: &mut Vec<FeedAction>) {
        if enabled(Mutation::M3FeedContinues) {
            return;
        }

        let attached: RangeSet = self.attached().flat_map(RangeSet::iter).collect();
        self.detach(now, &attached, actions);
        self.local_reader = None;
        self.is_switching_to_local = false;
        actions.push(FeedAction::StopReading);

        self.subscribe_to(now, self.me.node, actions);
        self.attach(now, ranges, start, actions);
    }

    /// Stops following these ranges.
    pub fn detach(&mut self, now: Timestamp, set: &RangeSet, actions: &mut Vec<FeedAction>) {
        self.with_receiver(now, actions, |receiver, out| receiver.drop_ranges(now, set, out));
    }

    fn with_sender(
        &mut self,
        now: Timestamp,
        actions: &mut Vec<FeedAction>,
        act: impl FnOnce(&mut FeedSender, &mut Vec<SenderEffect>),
    ) {
        let Some(local_reader) = &mut self.local_reader else { return };
        let mut out = Vec::new();
        act(&mut local_reader.sender, &mut out);
        self.from_sender.extend(out);
        self.drain_effects(now, actions);
    }

    fn with_receiver(
        &mut self,
        now: Timestamp,
        actions: &mut Vec<FeedAction>,
        act: impl FnOnce(&mut FeedReceiver, &mut Vec<ReceiverEffect>),
    ) {
        let mut out = Vec::new();
        act(&mut self.receiver, &mut out);
        self.from_receiver.extend(out);
        self.drain_effects(now, actions);
    }

    /// Performs sender and receiver effects until none is left.
    fn drain_effects(&mut self, now: Timestamp, actions: &mut Vec<FeedAction>) {
        loop {
            if let Some(effect) = self.from_sender.pop_front() {
                self.perform_sender(now, effect, actions);
            } else if let Some(effect) = self.from_receiver.pop_front() {
                self.perform_receiver(now, effect, actions);
            } else {
                return;
            }
        }
    }

    fn perform_sender(&mut self, now: Timestamp, effect: SenderEffect, actions: &mut Vec<FeedAction>) {
        match effect {
            SenderEffect::Send { to, frame } => self.deliver(now, to, ToReceiver::Frame(frame), actions),
            SenderEffect::Included { to, answer } => self.deliver(now, to, ToReceiver::Included(answer), actions),
            SenderEffect::Refused { to, answer } => self.deliver(now, to, ToReceiver::Refused(answer), actions),
            SenderEffect::OpenReplay { id, from, until } => actions.push(FeedAction::OpenReplay { id, from, until }),
            SenderEffect::PullReplay { id } => actions.push(FeedAction::PullReplay(id)),
            SenderEffect::CloseReplay { id } => actions.push(FeedAction::CloseReplay(id)),
            SenderEffect::Reread { from } => {
                if let Some(local_reader) = &mut self.local_reader {
                    local_reader.decoder =
                        PartitionDecoder::new(Arc::clone(&self.history), self.origin.partition, from);
                    actions.push(FeedAction::Read);
                }
            }
        }
    }

    fn deliver(&mut self, now: Timestamp, to: Incarnation, message: ToReceiver, actions: &mut Vec<FeedAction>) {
        if to == self.me {
            self.on_to_receiver(now, message, actions);
        } else {
            actions.push(FeedAction::Send(to.node, FeedMessage::ToReceiver { to, message }));
        }
    }

    fn on_to_receiver(&mut self, now: Timestamp, message: ToReceiver, actions: &mut Vec<FeedAction>) {
        let mut out = Vec::new();
        let verdict = self.receiver.on_message(now, &message, &*self.history, &mut out);
        if let (ToReceiver::Frame(frame), Some(FrameVerdict::Apply(ranges))) = (message, verdict) {
            actions.push(FeedAction::Apply(frame, ranges));
        }
        self.from_receiver.extend(out);
    }

    fn perform_receiver(&mut self, now: Timestamp, effect: ReceiverEffect, actions: &mut Vec<FeedAction>) {
        match effect {
            ReceiverEffect::Send { to, message } if to == self.me.node => self.on_to_reader(now, message, actions),
            ReceiverEffect::Send { to, message } => actions.push(FeedAction::Send(to, FeedMessage::ToReader(message))),
            // A frame contradicts the local position, for example in the topic id or the maximum event time. Either
            // node may be wrong, so read the log locally. If the mismatch recurs then, the next arm halts.
            ReceiverEffect::Mismatch(_) if self.is_fed_remotely() => {
                actions.push(FeedAction::Warn(
                    "the reader of this partition has a different history; this node reads the partition itself",
                ));
                self.selection.back_off();
                let mut out = Vec::new();
                self.receiver.on_reader(now, self.me.node, &mut out);
                self.from_receiver.extend(out);
            }
            ReceiverEffect::Mismatch(reason) | ReceiverEffect::Halt(reason) => actions.push(FeedAction::Halt(reason)),
        }
    }

    /// Handles a message from a receiver. Any subscription makes this node start reading the partition.
    fn on_to_reader(&mut self, now: Timestamp, message: ToReader, actions: &mut Vec<FeedAction>) {
        if let ToReader::Subscribe(request) = &message
            && self.is_before_resumption(request.position.next)
        {
            // The request was sent before the source was resumed. Reading from there would halt the partition.
            return;
        }

        if self.local_reader.is_none()
            && let ToReader::Subscribe(request) = &message
        {
            let remote = if request.subscriber == self.me { None } else { Some(request) };
            self.local_reader = self.start_local_reader(remote);
            actions.push(FeedAction::Read);
        }

        let Some(local_reader) = &mut self.local_reader else { return };
        let mut out = Vec::new();
        local_reader.sender.on_message(now, message, &mut out);
        self.from_sender.extend(out);
    }

    /// Whether the partition was resumed at a later offset than `next`.
    fn is_before_resumption(&self, next: Offset) -> bool {
        let partition = self.origin.partition;
        let Some(source) = self.history.latest().plan.source(partition.source()) else { return false };
        let stream = source.stream();
        let is_skipped = stream.skips.get(&partition).is_some_and(|skip| next < skip.next);
        is_skipped || stream.binding.as_ref().is_some_and(|binding| next < binding.of(partition).from)
    }

    /// Starts at the remote subscriber's position, or else at the lowest position of the local ranges.
    fn start_local_reader(&self, remote: Option<&SubscribeRequest>) -> Option<LocalReader> {
        let local_positions = || self.receiver.groups().map(|(_, _, position)| position);
        let start = match remote {
            Some(request) => &request.position,
            None => local_positions().min_by_key(|position| position.next)?,
        };

        let latest = self.history.latest();
        let FeedOrigin { partition, .. } = self.origin;
        let sender = FeedSender::new(self.me, self.origin, start, latest.index, latest.at.get(partition));
        let mut decoder = PartitionDecoder::new(Arc::clone(&self.history), partition, sender.head().clone());
        if remote.is_none() {
            // Ranges that are ahead of the frontier can join it only between two chunks, so end a chunk at each
            // position.
            decoder = decoder.ending_at(local_positions().map(|position| position.next));
        }
        Some(LocalReader { decoder, sender })
    }
}
