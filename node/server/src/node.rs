//! Builds, starts and stops a [`Node`]: log, log readers, shards and read router.
//!
//! `actors` starts the supervised shards and readers, `observed` instruments the shards, `plant` injects a stall.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use featuregrid_actors::host::supervisor::SupervisorMessage;
use featuregrid_protocol::ids::{Incarnation, PartitionId};
use featuregrid_protocol::position::{OffsetVector, PartitionPositions};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;
use ractor::ActorRef;
use thiserror::Error;
use tokio::sync::oneshot;

use self::observed::Observed;
use crate::cluster::ownership::{OwnershipHandle, OwnershipTask, OwnershipTaskError};
use crate::cluster::peers::ClusterMembers;
use crate::cluster::replicas::ReplicaManager;
use crate::cluster::snapshots::SnapshotTasks;
use crate::cluster::snapshots::offsets::durable;
use crate::disk::{DataDir, DataDirError};
use crate::history::{HistorySettings, HistoryWriter};
use crate::ingest::dead_letters::file::DeadLetterFile;
use crate::ingest::dead_letters::{DeadLetterError, DeadLetterStore};
use crate::ingest::kafka::KafkaCluster;
use crate::ingest::watch::TopicWatcherHandle;
use crate::ingest::{EventLog, LogError, OpenLog, log_ends};
use crate::object_store::object::ObjectStore;
use crate::object_store::once::OnceError;
use crate::object_store::read::SilentError;
use crate::routing::{Grid, Phase};
use crate::state::plans::Plans;
use crate::state::progress::Progress;
use crate::state::recovery::Recovery;
use crate::telemetry::Metrics;
use crate::telemetry::freshness::Freshness;

/// Default interval between two snapshots of a range.
pub const SNAPSHOT_INTERVAL: Span = Span::seconds(60);

/// Time limit for a leaving node to transfer its ranges.
pub const LEAVE_MAX: Duration = Duration::from_secs(30);

/// How long a node keeps serving after it announced its departure, so that peers stop routing to it first.
const FAREWELL: Duration = Duration::from_millis(250);

pub struct Settings {
    /// `None` for a single node.
    pub neighbours: Option<Arc<ClusterMembers>>,
    /// Text of the definitions.
    pub definitions: String,
    /// Name of the definitions file in error messages.
    pub file: String,
    /// Opens the log once the sources are known.
    pub log: Arc<OpenLog>,
    /// The node's local data directory.
    pub data: Arc<DataDir>,
    /// The cluster's object store. Defaults to a folder in `data`.
    pub objects: Option<Arc<dyn ObjectStore>>,
    /// Number of ranges of a new cluster, a power of two.
    pub ranges: u32,
    /// Bytes of entity state at which reading pauses.
    pub memory_budget: usize,
    /// Bytes of disk space in `data` for evicted entities; 0 disables eviction.
    pub passivated: u64,
    /// Read each partition to its end before starting the next.
    pub one_after_the_other: bool,
    /// The dead-letter topic. Without one, dead letters go to a file.
    pub dead_letters: Option<LetterTopicName>,
    /// Interval between two snapshots of a range.
    pub snapshot_interval: Span,
    /// `None` disables the event history.
    pub history: Option<HistorySettings>,
}

impl Settings {
    /// Settings for a single node that stores everything in `data` and has no memory limit. `file` names the
    /// definitions in error messages.
    #[must_use]
    pub fn new(definitions: impl Into<String>, file: &str, log: Box<OpenLog>, data: Arc<DataDir>, ranges: u32) -> Self {
        Self {
            neighbours: None,
            definitions: definitions.into(),
            file: file.to_owned(),
            log: Arc::from(log),
            data,
            objects: None,
            ranges,
            memory_budget: usize::MAX,
            passivated: 0,
            one_after_the_other: false,
            dead_letters: None,
            snapshot_interval: SNAPSHOT_INTERVAL,
            history: None,
        }
    }
}

/// An existing topic for dead letters.
#[derive(Clone, Debug)]
pub struct LetterTopicName {
    pub cluster: KafkaCluster,
    pub name: String,
}

#[derive(Debug, Error)]
pub enum StartError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Data(#[from] DataDirError),
    /// Start offsets or topic ids could not be read or recorded.
    #[error(transparent)]
    Once(#[from] OnceError),
    #[error(transparent)]
    Store(#[from] SilentError),
    #[error(transparent)]
    DeadLetters(#[from] DeadLetterError),
    /// Loading the definitions, acquiring the lease or claiming ranges failed.
    #[error(transparent)]
    Keeper(#[from] OwnershipTaskError),
    /// A thread or folder could not be created.
    #[error("{0}: {1}")]
    System(&'static str, std::io::Error),
    #[error("actors: {0}")]
    Actors(#[from] ractor::SpawnErr),
}

/// The node did not reach the awaited offsets; holds the reason.
#[derive(Debug, Error)]
#[error("the node did not read its log to the end: {0}")]
pub struct BehindError(String);

/// A running node.
pub struct Node {
    pub grid: Arc<Grid>,
    pub log: Arc<dyn EventLog>,
    pub progress: Arc<Progress>,
    /// Current and earlier definitions.
    pub plans: Arc<Plans>,
    /// How old events are when they become visible.
    pub freshness: Arc<Freshness>,
    pub me: Incarnation,
    pub metrics: Arc<Metrics>,
    /// Bytes of entity state at which reading pauses.
    pub memory_budget: usize,
    /// Control log, leases, manifests.
    pub objects: Arc<dyn ObjectStore>,
    pub letters: Arc<dyn DeadLetterStore>,
    /// Records which dead letters were replayed.
    pub letter_file: Arc<DeadLetterFile>,
    gave_up: Mutex<Option<oneshot::Receiver<String>>>,
    stop: Arc<AtomicBool>,
    /// Number of running reader threads.
    reading: Arc<AtomicUsize>,
    supervisor: ActorRef<SupervisorMessage>,
    _watch: TopicWatcherHandle,
    pub recovery: Arc<Recovery>,
    pub snapshots: SnapshotTasks,
    pub ledger: OwnershipHandle,
    /// `None` if the event history is disabled.
    pub historian: Option<HistoryWriter>,
    /// `None` for a single node.
    pub neighbours: Option<Arc<ClusterMembers>>,
    telling: Option<tokio::task::JoinHandle<()>>,
    _copies: Option<ReplicaManager>,
    /// Persists the log end samples from which staleness is computed.
    _dating: log_ends::LogEndWriter,
    /// Dropped last: the lease must outlive all work that depends on it.
    keeper: Option<OwnershipTask>,
    _data: Arc<DataDir>,
}

impl Node {
    /// Whether the lease allows the node to act.
    #[must_use]
    pub fn is_leased(&self) -> bool {
        self.keeper.as_ref().is_some_and(OwnershipTask::is_leased)
    }

    /// The latest known epoch of each range, from local ownership or heartbeats; 0 until a range has its first owner.
    pub fn epochs(&self, ranges: impl Iterator<Item = RangeId> + Clone) -> Vec<u64> {
        let owned = self.ledger.owned().epochs(ranges.clone());
        let Some(neighbours) = &self.neighbours else { return owned };
        owned.into_iter().zip(neighbours.epochs(ranges)).map(|(own, heard)| own.max(heard)).collect()
    }

    /// Waits until this node owns every range. Only owned ranges are snapshotted.
    pub async fn owns_all(&self) {
        while self.ledger.owned().count() < self.grid.ranges() as usize {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// The offsets up to which all ranges are snapshotted; `None` while some range has no owner.
    #[must_use]
    pub fn durable(&self) -> Option<OffsetVector> {
        if let Some(neighbours) = &self.neighbours {
            return neighbours.durable(self.grid.ranges());
        }
        let owned = self.ledger.owned().all();
        (owned.len() == self.grid.ranges() as usize).then(|| durable(&owned, &self.progress))
    }

    /// Requests immediate snapshots on all nodes and waits until every range is snapshotted at or after `v`.
    pub async fn make_durable(&self, v: &OffsetVector) {
        while !self.durable().is_some_and(|durable| durable.covers(v)) {
            self.ledger.request_snapshots();
            if let Some(neighbours) = &self.neighbours {
                neighbours.request_snapshots();
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The current end offsets of the log.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    pub fn log_ends(&self) -> Result<OffsetVector, LogError> {
        bounds(&*self.log, &self.partitions()).map(|(_, ends)| ends)
    }

    /// Partitions of all sources found so far, ascending.
    #[must_use]
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.progress.partitions()
    }

    /// Waits until every range has reached `v`. Returns `false` at the deadline, or as soon as a partition halts or
    /// recovery fails.
    pub async fn reaches(&self, v: &OffsetVector, deadline: Instant) -> bool {
        loop {
            if !self.is_behind(v).await {
                return true;
            }
            let is_over = self.progress.any_halted().is_some() || self.recovery.failure().is_some();
            if Instant::now() >= deadline || is_over {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Like [`Self::reaches`], but returns the reason for a failure as an error.
    pub async fn catch_up(&self, v: &OffsetVector, deadline: Instant) -> Result<(), BehindError> {
        if self.reaches(v, deadline).await {
            return Ok(());
        }
        Err(BehindError(self.progress.any_halted().unwrap_or_else(|| "timeout".to_owned())))
    }

    /// Waits until every range has reached `v`, ignoring halted partitions.
    pub async fn rebuilt(&self, v: &OffsetVector) {
        let mut v = v.clone();
        loop {
            v.0.retain(|partition, _| self.progress.halted(*partition).is_none());
            if !self.is_behind(&v).await {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Whether some range has not reached `v` or is not restored yet.
    async fn is_behind(&self, v: &OffsetVector) -> bool {
        if !self.recovery.is_complete() {
            return true;
        }
        let statuses = self.grid.statuses().await;
        // A newly discovered partition is at its start offset until its first frame.
        let next = |positions: &PartitionPositions, partition: &PartitionId| {
            positions.get(partition).map_or_else(|| self.progress.begin(*partition), |position| position.next)
        };
        let mut ranges = statuses.iter().flat_map(|status| status.ranges.values());
        ranges.any(|positions| v.0.iter().any(|(partition, offset)| next(positions, partition) < *offset))
    }

    /// Resolves with the reason when the node fails fatally. Only the first call's future ever resolves.
    pub fn take_gave_up(&self) -> impl Future<Output = Option<String>> + use<> {
        let gave_up = self.gave_up.lock().take();
        let recovery = Arc::clone(&self.recovery);
        let ledger = self.ledger.clone();
        let is_of_grid = self.neighbours.is_some();
        let over = async move {
            // A single node keeps serving after losing its lease: no other node could replace it.
            if is_of_grid { ledger.ended().await } else { std::future::pending().await }
        };
        async move {
            let Some(gave_up) = gave_up else { return std::future::pending().await };
            tokio::select! {
                Err(why) = recovery.complete() => Some(why),
                why = over => Some(why),
                why = gave_up => why.ok(),
            }
        }
    }

    /// Transfers all ranges to other nodes, if there are any, and keeps serving until they do.
    pub async fn leave(&self) {
        let Some(neighbours) = &self.neighbours else { return };
        neighbours.pause();
        let late = Instant::now() + LEAVE_MAX;
        let answers = || self.grid.holdings().at(|phase| phase == Phase::Here);
        let is_needed = || self.ledger.owned().count() > 0 || !neighbours.is_held_elsewhere(&answers());
        while is_needed() && neighbours.has_successors(self.me.node) && Instant::now() < late {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        match self.ledger.owned().count() {
            0 => tracing::info!("all ranges were handed over"),
            left => {
                tracing::warn!(left, "some ranges were not handed over; other nodes take them over when the lease ends")
            }
        }
    }

    /// Announces departure, stops the readers, then the shards, then releases the lease.
    pub async fn stop(mut self) {
        // Announce first, while still serving, so that peers stop routing reads here.
        if let Some(telling) = self.telling.take() {
            telling.abort();
        }
        if let Some(neighbours) = self.neighbours.take() {
            neighbours.announce_departure().await;
            tokio::time::sleep(FAREWELL).await;
        }
        self.stop.store(true, Ordering::Relaxed);
        let patience = Some(ractor::concurrency::Duration::from_secs(5));
        // Readers check the flag after each poll. Stopping the supervisor stops its children.
        let late = Instant::now() + Duration::from_secs(5);
        while self.reading.load(Ordering::Relaxed) > 0 && Instant::now() < late {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        if self.supervisor.stop_and_wait(Some("shutdown".to_owned()), patience).await.is_err() {
            tracing::warn!("actors did not stop in time");
        }
        let keeper = self.keeper.take();
        if tokio::task::spawn_blocking(move || drop(keeper)).await.is_err() {
            tracing::warn!("the lease was not released");
        }
        // A thread or task may still hold the dead-letter file, which the next incarnation must find closed. The
        // history writer uses the object store, so it must end before the runtime does.
        let file = Arc::downgrade(&self.letter_file);
        let historian = self.historian.as_ref().map(HistoryWriter::thread);
        drop(self);
        let lasts = || file.strong_count() > 0 || historian.as_ref().is_some_and(|it| it.strong_count() > 0);
        while lasts() && Instant::now() < late {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Earliest and end offsets.
fn bounds(log: &dyn EventLog, partitions: &[PartitionId]) -> Result<(OffsetVector, OffsetVector), LogError> {
    let mut earliest = OffsetVector::default();
    let mut ends = OffsetVector::default();
    for partition in partitions {
        let bounds = log.bounds(*partition)?;
        earliest.0.insert(*partition, bounds.earliest);
        ends.0.insert(*partition, bounds.end);
    }
    Ok((earliest, ends))
}

mod actors;
pub mod digest;
pub mod lag;
mod observed;
#[cfg(feature = "plants")]
mod plant;
mod start;
pub mod status;
