//! A simulated node: a thin shell that passes inputs to the product's state machines and performs their effects.
//!
//! Parts: `duties` (ownership effects), `copies` (replicas), `feeding`, `reading` and `walk` (replication feed),
//! `reads`, and [`peers`] (a substitute for gossip).

mod copies;
mod duties;
mod feeding;
mod peers;
mod reading;
mod reads;
mod walk;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use copies::Copy;
use featuregrid_actors::feed::receiver::FeedReceiver;
use featuregrid_actors::ownership::ProgressSource;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ownership::engine::OwnershipEngine;
use featuregrid_actors::ownership::garbage::GarbageSettings;
use featuregrid_actors::ports::{MonotonicTime, StoreReply, StoreRequest};
use featuregrid_actors::shard::Shard;
use featuregrid_protocol::control::{ControlChange, ControlDecision};
use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation, NodeId, Nonce, PartitionId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::{Span, Timestamp};
use peers::Peers;
use reading::Reading;
use reads::Waiting;

use super::library::Library;
use super::log::SimLog;
use super::message::{Message, ReadAnswer};
use crate::environment::heap::SimMicros;
use crate::plan::ClusterPlan;
use crate::random::RandomStream;

/// Fast garbage collection, because runs last only seconds.
const GARBAGE: GarbageSettings = GarbageSettings { every: Span::millis(900), age: Span::millis(1_500) };

/// Operator requests, visible to all nodes.
#[derive(Clone, Debug, Default)]
pub struct Wishes {
    /// Targets of pending range moves.
    pub ranges: BTreeMap<RangeId, NodeId>,
    /// Readers that override placement.
    pub readers: BTreeMap<PartitionId, NodeId>,
}

/// The environment passed to a node with every call.
pub struct Around<'a> {
    /// The world's time, for the trace only.
    pub now: SimMicros,
    /// The node's monotonic clock.
    pub mono: MonotonicTime,
    /// The same for the feed.
    pub feed: Timestamp,
    /// The node's wall clock.
    pub wall: Timestamp,
    pub log: &'a SimLog,
    /// Compiled definitions.
    pub library: &'a mut Library,
    pub cluster: &'a ClusterPlan,
    pub wishes: &'a Wishes,
    /// Partitions whose log this node cannot reach.
    pub stalled: &'a BTreeSet<PartitionId>,
    /// Collects the node's actions.
    pub acts: &'a mut Vec<Act>,
}

/// An action that a node requests, or an event that it reports.
#[derive(Clone, Debug)]
pub enum Act {
    Send(NodeId, Message),
    Store(StoreRequest),
    /// An output happened.
    Output(RangeId, Epoch),
    /// A decision was applied.
    Obeyed(ControlIndex, ControlDecision),
    /// A hold ended that began at this time.
    Held(ControlIndex, SimMicros),
    /// A range was restored from this version of its manifest.
    Recovered(RangeId, Nonce),
    /// A partition was halted.
    Halted(String),
    /// Adds to a coverage counter.
    Mark(&'static str, u64),
    /// A read was answered.
    Answer(Box<ReadAnswer>),
    /// Name, length and bound of a queue.
    Queue(&'static str, usize, usize),
    /// A trace line. Its kind and the length of its text are part of the trace hash.
    Note(&'static str, String),
    /// The process gives up and starts again.
    Restart,
}

/// A node's process: everything in it is lost in a crash.
pub struct Node {
    pub id: NodeId,
    /// The current or most recent incarnation.
    pub me: Incarnation,
    random: RandomStream,
    /// Protocols B and C.
    pub steward: OwnershipEngine,
    genesis: ControlChange,
    /// The activations known; `None` before genesis was read.
    pub history: Option<ActivationHistory>,
    pub shard: Option<Shard>,
    /// Protocol A, receiving side.
    pub receivers: BTreeMap<PartitionId, FeedReceiver>,
    readings: BTreeMap<PartitionId, Reading>,
    copies: BTreeMap<RangeId, Copy>,
    /// When the offsets of idle ranges are next advanced.
    record_due: MonotonicTime,
    peers: Peers,
    running: bool,
    held: Option<(ControlIndex, SimMicros)>,
    /// Definitions waiting to be proposed.
    wanted: VecDeque<String>,
    waiting: VecDeque<Waiting>,
}

impl Node {
    /// A process that begins with empty memory.
    #[must_use]
    pub fn new(id: NodeId, mut random: RandomStream, genesis: ControlChange, cluster: &ClusterPlan) -> Self {
        let steward = OwnershipEngine::new(id, random.next(), Some(genesis.clone())).with_garbage_settings(GARBAGE);
        Self {
            id,
            me: Incarnation { node: id, boot: 0 },
            random,
            steward,
            genesis,
            history: None,
            shard: None,
            receivers: BTreeMap::new(),
            readings: BTreeMap::new(),
            copies: BTreeMap::new(),
            record_due: MonotonicTime::MIN,
            peers: Peers::new(id, cluster),
            running: false,
            held: None,
            wanted: VecDeque::new(),
            waiting: VecDeque::new(),
        }
    }

    /// Whether it may send, apply and serve.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.running
    }

    /// Queues definitions to be proposed by this node.
    pub fn apply(&mut self, definitions: String) {
        self.wanted.push_back(definitions);
    }

    pub fn on_store(&mut self, around: &mut Around<'_>, reply: &StoreReply) {
        let effects = self.steward.reply(around.mono, reply);
        self.perform(around, effects);
    }

    pub fn on_message(&mut self, around: &mut Around<'_>, message: Message) {
        match message {
            Message::Steward { from, to, message } => {
                if Some(to) == self.steward.incarnation() {
                    let effects = self.steward.receive(around.mono, from, &message);
                    self.perform(around, effects);
                }
            }
            Message::ToReader(message) => self.on_to_reader(around, message),
            Message::ToReceiver { to, message } => self.on_to_receiver(around, to, &message),
            Message::Heartbeat { from, owned } => self.peers.heard(around.mono, from, owned),
            Message::Read { from, read } => self.on_read(around, from, read, 1),
            Message::Answer { answer } => around.acts.push(Act::Answer(Box::new(answer))),
            Message::AskSecondReader { from, partition, at, .. } => self.on_ask_second(around, from, partition, &at),
            Message::SecondReader { partition, opinion } => self.on_second(around, partition, &opinion),
        }
    }

    /// One tick: advances timers, reads the log and runs periodic tasks.
    pub fn on_turn(&mut self, around: &mut Around<'_>) {
        for progress in [ProgressSource::Reader, ProgressSource::Fold, ProgressSource::Disk] {
            self.steward.report_progress(progress);
        }
        let effects = self.steward.tick(around.mono);
        self.perform(around, effects);
        if self.steward.lease_loss().is_some() {
            self.begin_again(around);
        }
        self.turn_feed(around);
        if self.running {
            self.look_after_peers(around);
            self.look_after_copies(around);
            self.look_after_definitions(around);
            self.show_outputs(around);
        }
        self.turn_reads(around);
    }

    /// Starts a new incarnation after the lease was lost. The process keeps its state provisionally.
    fn begin_again(&mut self, around: &mut Around<'_>) {
        around.acts.push(Act::Mark("lapses", 1));
        self.steward = OwnershipEngine::new(self.id, self.random.next(), Some(self.genesis.clone()))
            .with_garbage_settings(GARBAGE);
        self.running = false;
        self.readings.clear();
        if let Some((index, since)) = self.held.take() {
            around.acts.push(Act::Held(index, since));
            self.end_hold(around);
        }
        let effects = self.steward.tick(around.mono);
        self.perform(around, effects);
    }

    /// Emits an output for every range that may have effects now, so that the invariants can check ownership.
    fn show_outputs(&mut self, around: &mut Around<'_>) {
        for range in self.copies.keys() {
            if self.steward.may_have_effects(around.mono, *range)
                && let Some(manifest) = self.steward.manifest(*range)
            {
                around.acts.push(Act::Output(*range, manifest.epoch));
            }
        }
    }

    fn look_after_definitions(&mut self, around: &mut Around<'_>) {
        let Some(text) = self.wanted.front() else { return };
        if let Ok(effects) = self.steward.propose(
            around.mono,
            ControlChange::Definitions { definitions: text.clone(), start_offsets: OffsetVector::default() },
            false,
        ) {
            self.wanted.pop_front();
            around.acts.push(Act::Mark("proposals", 1));
            self.perform(around, effects);
        }
    }

    /// The applied offsets of a local replica.
    #[must_use]
    pub fn token(&self, range: RangeId) -> Option<OffsetVector> {
        self.shard.as_ref()?.positions(range).map(featuregrid_protocol::position::offsets)
    }
}
