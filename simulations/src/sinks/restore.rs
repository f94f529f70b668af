//! The scenario `restore`: the store is rolled back to a backup, while Kafka keeps what an exactly-once sink has
//! committed (`docs/internals/protocols.md`, section S, rules R8 and R9).
//!
//! One range changes its owner before and after the backup, and after each restore. The lost cluster may have resumed
//! its source on a new topic, which the restored one then does at other offsets. Each event has a key of its own.
//!
//! Every event must arrive, and the stored position must reach the end of the log. No event may arrive twice, unless a
//! resume was lost.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::ports::objects::InMemoryObjects;
use featuregrid_actors::sinks::{SinkCommand, SinkReply};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, Epoch, NodeId, Offset, PartitionId};
use featuregrid_protocol::key;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::plan::{Plan, TopicBinding};
use featuregrid_protocol::source_change::{Continuation, PartitionBinding, PartitionResumption};
use featuregrid_protocol::time::Timestamp;

use super::destination::SimDestination;
use super::rig::SinkRig;
use crate::random::RandomStream;
use crate::report::{InvariantViolation, RunReport};
use crate::scenarios::{RunPlanBuilder, Scenario};

pub const SCENARIO: Scenario = Scenario {
    name: "restore",
    about: "the store is rolled back, while Kafka keeps the positions of an exactly-once sink",
    mutations: &[Mutation::S21KeepsLostVersion, Mutation::S22AdoptsLostBinding],
    expand: |seed| RunPlanBuilder::new("restore", seed).finish(),
};

const SINK: &str =
    "sinks: { out: { trigger: event, features: [spend], kafka: { topic: out, delivery: exactly_once } } }";
const STEP_MICROS: i64 = 50_000;
/// A new owner has started, and has stored its position, after this many steps.
const SETTLING_STEPS: u64 = 60;
/// How far a new topic begins after the last known offset.
const JUMP: Offset = 1 << 20;

/// What a backup has of a cluster.
#[derive(Clone)]
struct StoredCluster {
    objects: InMemoryObjects,
    epoch: Epoch,
    /// The number of events of the old topic that it has seen.
    old_events: usize,
    /// The offset of the first event of the new topic, if the source was resumed.
    resumed_at: Option<Offset>,
}

struct RestoreWorld {
    random: RandomStream,
    plan: Plan,
    cluster: StoredCluster,
    owner: (NodeId, SinkRig),
    destination: SimDestination,
    /// The payloads of the old topic, and of the new one if the old one is lost.
    old_topic: Vec<String>,
    new_topic: Option<Vec<String>>,
    now: MonotonicTime,
    trace: String,
}

/// The seed alone determines the run.
pub fn run(seed: u64, trace: Option<&mut String>) -> RunReport {
    let mut world = RestoreWorld::new(seed);
    let outcome = world.play();
    if let Some(trace) = trace {
        trace.push_str(&world.trace);
    }
    let at_ms = (world.now.0 / 1_000).unsigned_abs();
    RunReport {
        violation: outcome.err().map(|found| InvariantViolation { invariant: "sinks_deliver", at_ms, found }),
        trace_hash: xxhash_rust::xxh3::xxh3_64(world.trace.as_bytes()),
        ..RunReport::default()
    }
}

impl RestoreWorld {
    fn new(seed: u64) -> Self {
        let text = [super::DEFINITIONS, SINK].concat();
        let Ok(plan) = definition::compile(&text, "restore", None, ControlIndex(0)) else {
            unreachable!("it is valid")
        };
        let mut rig = SinkRig::new(&Arc::new(plan.clone()), NodeId(0), 1, 1 << 20);
        rig.set_rights(Some(Epoch(1)), MonotonicTime(i64::MAX));
        Self {
            random: RandomStream::new(seed),
            plan,
            cluster: StoredCluster {
                objects: InMemoryObjects::default(),
                epoch: Epoch(1),
                old_events: 0,
                resumed_at: None,
            },
            owner: (NodeId(0), rig),
            destination: SimDestination::default(),
            old_topic: Vec::new(),
            new_topic: None,
            now: MonotonicTime(0),
            trace: String::new(),
        }
    }

    fn play(&mut self) -> Result<(), String> {
        self.live()?;
        let backup = self.cluster.clone();
        let loses_resume = self.random.chance(400);
        for round in 0..=self.random.below(2) {
            self.live()?;
            if loses_resume && round == 0 {
                self.new_topic = Some(Vec::new());
                self.resume();
                self.live()?;
            }

            self.note("restore");
            self.cluster = backup.clone();
            if loses_resume {
                self.resume();
            } else {
                self.cluster.old_events = self.old_topic.len();
                self.change_owner();
            }
        }
        self.live()?;
        self.steps(2 * SETTLING_STEPS, 0)?;
        self.check(loses_resume)
    }

    /// Lets events arrive, while the range changes its owner a few times.
    fn live(&mut self) -> Result<(), String> {
        for _ in 0..self.random.below(4) {
            let steps = self.random.below(SETTLING_STEPS);
            self.steps(steps, 200)?;
            self.change_owner();
        }
        self.steps(SETTLING_STEPS, 200)
    }

    /// Continues the source on the new topic, after the events of the old one that this cluster has seen.
    fn resume(&mut self) {
        self.cluster.resumed_at = Some(self.cluster.old_events as Offset + JUMP);
        self.note("resume");
        self.change_owner();
    }

    /// The owner dies, and another node reads the log from its beginning.
    fn change_owner(&mut self) {
        self.cluster.epoch = Epoch(self.cluster.epoch.0 + 1);
        let mut plan = self.plan.clone();
        if let Some(first) = self.cluster.resumed_at {
            let binding = PartitionBinding { from: first, first, shift: first as i64, foreign_before: first };
            let resumption = PartitionResumption { binding, continuation: Continuation::From(first..=first) };
            let partitions = [(0, resumption)].into();
            plan.sources[0].stream_mut().binding =
                Some(TopicBinding { resumed: Some(ControlIndex(2)), partitions, ..TopicBinding::default() });
        }

        let node = NodeId(self.random.below(3) as u32);
        let mut rig = SinkRig::new(&Arc::new(plan), node, 1, 1 << 20);
        rig.set_rights(Some(self.cluster.epoch), MonotonicTime(i64::MAX));
        for payload in &self.old_topic[..self.cluster.old_events] {
            rig.append(payload.as_bytes());
        }
        if let Some(first) = self.cluster.resumed_at {
            rig.skip_to(first);
            for payload in self.new_topic.iter().flatten() {
                rig.append(payload.as_bytes());
            }
        }
        self.owner = (node, rig);
        self.note(&format!("{node} owns the range in {}", self.cluster.epoch));
    }

    /// In each step, an event arrives with the given chance per mille.
    fn steps(&mut self, count: u64, event_chance: u32) -> Result<(), String> {
        for _ in 0..count {
            self.now = MonotonicTime(self.now.0 + STEP_MICROS);
            if self.random.chance(event_chance) {
                self.produce();
            }

            let (node, rig) = &mut self.owner;
            for command in rig.tick(self.now, Timestamp(self.now.0)) {
                let reply = match command {
                    SinkCommand::Store(request) => SinkReply::Store(self.cluster.objects.perform(self.now, &request)),
                    SinkCommand::Send(ticket, batch) => {
                        SinkReply::Sent(ticket, self.destination.receive(*node, &batch))
                    }
                    SinkCommand::Open { ticket, sink, fence } => {
                        SinkReply::Opened(ticket, Ok(self.destination.open(&sink.name, *node, ticket, &fence)))
                    }
                    other => return Err(format!("unexpected {other:?}")),
                };
                rig.engine.reply(self.now, reply);
            }
        }
        Ok(())
    }

    fn produce(&mut self) {
        let number = self.old_topic.len() + self.new_topic.as_ref().map_or(0, Vec::len);
        // All events lie within the slack, so that none is skipped.
        let payload = format!(r#"{{"ts":"{}","user":{{"id":"u{number}"}}}}"#, Timestamp(1_000 * number as i64));
        self.owner.1.append(payload.as_bytes());
        match &mut self.new_topic {
            Some(new_topic) => new_topic.push(payload),
            None => {
                self.old_topic.push(payload);
                self.cluster.old_events += 1;
            }
        }
    }

    fn check(&mut self, may_repeat: bool) -> Result<(), String> {
        let mut arrivals: BTreeMap<String, usize> = BTreeMap::new();
        for record in self.destination.of("out") {
            *arrivals.entry(key::parts(&record.key).concat()).or_default() += 1;
        }
        if let Some((user, count)) = arrivals.iter().find(|(_, count)| **count > 1 && !may_repeat) {
            return Err(format!("the event of {user} has arrived {count} times"));
        }

        let new_events = self.new_topic.as_ref().map_or(0, Vec::len);
        let mut readable = (0..self.cluster.old_events).chain(self.old_topic.len()..self.old_topic.len() + new_events);
        if let Some(number) = readable.find(|number| !arrivals.contains_key(&format!("u{number}"))) {
            return Err(format!("the event of u{number} is missing"));
        }

        let end =
            self.cluster.resumed_at.map_or(self.cluster.old_events as Offset, |first| first + new_events as Offset);
        let rig = &mut self.owner.1;
        let delivered = rig.engine.statuses(&rig.feed)[0].offsets.get(PartitionId(0));
        if delivered == end {
            Ok(())
        } else {
            Err(format!("the position is at {delivered}, and the log ends at {end}"))
        }
    }

    fn note(&mut self, text: &str) {
        let _ = writeln!(self.trace, "{:>10.3} {text}", self.now.0 as f64 / 1_000.0);
    }
}
