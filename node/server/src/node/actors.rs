//! Starts the shards, then the readers that feed them, under one supervisor. The node already serves while shards are
//! restored; readers wait for the last range.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use featuregrid_actors::host::supervisor::SupervisorMessage;
use featuregrid_actors::host::{ActorSupervisor, ShardActor, ShardArguments, ShardHandle, SupervisedChild};
use featuregrid_actors::shard::MemoryBound;
use featuregrid_protocol::range::RangeId;
use parking_lot::Mutex;
use ractor::{ActorCell, ActorRef, SpawnErr};
use tokio::sync::oneshot;

use super::StartError;
use super::observed::{Observed, folding, slicing};
use crate::cluster::ownership::OwnershipHandle;
use crate::cluster::snapshots::restore::{RestoreError, restore};
use crate::disk::passive::EvictionFolder;
use crate::ingest::reader::{PartitionReader, ReaderArguments, ReaderChannels};
use crate::ingest::surroundings::{IngestContext, StartPosition};
use crate::routing::{Elsewhere, Grid, Holdings, Parts};
use crate::state::recovery::Recovery;

/// Shards of a node: four for each core, so that batches fill and cores do not wait for one another.
const SHARDS_PER_CORE: usize = 4;

/// Percentage of the memory budget at which shards evict entities. Reading pauses only at 100.
const PASSIVATED_PERCENT: usize = 75;

pub(super) struct Started {
    pub(super) grid: Arc<Grid>,
    /// How many readers there are.
    pub(super) readers: usize,
    pub(super) supervisor: ActorRef<SupervisorMessage>,
    /// Receives the reason when the supervisor gives up.
    pub(super) gave_up: oneshot::Receiver<String>,
}

/// Everything needed to start or restart a shard or reader.
#[derive(Clone)]
pub(super) struct Needs {
    pub(super) around: IngestContext,
    pub(super) ledger: OwnershipHandle,
    /// Number of ranges in the cluster.
    pub(super) ranges: u32,
    pub(super) holdings: Arc<Holdings>,
    pub(super) elsewhere: Option<Arc<dyn Elsewhere>>,
    pub(super) observed: Arc<Observed>,
    pub(super) listeners: ReaderChannels,
    pub(super) recovery: Arc<Recovery>,
    /// Disk space for evicted entities, shared by all shards.
    pub(super) passive: Option<EvictionFolder>,
}

/// The shards of the initial start, and the read router built from them.
#[derive(Clone, Default)]
struct Firsts {
    handles: Arc<Mutex<Vec<ShardHandle>>>,
    grid: Arc<OnceLock<Arc<Grid>>>,
}

type Spawning = Pin<Box<dyn Future<Output = Result<ActorCell, SpawnErr>> + Send>>;

impl Needs {
    pub(super) async fn start(self) -> Result<Started, StartError> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let shards = self.shards();
        let firsts = Firsts::default();
        let mut children = Vec::new();
        for (at, set) in Grid::split(self.ranges, shards).into_iter().enumerate() {
            let needs = self.clone();
            let firsts = firsts.clone();
            let start = move |supervisor| {
                let needs = needs.clone();
                let firsts = firsts.clone();
                let set = set.clone();
                Box::pin(async move { needs.shard(at, set, supervisor, &firsts).await }) as Spawning
            };
            children.push(SupervisedChild { name: format!("shard {at}"), start: Box::new(start) });
        }
        let around = &self.around;
        let readers = if around.sequential_partitions { 1 } else { cores.min(around.progress.partitions().len()) };
        for reader in 0..readers {
            let needs = self.clone();
            let firsts = firsts.clone();
            let start = move |supervisor| {
                let needs = needs.clone();
                let firsts = firsts.clone();
                Box::pin(async move { needs.reader(reader, readers, supervisor, &firsts).await }) as Spawning
            };
            children.push(SupervisedChild { name: format!("reader {reader}"), start: Box::new(start) });
        }
        let (supervisor, gave_up) = ActorSupervisor::start(children).await?;
        let no_partition = || StartError::System("readers", std::io::Error::other("the log has no partition"));
        let grid = firsts.grid.get().map(Arc::clone).ok_or_else(no_partition)?;
        Ok(Started { grid, readers, supervisor, gave_up })
    }

    fn shards(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        (SHARDS_PER_CORE * cores).min(self.ranges as usize)
    }

    /// A shard's share of memory and disk; `None` if eviction is disabled or its file cannot be created.
    fn bound(&self) -> Option<MemoryBound> {
        let EvictionFolder { path, bytes } = self.passive.clone()?;
        let shards = self.shards();
        let folder = EvictionFolder { path, bytes: bytes / shards as u64 };
        let opened = folder.open(Arc::clone(&self.around.metrics)).inspect_err(|error| {
            let advice = "check the disk of node.data; all entities of this shard stay in memory";
            tracing::warn!(%error, advice, "cannot create the file for evicted entities");
        });
        let bytes = self.around.memory_budget / 100 * PASSIVATED_PERCENT / shards;
        opened.ok().map(|store| MemoryBound { bytes, store })
    }

    /// Starts or restarts a shard.
    async fn shard(
        &self,
        at: usize,
        set: Vec<RangeId>,
        supervisor: ActorCell,
        firsts: &Firsts,
    ) -> Result<ActorCell, SpawnErr> {
        let arguments = ShardArguments {
            plan: self.around.plans.latest(),
            bound: self.bound(),
            apply_hook: folding(&self.observed, &firsts.grid),
            slice_hook: slicing(&self.observed),
        };
        let handle = ShardActor::start(arguments, supervisor).await?;
        let cell = handle.cell();
        let Some(grid) = firsts.grid.get() else {
            firsts.handles.lock().push(handle.clone());
            let needs = self.clone();
            tokio::spawn(async move { needs.restore(&handle, &set).await.map(drop) });
            return Ok(cell);
        };
        let stands = match self.restore(&handle, &set).await {
            Ok(stands) => stands,
            Err(error) => {
                cell.stop(None);
                return Err(SpawnErr::StartupFailed(error.into()));
            }
        };
        grid.restarted(at, handle.clone(), self.observed.shown());
        self.listeners.notify_shard_restarted(at, &handle, &stands);
        Ok(cell)
    }

    /// Restores those of a shard's ranges that this node replicates, and returns their positions.
    async fn restore(&self, handle: &ShardHandle, set: &[RangeId]) -> Result<Vec<StartPosition>, RestoreError> {
        let progress = &self.around.progress;
        let begins =
            progress.partitions().into_iter().map(|partition| (partition, progress.start(partition))).collect();
        let fed = self.holdings.fed();
        let set: Vec<RangeId> = set.iter().copied().filter(|range| fed.contains(*range)).collect();
        let restored = restore(handle, &self.ledger, &self.around.plans, &begins, &set, &self.recovery).await;
        // If the shard stopped instead, its restart restores the remaining ranges.
        if let Err(error @ (RestoreError::Rebuild(_) | RestoreError::Stored(_))) = &restored {
            self.recovery.fail(error.to_string());
        }
        restored
    }

    /// Starts or restarts a reader. The first reader starts after the last shard.
    async fn reader(
        &self,
        reader: usize,
        readers: usize,
        supervisor: ActorCell,
        firsts: &Firsts,
    ) -> Result<ActorCell, SpawnErr> {
        let grid = Arc::clone(firsts.grid.get_or_init(|| {
            let handles = firsts.handles.lock().clone();
            let parts = Parts {
                plans: Arc::clone(&self.around.plans),
                holdings: Arc::clone(&self.holdings),
                elsewhere: self.elsewhere.clone(),
                progress: Arc::clone(&self.around.progress),
                recovery: Arc::clone(&self.recovery),
            };
            Arc::new(Grid::new(parts, handles))
        }));
        let around = self.around.clone();
        let listeners = self.listeners.clone();
        PartitionReader::start(
            ReaderArguments { reader, readers, context: around, router: grid, reader_channels: listeners },
            supervisor,
        )
        .await
    }
}
