//! The event loop of the ownership task. The `RangeController` is a state machine without I/O that decides about the
//! lease, range ownership, replicas and definition changes. This loop feeds it inputs and ticks, performs its effects,
//! and replies to waiting callers. `definitions` has the part that concerns the control log.
//!
//! - An *effect* is an action that the controller, or the ownership *engine* inside it, asks this loop to perform.
//! - An *incarnation* is one run of a node's process. The *lease* is its time-limited right to write.
//! - A *manifest* is the stored object that names the owner and the snapshot of a key range.
//! - The *control log* is the numbered sequence of definition changes, and *genesis* is its first entry. For a new
//!   entry, all nodes *hold* (pause) their log readers and report their offsets. The proposing node then either
//!   *activates* the entry at those offsets or aborts it.

mod definitions;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::control::StoredControlLog;
use featuregrid_actors::ownership::engine::{BootStep, OwnershipEngine};
use featuregrid_actors::ownership::{LeaseLoss, OwnershipEffect, ProgressSource};
use featuregrid_actors::ports::{MonotonicTime, ObjectKey};
use featuregrid_actors::replicas::{ControllerEffect, RangeController, ReplicaCommand};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::tasks::{self, TaskKind};
use featuregrid_base::{clock, entropy};
use featuregrid_protocol::codec::CodecError;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::definition::{self, ControlLogCompiler};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, Nonce};
use featuregrid_protocol::mutations;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;
use tokio::sync::{mpsc, oneshot};

use super::pending_apply::PendingApply;
use super::store_requests::StoreRequests;
use super::{
    ClusterView, LivenessCheck, OwnershipSettings, OwnershipTaskError, PublishedState, START_TIMEOUT,
    SnapshotCommitError, SnapshotLoadError, StartedIncarnation, StoredSnapshot, TaskInput,
};
use crate::ingest::barrier::ReaderBarrier;
use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;
use crate::telemetry::watchdog::WatchedLoop;

/// The interval between ticks. A controller that only has to poll may ask for a longer rest.
const TICK: Duration = Duration::from_millis(20);
/// Timeout for releasing the lease. Releasing is optional: it only spares the next incarnation the wait for the expiry.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Even after `START_TIMEOUT`, startup waits for its proposed definitions until the proposal has stalled for this long.
const PROPOSAL_STALL: Span = Span::seconds(5);
/// A damaged object that is still needed is read again within this time. Without a new error, the obstacle is cleared.
const DAMAGE_REPEATS_WITHIN: Duration = Duration::from_secs(10);

pub(super) struct OwnershipEventLoop {
    controller: RangeController,
    store: Arc<StoreRequests>,
    replica_commands: mpsc::Sender<ReplicaCommand>,
    received: Receiver<TaskInput>,
    /// Whether the definitions file has an edit that only a running node can apply. The node applies it after its
    /// start.
    must_backfill_file: bool,
    /// This incarnation. `None` until it has its lease.
    me: Option<Incarnation>,
    plans: Option<Arc<PlanRegistry>>,
    compiler: ControlLogCompiler,
    /// When the start last made progress: it read an earlier lease or a control entry, or claimed a range.
    progressed: Instant,
    /// Pauses the log readers while it is closed.
    barrier: Arc<ReaderBarrier>,
    /// The control entry for which the readers are paused, and since when. The proposing node awaits their offsets.
    held: Option<(ControlIndex, MonotonicTime)>,
    pending_apply: Option<PendingApply>,
    /// The text of the active definitions.
    definitions: String,
    /// The start offset of each partition, from the control log.
    v0: OffsetVector,
    /// The genesis nonce, which identifies the cluster.
    cluster: Nonce,
    cluster_view: Arc<dyn ClusterView>,
    /// Whether peer discovery has finished, so that the rebalancer may run.
    has_joined: bool,
    /// Set if the node started while the brokers were unreachable. No range is claimed until the log has answered.
    awaited_log: Option<Arc<IngestProgress>>,
    /// The state that the other tasks of the node can read.
    published: PublishedState,
    /// The callers waiting for the commit of a range's snapshot.
    commits: BTreeMap<RangeId, oneshot::Sender<Result<(), SnapshotCommitError>>>,
    /// The caller waiting for the offsets of idle ranges, which need no new snapshot, to be recorded in the lease.
    recording: Option<oneshot::Sender<Result<Vec<RangeId>, SnapshotCommitError>>>,
    /// The callers waiting for a range's snapshot to be loaded.
    restores: BTreeMap<RangeId, Vec<oneshot::Sender<Result<StoredSnapshot, SnapshotLoadError>>>>,
    /// Why the lease has ended, if it has.
    ended: Option<LeaseLoss>,
    /// Whether a stop was requested.
    stopped: bool,
}

/// Logs the warnings that `apply` would print for definitions that a starting node applies.
fn log_warnings(old: Option<&Plan>, new: &Plan) {
    for warning in definition::change_warnings(old, new) {
        tracing::warn!("{warning}");
    }
}

/// The first control entry, in case the cluster is new.
fn genesis(settings: &OwnershipSettings, plan: &Plan) -> Result<ControlChange, OwnershipTaskError> {
    log_warnings(None, plan);

    let start_offsets = (settings.earliest)(plan)?;
    let mut newest_deleted = (settings.newest_deleted)(plan, &start_offsets)?;
    let ranges = settings.ranges;
    let definitions = settings.definitions.text().to_owned();
    let level = first_level();
    newest_deleted.retain(|source, _| level >= FormatLevel::LOST_ROWS || !plan.sources.has_row_key(*source));
    // If retention has already deleted events, the entry records how recent they may have been.
    Ok(match newest_deleted.is_empty() {
        true => ControlChange::genesis(level, ranges, start_offsets, definitions),
        false => ControlChange::TruncatedGenesis { level, ranges, v0: start_offsets, definitions, newest_deleted },
    })
}

/// A new cluster begins at the newest format level (the version of what nodes may write). Test builds, which contain
/// mutations (deliberate bugs), can begin lower, to test an old level without running an old release.
fn first_level() -> FormatLevel {
    let requested = std::env::var("FEATUREGRID_FIRST_LEVEL").ok().filter(|_| mutations::AVAILABLE);
    requested.and_then(|level| level.parse().ok()).map_or(FormatLevel::NEWEST, FormatLevel)
}

impl OwnershipEventLoop {
    /// Creates the loop, and runs it until the incarnation has started. `settings.stored_log` is the control log of an
    /// existing cluster, if that was read in advance.
    pub(super) fn start(
        store: StoreRequests,
        received: Receiver<TaskInput>,
        published: PublishedState,
        mut settings: OwnershipSettings,
    ) -> Result<(Self, StartedIncarnation), OwnershipTaskError> {
        let stored_log = settings.stored_log.take();
        let settings = &settings;

        // Validate the requested definitions before writing anything. Files with only one team's objects (`--only`) are
        // exempt, because they may refer to other definitions of the cluster.
        let is_partial = stored_log.is_some() && settings.definitions.owner().is_some();
        let plan = if is_partial { None } else { Some(settings.definitions.plan()?) };
        // The first entry contains the earliest offsets of all topics, which only a new cluster needs.
        let first_entry = match &plan {
            Some(plan) if stored_log.is_none() => Some(genesis(settings, plan)?),
            _ => None,
        };
        let engine = OwnershipEngine::new(settings.node, entropy::number(), first_entry)
            .with_garbage_settings(settings.garbage)
            .with_known_log(stored_log.as_ref().map(StoredControlLog::position));

        let mut event_loop = Self {
            controller: RangeController::new(settings.node, engine, settings.replicas),
            store: Arc::new(store),
            replica_commands: settings.replica_commands.clone(),
            received,
            must_backfill_file: false,
            me: None,
            plans: None,
            compiler: ControlLogCompiler::default(),
            progressed: Instant::now(),
            barrier: Arc::clone(&settings.barrier),
            held: None,
            pending_apply: None,
            definitions: String::new(),
            v0: OffsetVector::default(),
            cluster: Nonce::default(),
            cluster_view: Arc::clone(&settings.cluster_view),
            has_joined: false,
            awaited_log: settings.awaited_log.clone(),
            published,
            commits: BTreeMap::new(),
            recording: None,
            restores: BTreeMap::new(),
            ended: None,
            stopped: false,
        };

        if let Some(log) = stored_log {
            event_loop.adopt_log(log);
        }
        let started = event_loop.run_startup(settings, plan.as_ref())?;
        Ok((event_loop, started))
    }

    /// Gets a lease, reads the control log, joins the other nodes, reconciles the definitions file with the cluster's
    /// definitions, and starts the replicas. `file_plan` is that file, compiled on its own.
    fn run_startup(
        &mut self,
        settings: &OwnershipSettings,
        file_plan: Option<&Plan>,
    ) -> Result<StartedIncarnation, OwnershipTaskError> {
        self.run_until("reading the control log", |event_loop| event_loop.controller.engine.is_running())?;
        let Some(me) = self.me else { return Err(OwnershipTaskError::Timeout("no lease".to_owned())) };

        self.cluster_view.join(me, self.cluster)?;
        self.discover()?;
        self.has_joined = true;

        self.reconcile_file(settings, file_plan)?;
        self.run_until("computing the ranges of this node", |event_loop| event_loop.controller.may_start_replicas())?;
        self.controller.start_replicas(clock::monotonic());
        self.perform_all()?;

        let ranges = self.controller.engine.ranges().len() as u32;
        let Some(plans) = self.plans.clone() else {
            return Err(OwnershipTaskError::Timeout("the control log is empty".to_owned()));
        };
        Ok(StartedIncarnation {
            cluster: self.cluster,
            me,
            plans,
            v0: self.v0.clone(),
            ranges,
            must_backfill_file: self.must_backfill_file,
        })
    }

    /// Runs until a stop is requested. After the lease is lost, only events about replicas are still handled.
    pub(super) fn run(&mut self, liveness_check: &OnceLock<LivenessCheck>) {
        let watched = WatchedLoop::of_this_thread(&[ObstacleCause::Log]);
        let obstacle = ObstacleReporter::new(ObstacleCause::Store);
        let mut damage_seen = None::<Instant>;
        while !self.stopped {
            watched.mark_iteration();
            tasks::panic_if_requested(TaskKind::Lease);

            // Tell the engine whether the log readers and the shards (`Fold`) still work. Until a liveness check is
            // set, assume that they do.
            let (readers_advance, shards_advance) =
                liveness_check.get().map_or((true, true), |liveness_check| liveness_check());
            if readers_advance {
                self.controller.engine.report_progress(ProgressSource::Reader);
            }
            if shards_advance {
                self.controller.engine.report_progress(ProgressSource::Fold);
            }

            if let Err(error) = self.step(self.time_to_next_tick()) {
                tracing::error!(%error, "error in the lease thread; it continues");
                if let OwnershipTaskError::Damaged(key, why) = error {
                    obstacle.report(format!("{key}: {why}"), "restore it from a copy of the object store");
                    damage_seen = Some(Instant::now());
                }
            }
            if damage_seen.is_some_and(|seen| seen.elapsed() >= DAMAGE_REPEATS_WITHIN) {
                damage_seen = None;
                obstacle.clear();
            }
        }
        self.barrier.open();
    }

    /// One `TICK`, or longer if the controller has nothing to do until later.
    fn time_to_next_tick(&self) -> Duration {
        let now = clock::monotonic();
        match self.controller.rests_until() {
            Some(until) if until > now => (until - now).to_duration().max(TICK),
            _ => TICK,
        }
    }

    pub(super) fn release_lease(&mut self) {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        self.controller.drive(clock::monotonic(), OwnershipEngine::leave);
        while self.ended.is_none() && Instant::now() < deadline {
            if let Err(error) = self.step(Duration::from_millis(1)) {
                tracing::warn!(%error, "the lease was not released; the next start waits until it has expired");
                return;
            }
        }
    }

    /// Handles queued inputs, waiting up to `wait` for the first, then ticks the engine and performs its effects.
    fn step(&mut self, wait: Duration) -> Result<(), OwnershipTaskError> {
        let mut input = self.received.recv_timeout(wait).ok();
        // Limit the time spent on inputs: the lease is renewed only between steps, and replies can cause new requests
        // indefinitely.
        let end = Instant::now() + TICK;
        while let Some(next) = input {
            self.handle_input(next);
            // Perform the engine's effects before giving it the next input.
            self.perform_all()?;
            input = if Instant::now() < end { self.received.try_recv().ok() } else { None };
        }

        self.controller.tick(clock::monotonic());
        self.report_offsets();

        let stalled = self.controller.engine.proposal_stalled_for(clock::monotonic());
        if let Some(expired) = self.pending_apply.take_if(|pending_apply| pending_apply.is_expired(stalled)) {
            self.controller.engine.withdraw();
            expired.time_out();
        }

        self.rebalance();
        self.perform_all()
    }

    /// Runs the rebalancer when it is due, and publishes the placement.
    fn rebalance(&mut self) {
        let now = clock::monotonic();
        if self.has_joined && self.controller.rebalancer().is_due(now) {
            let has_reached_brokers = self.awaited_log.as_ref().is_none_or(|log| log.rebuild.has_begun());
            self.controller.allow_claims(has_reached_brokers);
            let members = self.cluster_view.members();
            let claims = self.cluster_view.claims();
            self.controller.rebalance(now, &members, &claims, |range| self.cluster_view.serving_peers(range));
            self.published.set_placement(self.controller.rebalancer().placement());
        }
    }

    /// Reports this node's offsets once all readers have stopped for a definitions change.
    fn report_offsets(&mut self) {
        if let Some((index, _)) = self.held
            && let Some(reached) = self.barrier.reached()
        {
            // A partition that this node has not read yet is reported at its start offset. The manifests supply any
            // higher offset for it.
            let mut held_at = ActivationPoint::start(self.v0.clone());
            held_at.raise(&reached);
            self.controller.drive(clock::monotonic(), |engine, now| engine.on_held(now, index, held_at));
        }
    }

    /// Resumes the readers after an entry was decided, and returns the length of the pause.
    fn resume_readers(&mut self) -> Span {
        self.barrier.open();
        self.held.take().map_or(Span(0), |(_, since)| clock::monotonic() - since)
    }

    fn perform_all(&mut self) -> Result<(), OwnershipTaskError> {
        while let Some(effect) = self.controller.next_effect() {
            match effect {
                ControllerEffect::Publish(view) => {
                    // A task that sees a range as owned must find its manifest.
                    for range in view.owned.iter() {
                        if self.published.owned.of(range).is_none() {
                            self.publish_manifest(range);
                        }
                    }
                    self.published.replicas.publish(view);
                }
                ControllerEffect::Ownership(effect) => self.perform(effect)?,
                // The queue has room for several commands per range. It is closed only when the node stops.
                ControllerEffect::Replica(command) => _ = self.replica_commands.blocking_send(command),
                ControllerEffect::TransferEnded { range, to, paused } => {
                    self.published.counters.longest_pause.fetch_max(paused.0, Ordering::Relaxed);
                    if let Some(to) = to {
                        tracing::info!(%range, %to, paused_ms = paused.0 / 1000, "the range has moved");
                    }
                }
            }
        }
        Ok(())
    }

    /// Runs the loop during startup until `done` holds. `what` names the step in a timeout error.
    fn run_until(&mut self, what: &str, done: impl Fn(&Self) -> bool) -> Result<(), OwnershipTaskError> {
        // Readers and shards have not started yet, so assume progress.
        while !done(self) {
            self.controller.engine.report_progress(ProgressSource::Reader);
            self.controller.engine.report_progress(ProgressSource::Fold);
            self.step(Duration::from_millis(1))?;
            if let Some(loss) = self.ended {
                return Err(OwnershipTaskError::Ended(loss));
            }

            let stalled = self.controller.engine.proposal_stalled_for(clock::monotonic());
            let is_proposal_advancing = stalled.is_some_and(|span| span < PROPOSAL_STALL);
            let has_timed_out = self.progressed.elapsed() >= START_TIMEOUT && !is_proposal_advancing;
            if self.stopped || has_timed_out {
                return Err(OwnershipTaskError::Timeout(what.to_owned()));
            }
        }
        Ok(())
    }

    /// Waits for peer discovery. Each check sends a heartbeat, so the checks are a [`TICK`] apart.
    fn discover(&mut self) -> Result<(), OwnershipTaskError> {
        while !self.cluster_view.is_discovery_done() {
            let next = Instant::now() + TICK;
            self.run_until("discovering other nodes", |_| Instant::now() >= next)?;
        }
        Ok(())
    }

    /// Whether the rebalancer has assigned every range to a node, and this node has claimed all of its share.
    fn owns_placed_ranges(&self) -> bool {
        let me = self.me.map(|me| me.node);
        let placement = self.controller.rebalancer().placement();
        let ranges = self.controller.engine.ranges();
        ranges.iter().all(|range| match placement.owner(*range) {
            None => false,
            Some(node) if Some(node) == me => self.published.owned.of(*range).is_some(),
            Some(_) => true,
        })
    }

    fn handle_input(&mut self, input: TaskInput) {
        let now = clock::monotonic();
        match input {
            TaskInput::Stop => self.stopped = true,
            TaskInput::Replica(event) => self.controller.on_replica(now, event),
            // Dropping the sender tells the caller that the effects of all earlier inputs have been performed.
            TaskInput::Flush(done) => drop(done),
            // Only the inputs above work without a lease. After its end, the inputs below are dropped, which fails
            // their callers.
            _ if self.ended.is_some() => {}
            TaskInput::Reply(reply) => {
                // In `FindBoot`, the engine looks through the leases of this node's earlier incarnations.
                if self.controller.engine.step() == BootStep::FindBoot && reply.is_completed_read() {
                    self.progressed = Instant::now();
                }
                self.controller.engine.report_progress(ProgressSource::Disk);
                self.controller.drive(now, |engine, now| engine.reply(now, &reply));
            }
            // Send errors are ignored here and below: the caller may have gone.
            TaskInput::Commit { range, snapshot, done } => {
                match self.controller.try_drive(now, |engine, now| engine.commit(now, range, *snapshot)) {
                    Ok(()) => drop(self.commits.insert(range, done)),
                    Err(error) => drop(done.send(Err(error.into()))),
                }
            }
            TaskInput::AdvanceIdle { positions, done } => match self.controller.engine.advance_idle(now, &positions) {
                Ok(()) => self.recording = Some(done),
                Err(error) => drop(done.send(Err(error.into()))),
            },
            // The engine no longer knows a range that has been split.
            TaskInput::Restore { range, done } if self.controller.engine.ownership(range).is_none() => {
                let _ = done.send(Err(SnapshotLoadError::Split));
            }
            TaskInput::Restore { range, done } => {
                self.restores.entry(range).or_default().push(done);
                self.controller.drive(now, |engine, now| engine.restore(now, range));
            }
            TaskInput::Received { from, to, message } => self.controller.receive(now, from, to, &message),
            TaskInput::Transfer { range, to, done } => {
                let _ = done.send(self.controller.try_drive(now, |engine, now| engine.transfer(now, range, to)));
            }
            TaskInput::Apply(pending) => self.begin_apply(pending),
        }
    }

    /// Postpones the startup timeout if `effect` shows progress. An aborted entry is progress only while the node is
    /// still reading the control log, and not when a proposal fails later.
    fn note_startup_progress(&mut self, effect: &OwnershipEffect) {
        let is_progress = match effect {
            OwnershipEffect::Activate { .. } | OwnershipEffect::Amend { .. } | OwnershipEffect::Promote { .. } => true,
            OwnershipEffect::Abort { .. } => !self.controller.engine.is_running(),
            _ => false,
        };
        if is_progress {
            self.progressed = Instant::now();
        }
    }

    fn perform(&mut self, effect: OwnershipEffect) -> Result<(), OwnershipTaskError> {
        self.note_startup_progress(&effect);
        match effect {
            OwnershipEffect::Store(request) => self.store.spawn(request, self.controller.engine.incarnation()),
            OwnershipEffect::Send { to, message } => self.cluster_view.send(to, message),
            OwnershipEffect::Damaged { key, error } => return Err(self.on_damaged(&key, &error)),
            OwnershipEffect::Leased(me) => {
                self.me = Some(me);
                if let Some(plans) = &self.plans {
                    tracing::info!(index = %plans.latest().index, format_level = plans.format_level().0, "definitions are active");
                }
            }
            // Another node has asked whether this one is alive. The engine answers by itself.
            OwnershipEffect::Asked => _ = self.published.counters.lease_questions.fetch_add(1, Ordering::Relaxed),
            OwnershipEffect::Hold { index } => {
                tracing::info!(%index, "definitions are about to change; log readers are paused");
                self.barrier.close();
                self.held = Some((index, clock::monotonic()));
            }
            OwnershipEffect::Activate { entry, at, level } => self.activated(&entry, level, at)?,
            // An amendment is a control entry that takes effect without a hold.
            OwnershipEffect::Amend { entry } => self.amended(&entry),
            OwnershipEffect::Split { bits } => self.end_parents(bits),
            OwnershipEffect::Abort { index } => {
                let stood_ms = self.resume_readers().0 / 1000;
                tracing::info!(%index, stood_ms, "the definition change was aborted; log readers continue");
            }
            OwnershipEffect::Proposed { index, conclusion } => self.proposed(index, &conclusion),
            // This node now owns the range.
            OwnershipEffect::Promote { manifest, .. } => self.published.owned.set(manifest),
            OwnershipEffect::Committed { range, .. } => {
                self.publish_manifest(range);
                if let Some(done) = self.commits.remove(&range) {
                    let _ = done.send(Ok(()));
                }
            }
            OwnershipEffect::Recorded { ranges } => {
                for range in &ranges {
                    self.publish_manifest(*range);
                }
                if let Some(done) = self.recording.take() {
                    let _ = done.send(Ok(ranges));
                }
            }
            OwnershipEffect::Restored { range, manifest, parts } => {
                for done in self.restores.remove(&range).unwrap_or_default() {
                    let _ = done.send(Ok(StoredSnapshot { manifest: manifest.clone(), parts: parts.clone() }));
                }
            }
            OwnershipEffect::End(lapse) => self.on_lease_ended(lapse),
            OwnershipEffect::Demote { range, epoch, to } => {
                tracing::debug!(%range, %epoch, ?to, "the range is owned by another node");
                self.published.owned.remove(range);
                if let Some(done) = self.commits.remove(&range) {
                    let _ = done.send(Err(SnapshotCommitError::Lost(range)));
                }
            }
            // The controller has acted on these.
            OwnershipEffect::Restore
            | OwnershipEffect::Cut { .. }
            | OwnershipEffect::StopEffects { .. }
            | OwnershipEffect::CancelCut { .. }
            | OwnershipEffect::Moved { .. }
            | OwnershipEffect::Run
            | OwnershipEffect::StandBy { .. }
            | OwnershipEffect::LeaveStandby { .. }
            | OwnershipEffect::Forget { .. } => {}
        }
        Ok(())
    }

    /// Fails the work that needs an object which cannot be decoded, and returns the error to report.
    fn on_damaged(&mut self, key: &ObjectKey, error: &CodecError) -> OwnershipTaskError {
        if matches!(key, ObjectKey::Control(_) | ObjectKey::Decision(_))
            && let CodecError::Version { found, .. } = *error
        {
            // This node cannot read the entry or its decision, so its readers would stay paused forever. The node
            // stops, so that other nodes take over its ranges.
            let too_old = OwnershipTaskError::ReleaseTooOld(FormatLevel(found.into()));
            self.published.end(too_old.to_string());
            return too_old;
        }

        let why = error.to_string();
        if let ObjectKey::Manifest(range) | ObjectKey::Part(range, _) = key {
            let affected = self.restores.extract_if(.., |restoring, _| range.includes(*restoring));
            for done in affected.flat_map(|(_, callers)| callers) {
                let _ = done.send(Err(SnapshotLoadError::Damaged(key.to_string(), why.clone())));
            }
        }
        OwnershipTaskError::Damaged(key.to_string(), why)
    }

    fn on_lease_ended(&mut self, lapse: LeaseLoss) {
        if lapse != LeaseLoss::Left {
            tracing::error!(?lapse, "the lease is lost; restart this node");
            self.published.end(format!("the lease is lost ({lapse:?}); restart this node"));
        }
        self.ended = Some(lapse);

        // No decision or reply will arrive any more: let readers continue, and callers fail.
        self.resume_readers();
        self.commits.clear();
        self.restores.clear();
        self.recording = None;
        self.pending_apply = None;
    }

    /// Unpublishes the ranges that a split into `2^bits` ranges has replaced, and fails the callers that wait for them.
    fn end_parents(&mut self, bits: u8) {
        tracing::info!(ranges = 1_u32 << bits, "the ranges are split");
        for range in self.published.owned.all().into_keys().filter(|range| range.bits < bits) {
            self.published.owned.remove(range);
        }

        for (range, done) in std::mem::take(&mut self.commits) {
            let _ = done.send(Err(SnapshotCommitError::Lost(range)));
        }
        for done in std::mem::take(&mut self.restores).into_values().flatten() {
            let _ = done.send(Err(SnapshotLoadError::Split));
        }
    }

    /// Publishes the current manifest of a range.
    fn publish_manifest(&self, range: RangeId) {
        if let Some(manifest) = self.controller.engine.manifest(range) {
            self.published.owned.set(Arc::new(manifest.clone()));
        }
    }
}
