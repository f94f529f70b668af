//! A run as data: cluster, workload, and every fault with its time and target. A seed expands to a plan, which can be
//! saved as JSON and replayed after the scenario's code has changed.

mod validation;

use serde::{Deserialize, Serialize};

use crate::environment::net::{NetFaultRates, NetRule};
use crate::environment::registry::RegistryFault;
use crate::environment::store::{StoreFaultRates, StoreRule};

/// Fully determines a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunPlan {
    /// The scenario it was expanded from.
    pub scenario: String,
    /// The seed it was expanded from; also seeds the run's random streams.
    pub seed: u64,
    pub cluster: ClusterPlan,
    pub workload: WorkloadPlan,
    /// Length of the phase with faults, milliseconds.
    pub safety_ms: u32,
    /// Time to recover after that phase, milliseconds.
    pub liveness_ms: u32,
    /// In order of time.
    pub faults: Vec<ScheduledFault>,
}

/// Cluster size and node settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterPlan {
    /// Nodes that start with the run.
    pub nodes: u32,
    /// Nodes that exist only once a fault starts them.
    pub spare_nodes: u32,
    /// Source partitions at genesis.
    pub partitions: u32,
    /// Ranges of the key space, a power of two.
    pub ranges: u32,
    /// Replicas of each range in addition to the owner's.
    pub standbys: u32,
    /// Rates of the nodes' clocks against the world's, parts per million.
    pub clock_ppm: Vec<i32>,
    /// Relative placement weights of the nodes; 1 by default.
    #[serde(default)]
    pub weights: Vec<u32>,
    /// Tick interval of a node, milliseconds.
    pub turn_ms: u32,
    /// Maximum number of records per fetch.
    pub fetch_records: u32,
    /// Snapshot interval, milliseconds.
    pub snapshot_ms: u32,
    /// Silence after which a node is suspected, milliseconds.
    pub suspect_ms: u32,
    /// Whether the cluster begins at format level 1 instead of the newest.
    #[serde(default)]
    pub begins_at_level_one: bool,
    /// Nodes that stand for the previous release: they never confirm a higher level.
    #[serde(default)]
    pub old_nodes: Vec<u32>,
    /// Whether a backfill is switched to as soon as the snapshots allow it, without waiting for all replicas.
    #[serde(default)]
    pub switches_early: bool,
}

/// The generated events and reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadPlan {
    /// Records appended per second, all partitions.
    pub events_per_s: u32,
    /// Reads per second, all nodes.
    pub reads_per_s: u32,
    /// Distinct users.
    pub keys: u32,
    /// Maximum lag of an event time behind its log timestamp, milliseconds.
    pub disorder_ms: u32,
    /// Per mille of records that are late, malformed, in the future or tombstones, each.
    pub odd: u32,
    /// Per mille of records that follow a hole in the offsets.
    pub holes: u32,
    /// Per mille of records that a producer sends again, or whose event id it uses again.
    #[serde(default)]
    pub repeats: u32,
    /// Per mille of records that follow an offset gap about as long as ids are remembered.
    #[serde(default)]
    pub leaps: u32,
    /// Interval at which the small set of active users changes, milliseconds; 0: all users are always active.
    #[serde(default)]
    pub spell_ms: u32,
    /// Maximum number of rows in a record; 0: the source has no `explode`.
    #[serde(default)]
    pub rows: u32,
    /// Interval at which the producer changes its Avro schema, milliseconds; 0: records are JSON.
    #[serde(default)]
    pub schema_ms: u32,
    /// Seconds by which each text of the definitions raises the allowed lateness.
    #[serde(default)]
    pub lateness_step_s: u32,
    /// Whether the source has a `dedup_window`.
    #[serde(default)]
    pub has_dedup_window: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sinks: Option<SinkWorkload>,
}

/// Selects definitions with sinks, and what they must achieve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkWorkload {
    /// Per mille of requests to a destination or model that fail, half of them after they took effect.
    pub failures: u32,
    /// Per mille of transactions that are delayed by seconds.
    pub delays: u32,
    pub buffer_bytes: usize,
    /// Whether `allowed_lateness` equals `slack`.
    pub is_lenient: bool,
    /// Whether the faults are long enough to excuse skipped records.
    pub may_skip: bool,
    /// Whether replicas are restored, after which a duplicate event may trigger a record.
    pub may_send_duplicates: bool,
    /// How far the event times of partition 0 are behind those of the others, milliseconds.
    #[serde(default)]
    pub lag_ms: u32,
    /// For how long frames may wait for the sinks without a break, milliseconds.
    #[serde(default)]
    pub hold_ms_max: Option<u32>,
}

/// A fault or operation and its start time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledFault {
    pub at_ms: u32,
    #[serde(flatten)]
    pub kind: SimFaultKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "fault")]
pub enum SimFaultKind {
    /// The node dies, loses its memory, and starts again later.
    Crash { node: u32, for_ms: u32 },
    /// The node's shard fails and is restarted empty.
    ShardCrash { node: u32 },
    /// The node pauses and keeps its memory; messages to it are lost.
    Suspend { node: u32, for_ms: u32 },
    /// The node pauses; messages to it are queued and arrive together when it resumes as a zombie.
    Freeze { node: u32, for_ms: u32 },
    /// The node's clocks run at another rate from now on.
    ClockRate {
        node: u32,
        /// Against the world's, parts per million.
        ppm: i32,
    },
    /// The network misbehaves.
    Net { weather: NetFaultRates, for_ms: u32 },
    /// A one-way network partition.
    Cut { from: u32, to: u32, for_ms: u32 },
    /// Single messages are treated by a rule.
    Message { rule: NetRule, for_ms: u32 },
    /// One node cannot reach the store.
    StoreCut { node: u32, for_ms: u32 },
    /// The store misbehaves.
    Store { weather: StoreFaultRates, for_ms: u32 },
    /// Single writes are treated by a rule.
    Write { rule: StoreRule, for_ms: u32 },
    /// The next definitions are applied at a node.
    Apply { node: u32 },
    /// The same with a backfill, which may compute all views again.
    Backfill { node: u32, rebuilds: bool },
    /// The running backfill is cancelled at a node.
    Cancel { node: u32 },
    /// The users with these numbers are erased at a node, as soon as no backfill runs.
    Erase { node: u32, users: Vec<u32> },
    /// An operator stops the source at a node, and resumes it on a mirror of its topic.
    Mirror { node: u32 },
    /// The topic is lost. An operator stops the source at a node, and resumes it on a new topic.
    LoseTopic { node: u32 },
    /// A node makes one attempt to raise the format level.
    Upgrade { node: u32 },
    /// The number of ranges is multiplied at a node, by a power of two.
    Split { node: u32, factor: u32 },
    /// A range is moved to a node.
    Move {
        /// Index of the range.
        range: u32,
        to: u32,
    },
    /// A spare node starts.
    Join { node: u32 },
    /// The topic gets one more partition.
    AddPartition,
    /// Another broker leads the partition; fetches stall during the election.
    LeaderChange { partition: u32 },
    /// The log deletes the records below the durable offsets, once.
    Retention,
    /// The log keeps deleting records shortly after they are snapshotted.
    ShortRetention { for_ms: u32 },
    /// A node's fetches from a partition stall.
    FetchStall { node: u32, partition: u32, for_ms: u32 },
    /// The reader of a partition is to run on this node from now on.
    ReaderTo { partition: u32, node: u32 },
    /// No events are produced.
    Quiet { for_ms: u32 },
    /// An operator asks for a resend of the sink `cache`.
    Resend,
    /// The schema registry misbehaves.
    Registry { state: RegistryFault, for_ms: u32 },
}

impl SimFaultKind {
    /// How long it lasts, in milliseconds, unless it is a single event.
    pub fn duration_mut(&mut self) -> Option<&mut u32> {
        match self {
            Self::Crash { for_ms, .. }
            | Self::Suspend { for_ms, .. }
            | Self::Freeze { for_ms, .. }
            | Self::Net { for_ms, .. }
            | Self::Cut { for_ms, .. }
            | Self::Message { for_ms, .. }
            | Self::StoreCut { for_ms, .. }
            | Self::Store { for_ms, .. }
            | Self::Write { for_ms, .. }
            | Self::ShortRetention { for_ms }
            | Self::FetchStall { for_ms, .. }
            | Self::Quiet { for_ms }
            | Self::Registry { for_ms, .. } => Some(for_ms),
            _ => None,
        }
    }

    /// The name in reports.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Crash { .. } => "crash",
            Self::ShardCrash { .. } => "shard_crash",
            Self::Suspend { .. } => "suspend",
            Self::Freeze { .. } => "freeze",
            Self::ClockRate { .. } => "clock_rate",
            Self::Net { .. } => "net",
            Self::Cut { .. } => "cut",
            Self::Message { .. } => "message",
            Self::Store { .. } => "store",
            Self::StoreCut { .. } => "store_cut",
            Self::Write { .. } => "write",
            Self::Apply { .. } => "apply",
            Self::Backfill { .. } => "backfill",
            Self::Cancel { .. } => "cancel",
            Self::Erase { .. } => "erase",
            Self::Upgrade { .. } => "upgrade",
            Self::Split { .. } => "split",
            Self::Mirror { .. } => "mirror",
            Self::LoseTopic { .. } => "lose_topic",
            Self::Move { .. } => "move",
            Self::Join { .. } => "join",
            Self::AddPartition => "add_partition",
            Self::LeaderChange { .. } => "leader_change",
            Self::Retention => "retention",
            Self::ShortRetention { .. } => "short_retention",
            Self::FetchStall { .. } => "fetch_stall",
            Self::ReaderTo { .. } => "reader_to",
            Self::Quiet { .. } => "quiet",
            Self::Resend => "resend",
            Self::Registry { .. } => "registry",
        }
    }
}
