//! What every reading thread of a node shares, and what it may be told. Knows no loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use featuregrid_actors::feed::Between;
use featuregrid_actors::host::ShardHandle;
use featuregrid_actors::ownership::placement::Candidate;
use featuregrid_protocol::ids::{Incarnation, NodeId, PartitionId};
use featuregrid_protocol::position::{PartitionPosition, Positions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use tokio::runtime::Handle;

use super::Log;
use super::barrier::Barrier;
use super::dead_letters::writer::LetterWriter;
use crate::state::plans::Plans;
use crate::state::progress::Progress;
use crate::telemetry::Metrics;
use crate::telemetry::freshness::Freshness;

/// Ranges that stand together; at the beginning of partitions that are not named.
#[derive(Clone, Debug)]
pub struct Stand {
    /// Which.
    pub ranges: RangeSet,
    /// Where.
    pub positions: Positions,
}

impl Stand {
    /// Ranges that stand together, together.
    #[must_use]
    pub fn group(standing: impl IntoIterator<Item = (RangeId, Positions)>) -> Vec<Self> {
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

/// What a thread is told.
pub enum Command {
    /// Shard `at` was restarted as `handle`; its ranges stand as what is durable of them.
    Restarted {
        /// Which shard.
        at: usize,
        /// Its new life.
        handle: ShardHandle,
        /// Its ranges, and where they stand.
        stands: Vec<Stand>,
    },
    /// A partition joined its topic. It is read from where it begins, for all of these ranges.
    Discovered {
        /// Which.
        partition: PartitionId,
        /// Every range that the node holds.
        ranges: RangeSet,
    },
    /// Ranges have caught up and stand close behind the readers.
    Joined(Vec<Stand>),
    /// Ranges are held no longer. Who has dropped the token feeds them no more.
    Left(RangeSet, Arc<()>),
    /// A partition has halted, for a reason its reader cannot see.
    Halted(PartitionId),
}

/// The other nodes, as readers know them.
pub trait OtherReaders: Send + Sync {
    /// Who may read partitions for everybody, this node included.
    fn candidates(&self) -> Vec<Candidate>;
    /// Says something to the other side of a feed, or loses it.
    fn say(&self, to: NodeId, said: Between);
}

/// What all reading threads of a node share.
#[derive(Clone)]
pub struct Surroundings {
    /// The node's life.
    pub me: Incarnation,
    /// What is read.
    pub log: Arc<dyn Log>,
    /// Which plan is in force where.
    pub plans: Arc<Plans>,
    /// With whom reading is shared; `None` where every partition is read here.
    pub others: Option<Arc<dyn OtherReaders>>,
    /// Stops the threads while definitions are about to change.
    pub barrier: Arc<Barrier>,
    /// Where dead letters go; `None` where nobody keeps them.
    pub letters: Option<Arc<LetterWriter>>,
    /// How far everybody is.
    pub progress: Arc<Progress>,
    /// Where everybody counts.
    pub metrics: Arc<Metrics>,
    /// Whether the history was read.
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

/// Where the ranges of a partition stand.
pub type Groups = Vec<(PartitionPosition, RangeSet)>;
