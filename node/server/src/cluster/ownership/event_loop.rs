//! The event loop of the ownership task: feeds inputs to the engine, performs its effects and replies to callers.
//! `definitions` has the part that concerns the control log.

mod definitions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::engine::OwnershipEngine;
use featuregrid_actors::ownership::placement::Rebalancer;
use featuregrid_actors::ownership::transfer::TransferPhase;
use featuregrid_actors::ownership::{LeaseLoss, OwnershipEffect, ProgressSource, RangeRole};
use featuregrid_actors::ports::{MonotonicTime, ObjectKey, StoreRequest};
use featuregrid_protocol::codec::CodecError;
use featuregrid_protocol::control::{ActivationPoint, ControlChange};
use featuregrid_protocol::definition;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, Nonce};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Span;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use super::pending_apply::PendingApply;
use super::{
    ClusterView, LivenessCheck, OwnershipSettings, OwnershipTaskError, PublishedState, START_TIMEOUT,
    SnapshotCommitError, SnapshotLoadError, StartedIncarnation, StoredSnapshot, TaskInput,
};
use crate::ingest::barrier::ReaderBarrier;
use crate::object_store::object::ObjectStore;
use crate::state::plans::PlanRegistry;
use crate::telemetry::obstacles::ObstacleCause;
use crate::telemetry::watchdog::WatchedLoop;
use crate::{clock, entropy};

/// Maximum interval between engine ticks.
const TICK: Duration = Duration::from_millis(20);
/// Timeout for releasing the lease. Releasing is optional: it saves the next incarnation 3 s.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Concurrent requests for small objects: enough to claim all ranges of a large node within a second without
/// overloading the store.
const SMALL_MAX: usize = 64;
/// Concurrent part transfers: enough to fill the network with bounded memory. A separate limit, so that parts never
/// delay the lease.
const LARGE_MAX: usize = 8;

pub(super) struct OwnershipEventLoop {
    engine: OwnershipEngine,
    store: Arc<dyn ObjectStore>,
    runtime: Handle,
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
    inputs: SyncSender<TaskInput>,
    received: Receiver<TaskInput>,
    effects: VecDeque<OwnershipEffect>,
    file: String,
    me: Option<Incarnation>,
    plans: Option<Arc<PlanRegistry>>,
    barrier: Arc<ReaderBarrier>,
    /// The control entry for which the readers are paused, and since when. Its coordinator awaits their offsets.
    held: Option<(ControlIndex, MonotonicTime)>,
    pending_apply: Option<PendingApply>,
    /// The text of the active definitions.
    definitions: String,
    v0: OffsetVector,
    /// The genesis nonce, which identifies the cluster.
    cluster: Nonce,
    cluster_view: Arc<dyn ClusterView>,
    rebalancer: Rebalancer,
    /// Whether peer discovery has finished, so that the rebalancer may run.
    has_joined: bool,
    /// Whether readers and shards have begun.
    is_reading: bool,
    published: PublishedState,
    commits: BTreeMap<RangeId, oneshot::Sender<Result<(), SnapshotCommitError>>>,
    /// The caller waiting for idle ranges to be recorded in the lease.
    recording: Option<oneshot::Sender<Result<Vec<RangeId>, SnapshotCommitError>>>,
    restores: BTreeMap<RangeId, Vec<oneshot::Sender<Result<StoredSnapshot, SnapshotLoadError>>>>,
    ended: Option<LeaseLoss>,
    stopped: bool,
}

impl OwnershipEventLoop {
    /// Starts an incarnation.
    pub(super) fn start(
        store: Arc<dyn ObjectStore>,
        runtime: Handle,
        (inputs, received): (SyncSender<TaskInput>, Receiver<TaskInput>),
        published: PublishedState,
        settings: &OwnershipSettings,
    ) -> Result<(Self, StartedIncarnation), OwnershipTaskError> {
        // Validate the requested definitions before writing anything.
        let plan = definition::compile(&settings.definitions, &settings.file, None, ControlIndex(0))?;
        let v0 = (settings.earliest)(&plan)?;
        let genesis = ControlChange::genesis(FormatLevel::NEWEST, settings.ranges, v0, settings.definitions.clone());
        let mut event_loop = Self {
            engine: OwnershipEngine::new(settings.node, entropy::number(), Some(genesis)),
            store,
            runtime,
            small: Arc::new(Semaphore::new(SMALL_MAX)),
            large: Arc::new(Semaphore::new(LARGE_MAX)),
            inputs,
            received,
            effects: VecDeque::new(),
            file: settings.file.clone(),
            me: None,
            plans: None,
            barrier: Arc::clone(&settings.barrier),
            held: None,
            pending_apply: None,
            definitions: String::new(),
            v0: OffsetVector::default(),
            cluster: Nonce::default(),
            cluster_view: Arc::clone(&settings.cluster_view),
            rebalancer: Rebalancer::new(settings.node, settings.replicas),
            has_joined: false,
            is_reading: false,
            published,
            commits: BTreeMap::new(),
            recording: None,
            restores: BTreeMap::new(),
            ended: None,
            stopped: false,
        };
        let deadline = Instant::now() + START_TIMEOUT;
        event_loop.run_until(deadline, "reading the control log", |event_loop| event_loop.engine.is_running())?;
        let Some(me) = event_loop.me else { return Err(OwnershipTaskError::Timeout("no lease".to_owned())) };
        event_loop.cluster_view.join(me, event_loop.cluster)?;
        event_loop
            .run_until(deadline, "discovering other nodes", |event_loop| event_loop.cluster_view.is_discovery_done())?;
        event_loop.has_joined = true;
        event_loop.reconcile_file(deadline, settings, &plan)?;
        event_loop
            .run_until(deadline, "computing the ranges of this node", |event_loop| event_loop.held(me).is_some())?;
        let ranges = event_loop.engine.ranges().len() as u32;
        let held = event_loop.held(me).unwrap_or_default();
        let Some(plans) = event_loop.plans.clone() else {
            return Err(OwnershipTaskError::Timeout("the control log is empty".to_owned()));
        };
        let v0 = event_loop.v0.clone();
        Ok((event_loop, StartedIncarnation { me, plans, v0, ranges, held }))
    }

    /// Runs until a stop is requested or the lease is lost.
    pub(super) fn run(&mut self, liveness_check: &OnceLock<LivenessCheck>, leased: &AtomicBool) {
        self.is_reading = true;
        let watched = WatchedLoop::of_this_thread(&[ObstacleCause::Log]);
        while !self.stopped && self.ended.is_none() {
            watched.mark_iteration();
            // Until a liveness check is set, assume progress.
            let (reads, folds) = liveness_check.get().map_or((true, true), |liveness_check| liveness_check());
            if reads {
                self.engine.report_progress(ProgressSource::Reader);
            }
            if folds {
                self.engine.report_progress(ProgressSource::Fold);
            }
            if let Err(error) = self.step(TICK) {
                tracing::error!(%error, "error in the lease thread; it continues");
            }
            leased.store(self.engine.is_leased(clock::monotonic()), Ordering::Relaxed);
        }
        // The lease is lost, so no activation decision will arrive. Open the barrier so that readers continue.
        self.barrier.open();
    }

    pub(super) fn release_lease(&mut self) {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        self.push(|event_loop, now| event_loop.engine.leave(now));
        while self.ended.is_none() && Instant::now() < deadline {
            if let Err(error) = self.step(Duration::from_millis(1)) {
                tracing::warn!(%error, "the lease was not released; the next start waits until it has expired");
                return;
            }
        }
    }

    fn push(&mut self, input: impl FnOnce(&mut Self, MonotonicTime) -> Vec<OwnershipEffect>) {
        let effects = input(self, clock::monotonic());
        self.effects.extend(effects);
    }

    /// Handles queued inputs, waiting up to `wait` for the first, then ticks the engine and performs its effects.
    fn step(&mut self, wait: Duration) -> Result<(), OwnershipTaskError> {
        let mut input = self.received.recv_timeout(wait).ok();
        while let Some(next) = input {
            self.handle_input(next);
            // Perform the engine's effects before giving it the next input.
            self.perform_all()?;
            input = self.received.try_recv().ok();
        }
        self.push(|event_loop, now| event_loop.engine.tick(now));
        self.report_offsets();
        if let Some(expired) = self.pending_apply.take_if(|pending_apply| pending_apply.is_expired()) {
            self.engine.withdraw();
            expired.time_out();
        }
        self.rebalance();
        self.perform_all()
    }

    /// Runs the rebalancer when it is due, and publishes the placement and the ranges in transfer.
    fn rebalance(&mut self) {
        let now = clock::monotonic();
        if self.has_joined && self.rebalancer.is_due(now) {
            let members = self.cluster_view.members();
            let claims = self.cluster_view.claims();
            let effects = self.rebalancer.rebalance(now, &members, &claims, &mut self.engine);
            self.effects.extend(effects);
            self.published.set_placement(self.rebalancer.placement());
        }
        if self.is_reading {
            let moves = self.engine.ranges().into_iter().filter(|range| self.is_transferring(*range));
            self.published.transfers.follow(moves.collect());
        }
    }

    /// Reports this node's offsets once all readers have stopped for a definitions change.
    fn report_offsets(&mut self) {
        if let Some((index, _)) = self.held
            && let Some(reached) = self.barrier.reached()
        {
            // For partitions not read yet, the manifests supply any higher offsets.
            let mut frontier = ActivationPoint::start(self.v0.clone());
            frontier.raise(&reached);
            self.push(|event_loop, now| event_loop.engine.on_held(now, index, frontier));
        }
    }

    /// Resumes the readers after an entry was decided, and returns the length of the pause.
    fn resume_readers(&mut self) -> Span {
        self.barrier.open();
        self.held.take().map_or(Span(0), |(_, since)| clock::monotonic() - since)
    }

    /// Whether the range is in a transfer that needs the offsets of the local replica.
    fn is_transferring(&self, range: RangeId) -> bool {
        let outgoing = self.engine.ownership(range).and_then(|ownership| ownership.outgoing_transfer());
        outgoing.is_some_and(|source| source.phase() == TransferPhase::Preparing)
            || self.engine.role(range) == RangeRole::Standby
    }

    fn perform_all(&mut self) -> Result<(), OwnershipTaskError> {
        while let Some(effect) = self.effects.pop_front() {
            self.perform(effect)?;
        }
        Ok(())
    }

    fn run_until(
        &mut self,
        deadline: Instant,
        what: &str,
        done: impl Fn(&Self) -> bool,
    ) -> Result<(), OwnershipTaskError> {
        // Readers and shards have not started yet, so assume progress.
        while !done(self) {
            self.engine.report_progress(ProgressSource::Reader);
            self.engine.report_progress(ProgressSource::Fold);
            self.step(Duration::from_millis(1))?;
            if let Some(lapse) = self.ended {
                return Err(OwnershipTaskError::Ended(lapse));
            }
            if self.stopped || Instant::now() >= deadline {
                return Err(OwnershipTaskError::Timeout(what.to_owned()));
            }
        }
        Ok(())
    }

    /// The ranges to replicate, once all are placed. A node without any takes the first, because a reader needs a range
    /// to derive its start position.
    fn held(&self, me: Incarnation) -> Option<RangeSet> {
        let ranges = self.engine.ranges();
        let placement = self.rebalancer.placement();
        ranges.iter().all(|range| placement.owner(*range).is_some()).then(|| {
            let held: RangeSet =
                ranges.iter().copied().filter(|range| placement.replicas(*range).contains(&me.node)).collect();
            if held.is_empty() { ranges.into_iter().take(1).collect() } else { held }
        })
    }

    /// Whether every range that is placed here is owned here.
    fn owns_placed_ranges(&self) -> bool {
        let me = self.me.map(|me| me.node);
        let placement = self.rebalancer.placement();
        let ranges = self.engine.ranges();
        let is_placed = ranges.iter().all(|range| placement.owner(*range).is_some());
        is_placed
            && ranges.iter().all(|range| placement.owner(*range) != me || self.published.owned.of(*range).is_some())
    }

    fn handle_input(&mut self, input: TaskInput) {
        match input {
            TaskInput::Reply(reply) => {
                self.engine.report_progress(ProgressSource::Disk);
                self.push(|event_loop, now| event_loop.engine.reply(now, &reply));
            }
            // Send errors are ignored here and below: the caller may have gone.
            TaskInput::Commit { range, snapshot, done } => {
                match self.engine.commit(clock::monotonic(), range, *snapshot) {
                    Ok(effects) => {
                        self.effects.extend(effects);
                        self.commits.insert(range, done);
                    }
                    Err(error) => drop(done.send(Err(error.into()))),
                }
            }
            TaskInput::AdvanceIdle { positions, done } => {
                match self.engine.advance_idle(clock::monotonic(), &positions) {
                    Ok(()) => self.recording = Some(done),
                    Err(error) => drop(done.send(Err(error.into()))),
                }
            }
            TaskInput::Restore { range, done } => {
                self.restores.entry(range).or_default().push(done);
                self.push(|event_loop, now| event_loop.engine.restore(now, range));
            }
            TaskInput::Received { from, to, message } => {
                if self.me == Some(to) {
                    self.push(|event_loop, now| event_loop.engine.receive(now, from, &message));
                }
            }
            TaskInput::Applied { range, v } => self.engine.set_applied(range, v),
            TaskInput::Cut { range, snapshot } => {
                match self.engine.commit_and_release(clock::monotonic(), range, *snapshot) {
                    Ok(effects) => {
                        self.published.transfers.end_cut(range);
                        self.effects.extend(effects);
                    }
                    Err(error) => tracing::debug!(%range, %error, "the snapshot of a moving range is repeated"),
                }
            }
            TaskInput::Transfer { range, to, done } => {
                let result =
                    self.engine.transfer(clock::monotonic(), range, to).map(|effects| self.effects.extend(effects));
                let _ = done.send(result);
            }
            TaskInput::Apply(pending) => self.begin_apply(pending),
            TaskInput::Stop => self.stopped = true,
        }
    }

    fn perform(&mut self, effect: OwnershipEffect) -> Result<(), OwnershipTaskError> {
        match effect {
            OwnershipEffect::Store(request) => self.spawn_request(request),
            OwnershipEffect::Send { to, message } => self.cluster_view.send(to, message),
            OwnershipEffect::Damaged {
                key: ObjectKey::Control(_) | ObjectKey::Decision(_),
                error: CodecError::Version { found, .. },
            } => {
                // This node could never end its hold. It stops, so that other nodes take over its ranges.
                let error = OwnershipTaskError::ReleaseTooOld(FormatLevel(found.into()));
                self.published.end(error.to_string());
                return Err(error);
            }
            OwnershipEffect::Damaged { key, error } => {
                let error = error.to_string();
                if let ObjectKey::Manifest(range) = key {
                    for done in self.restores.remove(&range).unwrap_or_default() {
                        let _ = done.send(Err(SnapshotLoadError::Damaged(key.to_string(), error.clone())));
                    }
                }
                return Err(OwnershipTaskError::Damaged(key.to_string(), error));
            }
            OwnershipEffect::Leased(me) => self.me = Some(me),
            OwnershipEffect::Restore => self.push(|event_loop, now| event_loop.engine.on_restored(now)),
            OwnershipEffect::Hold { index } => {
                tracing::info!(%index, "definitions are about to change; log readers are paused");
                self.barrier.close();
                self.held = Some((index, clock::monotonic()));
            }
            OwnershipEffect::Activate { entry, at, level } => self.activated(&entry, level, at)?,
            OwnershipEffect::Abort { index } => {
                let stood_ms = self.resume_readers().0 / 1000;
                tracing::info!(%index, stood_ms, "the change of definitions was aborted; log readers continue");
            }
            OwnershipEffect::Proposed { index, conclusion } => self.proposed(index, &conclusion),
            OwnershipEffect::Promote { range, manifest } => {
                self.published.transfers.resume(clock::monotonic(), range);
                self.published.owned.set(manifest);
            }
            OwnershipEffect::Committed { range, .. } => {
                self.publish_manifest(range);
                if let Some(done) = self.commits.remove(&range) {
                    let _ = done.send(Ok(()));
                }
            }
            OwnershipEffect::Recorded { ranges } => {
                ranges.iter().for_each(|range| self.publish_manifest(*range));
                if let Some(done) = self.recording.take() {
                    let _ = done.send(Ok(ranges));
                }
            }
            OwnershipEffect::Restored { range, manifest, parts } => {
                for done in self.restores.remove(&range).unwrap_or_default() {
                    let _ = done.send(Ok(StoredSnapshot { manifest: manifest.clone(), parts: parts.clone() }));
                }
            }
            OwnershipEffect::End(lapse) => {
                if lapse != LeaseLoss::Left {
                    tracing::error!(?lapse, "the lease is lost; restart this node");
                    self.published.end(format!("the lease is lost ({lapse:?}); restart this node"));
                }
                self.ended = Some(lapse);
            }
            OwnershipEffect::Demote { range, epoch, to } => {
                tracing::debug!(%range, %epoch, ?to, "the range is owned by another node");
                self.published.transfers.end_cut(range);
                if self.engine.ownership(range).is_none_or(|ownership| ownership.outgoing_transfer().is_none()) {
                    // Ownership was lost during a transfer, so no `Moved` effect will follow.
                    self.published.transfers.resume(clock::monotonic(), range);
                }
                self.published.owned.remove(range);
                if let Some(done) = self.commits.remove(&range) {
                    let _ = done.send(Err(SnapshotCommitError::Lost(range)));
                }
            }
            OwnershipEffect::StopEffects { range } => self.published.transfers.stop(clock::monotonic(), range),
            OwnershipEffect::ResumeEffects { range } => {
                self.published.transfers.resume(clock::monotonic(), range);
            }
            OwnershipEffect::Moved { range, to } => {
                let paused_ms =
                    self.published.transfers.resume(clock::monotonic(), range).map(|paused| paused.0 / 1000);
                tracing::info!(%range, %to, paused_ms, "the range has moved");
            }
            // The replica manager follows placement and transfers, not these effects.
            OwnershipEffect::Run
            | OwnershipEffect::StandBy { .. }
            | OwnershipEffect::LeaveStandby { .. }
            | OwnershipEffect::Forget { .. } => {}
        }
        Ok(())
    }

    /// Publishes the current manifest of a range.
    fn publish_manifest(&self, range: RangeId) {
        if let Some(manifest) = self.engine.manifest(range) {
            self.published.owned.set(Arc::new(manifest.clone()));
        }
    }

    /// Runs a store request on the runtime. The reply arrives as an input.
    fn spawn_request(&self, request: StoreRequest) {
        let is_large = matches!(
            &request,
            StoreRequest::Get { key: ObjectKey::Part(..), .. } | StoreRequest::Put { key: ObjectKey::Part(..), .. }
        );
        let permits = Arc::clone(if is_large { &self.large } else { &self.small });
        let store = Arc::clone(&self.store);
        let inputs = self.inputs.clone();
        self.runtime.spawn(async move {
            let deadline = Duration::from_micros(request.deadline().0.unsigned_abs());
            let nothing = request.unanswered();
            let performed = async {
                // The semaphore is never closed.
                let _permit = permits.acquire().await;
                store.perform(request).await
            };
            let reply = tokio::time::timeout(deadline, performed).await.unwrap_or(nothing);
            // Fails only if the task has stopped.
            let _ = inputs.send(TaskInput::Reply(reply));
        });
    }
}
