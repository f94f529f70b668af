//! The values of all metrics, in one struct that the components share. [`super::sample`] sets those that are sampled at
//! scrape time.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::PENDING_UPLOAD_BYTES_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeMetric, text};
use prometheus_client::metrics::TypedMetric;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry, Unit};

use super::answered::{self, Answered};
use super::histogram::{FRESHNESS_EDGES, Histogram, READ_EDGES, STAGE_EDGES};
use super::ingested::{PartitionMeter, SourceMeter};
use super::names::{self, ANSWERS, MEMBER_STATES, Name};
use super::traces::Records;
use crate::clock;

/// Label names with their values.
pub(super) type Labels = Vec<(&'static str, String)>;
pub(super) type Count = Counter<u64, AtomicU64>;
pub(super) type Seconds = Counter<f64, AtomicU64>;
pub(super) type Level = Gauge<u64, AtomicU64>;
pub(super) type Age = Gauge<f64, AtomicU64>;

/// A stage in the processing of an event or a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// From the record's log timestamp to its poll.
    Queue,
    /// From the first record of a poll to the end of its batch.
    Decode,
    /// From a chunk to its frames at every shard, permits included.
    Route,
    /// One frame in one shard.
    Fold,
    /// From the hand-over until every shard has applied the frame.
    Visible,
    /// Until the shards have answered.
    Read,
    /// One slice of a snapshot in one shard.
    Snapshot,
    /// Loading the evicted entities of one batch from disk.
    Activate,
}

/// Why ingest is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A shard's mailbox is full.
    Shards,
    /// Dead letters are not on disk yet.
    DeadLetters,
    /// Entity state is at its budget.
    Memory,
    /// Definitions are about to change.
    Definitions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    Ok,
    /// The request is invalid or names something that does not exist.
    Invalid,
    /// The state did not catch up before the deadline.
    Deadline,
    /// A temporary failure; the client may retry.
    Unavailable,
    /// An internal error.
    Error,
}

const STAGES: [&str; 8] = ["queue", "decode", "route", "fold", "visible", "read", "snapshot", "activate"];
const CAUSES: [&str; 4] = ["shards", "dead_letters", "memory", "definitions"];
const ENDED: [&str; 5] = ["ok", "invalid", "deadline", "unavailable", "error"];
pub(crate) const ROW_OUTCOMES: [&str; 3] = ["applied", "duplicate", "rejected"];

/// Every metric of a node.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    sources: Vec<Arc<SourceMeter>>,
    partitions: Mutex<BTreeMap<PartitionId, Arc<PartitionMeter>>>,
    /// From event time until visible to reads, measured after the initial catch-up.
    pub event_to_feature: Histogram,
    stages: [Histogram; STAGES.len()],
    reads: Family<Labels, Histogram, fn() -> Histogram>,
    pushes: [Histogram; ENDED.len()],
    backpressure: [Seconds; CAUSES.len()],
    answered: Answered,
    /// Records of sampled traces, if a trace collector is configured.
    pub(crate) traced: Option<Records>,
    pub(crate) sampled: Sampled,
}

/// Set by [`crate::serve::monitoring::sample`].
#[derive(Debug)]
pub(crate) struct Sampled {
    pub(crate) rows: Family<Labels, Count, fn() -> Count>,
    pub(crate) freshness: Family<Labels, Age>,
    pub(crate) lag: Family<Labels, Level>,
    pub(crate) halted: Level,
    pub(crate) paused: Level,
    pub(crate) state: [Level; 2],
    pub(crate) budget: Level,
    pub(crate) actors: [Level; 2],
    pub(crate) members: [Level; MEMBER_STATES.len()],
    pub(crate) partitions: [Level; 2],
    pub(crate) ranges: [Level; 3],
    pub(crate) moves: [Count; 2],
    pub(crate) move_pause: Age,
    pub(crate) epoch: Level,
    pub(crate) lease: Level,
    pub(crate) control_index: Level,
    pub(crate) store: [Count; ANSWERS.len()],
    pub(crate) store_bytes: [Count; 2],
    pub(crate) store_billed: [Count; 2],
    pub(crate) parts_read: [Count; 2],
    pub(crate) parts_kept: Level,
    pub(crate) snapshot_age: Age,
    pub(crate) snapshots: [Count; 4],
    pub(crate) snapshot_bytes: Count,
    pub(crate) snapshot_debt: Level,
    pub(crate) history_events: Count,
    pub(crate) history_bytes: Count,
    pub(crate) history_lag: Family<Labels, Level>,
    pub(crate) history_missing: Count,
    pub(crate) snapshot_alarm: Level,
    pub(crate) staleness: Family<Labels, Age>,
    pub(crate) recovery_records: Level,
    pub(crate) recovery_time: Age,
    pub(crate) accounting: Level,
}

impl Metrics {
    /// Registers all metrics for the sources and views of `plan`.
    #[must_use]
    pub fn new(plan: &Plan) -> Self {
        let mut registry = Registry::default();
        let to = &mut registry;
        let sources = SourceMeter::all(to, plan);
        let rows = family(to, &names::VIEW_ROWS, Count::default as fn() -> Count);
        let event_to_feature = Histogram::new(&FRESHNESS_EDGES);
        register(to, &names::EVENT_TO_FEATURE, event_to_feature.clone());
        let stages = family(to, &names::STAGE, stage as fn() -> Histogram);
        let reads = family(to, &names::READ, read as fn() -> Histogram);
        let pushes = family(to, &names::PUSH, read as fn() -> Histogram);
        let answered = Answered::new(to, plan);
        let freshness = Family::default();
        register(to, &names::FEATURE_FRESHNESS, freshness.clone());
        let lag = Family::default();
        register(to, &names::CONSUMER_LAG, lag.clone());
        let halted = level(to, &names::PARTITIONS_HALTED, &[]);
        let backpressure = family(to, &names::BACKPRESSURE, Seconds::default as fn() -> Seconds);
        let snapshot_age = Age::default();
        let snapshot_bytes = Count::default();
        register(to, &names::SNAPSHOT_AGE, snapshot_age.clone());
        register(to, &names::SNAPSHOT_BYTES, snapshot_bytes.clone());
        let [history_events, history_bytes, history_missing] = [Count::default(), Count::default(), Count::default()];
        register(to, &names::HISTORY_EVENTS, history_events.clone());
        register(to, &names::HISTORY_BYTES, history_bytes.clone());
        register(to, &names::HISTORY_MISSING, history_missing.clone());
        let history_lag = Family::default();
        register(to, &names::HISTORY_LAG, history_lag.clone());
        let staleness = Family::default();
        let recovery_time = Age::default();
        let move_pause = Age::default();
        register(to, &names::MOVE_PAUSE, move_pause.clone());
        register(to, &names::STALENESS, staleness.clone());
        register(to, &names::RECOVERY_TIME, recovery_time.clone());
        level(to, &names::SNAPSHOT_DEBT_MAX, &[]).set(PENDING_UPLOAD_BYTES_MAX as u64);
        let sampled = Sampled {
            rows,
            freshness,
            lag,
            halted,
            paused: level(to, &names::CONSUMPTION_PAUSED, &[]),
            state: series(to, &names::STATE_BYTES, ["memory", "disk"]),
            budget: level(to, &names::MEMORY_BUDGET, &[]),
            actors: series(to, &names::ACTORS, ["resident", "passivated"]),
            members: series(to, &names::MEMBERS, MEMBER_STATES),
            partitions: series(to, &names::PARTITIONS, ["self", "other"]),
            ranges: series(to, &names::RANGES, ["owned", "held", "coming"]),
            moves: series(to, &names::RANGE_MOVES, ["in", "out"]),
            move_pause,
            epoch: level(to, &names::RANGE_EPOCH, &[]),
            lease: level(to, &names::LEASE_VALID, &[]),
            control_index: level(to, &names::CONTROL_INDEX, &[]),
            store: {
                let requests = family(to, &names::STORE_REQUESTS, Count::default as fn() -> Count);
                ANSWERS.map(|(request, outcome)| of(&requests, &names::STORE_REQUESTS, &[request, outcome]))
            },
            store_bytes: series(to, &names::STORE_BYTES, ["read", "written"]),
            store_billed: series(to, &names::STORE_BILLED, ["write", "read"]),
            parts_read: series(to, &names::PARTS_READ, ["disk", "store"]),
            parts_kept: level(to, &names::PARTS_KEPT, &[]),
            snapshot_age,
            snapshots: series(to, &names::SNAPSHOTS, ["base", "delta", "quiet", "failed"]),
            snapshot_bytes,
            snapshot_debt: level(to, &names::SNAPSHOT_DEBT, &[]),
            history_events,
            history_bytes,
            history_lag,
            history_missing,
            snapshot_alarm: level(to, &names::SNAPSHOT_ALARM, &[]),
            staleness,
            recovery_records: level(to, &names::RECOVERY_RECORDS, &[]),
            recovery_time,
            accounting: level(to, &names::ACCOUNTING_HOLDS, &[]),
        };
        let started = Age::default();
        started.set(seconds(Span(clock::wall().0)));
        register(to, &names::START_TIME, started);
        register(to, &names::BUILD_INFO, Info::new(labels(&names::BUILD_INFO, &[env!("CARGO_PKG_VERSION")])));
        Self {
            sources,
            partitions: Mutex::default(),
            event_to_feature,
            stages: STAGES.map(|stage| of(&stages, &names::STAGE, &[stage])),
            reads,
            pushes: ENDED.map(|ended| of(&pushes, &names::PUSH, &[ended])),
            backpressure: CAUSES.map(|cause| of(&backpressure, &names::BACKPRESSURE, &[cause])),
            answered,
            traced: Records::wanted(),
            sampled,
            registry,
        }
    }

    /// The meter of a partition, counting from `next`. A restarted log reader gets the same meter.
    #[must_use]
    pub fn partition(
        &self,
        partition: PartitionId,
        next: Offset,
        counters: &PartitionCounters,
    ) -> Option<Arc<PartitionMeter>> {
        let source = self.source(partition)?;
        let mut partitions = self.partitions.lock();
        let begin = || Arc::new(PartitionMeter::new(source, next, counters.clone()));
        let meter = Arc::clone(partitions.entry(partition).or_insert_with(begin));
        meter.begin(next, counters);
        Some(meter)
    }

    pub(super) fn source(&self, partition: PartitionId) -> Option<Arc<SourceMeter>> {
        self.sources.get(usize::from(partition.source().0)).map(Arc::clone)
    }

    /// Records the time that a batch spent in a stage.
    pub fn spent(&self, stage: Stage, span: Span) {
        self.stages[stage as usize].observe(span);
    }

    #[must_use]
    pub fn stage(&self, stage: Stage) -> &Histogram {
        &self.stages[stage as usize]
    }

    /// Records a pause of ingest.
    pub fn waited(&self, cause: Cause, span: Span) {
        self.backpressure[cause as usize].inc_by(seconds(span));
    }

    pub fn read(&self, api: &str, ended: Ended, took: Span) {
        let labels = labels(&names::READ, &[api, ENDED[ended as usize]]);
        self.reads.get_or_create(&labels).observe(took);
    }

    pub fn pushed(&self, ended: Ended, took: Span) {
        self.pushes[ended as usize].observe(took);
    }

    /// The feature status counters for the views of `plan`.
    #[must_use]
    pub fn answered(&self, plan: &Plan) -> answered::Counters {
        self.answered.of(plan)
    }

    /// Encodes all metrics as OpenMetrics text. The `Result` is from the library; writing to a `String` cannot fail.
    pub fn encode(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        text::encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

fn read() -> Histogram {
    Histogram::new(&READ_EDGES)
}

fn stage() -> Histogram {
    Histogram::new(&STAGE_EDGES)
}

pub(crate) fn seconds(span: Span) -> f64 {
    span.0 as f64 / 1e6
}

/// Raises a counter to an externally maintained total. It never decreases, even if that total is reset.
pub(crate) fn raise(counter: &Count, to: u64) {
    counter.inner().fetch_max(to, Ordering::Relaxed);
}

/// The label names of a metric with these values.
pub(crate) fn labels(name: &Name, values: &[&str]) -> Labels {
    debug_assert_eq!(name.labels.len(), values.len(), "{}", name.name);
    name.labels.iter().copied().zip(values.iter().map(|value| (*value).to_owned())).collect()
}

fn register(registry: &mut Registry, name: &Name, metric: impl Metric) {
    match name.unit {
        None => registry.register(name.stem(), name.help, metric),
        Some("seconds") => registry.register_with_unit(name.stem(), name.help, Unit::Seconds, metric),
        Some("bytes") => registry.register_with_unit(name.stem(), name.help, Unit::Bytes, metric),
        Some(unit) => registry.register_with_unit(name.stem(), name.help, Unit::Other(unit.to_owned()), metric),
    }
}

/// Registers a metric with labels.
pub(super) fn family<M>(registry: &mut Registry, name: &Name, make: fn() -> M) -> Family<Labels, M, fn() -> M>
where
    M: EncodeMetric + TypedMetric + Debug + Send + Sync + 'static,
{
    let family = Family::new_with_constructor(make);
    register(registry, name, family.clone());
    family
}

/// Returns one series of a family, creating it at zero.
pub(crate) fn of<M: Clone>(family: &Family<Labels, M, fn() -> M>, name: &Name, values: &[&str]) -> M {
    family.get_or_create_owned(&labels(name, values))
}

/// The series of a metric with one label.
fn series<M, const N: usize>(registry: &mut Registry, name: &Name, values: [&str; N]) -> [M; N]
where
    M: EncodeMetric + TypedMetric + Debug + Default + Clone + Send + Sync + 'static,
{
    let family = family(registry, name, M::default as fn() -> M);
    values.map(|value| of(&family, name, &[value]))
}

fn level(registry: &mut Registry, name: &Name, values: &[&str]) -> Level {
    if values.is_empty() {
        let level = Level::default();
        register(registry, name, level.clone());
        return level;
    }
    of(&family(registry, name, Level::default as fn() -> Level), name, values)
}
