//! A simulated node: a thin shell that passes inputs to the product's state machines and performs their effects.
//!
//! Parts: `effects` (ownership effects), `replicas` (replicas), `feed`, `partition_reader` and `decoder` (replication
//! feed), `reads`, `schemas`, and [`peers`] (a substitute for gossip).

mod replicas;
mod effects;
mod feed;
mod peers;
mod partition_reader;
mod reads;
mod decoder;
mod schemas;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use featuregrid_actors::feed::receiver::FeedReceiver;
use featuregrid_actors::ownership::ProgressSource;
use featuregrid_actors::ownership::control::{ActivationHistory, LevelUpgrade};
use featuregrid_actors::ownership::engine::OwnershipEngine;
use featuregrid_actors::ownership::garbage::GarbageSettings;
use featuregrid_actors::ports::{MonotonicTime, StoreReply, StoreRequest};
use featuregrid_actors::shard::Shard;
use featuregrid_protocol::control::{ControlChange, ControlDecision};
use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation, NodeId, Nonce, PartitionId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::{Span, Timestamp};
use partition_reader::SimPartitionReader;
use peers::SimPeers;
use reads::SimWaitingRead;
use replicas::SimReplica;
use schemas::SimSchemas;

use super::log::SimLog;
use super::message::{SimMessage, SimReadReply};
use super::plan_cache::SimPlanCache;
use crate::environment::event_queue::SimMicros;
use crate::environment::registry::SimRegistry;
use crate::plan::ClusterPlan;
use crate::random::RandomStream;

/// Fast garbage collection, because runs last only seconds.
const GARBAGE: GarbageSettings = GarbageSettings { every: Span::millis(900), age: Span::millis(1_500) };

/// Operator requests, visible to all nodes.
#[derive(Clone, Debug, Default)]
pub struct PlacementOverrides {
    /// Targets of pending range moves.
    pub ranges: BTreeMap<RangeId, NodeId>,
    /// Readers that override placement.
    pub readers: BTreeMap<PartitionId, NodeId>,
}

/// The environment passed to a node with every call.
pub struct SimNodeContext<'a> {
    /// The world's time, for the trace only.
    pub now: SimMicros,
    /// The node's monotonic clock.
    pub mono: MonotonicTime,
    /// The same for the feed.
    pub feed: Timestamp,
    /// The node's wall clock.
    pub wall: Timestamp,
    pub log: &'a SimLog,
    pub registry: &'a SimRegistry,
    /// Compiled definitions.
    pub plan_cache: &'a mut SimPlanCache,
    pub cluster: &'a ClusterPlan,
    pub overrides: &'a PlacementOverrides,
    /// Partitions whose log this node cannot reach.
    pub stalled: &'a BTreeSet<PartitionId>,
    /// Collects the node's actions.
    pub actions: &'a mut Vec<SimAction>,
}

/// An action that a node requests, or an event that it reports.
#[derive(Clone, Debug)]
pub enum SimAction {
    Send(NodeId, SimMessage),
    Store(StoreRequest),
    /// An output happened.
    Output(RangeId, Epoch),
    /// A decision was applied.
    DecisionApplied(ControlIndex, ControlDecision),
    /// A hold ended that began at this time.
    Held(ControlIndex, SimMicros),
    /// A range was restored from this version of its manifest.
    Recovered(RangeId, Nonce),
    /// A partition was halted.
    Halted(String),
    /// Adds to a coverage counter.
    Mark(&'static str, u64),
    /// A read was answered.
    Answer(Box<SimReadReply>),
    /// Name, length and bound of a queue.
    Queue(&'static str, usize, usize),
    /// A trace line. Its kind and the length of its text are part of the trace hash.
    Note(&'static str, String),
    /// The process gives up and starts again.
    Restart,
}

/// A node's process: everything in it is lost in a crash.
pub struct SimNode {
    pub id: NodeId,
    /// The current or most recent incarnation.
    pub me: Incarnation,
    random: RandomStream,
    /// Protocols B and C.
    pub engine: OwnershipEngine,
    genesis: ControlChange,
    /// The activations known; `None` before genesis was read.
    pub history: Option<ActivationHistory>,
    pub shard: Option<Shard>,
    /// Protocol A, receiving side.
    pub receivers: BTreeMap<PartitionId, FeedReceiver>,
    readers: BTreeMap<PartitionId, SimPartitionReader>,
    replicas: BTreeMap<RangeId, SimReplica>,
    /// When the offsets of idle ranges are next advanced.
    record_due: MonotonicTime,
    peers: SimPeers,
    schemas: SimSchemas,
    running: bool,
    held: Option<(ControlIndex, SimMicros)>,
    /// Definitions waiting to be proposed.
    pending_definitions: VecDeque<String>,
    waiting: VecDeque<SimWaitingRead>,
}

impl SimNode {
    /// A process that begins with empty memory.
    #[must_use]
    pub fn new(id: NodeId, mut random: RandomStream, genesis: ControlChange, cluster: &ClusterPlan) -> Self {
        let engine = OwnershipEngine::new(id, random.next(), Some(genesis.clone())).with_garbage_settings(GARBAGE);
        Self {
            id,
            me: Incarnation { node: id, boot: 0 },
            random,
            engine,
            genesis,
            history: None,
            shard: None,
            receivers: BTreeMap::new(),
            readers: BTreeMap::new(),
            replicas: BTreeMap::new(),
            record_due: MonotonicTime::MIN,
            peers: SimPeers::new(id, cluster),
            schemas: SimSchemas::new(),
            running: false,
            held: None,
            pending_definitions: VecDeque::new(),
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
        self.pending_definitions.push_back(definitions);
    }

    pub fn on_store(&mut self, context: &mut SimNodeContext<'_>, reply: &StoreReply) {
        if self.schemas.accept(context, reply) {
            return;
        }
        let effects = self.engine.reply(context.mono, reply);
        self.perform(context, effects);
    }

    pub fn on_message(&mut self, context: &mut SimNodeContext<'_>, message: SimMessage) {
        match message {
            SimMessage::Ownership { from, to, message } => {
                if Some(to) == self.engine.incarnation() {
                    let effects = self.engine.receive(context.mono, from, &message);
                    self.perform(context, effects);
                }
            }
            SimMessage::ToReader(message) => self.on_to_reader(context, message),
            SimMessage::ToReceiver { to, message } => self.on_to_receiver(context, to, &message),
            SimMessage::Heartbeat { from, owned } => self.peers.heard(context.mono, from, owned),
            SimMessage::Read { from, read } => self.on_read(context, from, read, 1),
            SimMessage::Answer { answer } => context.actions.push(SimAction::Answer(Box::new(answer))),
            SimMessage::AskSecondReader { from, partition, at, .. } => {
                self.on_cross_check_request(context, from, partition, &at)
            }
            SimMessage::SecondReader { partition, cross_check } => {
                self.on_cross_check(context, partition, &cross_check)
            }
        }
    }

    /// One tick: advances timers, reads the log and runs periodic tasks.
    pub fn on_tick(&mut self, context: &mut SimNodeContext<'_>) {
        for progress in [ProgressSource::Reader, ProgressSource::Fold, ProgressSource::Disk] {
            self.engine.report_progress(progress);
        }
        let effects = self.engine.tick(context.mono);
        self.perform(context, effects);
        if self.engine.lease_loss().is_some() {
            self.start_new_incarnation(context);
        }
        self.schemas.on_tick(context);
        self.tick_feed(context);
        if self.running {
            self.maintain_peers(context);
            self.maintain_replicas(context);
            self.propose_definitions(context);
            self.emit_outputs(context);
        }
        self.retry_reads(context);
    }

    /// Starts a new incarnation after the lease was lost. The process keeps its state provisionally.
    fn start_new_incarnation(&mut self, context: &mut SimNodeContext<'_>) {
        context.actions.push(SimAction::Mark("lapses", 1));
        self.engine = OwnershipEngine::new(self.id, self.random.next(), Some(self.genesis.clone()))
            .with_garbage_settings(GARBAGE);
        self.running = false;
        self.readers.clear();
        if let Some((index, since)) = self.held.take() {
            context.actions.push(SimAction::Held(index, since));
            self.end_hold(context);
        }
        let effects = self.engine.tick(context.mono);
        self.perform(context, effects);
    }

    /// Emits an output for every range that may have effects now, so that the invariants can check ownership.
    fn emit_outputs(&mut self, context: &mut SimNodeContext<'_>) {
        for range in self.replicas.keys() {
            if self.engine.may_have_effects(context.mono, *range)
                && let Some(manifest) = self.engine.manifest(*range)
            {
                context.actions.push(SimAction::Output(*range, manifest.epoch));
            }
        }
    }

    /// Makes one attempt to raise the format level, unless the node is starting or has another proposal.
    pub fn upgrade(&mut self, context: &mut SimNodeContext<'_>, definitions: String, upgrade: LevelUpgrade) {
        if let Ok(effects) = self.engine.propose_upgrade(context.mono, definitions, upgrade) {
            self.perform(context, effects);
        }
    }

    fn propose_definitions(&mut self, context: &mut SimNodeContext<'_>) {
        let Some(text) = self.pending_definitions.front() else { return };
        if let Ok(effects) = self.engine.propose(
            context.mono,
            ControlChange::Definitions { definitions: text.clone(), start_offsets: OffsetVector::default() },
            false,
        ) {
            self.pending_definitions.pop_front();
            context.actions.push(SimAction::Mark("proposals", 1));
            self.perform(context, effects);
        }
    }

    /// The applied offsets of a local replica.
    #[must_use]
    pub fn token(&self, range: RangeId) -> Option<OffsetVector> {
        self.shard.as_ref()?.positions(range).map(featuregrid_protocol::position::offsets)
    }
}
