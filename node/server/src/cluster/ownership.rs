//! Starts the ownership task, and provides the handle through which other threads use it. The task is a thread that
//! decides which keys this node may write snapshots for (docs/internals/protocols.md, sections B, C and F).
//!
//! Keys are hashed into *ranges*. Each range has a *manifest* in the object store, which names its owner and its
//! snapshot. The owner is an *incarnation*, one run of a node's process. An incarnation may write only while it holds a
//! valid *lease*.
//!
//! The task goes through three phases:
//!
//! 1. Before any record is read, it acquires the lease, and reads the *control log*, the numbered changes of the
//!    definitions. If the definitions have changed, it *activates* them: puts them in force on all nodes at the same
//!    offsets.
//! 2. While the node runs, it claims ranges, commits and restores snapshots, and renews the lease.
//! 3. When `OwnershipTask` is dropped, it releases the lease.
//!
//! A state machine makes the decisions, and `event_loop` performs the actions (*effects*) that it requests.

mod pending_apply;
mod cluster_view;
mod store_requests;
mod start_file;
mod event_loop;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use featuregrid_actors::ownership::control::StoredControlLog;
use featuregrid_actors::ownership::engine::{IdleAdvanceError, ProposeError};
use featuregrid_actors::ownership::garbage::GarbageSettings;
use featuregrid_actors::ownership::placement::Placement;
use featuregrid_actors::ownership::{CommitError, EncodedSnapshot, LeaseLoss, OwnershipMessage, TransferError};
use featuregrid_actors::ports::StoreReply;
use featuregrid_actors::replicas::{ReplicaCommand, ReplicaEvent};
use featuregrid_base::log::LogError;
use featuregrid_base::tasks::{self, TaskKind, ThreadHandle};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Incarnation, NodeId, SourceId};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Timestamp;
use parking_lot::RwLock;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};

pub use self::cluster_view::{ClusterView, SingleNode};
use self::event_loop::OwnershipEventLoop;
use self::pending_apply::PendingApply;
pub use self::pending_apply::{ActivationDeadline, AppliedDefinitions, ApplyError, RequestedChange};
pub use self::start_file::LastStart;
pub(crate) use self::start_file::apply_advice;
use self::store_requests::StoreRequests;
use crate::ingest::barrier::ReaderBarrier;
use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;
use crate::state::replicas::PublishedReplicas;

/// The indexes into `OwnedRanges::moves`.
const ACQUIRED: usize = 0;
const LOST: usize = 1;
/// Capacity of the input queue: enough for the replies to all concurrent range requests. Senders block when it is full.
pub const INPUTS_MAX: usize = 1 << 14;
/// Startup fails after this long without progress. Waiting for the previous process's lease takes 3 s.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Why an incarnation did not start. The store is unchanged, except for at most one new control log entry.
#[derive(Debug, Error)]
pub enum OwnershipTaskError {
    /// The definitions do not compile under those in force.
    #[error(transparent)]
    Definitions(#[from] DefinitionErrors),
    /// The log's earliest offsets could not be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A stored object cannot be decoded.
    #[error("stored object {0}: {1}; restore it from a copy of the object store, or start with a new one")]
    Damaged(String, String),
    #[error(
        "the cluster is at format level {0}, which this release cannot read; start this node with the release that ran `featuregrid upgrade`, or a later one"
    )]
    ReleaseTooOld(FormatLevel),
    /// The lease was lost during startup.
    #[error(
        "another process has taken over the lease of this node ({0:?}); stop that process, then start this one again"
    )]
    Ended(LeaseLoss),
    /// The engine rejected the proposal.
    #[error("changed definitions: {0}")]
    Propose(#[from] ProposeError),
    /// Startup timed out in the given step.
    #[error(
        "the node did not start, and made no progress for a minute; last step: {0}; check the object store, and the disk for space and speed"
    )]
    Timeout(String),
    #[error("lease thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// Returns the earliest offsets of the partitions of a plan's sources.
pub type EarliestOffsetsFn = dyn Fn(&Plan) -> Result<OffsetVector, LogError> + Send + Sync;

/// Takes the earliest offsets that the log still has. For each source whose older events were deleted, returns an upper
/// bound for the times of those events. The result is empty unless the cluster is new.
pub type NewestDeletedFn =
    dyn Fn(&Plan, &OffsetVector) -> Result<BTreeMap<SourceId, Timestamp>, LogError> + Send + Sync;

#[derive(Clone)]
pub struct OwnershipSettings {
    pub node: NodeId,
    pub cluster_view: Arc<dyn ClusterView>,
    /// Number of replicas per range.
    pub replicas: usize,
    pub garbage: GarbageSettings,
    pub earliest: Arc<EarliestOffsetsFn>,
    pub newest_deleted: Arc<NewestDeletedFn>,
    /// Stops the log readers during a definitions change.
    pub barrier: Arc<ReaderBarrier>,
    /// Number of ranges if the cluster is new.
    pub ranges: u32,
    /// The definitions from this node's files.
    pub definitions: DefinitionSet,
    /// The control log as it was read during startup; `None` if the store has no cluster.
    pub stored_log: Option<StoredControlLog>,
    /// The record of the previous start, which shows whether the definitions file was edited since.
    pub last_start: Option<LastStart>,
    /// Set if the node starts while the brokers are unreachable. The node claims no range until it has reached the log.
    pub awaited_log: Option<Arc<IngestProgress>>,
    /// The channel to the replica task.
    pub replica_commands: mpsc::Sender<ReplicaCommand>,
}

/// The result of starting an incarnation.
#[derive(Clone, Debug)]
pub struct StartedIncarnation {
    /// The nonce of the first control entry, which identifies the cluster.
    pub cluster: featuregrid_protocol::ids::Nonce,
    pub me: Incarnation,
    /// All plans with their activation offsets; updated on later activations.
    pub plans: Arc<PlanRegistry>,
    /// The start offset of each partition, from the control log.
    pub v0: OffsetVector,
    /// Number of ranges in the cluster.
    pub ranges: u32,
    /// The definitions file was edited, and can be applied only by a running node.
    pub must_backfill_file: bool,
}

/// Returns whether the log readers make progress, and whether the shards do. Checked before the lease is renewed.
pub type LivenessCheck = Box<dyn Fn() -> (bool, bool) + Send + Sync>;

/// Why the snapshot of a range could not be loaded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SnapshotLoadError {
    /// A stored object cannot be decoded.
    #[error("stored object {0}: {1}; restore it from a copy of the object store, or start with a new one")]
    Damaged(String, String),
    #[error("the range was split")]
    Split,
    /// The ownership task has stopped, and the lease with it.
    #[error("the lease of this node has ended")]
    Ended,
}

/// The last committed manifests of the owned ranges, with offsets advanced as recorded in the lease.
#[derive(Clone, Debug, Default)]
pub struct OwnedRanges {
    manifests: Arc<RwLock<BTreeMap<RangeId, Arc<Manifest>>>>,
    /// Counts of ranges acquired and ranges lost.
    moves: Arc<[AtomicU64; 2]>,
}

#[derive(Debug, Default)]
pub struct OwnershipCounters {
    /// The longest time for which an outgoing transfer has suspended a range's external effects, in microseconds.
    pub longest_pause: AtomicI64,
    /// Writes that were not sent because the lease had ended since they were decided.
    pub refused_effects: AtomicU64,
    /// How often another node has asked whether this one runs.
    pub lease_questions: AtomicU64,
}

/// State that the ownership task publishes to other threads.
#[derive(Clone, Default)]
struct PublishedState {
    owned: OwnedRanges,
    replicas: PublishedReplicas,
    counters: Arc<OwnershipCounters>,
    placement: Arc<ArcSwap<Placement>>,
    /// Why the incarnation has ended; `None` while it runs.
    ended: watch::Sender<Option<String>>,
}

impl PublishedState {
    fn set_placement(&self, placement: &Placement) {
        if **self.placement.load() != *placement {
            self.placement.store(Arc::new(placement.clone()));
        }
    }

    /// Marks the incarnation as ended. Only the first reason is kept.
    fn end(&self, why: String) {
        self.ended.send_if_modified(|ended| {
            let is_first = ended.is_none();
            if is_first {
                *ended = Some(why);
            }
            is_first
        });
    }
}

impl OwnedRanges {
    /// The manifest of a range, if it is owned.
    #[must_use]
    pub fn of(&self, range: RangeId) -> Option<Arc<Manifest>> {
        self.manifests.read().get(&range).map(Arc::clone)
    }

    /// The epoch (a number that rises with each new owner) of each range, in input order; 0 for ranges not owned here.
    pub fn epochs(&self, ranges: impl Iterator<Item = RangeId>) -> Vec<u64> {
        let owned = self.manifests.read();
        ranges.map(|range| owned.get(&range).map_or(0, |manifest| manifest.epoch.0)).collect()
    }

    /// Counts of ranges acquired and ranges lost.
    #[must_use]
    pub fn moves(&self) -> [u64; 2] {
        [ACQUIRED, LOST].map(|direction| self.moves[direction].load(Ordering::Relaxed))
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.manifests.read().len()
    }

    #[must_use]
    pub fn all(&self) -> BTreeMap<RangeId, Arc<Manifest>> {
        self.manifests.read().clone()
    }

    #[must_use]
    pub fn snapshot_bytes(&self) -> BTreeMap<RangeId, u64> {
        self.manifests.read().iter().map(|(range, manifest)| (*range, manifest.bytes())).collect()
    }

    fn set(&self, manifest: Arc<Manifest>) {
        let mut manifests = self.manifests.write();
        let is_new = manifests.insert(manifest.range, manifest).is_none();
        if is_new {
            self.moves[ACQUIRED].fetch_add(1, Ordering::Relaxed);
        }
    }

    fn remove(&self, range: RangeId) {
        let was_owned = self.manifests.write().remove(&range).is_some();
        if was_owned {
            self.moves[LOST].fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Why a snapshot or an offset advance was not committed.
#[derive(Debug, Error)]
pub enum SnapshotCommitError {
    /// Nothing was written.
    #[error(transparent)]
    Refused(#[from] CommitError),
    /// The offsets recorded in the lease are unchanged.
    #[error(transparent)]
    NotRecorded(#[from] IdleAdvanceError),
    /// Another node has replaced the manifest and owns the range.
    #[error("range {0} is now owned by another node")]
    Lost(RangeId),
    /// The ownership task has stopped, and the lease with it.
    #[error("the lease of this node has ended")]
    Ended,
}

/// The latest snapshot of a range.
#[derive(Debug)]
pub struct StoredSnapshot {
    /// `None` if the range never had an owner.
    pub manifest: Option<Arc<Manifest>>,
    /// The contents of the manifest's parts, in the manifest's order.
    pub parts: Vec<Arc<[u8]>>,
}

/// An input of the event loop. Most variants come from a method of `OwnershipHandle`, which awaits the result on
/// `done`.
enum TaskInput {
    Reply(StoreReply),
    Commit {
        range: RangeId,
        snapshot: Box<EncodedSnapshot>,
        done: oneshot::Sender<Result<(), SnapshotCommitError>>,
    },
    AdvanceIdle {
        positions: Vec<(RangeId, PartitionPositions)>,
        done: oneshot::Sender<Result<Vec<RangeId>, SnapshotCommitError>>,
    },
    Restore {
        range: RangeId,
        done: oneshot::Sender<Result<StoredSnapshot, SnapshotLoadError>>,
    },
    Received {
        from: Incarnation,
        to: Incarnation,
        message: OwnershipMessage,
    },
    Replica(ReplicaEvent),
    /// The task drops this sender after it has performed the effects of all earlier inputs.
    Flush(oneshot::Sender<()>),
    Transfer {
        range: RangeId,
        to: Incarnation,
        done: oneshot::Sender<Result<(), TransferError>>,
    },
    Apply(PendingApply),
    Stop,
}

/// A handle for requests to the ownership task.
#[derive(Clone)]
pub struct OwnershipHandle {
    inputs: SyncSender<TaskInput>,
    published: PublishedState,
    request_snapshots: Arc<AtomicBool>,
}

impl OwnershipHandle {
    /// Whether the lease allows writes at this moment.
    #[must_use]
    pub fn is_leased(&self) -> bool {
        self.published.replicas.is_leased()
    }

    /// Requests an immediate snapshot of all owned ranges.
    pub fn request_snapshots(&self) {
        self.request_snapshots.store(true, Ordering::Relaxed);
    }

    /// Whether immediate snapshots were requested since the last call.
    #[must_use]
    pub fn take_snapshot_request(&self) -> bool {
        self.request_snapshots.swap(false, Ordering::Relaxed)
    }

    /// The manifests as they were committed last.
    #[must_use]
    pub fn owned(&self) -> &OwnedRanges {
        &self.published.owned
    }

    #[must_use]
    pub fn replicas(&self) -> &PublishedReplicas {
        &self.published.replicas
    }

    #[must_use]
    pub fn counters(&self) -> &OwnershipCounters {
        &self.published.counters
    }

    /// Where ranges should be, as this node sees it.
    #[must_use]
    pub fn placement(&self) -> Arc<Placement> {
        self.published.placement.load_full()
    }

    /// Resolves with the reason when the lease is lost.
    pub async fn ended(&self) -> String {
        let mut ended = self.published.ended.subscribe();
        // `self` holds the sender, so the channel stays open.
        let why = ended.wait_for(Option::is_some).await.map(|why| why.clone());
        why.ok().flatten().unwrap_or_default()
    }

    /// Delivers a message from another incarnation. Dropped if the queue is full; the protocols retry.
    pub fn deliver(&self, from: Incarnation, to: Incarnation, message: OwnershipMessage) {
        let _ = self.inputs.try_send(TaskInput::Received { from, to, message });
    }

    /// Reports an event to the state machine that tracks this node's replicas.
    pub fn report(&self, event: ReplicaEvent) {
        // Fails only if the node has stopped.
        let _ = self.inputs.send(TaskInput::Replica(event));
    }

    /// Returns once the published view no longer serves these ranges.
    pub async fn report_shard_lost(&self, ranges: RangeSet) {
        self.report(ReplicaEvent::ShardLost(ranges));
        let (done, flushed) = oneshot::channel();
        let _ = self.inputs.send(TaskInput::Flush(done));
        let _ = flushed.await;
    }

    /// Starts transferring an owned range.
    pub async fn transfer(&self, range: RangeId, to: Incarnation) -> Result<(), TransferError> {
        let (done, result) = oneshot::channel();
        let refused = TransferError::NotOwner(range);
        self.inputs.send(TaskInput::Transfer { range, to, done }).map_err(|_| refused)?;
        result.await.unwrap_or(Err(refused))
    }

    /// Activates a change in the whole cluster and returns its activation offsets.
    pub async fn apply(
        &self,
        change: RequestedChange,
        deadline: ActivationDeadline,
    ) -> Result<AppliedDefinitions, ApplyError> {
        let (done, applied) = oneshot::channel();
        self.inputs.send(TaskInput::Apply(PendingApply::new(change, deadline, done))).map_err(|_| ApplyError::Ended)?;
        applied.await.unwrap_or(Err(ApplyError::Ended))
    }

    /// Commits a snapshot of an owned range. Waits until the outcome is known, however long the store is unavailable.
    pub async fn commit(&self, range: RangeId, snapshot: EncodedSnapshot) -> Result<(), SnapshotCommitError> {
        let (done, result) = oneshot::channel();
        let input = TaskInput::Commit { range, snapshot: Box::new(snapshot), done };
        self.inputs.send(input).map_err(|_| SnapshotCommitError::Ended)?;
        result.await.unwrap_or(Err(SnapshotCommitError::Ended))
    }

    /// Advances the offsets of *idle* ranges, which have no new rows since their snapshots. The offsets are recorded
    /// with the next lease renewal instead of in new manifests. Returns the ranges that advanced.
    pub async fn advance_idle(
        &self,
        positions: Vec<(RangeId, PartitionPositions)>,
    ) -> Result<Vec<RangeId>, SnapshotCommitError> {
        let (done, result) = oneshot::channel();
        self.inputs.send(TaskInput::AdvanceIdle { positions, done }).map_err(|_| SnapshotCommitError::Ended)?;
        result.await.unwrap_or(Err(SnapshotCommitError::Ended))
    }

    /// Loads the latest snapshot of a range, regardless of its owner.
    pub async fn restore(&self, range: RangeId) -> Result<StoredSnapshot, SnapshotLoadError> {
        let (done, stored) = oneshot::channel();
        self.inputs.send(TaskInput::Restore { range, done }).map_err(|_| SnapshotLoadError::Ended)?;
        stored.await.unwrap_or(Err(SnapshotLoadError::Ended))
    }
}

/// Keeps the lease until it is dropped.
pub struct OwnershipTask {
    ownership: OwnershipHandle,
    liveness_check: Arc<OnceLock<LivenessCheck>>,
    thread: ThreadHandle,
}

/// Starts an incarnation and its ownership thread. Must be called within a tokio runtime.
pub async fn start(
    store: Arc<dyn ObjectStore>,
    settings: OwnershipSettings,
) -> Result<(StartedIncarnation, OwnershipTask), OwnershipTaskError> {
    let liveness_check = Arc::new(OnceLock::new());
    let thread_check = Arc::clone(&liveness_check);
    let (started_sender, started_receiver) = oneshot::channel();
    let (inputs, received) = sync_channel(INPUTS_MAX);
    let published = PublishedState::default();
    let ownership =
        OwnershipHandle { inputs: inputs.clone(), published: published.clone(), request_snapshots: Arc::default() };
    let store = StoreRequests::new(store, inputs, published.clone());
    settings.cluster_view.attach(ownership.clone());

    let thread = tasks::spawn_thread_once(TaskKind::Lease, move |_| {
        match OwnershipEventLoop::start(store, received, published, settings) {
            Ok((mut event_loop, started)) => {
                // A caller that gave up has dropped the task, which also sends `Stop`.
                let _ = started_sender.send(Ok(started));
                event_loop.run(&thread_check);
                event_loop.release_lease();
            }
            Err(error) => {
                let _ = started_sender.send(Err(error));
            }
        }
    })?;

    let ownership_task = OwnershipTask { ownership, liveness_check, thread };
    match started_receiver.await {
        Ok(started) => Ok((started?, ownership_task)),
        // The thread has panicked before it could answer, which ends the node. Report the reason.
        Err(_) => Err(std::io::Error::other(tasks::fatal_failure().await).into()),
    }
}

impl OwnershipTask {
    /// From now on, the lease is renewed only while this check reports progress.
    pub fn set_liveness_check(&self, liveness_check: LivenessCheck) {
        if self.liveness_check.set(liveness_check).is_err() {
            tracing::error!("the lease already has a health check");
        }
    }

    #[must_use]
    pub fn ownership(&self) -> &OwnershipHandle {
        &self.ownership
    }
}

impl Drop for OwnershipTask {
    fn drop(&mut self) {
        // Fails only if the thread has already exited.
        let _ = self.ownership.inputs.send(TaskInput::Stop);
        self.thread.join();
    }
}
