//! Starts the shards, then the readers that feed them, under one supervisor. Shards start empty; the replica task
//! restores their ranges.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use featuregrid_actors::host::supervisor::SupervisorMessage;
use featuregrid_actors::host::{ActorSupervisor, ShardActor, ShardArguments, ShardHandle};
use featuregrid_actors::memory::eviction_threshold;
use featuregrid_actors::replicas::ReplicaEvent;
use featuregrid_actors::shard::{EvictionStore, MemoryBound, NoEvictionStore};
use featuregrid_admission::ReadAdmission;
use featuregrid_base::tasks::{self, TaskKind};
use featuregrid_protocol::range::RangeId;
use parking_lot::Mutex;
use ractor::{ActorCell, ActorRef, SpawnErr};

use super::NodeStartError;
use super::observer::{ShardObserver, fold_hook, slice_hook};
use crate::cluster::ownership::OwnershipHandle;
use crate::disk::eviction::EvictionFolder;
use crate::ingest::context::{IngestContext, ReaderCommand};
use crate::ingest::reader::{PartitionReader, ReaderArguments, ReaderChannels};
use crate::machine::{affordable, cores};
use crate::routing::{ReadRouter, RemoteReads, RouterDependencies};
use crate::state::recovery::RecoveryTracker;

pub(super) struct RunningActors {
    pub(super) router: Arc<ReadRouter>,
    /// How many readers there are.
    pub(super) readers: usize,
    pub(super) supervisor: ActorRef<SupervisorMessage>,
}

/// Everything needed to start or restart a shard or reader.
#[derive(Clone)]
pub(super) struct ActorDependencies {
    pub(super) context: IngestContext,
    pub(super) ownership: OwnershipHandle,
    pub(super) remote_reads: Option<Arc<dyn RemoteReads>>,
    pub(super) admission: Arc<ReadAdmission>,
    pub(super) observer: Arc<ShardObserver>,
    /// The command channels of the log readers.
    pub(super) listeners: ReaderChannels,
    pub(super) recovery: Arc<RecoveryTracker>,
    /// Disk space for evicted entities, shared by all shards.
    pub(super) eviction_folder: Option<EvictionFolder>,
}

/// Passes the shards' handles to the readers. The supervisor starts its children in order: each shard adds its handle,
/// and the first reader then builds the read router from all of them.
#[derive(Clone, Default)]
struct InitialShards {
    handles: Arc<Mutex<Vec<ShardHandle>>>,
    router: Arc<OnceLock<Arc<ReadRouter>>>,
}

type SpawnFuture = Pin<Box<dyn Future<Output = Result<ActorCell, SpawnErr>> + Send>>;

impl ActorDependencies {
    pub(super) async fn start(self) -> Result<RunningActors, NodeStartError> {
        // `affordable` lowers the number to what the memory limit allows.
        let cores = affordable(cores());
        let initial = InitialShards::default();
        let mut children = Vec::new();

        // The supervisor calls `start` again at each restart. So the closure owns its inputs, and clones them for each
        // future.
        for (at, ranges) in self.context.assignment.split().into_iter().enumerate() {
            let dependencies = self.clone();
            let initial = initial.clone();
            let start = move |supervisor| {
                let dependencies = dependencies.clone();
                let initial = initial.clone();
                let ranges = ranges.clone();
                Box::pin(async move { dependencies.shard(at, ranges, supervisor, &initial).await }) as SpawnFuture
            };
            children.push(tasks::actor(TaskKind::Shard, at, Box::new(start)));
        }

        let context = &self.context;
        let readers = if context.sequential_partitions { 1 } else { cores.min(context.progress.partitions().len()) };
        for reader in 0..readers {
            let dependencies = self.clone();
            let initial = initial.clone();
            let start = move |supervisor| {
                let dependencies = dependencies.clone();
                let initial = initial.clone();
                Box::pin(async move { dependencies.reader(reader, readers, supervisor, &initial).await }) as SpawnFuture
            };
            children.push(tasks::actor(TaskKind::Reader, reader, Box::new(start)));
        }

        let supervisor = ActorSupervisor::start(children).await?;
        // The first reader builds the router, so there is none if the log has no partition to read.
        let no_partition = || NodeStartError::System("readers", std::io::Error::other("the log has no partition"));
        let router = initial.router.get().map(Arc::clone).ok_or_else(no_partition)?;
        Ok(RunningActors { router, readers, supervisor })
    }

    /// A shard's share of memory and disk.
    fn memory_bound(&self) -> MemoryBound {
        let bytes = eviction_threshold(self.context.memory_budget) / self.context.assignment.shards();
        MemoryBound { bytes, store: self.eviction_store().unwrap_or_else(|| Box::new(NoEvictionStore)) }
    }

    /// Creates a shard's file for evicted entities. Returns `None` if eviction is disabled or the file cannot be
    /// created.
    fn eviction_store(&self) -> Option<Box<dyn EvictionStore>> {
        let EvictionFolder { path, bytes } = self.eviction_folder.clone()?;
        let shards = self.context.assignment.shards();
        let folder = EvictionFolder { path, bytes: bytes / shards as u64 };

        let opened = folder.open(Arc::clone(&self.context.metrics));
        if let Err(error) = &opened {
            let advice = "check the disk of node.data; all entities of this shard stay in memory";
            tracing::warn!(%error, advice, "cannot create the file for evicted entities");
        }
        opened.ok()
    }

    /// Starts or restarts a shard.
    async fn shard(
        &self,
        at: usize,
        ranges: Vec<RangeId>,
        supervisor: ActorCell,
        initial: &InitialShards,
    ) -> Result<ActorCell, SpawnErr> {
        let arguments = ShardArguments {
            plan: self.context.plans.latest(),
            bound: Some(self.memory_bound()),
            apply_hook: fold_hook(&self.observer),
            slice_hook: slice_hook(&self.observer),
            view_sampler: self.context.metrics.view_sampler(),
        };
        let handle = ShardActor::start(arguments, supervisor).await?;
        let cell = handle.cell();

        // The router is built after all shards have started, so it exists only if this is a restart.
        let Some(router) = initial.router.get() else {
            initial.handles.lock().push(handle.clone());
            return Ok(cell);
        };

        // The restarted shard is empty. Report its ranges as lost before the router uses it, and then as ready to be
        // restored.
        self.ownership.report_shard_lost(ranges.iter().copied().collect()).await;
        router.replace_shard(at, handle.clone());
        self.listeners.broadcast(|| ReaderCommand::Restarted { at, handle: handle.clone() });
        self.ownership.report(ReplicaEvent::ShardBack(ranges.into_iter().collect()));
        Ok(cell)
    }

    /// Starts or restarts a reader. The first reader starts after the last shard.
    async fn reader(
        &self,
        reader: usize,
        readers: usize,
        supervisor: ActorCell,
        initial: &InitialShards,
    ) -> Result<ActorCell, SpawnErr> {
        let router = Arc::clone(initial.router.get_or_init(|| {
            let handles = initial.handles.lock().clone();
            let parts = RouterDependencies {
                plans: Arc::clone(&self.context.plans),
                replicas: self.ownership.replicas().clone(),
                remote_reads: self.remote_reads.clone(),
                progress: Arc::clone(&self.context.progress),
                assignment: self.context.assignment,
                visible: Arc::clone(&self.context.visible),
                recovery: Arc::clone(&self.recovery),
                admission: Arc::clone(&self.admission),
            };
            Arc::new(ReadRouter::new(parts, handles))
        }));

        let context = self.context.clone();
        let listeners = self.listeners.clone();
        PartitionReader::start(
            ReaderArguments { reader, readers, context, router, reader_channels: listeners },
            supervisor,
        )
        .await
    }
}
