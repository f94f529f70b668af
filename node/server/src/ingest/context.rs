//! The context shared by a node's reader threads, and the commands they accept.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use featuregrid_actors::feed::FeedMessage;
use featuregrid_actors::host::ShardHandle;
use featuregrid_actors::ownership::placement::PlacementCandidate;
use featuregrid_protocol::ids::{Incarnation, NodeId, PartitionId};
use featuregrid_protocol::position::{PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use tokio::runtime::Handle;

use super::EventLog;
use super::barrier::ReaderBarrier;
use super::dead_letters::writer::DeadLetterWriter;
use crate::schemas::SchemaCatalog;
use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;
use crate::telemetry::NodeMetrics;
use crate::telemetry::freshness::FreshnessTracker;

/// Ranges with identical positions. Partitions without an entry are at their start offset.
#[derive(Clone, Debug)]
pub struct StartPosition {
    pub ranges: RangeSet,
    pub positions: PartitionPositions,
}

impl StartPosition {
    /// Groups ranges by their positions.
    #[must_use]
    pub fn group(range_positions: impl IntoIterator<Item = (RangeId, PartitionPositions)>) -> Vec<Self> {
        let mut start_positions: Vec<Self> = Vec::new();
        for (range, positions) in range_positions {
            match start_positions.iter_mut().find(|start| start.positions == positions) {
                Some(start) => start.ranges.insert(range),
                None => start_positions.push(Self { ranges: RangeSet::from_iter([range]), positions }),
            }
        }
        start_positions
    }
}

pub enum ReaderCommand {
    /// Shard `at` was restarted as `handle`, with its ranges restored from snapshots.
    Restarted { at: usize, handle: ShardHandle, start_positions: Vec<StartPosition> },
    /// A partition was added to its topic. It is read from its start offset for all of `ranges`.
    Discovered {
        partition: PartitionId,
        /// Every range that the node holds.
        ranges: RangeSet,
    },
    /// Ranges have caught up and are close behind the readers.
    Joined(Vec<StartPosition>),
    /// Ranges are no longer held. A thread drops the token once it has stopped feeding them.
    Left(RangeSet, Arc<()>),
    /// A partition has halted, for a reason its reader cannot see.
    Halted(PartitionId),
}

/// The cluster as seen by the log readers.
pub trait FeedPeers: Send + Sync {
    /// The nodes eligible to read partitions for the cluster, including this one.
    fn candidates(&self) -> Vec<PlacementCandidate>;
    /// Sends a feed message, best effort.
    fn send_feed(&self, to: NodeId, message: FeedMessage);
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
    pub progress: Arc<IngestProgress>,
    pub metrics: Arc<NodeMetrics>,
    /// Indicates whether the initial replay has finished.
    pub freshness: Arc<FreshnessTracker>,
    /// Bytes of entity state at which reading pauses.
    pub memory_budget: usize,
    /// Runs the shards.
    pub runtime: Handle,
    /// Ends the loop.
    pub stop: Arc<AtomicBool>,
    /// How many threads run.
    pub running_readers: Arc<AtomicUsize>,
    /// Reads one partition to its end before the next is begun.
    pub sequential_partitions: bool,
}

/// The ranges, grouped by their position in one partition.
pub type PositionGroups = Vec<(PartitionPosition, RangeSet)>;
