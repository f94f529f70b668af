//! The simulator's event loop and environment, driven by one event queue and one seed. The checks are in
//! [`crate::invariants`].
//!
//! - Environment: [`crate::environment`], [`clock`], [`log`], `gossip`, `schemas`, `sinks`, [`faults`].
//! - Participants: `node` and its [`ports`], [`message`], [`plan_cache`], [`producer`], [`clients`], `changes`,
//!   `erasure`, `source_moves`.
//! - Observation: [`observer`], [`recording`], [`mod@reference`], [`inspection`], `supervision`, [`durable`],
//!   [`traffic`].

pub mod clock;
pub mod durable;
pub mod faults;
pub mod reference;
pub mod plan_cache;
pub mod log;
pub mod message;
mod node;
mod gossip;
pub mod ports;
mod schemas;
mod sinks;
mod supervision;
pub mod traffic;
mod activation;
mod changes;
mod erasure;
mod source_moves;
pub mod clients;
pub mod inspection;
pub mod producer;
pub mod observer;
pub mod recording;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use clients::SimClients;
use clock::SimClock;
use durable::DurabilityTracker;
use featuregrid_actors::ownership::engine::OwnershipEngine;
use featuregrid_actors::ownership::garbage::GarbageSettings;
use featuregrid_actors::ports::{ObjectKey, PutOutcome, StoreReply, StoreRequest};
use featuregrid_protocol::codec;
use featuregrid_protocol::control::{ControlChange, ControlDecision, ControlEntry};
use featuregrid_protocol::erasure::{ErasureKey, KeyDigest};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, NodeId, PartitionId, TopicId};
use featuregrid_protocol::lease::Lease;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::node_record::NodeRecord;
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::sinks::{SinkDeadLetter, SinkDeadLetters};
use featuregrid_protocol::time::{Span, Timestamp};
use log::SimLog;
use message::SimMessage;
use node::SimNode;
use observer::RunObserver;
use plan_cache::SimPlanCache;
use ports::{PlacementOverrides, SimAction, SimNodeContext};
use producer::SimProducer;
use recording::RunRecording;
use reference::ReferenceAdapter;

use crate::environment::event_queue::{EventQueue, SimMicros};
use crate::environment::net::SimNet;
use crate::environment::registry::{SimRegistry, as_avro};
use crate::environment::store::{SimStore, WriteClass};
use crate::invariants::ObservedFact;
use crate::plan::RunPlan;
use crate::plan::SimFaultKind;
use crate::random::RandomStream;
use crate::report::RunReport;
use crate::sinks::destination::SimDestination;

/// The wall clock's time when a run begins: 2026-01-01T00:00:00Z.
pub const EPOCH: Timestamp = Timestamp(1_767_225_600_000_000);

/// Fast garbage collection, because runs last only seconds.
const GARBAGE: GarbageSettings = GarbageSettings { every: Span::millis(900), age: Span::millis(1_500) };

/// Runs a plan; `trace` takes a line per event.
#[must_use]
pub fn run(plan: &RunPlan, trace: Option<&mut String>) -> RunReport {
    SimWorld::new(plan, trace).run()
}

/// Like [`run`], and records its timeline.
#[must_use]
pub fn run_recorded<'t>(
    plan: &RunPlan,
    trace: Option<&'t mut String>,
    recording: Option<&'t mut RunRecording>,
) -> RunReport {
    SimWorld { recording, ..SimWorld::new(plan, trace) }.run()
}

#[derive(Debug)]
enum SimEvent {
    Tick {
        node: NodeId,
        process: u64,
    },
    /// A message arrives.
    Deliver {
        to: NodeId,
        message: Arc<SimMessage>,
    },
    /// The store performs a request; a reply may follow.
    Land {
        node: NodeId,
        process: u64,
        request: StoreRequest,
        answers: Option<SimMicros>,
    },
    /// A reply of the store arrives.
    Reply {
        node: NodeId,
        process: u64,
        reply: StoreReply,
    },
    Sink {
        node: NodeId,
        process: u64,
        step: Box<sinks::SinkStep>,
    },
    /// The producer appends a record.
    Produce,
    /// A client sends a read.
    Read,
    /// A random replica is checked.
    Inspect,
    /// The log deletes records that were snapshotted a while ago.
    Retention,
    /// A fault of the plan begins.
    Fault(usize),
    /// A fault of the plan ends.
    FaultEnd(usize),
    Start {
        node: NodeId,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MachineState {
    On,
    /// There is no process.
    Off,
    /// Paused; incoming messages are queued.
    Frozen,
    /// Paused; incoming messages are lost.
    Suspended,
}

struct Machine {
    state: MachineState,
    clock: SimClock,
    /// Number of the current process; replies to earlier ones are dropped.
    process: u64,
    node: Option<SimNode>,
    /// What an operator wants to apply here.
    changes: VecDeque<changes::SimChange>,
    /// Events deferred while the machine is paused.
    deferred: Vec<SimEvent>,
    stalled: BTreeSet<PartitionId>,
    /// Total time paused or disconnected from the store; extends the bound on holds.
    paused: SimMicros,
    paused_since: Option<SimMicros>,
}

struct SimWorld<'p, 't> {
    plan: &'p RunPlan,
    heap: EventQueue<SimEvent>,
    random: RandomStream,
    log: SimLog,
    store: SimStore,
    net: SimNet,
    registry: SimRegistry,
    destination: SimDestination,
    sink_dead_letters: BTreeMap<String, Vec<SinkDeadLetter>>,
    resend: Option<sinks::SimResend>,
    machines: Vec<Machine>,
    /// Reused between steps.
    actions: Vec<SimAction>,
    overrides: PlacementOverrides,
    plan_cache: SimPlanCache,
    reference: ReferenceAdapter,
    producer: SimProducer,
    clients: SimClients,
    observer: RunObserver<'t>,
    recording: Option<&'t mut RunRecording>,
    /// Owners and durable offsets of the ranges.
    durable: DurabilityTracker,
    entries: BTreeMap<ControlIndex, ControlEntry>,
    /// The keys of all proposed erasures.
    erasure_keys: BTreeMap<KeyDigest, ErasureKey>,
    source_move: Option<source_moves::SourceMove>,
    /// The format level according to the store.
    level: FormatLevel,
    /// The number of ranges according to the store.
    ranges: u32,
    /// Index of the next definitions to apply.
    text: usize,
    /// No records are produced before this time.
    quiet_until: SimMicros,
    /// End of the short retention.
    short_retention_until: SimMicros,
    /// The durable offsets at the last retention run.
    deletable: OffsetVector,
    /// Faults are over.
    healed: bool,
    /// Total duration of store outages; extends the bound on holds.
    outage: SimMicros,
    outage_since: Option<SimMicros>,
    /// When the last needed request that the store does not answer times out. For a part that takes a minute.
    last_timeout: SimMicros,
    /// Set in a run that only counts, and checks no state.
    traffic: Option<traffic::TrafficCounts>,
}

impl<'p, 't> SimWorld<'p, 't> {
    fn new(plan: &'p RunPlan, trace: Option<&'t mut String>) -> Self {
        let root = RandomStream::new(plan.seed).fork(&plan.scenario);
        let mut topic = TopicId::default();
        topic.0[..8].copy_from_slice(&root.fork("topic").next().to_le_bytes());
        let cluster = &plan.cluster;
        let clock_random = &mut root.fork("clocks");
        let machines = (0..cluster.nodes + cluster.spare_nodes).map(|node| {
            let ppm = cluster.clock_ppm.get(node as usize).copied().unwrap_or(0);
            let clock = SimClock::new(clock_random.between(1_000_000, 1_000_000_000), ppm);
            Machine {
                state: MachineState::Off,
                clock,
                process: 0,
                node: None,
                changes: VecDeque::new(),
                deferred: Vec::new(),
                stalled: BTreeSet::new(),
                paused: 0,
                paused_since: None,
            }
        });
        Self {
            plan,
            heap: EventQueue::default(),
            random: root.fork("world"),
            log: SimLog::new(topic, cluster.partitions),
            store: SimStore::new(root.fork("store")),
            net: SimNet::new(root.fork("net")),
            registry: SimRegistry::default(),
            destination: SimDestination::default(),
            sink_dead_letters: BTreeMap::new(),
            resend: None,
            machines: machines.collect(),
            actions: Vec::new(),
            overrides: PlacementOverrides::default(),
            plan_cache: SimPlanCache::default(),
            reference: ReferenceAdapter::default(),
            producer: SimProducer::new(root.fork("producer"), plan.workload),
            clients: SimClients::new(root.fork("clients"), plan.workload),
            observer: RunObserver::new(trace),
            recording: None,
            durable: DurabilityTracker::default(),
            entries: BTreeMap::new(),
            erasure_keys: BTreeMap::new(),
            source_move: None,
            level: FormatLevel::ONE,
            ranges: cluster.ranges,
            text: 1,
            quiet_until: 0,
            short_retention_until: 0,
            deletable: OffsetVector::default(),
            healed: false,
            outage: 0,
            outage_since: None,
            last_timeout: 0,
            traffic: None,
        }
    }

    fn start_nodes(&mut self) {
        for node in 0..self.plan.cluster.nodes {
            let at = self.random.between(0, 300_000);
            self.heap.push(at, SimEvent::Start { node: NodeId(node) });
        }
    }

    fn run(mut self) -> RunReport {
        self.start_nodes();
        for (at, fault) in self.plan.faults.iter().enumerate() {
            self.heap.push(i64::from(fault.at_ms) * 1_000, SimEvent::Fault(at));
        }
        self.heap.push(100_000, SimEvent::Produce);
        self.heap.push(1_500_000, SimEvent::Read);
        self.heap.push(2_000_000, SimEvent::Inspect);
        let safety = i64::from(self.plan.safety_ms) * 1_000;
        self.run_until(safety);
        self.heal();
        self.await_recovery(safety.max(self.last_timeout));
        self.observer.report.simulated_ms = (self.heap.now() / 1_000) as u64;
        self.observer.report.events = self.log.partitions().values().map(|log| log.history().len() as u64).sum();
        self.recording.iter_mut().for_each(|recording| recording.finish(self.heap.now()));
        let (sent, lost) = self.net.counts();
        self.observer.mark_many("messages", sent);
        self.observer.mark_many("messages_lost", lost);
        self.observer.finish()
    }

    fn run_until(&mut self, until: SimMicros) {
        while !self.observer.has_violation()
            && let Some(event) = self.heap.pop(until)
        {
            self.step(event);
            self.record_nodes();
        }
    }

    fn step(&mut self, event: SimEvent) {
        match event {
            SimEvent::Tick { node, process } => {
                let machine = &self.machines[node.0 as usize];
                if machine.process != process {
                    return;
                }
                match machine.state {
                    MachineState::On => {
                        let next = self.random.between(700, 1_300) * i64::from(self.plan.cluster.turn_ms);
                        self.heap.push(self.heap.now() + next, SimEvent::Tick { node, process });
                        self.tick_node(node);
                    }
                    MachineState::Off => {}
                    MachineState::Frozen | MachineState::Suspended => {
                        self.machines[node.0 as usize].deferred.push(SimEvent::Tick { node, process });
                    }
                }
            }
            SimEvent::Deliver { to, message } => match self.machines[to.0 as usize].state {
                MachineState::On => {
                    let message = Arc::unwrap_or_clone(message);
                    // These are most of all steps, and change no replica.
                    let is_inspected = !matches!(message, SimMessage::Feed(_) | SimMessage::Alive { .. });
                    self.call_node(to, |node, context| node.on_message(context, message));
                    if is_inspected {
                        self.inspect_table(to);
                    }
                }
                MachineState::Frozen => self.machines[to.0 as usize].deferred.push(SimEvent::Deliver { to, message }),
                MachineState::Off | MachineState::Suspended => {}
            },
            SimEvent::Reply { node, process, reply } => {
                let machine = &mut self.machines[node.0 as usize];
                if machine.process != process {
                    return;
                }
                match machine.state {
                    MachineState::On => self.with_node(node, |node, context| node.on_store(context, &reply)),
                    MachineState::Off => {}
                    // Defer the reply in both states: a real request would still complete, at least with a timeout.
                    MachineState::Frozen | MachineState::Suspended => {
                        machine.deferred.push(SimEvent::Reply { node, process, reply })
                    }
                }
            }
            SimEvent::Land { node, process, request, answers } => self.land(node, process, &request, answers),
            SimEvent::Sink { node, process, step } => self.step_sink(node, process, step),
            SimEvent::Produce => self.produce(),
            SimEvent::Read => self.client_read(),
            SimEvent::Inspect => self.inspect_random(),
            SimEvent::Retention => self.run_retention(),
            SimEvent::Fault(at) => self.begin_fault(at),
            SimEvent::FaultEnd(at) => self.end_fault(at),
            SimEvent::Start { node } => self.start(node),
        }
    }

    /// A process starts with empty memory.
    fn start(&mut self, node: NodeId) {
        let now = self.heap.now();
        let machine = &mut self.machines[node.0 as usize];
        if machine.state == MachineState::On {
            return;
        }
        machine.state = MachineState::On;
        machine.process += 1;
        let process = machine.process;
        let v0 =
            OffsetVector(self.log.partitions().iter().map(|(partition, log)| (*partition, log.earliest())).collect());
        let level = if self.plan.cluster.begins_at_level_one { FormatLevel::ONE } else { FormatLevel::NEWEST };
        let definitions = plan_cache::definitions(&self.plan.workload, 0);
        let genesis = ControlChange::genesis(level, self.plan.cluster.ranges, v0, definitions);
        let mut stream =
            RandomStream::new(self.plan.seed).fork(&self.plan.scenario).fork(&format!("node {node} {process}"));
        let engine = OwnershipEngine::new(node, stream.next(), Some(genesis));
        let engine = if self.traffic.is_some() { engine } else { engine.with_garbage_settings(GARBAGE) };
        let ends = OffsetVector(self.log.partitions().iter().map(|(partition, log)| (*partition, log.end())).collect());
        machine.node = Some(SimNode::new(node, engine, &self.plan.cluster, ends, stream));
        self.start_sinks(node);
        self.observer.note(now, node.0, "start", process, String::new);
        self.heap.push(now, SimEvent::Tick { node, process });
    }

    /// Like [`Self::call_node`], and checks its replicas afterwards.
    fn with_node(&mut self, id: NodeId, act: impl FnOnce(&mut SimNode, &mut SimNodeContext<'_>)) {
        self.call_node(id, act);
        self.inspect_table(id);
    }

    /// Calls a node and performs the resulting actions.
    fn call_node(&mut self, id: NodeId, act: impl FnOnce(&mut SimNode, &mut SimNodeContext<'_>)) {
        let now = self.heap.now();
        let machine = &mut self.machines[id.0 as usize];
        let Some(node) = &mut machine.node else { return };
        let mut acts = std::mem::take(&mut self.actions);
        let mut context = SimNodeContext {
            now,
            mono: machine.clock.monotonic(now),
            feed: machine.clock.feed_time(now),
            wall: machine.clock.wall(now),
            log: &self.log,
            registry: &self.registry,
            plan_cache: &mut self.plan_cache,
            cluster: &self.plan.cluster,
            overrides: &self.overrides,
            stalled: &machine.stalled,
            actions: &mut acts,
        };
        act(node, &mut context);
        node.perform_effects(&mut context);
        let me = node.me;
        let process = machine.process;
        self.observer.note(now, id.0, "acts", acts.len() as u64, String::new);
        for act in acts.drain(..) {
            self.perform(id, me, process, act);
        }
        self.actions = acts;
    }

    fn perform(&mut self, id: NodeId, me: featuregrid_protocol::ids::Incarnation, process: u64, act: SimAction) {
        let now = self.heap.now();
        self.traffic.iter_mut().for_each(|traffic| traffic.add(&act));
        match act {
            SimAction::Send(to, message) => self.send(id, to, message),
            // The network treats each message by itself, which includes all that can happen to a bundle.
            SimAction::SendBundle(bundle) => {
                bundle.messages.into_iter().for_each(|it| self.send(id, bundle.to, SimMessage::Feed(it)))
            }
            SimAction::Store(request) => self.send_to_store(id, process, request),
            SimAction::Sink(command) => self.schedule_sink(id, process, sinks::SinkStep::Begin(*command)),
            SimAction::Observed(effect) => self.observe_effect(me, effect),
            SimAction::Held(index, since) => {
                let excused_us = self.hold_allowance(id, since);
                let for_us = now - since;
                self.observer.observe(now, &ObservedFact::Held { node: me, index, for_us, excused_us });
            }
            SimAction::Recovered(range, version) => self.inspect_recovered(id, range, version),
            SimAction::WaitsForSinks(since) => self.check_sink_hold(now - since),
            SimAction::Halted(reason) => {
                self.observer.note(now, id.0, "halted", 0, || reason.clone());
                self.observer.observe(now, &ObservedFact::Halted { node: me, reason: &reason });
            }
            SimAction::Mark(name, times) => self.observer.mark_many(name, times),
            SimAction::Answer(answer) => self.on_read_answer(&answer),
            SimAction::Restart(cause) => {
                self.observer.mark(cause);
                self.crash(id, 500_000);
            }
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: SimMessage) {
        let now = self.heap.now();
        let class = message.class();
        let (first, again) = self.net.route(now, from, to, class);
        self.observer.note(now, from.0, "send", u64::from(to.0) << 8 | class as u64, || format!("to {to} {message:?}"));
        let message = Arc::new(message);
        for at in first.into_iter().chain(again) {
            self.heap.push(at, SimEvent::Deliver { to, message: Arc::clone(&message) });
        }
    }

    fn send_to_store(&mut self, node: NodeId, process: u64, request: StoreRequest) {
        let now = self.heap.now();
        let schedule = self.store.schedule(now, node, &request);
        if let StoreRequest::Get { id, key, .. } | StoreRequest::Put { id, key, .. } = &request {
            let what = if matches!(request, StoreRequest::Get { .. }) { "reads" } else { "writes" };
            self.observer.note(now, node.0, what, id.count, || format!("{key}: {schedule:?}"));
            if matches!((key, schedule.failure), (ObjectKey::Decision(_), Some(_))) {
                // No hold can end while the store withholds the decision.
                self.outage += schedule.lands.unwrap_or(schedule.answers) - now;
            }
        }
        match (&request, schedule.failure, schedule.lands) {
            (StoreRequest::Put { .. }, Some(crate::environment::store::InjectedFailure::Conflict), _) => {
                self.observer.mark("conflict409")
            }
            (StoreRequest::Put { .. }, Some(crate::environment::store::InjectedFailure::Timeout), None) => {
                self.observer.mark("unknown_lost")
            }
            (StoreRequest::Get { .. }, Some(_), _) => self.last_timeout = self.last_timeout.max(schedule.answers),
            (_, _, Some(_)) => self.durable.on_sent(&request),
            _ => {}
        }
        // A backfill, an erasure or a move of the source needs new snapshots of all ranges, and a range writes one at a time.
        if schedule.failure.is_some()
            && self.plan.faults.iter().any(|it| {
                matches!(
                    it.kind,
                    SimFaultKind::Backfill { .. }
                        | SimFaultKind::Erase { .. }
                        | SimFaultKind::Mirror { .. }
                        | SimFaultKind::LoseTopic { .. }
                )
            })
        {
            self.last_timeout = self.last_timeout.max(schedule.answers);
        }
        if let Some(failure) = schedule.failure {
            let reply = SimStore::failure_reply(&request, failure);
            self.heap.push(schedule.answers, SimEvent::Reply { node, process, reply });
        }
        if let Some(lands) = schedule.lands {
            let answers = schedule.failure.is_none().then_some(schedule.answers);
            self.heap.push(lands, SimEvent::Land { node, process, request, answers });
        }
    }

    fn land(&mut self, node: NodeId, process: u64, request: &StoreRequest, answers: Option<SimMicros>) {
        let now = self.heap.now();
        let reply = match request {
            StoreRequest::Put { key, body, .. } => {
                let class = self.store.class(key, body);
                let reply = self.store.perform(now, request);
                let done = matches!(reply, StoreReply::Put { outcome: PutOutcome::Done(_), .. });
                self.observer.note(now, node.0, "put", u64::from(done), || format!("{key} {class:?} landed: {done}"));
                self.observer.mark(match (answers, done) {
                    (Some(_), true) => "writes_done",
                    (Some(_), false) => "writes_lost",
                    (None, true) => "unknown_applied",
                    (None, false) => "unknown_lost",
                });
                self.durable.on_arrived(request);
                if done && self.traffic.is_none() {
                    self.on_written(key, class, body);
                }
                reply
            }
            StoreRequest::Delete { key, .. } => {
                let reply = self.store.perform(now, request);
                self.on_removed(key);
                reply
            }
            _ => self.store.perform(now, request),
        };
        if let Some(at) = answers {
            self.heap.push(at, SimEvent::Reply { node, process, reply });
        }
    }

    /// Reports a successful write to the observers.
    fn on_written(&mut self, key: &ObjectKey, class: WriteClass, body: &[u8]) {
        let now = self.heap.now();
        match key {
            ObjectKey::Control(index) => {
                let Ok(entry) = codec::decode::<ControlEntry>(body) else { return };
                if *index == ControlIndex(0) {
                    self.level = entry.change.level();
                    self.activate(&entry, self.level, &ActivationPoint::start(entry.change.start_offsets().clone()));
                }
                self.entries.insert(*index, entry);
            }
            ObjectKey::Decision(index) => {
                let Ok(decision) = codec::decode::<ControlDecision>(body) else { return };
                self.observer.note(now, 0, "decided", index.0, || format!("{index} {decision:?}"));
                self.observer.observe(now, &ObservedFact::Decided { index: *index, decision: &decision });
                if let Some((level, at)) = decision.activation()
                    && let Some(entry) = self.entries.get(index).cloned()
                {
                    self.observer.mark("activations");
                    self.activate(&entry, level, &at);
                }
            }
            ObjectKey::Manifest(range) => {
                let Ok(manifest) = codec::decode::<Manifest>(body) else { return };
                self.observer.note(now, 0, "manifest", manifest.epoch.0, || {
                    let v = featuregrid_protocol::position::offsets(&manifest.positions);
                    format!("{range} {} {:?} {:?} at {} {v:?}", manifest.epoch, class, manifest.owner, manifest.index)
                });
                if range.bits < RangeId::bits_of(self.ranges as usize) {
                    let reason = format!("the manifest of {range} has changed after its split");
                    self.observer.observe(
                        now,
                        &ObservedFact::Halted { node: manifest.owner.unwrap_or_default(), reason: &reason },
                    );
                }
                let before = self.durable.write_manifest(manifest.clone());
                // A requested move is complete once its target owns the range.
                self.overrides
                    .ranges
                    .retain(|wished, to| wished != range || manifest.owner.map(|it| it.node) != Some(*to));
                if class == WriteClass::Claim && before.is_some() {
                    self.observer.mark("owner_changes");
                }
                self.observer.observe(now, &ObservedFact::Manifest { before: before.as_ref(), after: &manifest });
                self.report_durable(*range);
                if class != WriteClass::Claim || manifest.has_inherited_parts() {
                    self.inspect_manifest(&manifest);
                }
            }
            ObjectKey::Lease(incarnation) => {
                if class == WriteClass::Fence {
                    self.observer.mark("fences");
                }
                let Ok(lease) = codec::decode::<Lease>(body) else { return };
                let mut moved = self.durable.write_record(*incarnation, lease.record);
                moved.retain(|range| !self.durable.is_replaced(*range));
                moved.iter().for_each(|range| self.report_durable(*range));
                // Check one range as a sample; each is restored eventually.
                let pick = self.random.below(moved.len().max(1) as u64) as usize;
                if let Some(stands) = moved.get(pick).and_then(|range| self.durable.effective_manifest(*range)) {
                    self.inspect_manifest(&stands);
                }
            }
            ObjectKey::SinkDeadLetters(sink, _) => {
                let SinkDeadLetters(dead) = codec::decode(body).unwrap_or_default();
                self.observer.mark_many("sink_dead_letters", dead.len() as u64);
                self.sink_dead_letters.entry(sink.clone()).or_default().extend(dead);
            }
            ObjectKey::Schema(id) | ObjectKey::TopicSchema(id, _) => {
                self.registry.stored.insert(*id);
            }
            ObjectKey::SchemaUse(..)
            | ObjectKey::SinkPositions(_)
            | ObjectKey::SinkFile(..)
            | ObjectKey::Part(..)
            | ObjectKey::StartOffset(_)
            | ObjectKey::Topic(_)
            | ObjectKey::NodeName(_)
            | ObjectKey::LogEnds
            | ObjectKey::HistoryCoverage
            | ObjectKey::HistoryStarts
            | ObjectKey::HistoryCompaction
            | ObjectKey::FirstBacklog
            | ObjectKey::Bookmark(_)
            | ObjectKey::Import(..)
            | ObjectKey::Segment(..)
            | ObjectKey::DerivedSegment(..)
            | ObjectKey::Bundle(..)
            | ObjectKey::LookupBlock(..)
            | ObjectKey::FillIndex(..)
            | ObjectKey::Health(..)
            | ObjectKey::HealthReference
            | ObjectKey::Usage
            | ObjectKey::ErasureProgress
            | ObjectKey::NodeErasure(_)
            | ObjectKey::CopyRecord
            | ObjectKey::Restores
            | ObjectKey::ReplayMarks(..)
            | ObjectKey::SinkResend(_)
            | ObjectKey::History(_) => {}
        }
    }

    /// Reports a deletion to the observers.
    fn on_removed(&mut self, key: &ObjectKey) {
        if let ObjectKey::Lease(holder) = key {
            self.observer.mark("leases_removed");
            let mut moved = self.durable.write_record(*holder, NodeRecord::default());
            moved.retain(|range| !self.durable.is_replaced(*range));
            moved.iter().for_each(|range| self.report_durable(*range));
            return;
        }
        self.observer.mark("parts_removed");
        let ObjectKey::Part(range, part) = key else { return };
        let current = |range| self.store.object(&ObjectKey::Manifest(range)).map(|object| &object.etag);
        let heirs = range.split(RangeId::bits_of(self.ranges as usize));
        let manifests: Vec<_> = heirs.flat_map(|range| self.durable.live_or_in_flight(range, current(range))).collect();
        self.observer.observe(self.heap.now(), &ObservedFact::Removed { part, manifests: &manifests });
    }

    fn produce(&mut self) {
        let now = self.heap.now();
        if now >= self.quiet_until
            && !self.log.is_lost()
            && let Some(partition) = self.producer.append(now, &mut self.log)
            && self.traffic.is_none()
            && let Some(record) = self.log.partitions().get(&partition).and_then(|log| log.history().last())
        {
            self.observer.note(now, partition.0, "append", record.offset, || format!("{partition} {}", record.offset));
            if let Err(error) = self.reference.record(partition, record) {
                let reason = error.to_string();
                let node = featuregrid_protocol::ids::Incarnation::default();
                self.observer.observe(now, &ObservedFact::Halted { node, reason: &reason });
            }
            // The reference implementation gets the JSON, and the nodes get its translation.
            if let Some(period) = ((now / 1_000) as u32).checked_div(self.plan.workload.schema_ms) {
                self.log.rewrite_last(partition, |json| as_avro(json, period + 1));
            }
        }
        if !self.healed {
            let pause = self.producer.pause();
            self.heap.push(now + pause, SimEvent::Produce);
        }
    }

    /// The extra time allowed for a hold that began at `since`.
    fn hold_allowance(&self, node: NodeId, since: SimMicros) -> SimMicros {
        let now = self.heap.now();
        let machine = &self.machines[node.0 as usize];
        let paused = machine.paused + machine.paused_since.map_or(0, |at| now - at);
        let outage = self.outage + self.outage_since.map_or(0, |at| now - at);
        // Totals of the run are generous, but never hide a hold that no decision ends.
        (paused + outage).min(now - since)
    }
}

#[cfg(test)]
mod tests;
