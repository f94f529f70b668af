//! Simulated clients. They read random keys at random nodes, now or at a nearby time, often with the token of an
//! earlier reply. They ignore placement, so most reads reach a node that does not own the key.

use featuregrid_oracle::ReferenceAsOf;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::key;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{FeatureReading, ValueStatus};

use super::message::{SimRead, SimReadReply};
use super::{EPOCH, MachineState, SimEvent, SimWorld};
use crate::environment::event_queue::SimMicros;
use crate::invariants::ObservedFact;
use crate::plan::WorkloadPlan;
use crate::random::RandomStream;

/// Clients, each with the token it saw last.
#[derive(Debug)]
pub struct SimClients {
    random: RandomStream,
    workload: WorkloadPlan,
    tokens: Vec<OffsetVector>,
    reads: u64,
}

impl SimClients {
    /// A handful of clients that have read nothing yet.
    #[must_use]
    pub fn new(random: RandomStream, workload: WorkloadPlan) -> Self {
        Self { random, workload, tokens: vec![OffsetVector::default(); 5], reads: 0 }
    }

    /// The next read, and the node it goes to.
    fn next(&mut self, now: SimMicros, nodes: &[NodeId], ranges: u32) -> Option<(NodeId, SimRead)> {
        let to = *self.random.pick(nodes)?;
        self.reads += 1;
        let (view, part) = match self.random.below(10) {
            0..6 => ("user_spend", format!("u{}", self.user())),
            6..9 => ("shop_sales", format!("s{}", self.random.below(8))),
            _ => ("country_sales", format!("s{}", self.random.below(8))),
        };
        let mut bytes = Vec::new();
        key::encode([part.as_str()], &mut bytes);
        let wall = Timestamp(EPOCH.0 + now);
        let as_of = match self.random.below(10) {
            0..5 => ReferenceAsOf::Now(wall),
            // Whole seconds hit the edges of windows and tiles.
            5 => ReferenceAsOf::At(Timestamp(wall.0 / 1_000_000 * 1_000_000 + self.random.between(-2, 2) * 1_000_000)),
            // Tenths of seconds hit event times.
            6 => ReferenceAsOf::At(Timestamp(wall.0 / 100_000 * 100_000 - self.random.between(0, 15) * 100_000)),
            7..9 => ReferenceAsOf::At(Timestamp(wall.0 + self.random.between(-4_000_000, 3_000_000))),
            _ => ReferenceAsOf::At(Timestamp(wall.0 + self.random.between(5_000_000, 70_000_000))),
        };
        let client = self.reads as usize % self.tokens.len();
        let at_least = if self.random.chance(400) { self.tokens[client].clone() } else { OffsetVector::default() };
        let range = RangeId::of(key::KeyHash::of(&bytes), ranges.trailing_zeros() as u8);
        Some((to, SimRead { id: self.reads, view: view.to_owned(), key: bytes, range, as_of, at_least }))
    }

    fn user(&mut self) -> u64 {
        let keys = u64::from(self.workload.keys.max(1));
        // The minimum of two draws favours the hot users.
        self.random.below(keys + 1).min(self.random.below(keys))
    }

    fn pause(&mut self) -> SimMicros {
        let mean = 1_000_000 / i64::from(self.workload.reads_per_s.max(1));
        self.random.between(mean / 4, mean * 7 / 4)
    }
}

impl SimWorld<'_, '_> {
    pub(super) fn client_read(&mut self) {
        let now = self.heap.now();
        let on = |machine: &super::Machine| matches!(machine.state, MachineState::On);
        let nodes: Vec<NodeId> =
            (0..).map(NodeId).zip(&self.machines).filter(|(_, machine)| on(machine)).map(|(node, _)| node).collect();
        if let Some((to, read)) = self.clients.next(now, &nodes, self.ranges) {
            self.recording.iter_mut().for_each(|recording| recording.on_read(read.id, now));
            self.with_node(to, |node, context| node.on_read(context, read, true));
        }
        let pause = self.clients.pause();
        self.heap.push(now + pause, SimEvent::Read);
    }

    /// Records the token of a reply and checks the reply.
    pub(super) fn on_read_answer(&mut self, answer: &SimReadReply) {
        let client = answer.read.id as usize % self.clients.tokens.len();
        self.clients.tokens[client].raise(&answer.v);
        self.observer.report.reads += 1;
        self.record_reply(answer.read.id, &answer.v);
        self.observer.observe(
            self.heap.now(),
            &ObservedFact::Served { node: answer.node, range: answer.read.range, v: &answer.v },
        );
        self.compare(answer);
    }

    /// Compares a reply with the reference implementation.
    pub(super) fn compare(&mut self, answer: &SimReadReply) {
        let now = self.heap.now();
        let SimReadReply { read, node, v, reading } = answer;
        let mut want = match self.reference.read(reading.index, v, &read.view, &read.key, read.as_of) {
            Ok(want) => want,
            Err(error) => {
                let reason = format!("answered under {}, but {error}", reading.index);
                self.observer.observe(now, &ObservedFact::Halted { node: *node, reason: &reason });
                return;
            }
        };
        let plan = self.reference.plan(reading.index);
        // After a gap, a flagged value may be anything. The lost records may also have moved the clock.
        if plan.is_some_and(|plan| super::source_moves::has_gap(plan)) {
            (want.evaluation_time, want.edge) = (reading.evaluation_time, reading.edge);
            // Whether an entity is found depends on the longest window of its view.
            let is_any_flagged = reading.readings.iter().any(|got| got.partial_coverage);
            let may_differ = |got: &FeatureReading| match got.status {
                ValueStatus::OutOfRange => true,
                ValueStatus::NotFound => is_any_flagged,
                _ => got.partial_coverage,
            };
            for (wanted, flagged) in want.readings.iter_mut().zip(&reading.readings).filter(|(_, got)| may_differ(got))
            {
                wanted.clone_from(flagged);
            }
        }
        let view = plan.and_then(|plan| plan.views.iter().find(|view| view.name == read.view));
        let features: Vec<&str> = view.iter().flat_map(|view| view.results()).collect();
        self.observer.note(now, node.node.0, "read", read.id, || format!("{} {:?} {v:?}", read.view, reading.readings));
        let fact = ObservedFact::Read {
            node: *node,
            view: &read.view,
            key: &read.key,
            as_of: read.as_of,
            at_least: &read.at_least,
            v,
            got: reading,
            want: &want,
            features: &features,
        };
        self.observer.observe(now, &fact);
    }
}
