//! Builds, starts and stops a [`Node`]: log, log readers, shards and read router.
//!
//! Keys are divided into *ranges*. A node holds *replicas* of some ranges, and *owns* those whose snapshots it writes.
//! The node may write only while it holds its time-limited *lease*. The *epoch* of a range grows with each new owner.
//!
//! - Starting: `start` has the steps, `log_opening` finds the partitions, `actors` starts the supervised shards and
//!   readers, and `edited_file` backfills a changed definitions file.
//! - Watching: `observer` instruments the shards, `memory` watches the memory limit, and `clock_check` the clock.
//! - Reporting: `status` and `digest` describe the node, `offset_commit` publishes its offsets, and `peer_service`
//!   answers other nodes.
//! - `retention` deletes old data from the data folder, and `mutation` injects a stall.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use featuregrid_actors::host::supervisor::SupervisorMessage;
use featuregrid_base::error::{ClassifiedError, StoreTimeoutError};
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::log::{LogError, OpenLog};
use featuregrid_base::retry::wait_until;
use featuregrid_base::tasks::{self, TaskHandle};
use featuregrid_files::schemas::RegistryClient;
use featuregrid_kafka::KafkaCluster;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::record::RecordError;
use featuregrid_object_store::settings::BucketOptions;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::ids::{Nonce, Offset, PartitionId};
use featuregrid_protocol::limits::GARBAGE_AGE;
use featuregrid_protocol::position::{OffsetVector, common, offsets};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::store_copy::StoreUse;
use featuregrid_protocol::time::Span;
use ractor::ActorRef;
use thiserror::Error;

pub use self::log_opening::source_topics;
use crate::backfill::NodeBackfills;
use crate::cluster::ownership::{OwnershipTask, OwnershipTaskError};
use crate::cluster::peers::{ClusterMembers, PeerRequests};
use crate::cluster::snapshots::SnapshotTask;
use crate::cluster::snapshots::inventory::InventoryError;
use crate::compaction::CompactionTask;
use crate::costs::ClusterCosts;
use crate::derived::DerivedSources;
use crate::disk::{DataDir, DataDirError};
use crate::erasure::ErasureService;
use crate::health::{HealthMonitor, HealthSettings};
use crate::history::{HistorySettings, HistoryWriter};
use crate::ingest::dead_letters::file::DeadLetterFile;
use crate::ingest::dead_letters::{DeadLetterError, DeadLetterStore};
use crate::services::NodeServices;
use crate::sinks::{NodeSinks, SinkSettings};
use crate::state::outage::LogOutage;
use crate::store::RestorableError;
use crate::tables::NodeTables;
use crate::telemetry::freshness::FreshnessTracker;
use crate::usage::UsageTracker;

/// Default interval between two snapshots of a range.
pub const SNAPSHOT_INTERVAL: Span = Span::seconds(60);

/// Time limit for a leaving node to transfer its ranges.
pub const LEAVE_MAX: Duration = Duration::from_secs(30);

/// Time limit for each step of a stop: readers, actors, writers.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

pub struct NodeSettings {
    /// `None` for a single node.
    pub cluster_members: Option<Arc<ClusterMembers>>,
    pub definitions: DefinitionSet,
    /// Opens the log once the sources are known.
    pub log: Arc<OpenLog>,
    pub outage_policy: OutagePolicy,
    /// Set if the brokers do not answer and the store has a cluster. The node then starts from its snapshots.
    pub outage: Option<LogOutage>,
    /// The setting `serve.outage_staleness`.
    pub outage_staleness: Option<Span>,
    /// The node's local data directory.
    pub data: Arc<DataDir>,
    /// The cluster's object store. Defaults to a folder in `data`.
    pub objects: Option<Arc<dyn ObjectStore>>,
    pub store_use: StoreUse,
    /// What `status` should warn of for as long as the node runs.
    pub warnings: Vec<String>,
    /// Number of ranges of a new cluster, a power of two.
    pub ranges: u32,
    /// The number of shards. If `None`, it is derived from the number of cores.
    pub shards: Option<usize>,
    /// The maximum number of reads that may be running or queued.
    pub max_reads: usize,
    /// Bytes of entity state at which reading pauses.
    pub memory_budget: usize,
    /// Bytes of disk space in `data` for evicted entities; 0 disables eviction.
    pub eviction_disk_bytes: u64,
    /// Read each partition to its end before starting the next.
    pub sequential_partitions: bool,
    /// The dead-letter topic. Without one, dead letters go to a file.
    pub dead_letters: Option<DeadLetterTopicName>,
    /// Interval between two snapshots of a range.
    pub snapshot_interval: Span,
    /// The age at which replaced snapshot parts are deleted.
    pub garbage_age: Span,
    /// `None` disables the event history.
    pub history: Option<HistorySettings>,
    /// Without a registry, only schemas in the definitions and the object store are available.
    pub schema_registry: Option<RegistryClient>,
    /// The Kafka cluster of the sources, which is also the default for sinks.
    pub kafka: Option<KafkaCluster>,
    pub sinks: SinkSettings,
    /// Records per second that a backfill may read; `None` is unlimited.
    pub backfill_rate: Option<u32>,
    /// The setting `backfill.repair`; `None` disables repairs.
    pub repair_pause: Option<Span>,
    pub repairs_per_day: u32,
    pub local_retention: retention::LocalRetention,
    /// The options for tables whose files are in a bucket.
    pub buckets: BucketOptions,
    pub health: HealthSettings,
}

impl NodeSettings {
    /// Settings for a single node that stores everything in `data` and has no memory limit. `file` names the
    /// definitions in error messages.
    #[must_use]
    pub fn new(definitions: impl Into<String>, file: &str, log: Box<OpenLog>, data: Arc<DataDir>, ranges: u32) -> Self {
        Self {
            cluster_members: None,
            definitions: DefinitionSet::of_text(definitions, file),
            log: Arc::from(log),
            outage_policy: OutagePolicy::Fail,
            outage: None,
            outage_staleness: None,
            data,
            objects: None,
            store_use: StoreUse::Production,
            warnings: Vec::new(),
            ranges,
            shards: None,
            max_reads: featuregrid_admission::MAX_READS,
            memory_budget: usize::MAX,
            eviction_disk_bytes: 0,
            sequential_partitions: false,
            dead_letters: None,
            snapshot_interval: SNAPSHOT_INTERVAL,
            garbage_age: GARBAGE_AGE,
            history: None,
            schema_registry: None,
            kafka: None,
            sinks: SinkSettings::default(),
            backfill_rate: None,
            local_retention: retention::LocalRetention::default(),
            repair_pause: Some(Span::seconds(60)),
            repairs_per_day: 4,
            buckets: BucketOptions::default(),
            health: HealthSettings::default(),
        }
    }
}

/// The topic for dead letters.
#[derive(Clone, Debug)]
pub struct DeadLetterTopicName {
    pub cluster: KafkaCluster,
    pub name: String,
}

#[derive(Debug, Error)]
pub enum NodeStartError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Data(#[from] DataDirError),
    /// Start offsets or topic ids could not be read or recorded.
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Store(#[from] StoreTimeoutError),
    #[error(transparent)]
    DeadLetters(#[from] DeadLetterError),
    /// A restore cannot be recorded, or the store does not fit `--drill` or the other nodes.
    #[error(transparent)]
    Restore(ClassifiedError),
    /// Loading the definitions, acquiring the lease or claiming ranges failed.
    #[error(transparent)]
    Ownership(#[from] OwnershipTaskError),
    #[error(transparent)]
    Snapshots(#[from] InventoryError),
    #[error(transparent)]
    Unrestorable(#[from] RestorableError),
    #[error(
        "log file {file} has lost records: {partition} ends at offset {end}, and the state includes those before {needed}; restore the file from a backup, or start a new cluster with another --data and --store"
    )]
    ShortLog { file: String, partition: PartitionId, end: Offset, needed: Offset },
    /// A thread or folder could not be created.
    #[error("{0}: {1}")]
    System(&'static str, std::io::Error),
    #[error("actors: {0}")]
    Actors(#[from] ractor::SpawnErr),
}

/// The node did not reach the awaited offsets; holds the reason.
#[derive(Debug, Error)]
#[error("the node did not read its log to the end: {0}")]
pub struct CatchUpError(String);

/// A running node. It dereferences to its services.
pub struct Node {
    /// See [`NodeSettings::warnings`].
    pub warnings: Vec<String>,
    /// The id of the cluster.
    pub cluster: Nonce,
    pub services: Arc<NodeServices>,
    /// How old events are when they become visible.
    pub freshness: Arc<FreshnessTracker>,
    pub dead_letters: Arc<dyn DeadLetterStore>,
    /// The name of the dead-letter topic, or `None` if dead letters go to a file.
    pub(crate) dead_letter_topic: Option<String>,
    /// Records which dead letters were replayed.
    pub dead_letter_file: Arc<DeadLetterFile>,
    pub clock: clock_check::ClockCheck,

    pub snapshots: SnapshotTask,
    pub backfills: Arc<NodeBackfills>,
    pub tables: Arc<NodeTables>,
    pub(crate) derived: Arc<DerivedSources>,
    pub sinks: Arc<NodeSinks>,
    pub health: Arc<HealthMonitor>,
    pub(crate) usage: Arc<UsageTracker>,
    pub(crate) erasures: Arc<ErasureService>,
    pub(crate) costs: Arc<ClusterCosts>,
    pub(crate) compaction: Arc<CompactionTask>,
    /// `None` if the event history is disabled.
    pub history_writer: Option<HistoryWriter>,
    /// Replaces `history_writer` if the event history is disabled. Writes only what tables and derived sources need.
    pub(crate) table_history: Option<HistoryWriter>,
    _peer_service: Arc<dyn PeerRequests>,

    stop: Arc<AtomicBool>,
    /// Number of running reader threads.
    running_readers: Arc<AtomicUsize>,
    supervisor: ActorRef<SupervisorMessage>,
    /// Whether the node runs sinks, loaders and cleanup tasks. False for a command that only rebuilds state.
    has_effects: bool,
    /// The tasks that start new work, which are stopped first.
    first_tasks: Vec<TaskHandle>,
    _tasks: Vec<TaskHandle>,
    /// Dropped after all tasks: the lease must outlive all work that depends on it.
    ownership_task: Option<OwnershipTask>,
    _data: Arc<DataDir>,
}

impl Deref for Node {
    type Target = NodeServices;

    fn deref(&self) -> &NodeServices {
        &self.services
    }
}

impl Node {
    /// Whether the lease allows the node to act.
    #[must_use]
    pub fn is_leased(&self) -> bool {
        self.ownership.is_leased()
    }

    /// The latest known epoch of each range, from local ownership or heartbeats; 0 until a range has its first owner.
    pub fn epochs(&self, ranges: impl Iterator<Item = RangeId> + Clone) -> Vec<u64> {
        let owned = self.ownership.owned().epochs(ranges.clone());
        let Some(cluster_members) = &self.cluster_members else { return owned };
        owned.into_iter().zip(cluster_members.epochs(ranges)).map(|(local, reported)| local.max(reported)).collect()
    }

    /// Waits until this node owns every range. Only owned ranges are snapshotted.
    pub async fn owns_all(&self) {
        self.router.replicas().wait_until(|replicas| replicas.owned.len() == replicas.states().len()).await;
    }

    /// Like [`NodeServices::reaches`], but returns the reason for a failure as an error.
    pub async fn catch_up(&self, goal: &OffsetVector, deadline: Instant) -> Result<(), CatchUpError> {
        if self.reaches(goal, deadline).await {
            return Ok(());
        }
        Err(CatchUpError(self.progress.any_halted().unwrap_or_else(|| "timeout".to_owned())))
    }

    /// Waits until the initial replicas serve: they have reached the end offsets that the log had at startup, ignoring
    /// halted partitions and records that wait for a new schema.
    pub async fn rebuilt(&self) {
        self.router.replicas().wait_until(|replicas| replicas.recovering.is_empty()).await;
    }

    /// Whether the node has started without brokers, and its state is within `serve.outage_staleness`.
    pub async fn is_ready_in_outage(&self) -> bool {
        let Some(max) = self.progress.outage().and(self.progress.outage_staleness) else { return false };
        let replicas = self.router.replicas().view();
        if !replicas.is_restored() {
            return false;
        }

        // The offsets that all replicas have reached. `fed` returns the ranges that the log readers supply.
        let positions_by_range = self.router.positions(&replicas.fed(), &OffsetVector::default()).await;
        let reached = offsets(&common(positions_by_range.values()));
        let plan = self.router.plan();
        plan.views.iter().all(|view| self.progress.staleness(view.source, &reached).is_some_and(|age| age <= max))
    }

    /// Resolves with the reason when the node must stop.
    pub async fn fatal_error(&self) -> String {
        tokio::select! {
            why = self.recovery.failure.wait() => why.clone(),
            why = tasks::fatal_failure() => why,
            // A single node keeps serving after losing its lease: no other node could replace it.
            why = self.ownership.ended(), if self.cluster_members.is_some() => why,
        }
    }

    /// Transfers all ranges to other nodes, if there are any. Until they have taken over, this node keeps serving reads
    /// and sending decoded rows to its peers.
    pub async fn leave(&self) {
        let Some(cluster_members) = &self.cluster_members else { return };
        // Marks this node as leaving, so that its ranges are moved to other nodes.
        cluster_members.pause();

        let deadline = Instant::now() + LEAVE_MAX;
        let is_needed = || {
            let replicas = self.router.replicas().view();
            !replicas.owned.is_empty()
                || !cluster_members.is_held_elsewhere(&replicas.serving())
                || self.progress.feeds_others()
        };
        while is_needed() && cluster_members.has_successors(self.me.node) && Instant::now() < deadline {
            cluster_members.next_heartbeat().await;
        }

        match self.ownership.owned().count() {
            0 => tracing::info!("all ranges were handed over"),
            left => {
                tracing::warn!(
                    left,
                    "some ranges were not handed over; other nodes will take them over when the lease ends"
                )
            }
        }
    }

    /// Announces departure, stops the readers, then the shards, then releases the lease.
    pub async fn stop(mut self) {
        self.first_tasks.clear();
        // A node that others may have replaced writes nothing.
        let may_write = self.has_effects && (self.cluster_members.is_none() || self.is_leased());
        if may_write {
            self.write_last_history().await;
        }

        // Announce first, while still serving, so that peers stop routing reads here.
        if let Some(cluster_members) = &self.cluster_members {
            cluster_members.announce_departure().await;
            // Report all ranges as lost, so that reads that still arrive are refused and retried on another replica.
            self.ownership.report_shard_lost([RangeId::WHOLE].into_iter().collect()).await;
        }

        self.sinks.flush().await;
        if may_write {
            tokio::join!(self.health.flush(), self.usage.flush());
            // The event history records when each event was applied. Only a node that was running then knows that time,
            // and in a rolling restart this node may be the last one. So wait until its writers have stored the events
            // whose times the other nodes lack.
            wait_for_stop(|| {
                !self.history_writer.iter().chain(&self.table_history).any(HistoryWriter::is_handing_over)
            })
            .await;
        }

        self.stop_readers().await;
        // Stopping the supervisor stops its children.
        if self.supervisor.stop_and_wait(Some("shutdown".to_owned()), Some(STOP_TIMEOUT)).await.is_err() {
            tracing::warn!("actors did not stop in time");
        }

        let ownership_task = self.ownership_task.take();
        if tokio::task::spawn_blocking(move || drop(ownership_task)).await.is_err() {
            tracing::warn!("the lease was not released");
        }

        // The dead-letter file must be closed on return, so that the next start can open it. This function therefore
        // waits until it holds the last reference, and closes the file itself by dropping that reference.
        let file = Arc::clone(&self.dead_letter_file);
        // The history writer uses the object store, so it must end before the runtime does.
        let history_writer = self.history_writer.take().or(self.table_history.take()).map(HistoryWriter::stop);
        drop(self);
        let is_writing = || history_writer.as_ref().is_some_and(|thread| !thread.has_ended());
        if !wait_for_stop(|| Arc::strong_count(&file) == 1 && !is_writing()).await {
            tracing::warn!("the writers of dead letters and event history did not stop in time");
        }
    }

    /// Writes the pending event history if no other node stays. After a restart, no node would know when these events
    /// were applied, and training sets would see them too late.
    async fn write_last_history(&self) {
        if self.cluster_members.as_ref().is_some_and(|members| members.has_successors(self.me.node)) {
            return;
        }
        let Some(writer) = self.history_writer.as_ref().or(self.table_history.as_ref()) else { return };
        if tokio::time::timeout(STOP_TIMEOUT, writer.write_pending()).await.is_err() {
            tracing::warn!("the event history was not written in time; its pending events get the time of the restart");
        }
    }

    /// Like [`Self::stop`]. If a call that has outlived its server still holds the node, only the readers stop, because
    /// their threads must end before the runtime does.
    pub async fn stop_shared(self: Arc<Self>) {
        match Arc::try_unwrap(self) {
            Ok(node) => node.stop().await,
            Err(node) => node.stop_readers().await,
        }
    }

    async fn stop_readers(&self) {
        self.stop.store(true, Ordering::Relaxed);
        // The readers check the flag after each poll.
        wait_for_stop(|| self.running_readers.load(Ordering::Relaxed) == 0).await;
    }
}

/// Waits until `has_stopped` is true. Returns `false` if that takes longer than [`STOP_TIMEOUT`].
async fn wait_for_stop(has_stopped: impl Fn() -> bool) -> bool {
    tokio::time::timeout(STOP_TIMEOUT, wait_until(has_stopped)).await.is_ok()
}

mod actors;
pub mod clock_check;
pub mod digest;
mod edited_file;
mod log_opening;
pub mod memory;
pub mod offset_commit;
mod observer;
mod peer_service;
mod mutation;
pub mod retention;
mod start;
pub mod status;
