//! Counts what the nodes of a settled cluster send to each other and to the store, first idle and then under load.

use featuregrid_actors::ports::StoreRequest;
use featuregrid_protocol::codec;
use serde::Serialize;

use super::message::SimMessage;
use super::ports::SimAction;
use super::{SimEvent, SimWorld};
use crate::plan::{ClusterPlan, WorkloadPlan};
use crate::scenarios::RunPlanBuilder;

/// Ranges that were claimed too early have moved by then, and their former owners have dropped them.
const SETTLING_SECONDS: u32 = 30;
/// Four rounds of keepalives.
const IDLE_SECONDS: u32 = 20;

#[derive(Clone, Copy, Debug)]
pub struct TrafficSettings {
    pub nodes: u32,
    pub ranges: u32,
    pub partitions: u32,
    /// Events for each node and second.
    pub rate: u32,
    /// The length of the load.
    pub seconds: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct TrafficCounts {
    /// A bundle counts once. Gossip is not simulated.
    pub messages: f64,
    pub frames: f64,
    /// Of the messages, without their envelopes.
    pub bytes: f64,
    pub store_reads: f64,
    pub store_writes: f64,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct TrafficReport {
    pub nodes: u32,
    /// For each node and second.
    pub idle: TrafficCounts,
    /// The same under load.
    pub busy: TrafficCounts,
    /// All of the load, for each event.
    pub per_event: TrafficCounts,
}

impl TrafficCounts {
    pub(super) fn add(&mut self, action: &SimAction) {
        match action {
            SimAction::SendBundle(bundle) => {
                self.frames += bundle.messages.iter().filter_map(|it| it.chunk()).count() as f64;
                let fingerprints: Vec<_> = bundle.messages.iter().flat_map(|it| it.fingerprints()).collect();
                self.add_message(&(&bundle.messages, fingerprints));
            }
            SimAction::Send(_, SimMessage::Alive { heartbeat: Some(heartbeat), .. }) => self.add_message(&**heartbeat),
            SimAction::Send(_, SimMessage::Ownership { message, .. }) => self.add_message(message),
            SimAction::Store(StoreRequest::Get { .. } | StoreRequest::List { .. }) => self.store_reads += 1.0,
            SimAction::Store(StoreRequest::Put { .. } | StoreRequest::Delete { .. }) => self.store_writes += 1.0,
            _ => {}
        }
    }

    fn add_message(&mut self, message: &impl Serialize) {
        self.messages += 1.0;
        self.bytes += codec::encode_unbounded(message, "message").map_or(0, |bytes| bytes.len()) as f64;
    }

    fn per(self, count: f64) -> Self {
        let share = |total: f64| (total / count * 1e4).round() / 1e4;
        Self {
            messages: share(self.messages),
            frames: share(self.frames),
            bytes: share(self.bytes),
            store_reads: share(self.store_reads),
            store_writes: share(self.store_writes),
        }
    }
}

/// Runs a cluster with the defaults of the server: two replicas, and a snapshot of each range every minute.
#[must_use]
pub fn measure(TrafficSettings { nodes, ranges, partitions, rate, seconds }: TrafficSettings) -> TrafficReport {
    let mut builder = RunPlanBuilder::new("traffic", 0);
    let plan = builder.plan();
    plan.cluster = ClusterPlan {
        nodes,
        ranges,
        partitions,
        standbys: 1,
        turn_ms: 5,
        fetch_records: 1024,
        snapshot_ms: 60_000,
        ..plan.cluster.clone()
    };
    plan.workload = WorkloadPlan {
        events_per_s: rate * nodes,
        keys: 100_000,
        disorder_ms: 0,
        odd: 0,
        holes: 0,
        repeats: 0,
        leaps: 0,
        ..plan.workload
    };
    let mut world = SimWorld::new(plan, None);
    world.observer.drop_invariants();
    world.start_nodes();
    world.count_traffic(SETTLING_SECONDS);
    let idle = world.count_traffic(IDLE_SECONDS).per((nodes * IDLE_SECONDS).into());
    world.heap.push(world.heap.now(), SimEvent::Produce);
    // The first second has the burst that is not paced.
    world.count_traffic(1);
    let busy = world.count_traffic(seconds);
    let node_seconds = f64::from(nodes * seconds);
    TrafficReport { nodes, idle, busy: busy.per(node_seconds), per_event: busy.per(node_seconds * f64::from(rate)) }
}

impl SimWorld<'_, '_> {
    fn count_traffic(&mut self, seconds: u32) -> TrafficCounts {
        self.traffic = Some(TrafficCounts::default());
        self.run_until(self.heap.now() + i64::from(seconds) * 1_000_000);
        self.traffic.unwrap_or_default()
    }
}
