//! The context shared by a node's log reader threads, and the commands they accept. A reader *feeds* a range of keys by
//! passing the rows of those keys to the range's shard.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use featuregrid_actors::feed::FeedBundle;
use featuregrid_actors::host::ShardHandle;
use featuregrid_actors::ownership::placement::PlacementCandidate;
use featuregrid_actors::shard::ShardAssignment;
use featuregrid_base::log::EventLog;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Incarnation, PartitionId};
use featuregrid_protocol::position::RangePositions;
use featuregrid_protocol::range::RangeSet;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::barrier::ReaderBarrier;
use super::dead_letters::writer::DeadLetterWriter;
use super::sink_gate::SinkGate;
use crate::schemas::SchemaCatalog;
use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;
use crate::state::visibility::VisibleState;
use crate::telemetry::NodeMetrics;
use crate::telemetry::freshness::FreshnessTracker;

pub enum ReaderCommand {
    /// Shard `at` was restarted as `handle`.
    Restarted { at: usize, handle: ShardHandle },
    /// A partition was added to its topic.
    Discovered(PartitionId),
    /// Feed these ranges from their positions.
    Attach(RangePositions),
    /// Stop feeding these ranges. The reader confirms by dropping the sender.
    Detach(RangeSet, mpsc::Sender<()>),
    /// A partition has halted, for a reason its reader cannot see.
    Halted(PartitionId),
}

/// The cluster as seen by the log readers.
pub trait FeedPeers: Send + Sync {
    /// The nodes eligible to read partitions for the cluster, including this one.
    fn candidates(&self) -> Vec<PlacementCandidate>;
    /// Sends feed messages, best effort, encoded for the format level `level`.
    fn send_feed(&self, bundle: FeedBundle, level: FormatLevel);
}

#[derive(Clone)]
pub struct IngestContext {
    pub me: Incarnation,
    pub log: Arc<dyn EventLog>,
    pub plans: Arc<PlanRegistry>,
    pub schemas: Arc<SchemaCatalog>,
    /// `None` if this node reads every partition itself.
    pub peers: Option<Arc<dyn FeedPeers>>,
    /// Stops the threads while definitions are about to change.
    pub barrier: Arc<ReaderBarrier>,
    /// `None` if dead letters are not written.
    pub dead_letters: Option<Arc<DeadLetterWriter>>,
    pub sinks: SinkGate,
    pub progress: Arc<IngestProgress>,
    pub assignment: ShardAssignment,
    pub visible: Arc<VisibleState>,
    pub metrics: Arc<NodeMetrics>,
    /// Indicates whether the initial replay has finished.
    pub freshness: Arc<FreshnessTracker>,
    /// Bytes of entity state at which reading pauses.
    pub memory_budget: usize,
    /// Runs the shards.
    pub runtime: Handle,
    /// Set to stop the reader threads.
    pub stop: Arc<AtomicBool>,
    /// The number of reader threads that are running.
    pub running_readers: Arc<AtomicUsize>,
    /// Reads one partition to its end before the next is begun.
    pub sequential_partitions: bool,
}
