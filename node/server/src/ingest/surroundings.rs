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

use super::Log;
use super::barrier::Barrier;
use super::dead_letters::writer::LetterWriter;
use crate::state::plans::Plans;
use crate::state::progress::Progress;
use crate::telemetry::Metrics;
use crate::telemetry::freshness::Freshness;

/// Ranges with identical positions. Partitions without an entry are at their start offset.
#[derive(Clone, Debug)]
pub struct Stand {
    pub ranges: RangeSet,
    pub positions: PartitionPositions,
}

impl Stand {
    /// Groups ranges by their positions.
    #[must_use]
    pub fn group(standing: impl IntoIterator<Item = (RangeId, PartitionPositions)>) -> Vec<Self> {
        let mut stands: Vec<Self> = Vec::new();
        for (range, positions) in standing {
            match stands.iter_mut().find(|stand| stand.positions == positions) {
                Some(stand) => stand.ranges.insert(range),
                None => stands.push(Self { ranges: RangeSet::from_iter([range]), positions }),
            }
        }
        stands
    }
}

pub enum Command {
    /// Shard `at` was restarted as `handle`, with its ranges restored from snapshots.
    Restarted { at: usize, handle: ShardHandle, stands: Vec<Stand> },
    /// A partition was added to its topic. It is read from its start offset for all of `ranges`.
    Discovered {
        partition: PartitionId,
        /// Every range that the node holds.
        ranges: RangeSet,
    },
    /// Ranges have caught up and are close behind the readers.
    Joined(Vec<Stand>),
    /// Ranges are no longer held. A thread drops the token once it has stopped feeding them.
    Left(RangeSet, Arc<()>),
    /// A partition has halted, for a reason its reader cannot see.
    Halted(PartitionId),
}

/// The cluster as seen by the log readers.
pub trait OtherReaders: Send + Sync {
    /// The nodes eligible to read partitions for the cluster, including this one.
    fn candidates(&self) -> Vec<PlacementCandidate>;
    /// Sends a feed message, best effort.
    fn say(&self, to: NodeId, said: FeedMessage);
}

#[derive(Clone)]
pub struct Surroundings {
    pub me: Incarnation,
    pub log: Arc<dyn Log>,
    pub plans: Arc<Plans>,
    /// `None` if this node reads every partition itself.
    pub others: Option<Arc<dyn OtherReaders>>,
    /// Stops the threads while definitions are about to change.
    pub barrier: Arc<Barrier>,
    /// `None` if dead letters are not written.
    pub letters: Option<Arc<LetterWriter>>,
    pub progress: Arc<Progress>,
    pub metrics: Arc<Metrics>,
    /// Indicates whether the initial replay has finished.
    pub freshness: Arc<Freshness>,
    /// Bytes of entity state at which reading pauses.
    pub memory_budget: usize,
    /// Runs the shards.
    pub runtime: Handle,
    /// Ends the loop.
    pub stop: Arc<AtomicBool>,
    /// How many threads run.
    pub reading: Arc<AtomicUsize>,
    /// Reads one partition to its end before the next is begun.
    pub one_after_the_other: bool,
}

/// The ranges, grouped by their position in one partition.
pub type Groups = Vec<(PartitionPosition, RangeSet)>;
