//! A test cluster: nodes with a sender and a receiver each, and a network that the test controls. Every applied frame
//! is checked against the log.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{ControlIndex, NodeId, Offset, PartitionId, TopicId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::{Span, Timestamp};

use super::fixtures::{TestActivations, incarnation};
use super::log::{FeedTestLog, ModelRows};
use crate::feed::messages::{ToReader, ToReceiver};
use crate::feed::receiver::{self, ControlIndexLookup, FeedReceiver, FrameVerdict};
use crate::feed::sender::{self, FeedOrigin, FeedSender, ReplayId};

const PARTITION: PartitionId = PartitionId(0);
const TOPIC: TopicId = TopicId([7; 16]);

/// The state of a range, as a snapshot stores it.
#[derive(Clone, Debug)]
pub(super) struct ModelRangeState {
    pub(super) position: PartitionPosition,
    pub(super) rows: ModelRows,
}

#[derive(Clone, Debug)]
pub(super) enum FeedTestMessage {
    ToReader(usize, ToReader),
    ToReceiver(usize, ToReceiver),
}

struct ReplayCursor {
    position: PartitionPosition,
    until: Offset,
}

pub(super) struct FeedTestNode {
    boot: u64,
    pub(super) receiver: FeedReceiver,
    pub(super) ranges: BTreeMap<RangeId, ModelRangeState>,
    pub(super) sender: FeedSender,
    replays: BTreeMap<ReplayId, ReplayCursor>,
    pulls: Vec<ReplayId>,
    /// The activations it knows.
    known: TestActivations,
    held: bool,
    /// Whether the sender misses the pending entry: it neither reports nor holds, and continues with the old index.
    zombie: bool,
}

impl FeedTestNode {
    /// The next offset after all it sent or applied; under a hold, that does not change.
    fn report(&self) -> Offset {
        let sent = if self.zombie { 0 } else { self.sender.head().next };
        self.receiver.groups().map(|(_, _, position)| position.next).fold(sent, Offset::max)
    }

    fn is_reading(&self) -> bool {
        !self.held || self.zombie
    }
}

pub(super) struct FeedTestWorld {
    pub(super) now: Timestamp,
    pub(super) log: FeedTestLog,
    pub(super) nodes: Vec<FeedTestNode>,
    pub(super) in_flight: Vec<FeedTestMessage>,
    /// Activations as decided; nodes learn of them one by one.
    truth: TestActivations,
    /// A decision is pending.
    prepared: bool,
    /// The highest next offset of any snapshot.
    stored: Offset,
}

impl FeedTestWorld {
    pub(super) fn new(nodes: usize) -> Self {
        let start = PartitionPosition::start(0);
        let node = |number| FeedTestNode {
            boot: 1,
            receiver: FeedReceiver::new(incarnation(number, 1), TOPIC, PARTITION),
            ranges: BTreeMap::new(),
            sender: sender(number, 1, &start, &TestActivations(Vec::new())),
            replays: BTreeMap::new(),
            pulls: Vec::new(),
            known: TestActivations(Vec::new()),
            held: false,
            zombie: false,
        };
        Self {
            now: Timestamp(0),
            log: FeedTestLog::default(),
            nodes: (0..nodes as u32).map(node).collect(),
            in_flight: Vec::new(),
            truth: TestActivations(Vec::new()),
            prepared: false,
            stored: 0,
        }
    }

    /// The initial state of a range.
    pub(super) fn empty() -> ModelRangeState {
        ModelRangeState { position: PartitionPosition::start(0), rows: ModelRows::new() }
    }

    pub(super) fn add(&mut self, node: usize, ranges: &RangeSet, state: impl Fn(RangeId) -> ModelRangeState) {
        for range in ranges.iter() {
            let state = state(range);
            let mut out = Vec::new();
            self.nodes[node].receiver.add_range(self.now, range, state.position.clone(), &mut out);
            self.nodes[node].ranges.insert(range, state);
            self.perform(out);
        }
    }

    /// Stores the state of every range of a node.
    pub(super) fn snapshot(&mut self, node: usize) -> Vec<(RangeId, ModelRangeState)> {
        let ranges = &self.nodes[node].ranges;
        self.stored = ranges.values().map(|state| state.position.next).fold(self.stored, Offset::max);
        ranges.clone().into_iter().collect()
    }

    pub(super) fn drop_range(&mut self, node: usize, range: RangeId) {
        let mut out = Vec::new();
        self.nodes[node].receiver.drop_range(self.now, range, &mut out);
        self.nodes[node].ranges.remove(&range);
        self.perform(out);
    }

    pub(super) fn read_from(&mut self, node: usize, reader: usize) {
        let mut out = Vec::new();
        self.nodes[node].receiver.on_reader(self.now, NodeId(reader as u32), &mut out);
        self.perform(out);
    }

    /// Restarts the receiver as a new incarnation; `state` supplies the state of each range.
    pub(super) fn restart_receiver(
        &mut self,
        number: usize,
        state: impl Fn(RangeId, &ModelRangeState) -> ModelRangeState,
    ) {
        let node = &mut self.nodes[number];
        node.boot += 1;
        let reader = node.receiver.reader();
        node.receiver = FeedReceiver::new(incarnation(number as u32, node.boot), TOPIC, PARTITION);
        if let Some(reader) = reader {
            node.receiver.on_reader(self.now, reader, &mut Vec::new());
        }
        for (range, old) in std::mem::take(&mut node.ranges) {
            let new = state(range, &old);
            self.add(number, &RangeSet::from_iter([range]), |_| new.clone());
        }
        self.rehold(number);
    }

    /// Restarts the sender at `start`.
    pub(super) fn restart_sender(&mut self, number: usize, start: &PartitionPosition) {
        self.read_control_log(number);
        let node = &mut self.nodes[number];
        node.boot += 1;
        node.sender = sender(number as u32, node.boot, start, &node.known);
        node.replays.clear();
        node.pulls.clear();
        self.rehold(number);
    }

    /// A node that starts under a prepared entry is held by it.
    fn rehold(&mut self, number: usize) {
        self.read_control_log(number);
        if self.prepared {
            self.nodes[number].held = true;
        }
    }

    /// Makes every node report and hold, except the sender of `zombie`.
    pub(super) fn prepare(&mut self, zombie: Option<usize>) {
        if !self.prepared {
            self.prepared = true;
            for number in 0..self.nodes.len() {
                self.read_control_log(number);
                self.nodes[number].zombie = zombie == Some(number);
                self.nodes[number].held = true;
            }
        }
    }

    /// The pending entry is decided: aborted, or in force `beyond` offsets after every report and snapshot (B, R4).
    pub(super) fn decide(&mut self, active: bool, beyond: u64) {
        if std::mem::take(&mut self.prepared) && active {
            let reported = self.nodes.iter().map(FeedTestNode::report).max().unwrap_or(0);
            let previous = self.truth.0.last().copied().unwrap_or(0);
            self.truth.0.push(reported.max(self.stored).max(previous) + beyond);
        }
    }

    /// A node reads the control log.
    pub(super) fn read_control_log(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        let mut to_sender = Vec::new();
        let mut to_receiver = Vec::new();
        for (at, index) in self.truth.0.iter().zip(1..).skip(node.known.0.len()) {
            node.known.0.push(*at);
            node.sender.activate(self.now, ControlIndex(index), *at, &mut to_sender);
        }
        node.held &= self.prepared;
        node.receiver.on_control(self.now, &mut to_receiver);
        self.send(number, to_sender);
        self.perform(to_receiver);
    }

    /// Decodes one live chunk on a node.
    pub(super) fn read(&mut self, number: usize, records: usize) {
        let node = &mut self.nodes[number];
        let mut out = Vec::new();
        if node.is_reading()
            && let Some(chunk) = self.log.decode(node.sender.head(), records, Offset::MAX, &node.known)
        {
            node.sender.on_chunk(self.now, chunk, &mut out);
        }
        self.send(number, out);
    }

    /// Decodes one chunk of a pulled replay.
    pub(super) fn replay(&mut self, number: usize, records: usize) {
        let node = &mut self.nodes[number];
        let mut out = Vec::new();
        if node.is_reading()
            && let Some(id) = node.pulls.pop()
            && let Some(cursor) = node.replays.get_mut(&id)
            && let Some(chunk) = self.log.decode(&cursor.position, records, cursor.until, &node.known)
        {
            chunk.advance(&mut cursor.position);
            node.sender.on_replay_chunk(self.now, id, &chunk, &mut out);
        }
        self.send(number, out);
    }

    pub(super) fn tick(&mut self, span: Span) {
        self.now = self.now + span;
        for number in 0..self.nodes.len() {
            let mut to_sender = Vec::new();
            let mut to_receiver = Vec::new();
            self.nodes[number].sender.on_tick(self.now, &mut to_sender);
            self.nodes[number].receiver.on_tick(self.now, self.log.end(), &mut to_receiver);
            self.send(number, to_sender);
            self.perform(to_receiver);
        }
    }

    /// Delivers the message at `index`.
    pub(super) fn deliver(&mut self, index: usize) {
        match self.in_flight.remove(index) {
            FeedTestMessage::ToReader(number, message) => {
                let mut out = Vec::new();
                self.nodes[number].sender.on_message(self.now, message, &mut out);
                self.send(number, out);
            }
            FeedTestMessage::ToReceiver(number, _) if self.nodes[number].held => {}
            FeedTestMessage::ToReceiver(number, message) => {
                let mut out = Vec::new();
                let node = &mut self.nodes[number];
                let verdict = node.receiver.on_message(self.now, &message, &node.known, &mut out);
                if let (Some(FrameVerdict::Apply(ranges)), ToReceiver::Frame(frame)) = (verdict, &message) {
                    for range in ranges.iter() {
                        let state = node.ranges.get_mut(&range).expect("only ranges that are here are applied to");
                        let mine = frame.chunk.rows.iter().filter(|row| range.contains(row.head.hash));
                        state.rows.extend(mine.map(|row| (row.head.place.offset(), u64::from(row.head.view))));
                        state.position.next = frame.chunk.to;
                        state.position.max = frame.chunk.max_after;
                        state.position.counters += &frame.chunk.deltas;
                        let (position, rows) = self.log.expected_state(range, frame.chunk.to, &self.truth);
                        assert_eq!(state.rows, rows, "rows of {range} on {number} at {}", frame.chunk.to);
                        assert_eq!(state.position, position, "position of {range} on {number}");
                    }
                }
                self.perform(out);
            }
        }
    }

    fn send(&mut self, number: usize, effects: Vec<sender::SenderEffect>) {
        let node = &mut self.nodes[number];
        for effect in effects {
            match effect {
                sender::SenderEffect::Send { to, frame } => {
                    self.in_flight.push(FeedTestMessage::ToReceiver(to.node.0 as usize, ToReceiver::Frame(frame)));
                }
                sender::SenderEffect::Included { to, answer } => {
                    self.in_flight.push(FeedTestMessage::ToReceiver(to.node.0 as usize, ToReceiver::Included(answer)));
                }
                sender::SenderEffect::Refused { to, answer } => {
                    self.in_flight.push(FeedTestMessage::ToReceiver(to.node.0 as usize, ToReceiver::Refused(answer)));
                }
                sender::SenderEffect::OpenReplay { id, from, until } => {
                    assert!(until > from.next, "a replay has something to read");
                    node.replays.insert(id, ReplayCursor { position: from, until });
                }
                sender::SenderEffect::PullReplay { id } => node.pulls.push(id),
                sender::SenderEffect::CloseReplay { id } => {
                    assert!(node.replays.remove(&id).is_some(), "{id:?} was open")
                }
                // This host always decodes from the head.
                sender::SenderEffect::Reread { from } => assert_eq!(&from, node.sender.head()),
            }
        }
    }

    fn perform(&mut self, effects: Vec<receiver::ReceiverEffect>) {
        for effect in effects {
            match effect {
                receiver::ReceiverEffect::Send { to, message } => {
                    self.in_flight.push(FeedTestMessage::ToReader(to.0 as usize, message));
                }
                receiver::ReceiverEffect::Mismatch(reason) => panic!("false mismatch: {reason}"),
                receiver::ReceiverEffect::Halt(reason) => panic!("false halt: {reason}"),
            }
        }
    }

    /// Runs without faults until every range is at the end of the log, in one group per node.
    pub(super) fn settle(&mut self) {
        self.decide(false, 0);
        for number in 0..self.nodes.len() {
            self.read_control_log(number);
        }
        for _ in 0..400 {
            if self.is_settled() {
                return;
            }
            for _ in 0..self.in_flight.len() {
                self.deliver(0);
            }
            for number in 0..self.nodes.len() {
                self.read(number, 7);
                for _ in 0..self.nodes[number].pulls.len() {
                    self.replay(number, 5);
                }
            }
            self.tick(Span::millis(20));
        }
        let stuck: Vec<_> = self.nodes.iter().map(|node| (&node.receiver, &node.sender)).collect();
        panic!("not at {} in one group each: {stuck:#?}", self.log.end());
    }

    fn is_settled(&self) -> bool {
        let there = |state: &ModelRangeState| state.position.next == self.log.end();
        self.nodes.iter().all(|node| node.receiver.is_joined() && node.ranges.values().all(there))
    }
}

fn sender(node: u32, boot: u64, start: &PartitionPosition, known: &TestActivations) -> FeedSender {
    let origin = FeedOrigin { topic: TOPIC, partition: PARTITION };
    let from = known.0.last().copied().unwrap_or(0);
    FeedSender::new(incarnation(node, boot), origin, start, known.newest(), from)
}
