//! The event loop of the ownership task: feeds inputs to the engine, performs its effects and replies to callers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::engine::OwnershipEngine;
use featuregrid_actors::ownership::placement::Rebalancer;
use featuregrid_actors::ownership::planned_move::TransferPhase;
use featuregrid_actors::ownership::{LeaseLoss, OwnershipEffect, ProgressSource, ProposalOutcome, RangeRole};
use featuregrid_actors::ports::{MonotonicTime, ObjectKey, StoreRequest};
use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, Nonce};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Span;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use super::applying::{Applied, ApplyError, Applying};
use super::{
    BEGIN_MAX, Beginning, Begun, Company, DurableError, Input, KeeperError, Shown, Stored, StoredError, Vital,
};
use crate::ingest::barrier::Barrier;
use crate::object_store::object::ObjectStore;
use crate::state::plans::Plans;
use crate::{clock, entropy};

/// Maximum interval between engine ticks.
const TICK: Duration = Duration::from_millis(20);
/// Timeout for releasing the lease. Releasing is optional: it saves the next incarnation 3 s.
const LEAVE_MAX: Duration = Duration::from_secs(2);
/// Concurrent requests for small objects: enough to claim all ranges of a large node within a second without
/// overloading the store.
const SMALL_MAX: usize = 64;
/// Concurrent part transfers: enough to fill the network with bounded memory. A separate limit, so that parts never
/// delay the lease.
const LARGE_MAX: usize = 8;

pub(super) struct Shell {
    steward: OwnershipEngine,
    store: Arc<dyn ObjectStore>,
    runtime: Handle,
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
    inputs: SyncSender<Input>,
    received: Receiver<Input>,
    effects: VecDeque<OwnershipEffect>,
    file: String,
    me: Option<Incarnation>,
    plans: Option<Arc<Plans>>,
    barrier: Arc<Barrier>,
    /// The control entry for which the readers are paused, and since when. Its coordinator awaits their offsets.
    held: Option<(ControlIndex, MonotonicTime)>,
    applying: Option<Applying>,
    /// The text of the active definitions.
    definitions: String,
    v0: OffsetVector,
    /// The genesis nonce, which identifies the cluster.
    grid: Nonce,
    company: Arc<dyn Company>,
    adviser: Rebalancer,
    /// Whether peer discovery has finished, so that the rebalancer may run.
    is_in_company: bool,
    /// Whether readers and shards have begun.
    is_reading: bool,
    shown: Shown,
    commits: BTreeMap<RangeId, oneshot::Sender<Result<(), DurableError>>>,
    /// The caller waiting for idle ranges to be recorded in the lease.
    recording: Option<oneshot::Sender<Result<Vec<RangeId>, DurableError>>>,
    restores: BTreeMap<RangeId, Vec<oneshot::Sender<Result<Stored, StoredError>>>>,
    ended: Option<LeaseLoss>,
    stopped: bool,
}

impl Shell {
    /// Starts an incarnation.
    pub(super) fn begin(
        store: Arc<dyn ObjectStore>,
        runtime: Handle,
        (inputs, received): (SyncSender<Input>, Receiver<Input>),
        shown: Shown,
        beginning: &Beginning,
    ) -> Result<(Self, Begun), KeeperError> {
        // Validate the requested definitions before writing anything.
        let plan = definition::compile(&beginning.definitions, &beginning.file, None, ControlIndex(0))?;
        let genesis = ControlChange::Genesis {
            ranges: beginning.ranges,
            v0: (beginning.earliest)(&plan)?,
            definitions: beginning.definitions.clone(),
        };
        let mut shell = Self {
            steward: OwnershipEngine::new(beginning.node, entropy::number(), Some(genesis)),
            store,
            runtime,
            small: Arc::new(Semaphore::new(SMALL_MAX)),
            large: Arc::new(Semaphore::new(LARGE_MAX)),
            inputs,
            received,
            effects: VecDeque::new(),
            file: beginning.file.clone(),
            me: None,
            plans: None,
            barrier: Arc::clone(&beginning.barrier),
            held: None,
            applying: None,
            definitions: String::new(),
            v0: OffsetVector::default(),
            grid: Nonce::default(),
            company: Arc::clone(&beginning.company),
            adviser: Rebalancer::new(beginning.node, beginning.copies),
            is_in_company: false,
            is_reading: false,
            shown,
            commits: BTreeMap::new(),
            recording: None,
            restores: BTreeMap::new(),
            ended: None,
            stopped: false,
        };
        let late = Instant::now() + BEGIN_MAX;
        shell.turn_until(late, "reading the control log", |shell| shell.steward.is_running())?;
        let Some(me) = shell.me else { return Err(KeeperError::Late("no lease".to_owned())) };
        shell.company.join(me, shell.grid)?;
        shell.turn_until(late, "discovering other nodes", |shell| shell.company.is_settled())?;
        shell.is_in_company = true;
        if shell.definitions != beginning.definitions {
            shell.activate(late, beginning)?;
        }
        shell.turn_until(late, "computing the ranges of this node", |shell| shell.held(me).is_some())?;
        let ranges = shell.steward.ranges().len() as u32;
        let held = shell.held(me).unwrap_or_default();
        let Some(plans) = shell.plans.clone() else {
            return Err(KeeperError::Late("the control log is empty".to_owned()));
        };
        let v0 = shell.v0.clone();
        Ok((shell, Begun { me, plans, v0, ranges, held }))
    }

    /// Runs until a stop is requested or the lease is lost.
    pub(super) fn keep(&mut self, vital: &OnceLock<Vital>, leased: &AtomicBool) {
        self.is_reading = true;
        while !self.stopped && self.ended.is_none() {
            // Until a liveness check is set, assume progress.
            let (reads, folds) = vital.get().map_or((true, true), |vital| vital());
            if reads {
                self.steward.report_progress(ProgressSource::Reader);
            }
            if folds {
                self.steward.report_progress(ProgressSource::Fold);
            }
            if let Err(error) = self.turn(TICK) {
                tracing::error!(%error, "error in the lease thread; it continues");
            }
            leased.store(self.steward.is_leased(clock::monotonic()), Ordering::Relaxed);
        }
        // The lease is lost, so no activation decision will arrive. Open the barrier so that readers continue.
        self.barrier.open();
    }

    pub(super) fn leave(&mut self) {
        let late = Instant::now() + LEAVE_MAX;
        self.push(|shell, now| shell.steward.leave(now));
        while self.ended.is_none() && Instant::now() < late {
            if let Err(error) = self.turn(Duration::from_millis(1)) {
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
    fn turn(&mut self, wait: Duration) -> Result<(), KeeperError> {
        let mut input = self.received.recv_timeout(wait).ok();
        while let Some(next) = input {
            self.take(next);
            // Perform the engine's effects before giving it the next input.
            self.perform_all()?;
            input = self.received.try_recv().ok();
        }
        self.push(|shell, now| shell.steward.tick(now));
        self.report();
        if let Some(late) = self.applying.take_if(|applying| applying.is_late()) {
            self.steward.withdraw();
            late.late();
        }
        self.care();
        self.perform_all()
    }

    /// Runs the rebalancer when it is due, and publishes the placement and the ranges in transfer.
    fn care(&mut self) {
        let now = clock::monotonic();
        if self.is_in_company && self.adviser.is_due(now) {
            let members = self.company.members();
            let claims = self.company.claims();
            let effects = self.adviser.rebalance(now, &members, &claims, &mut self.steward);
            self.effects.extend(effects);
            self.shown.placed(self.adviser.placement());
        }
        if self.is_reading {
            let moves = self.steward.ranges().into_iter().filter(|range| self.moves(*range));
            self.shown.moving.follow(moves.collect());
        }
    }

    /// Reports this node's offsets once all readers have stopped for a definitions change.
    fn report(&mut self) {
        if let Some((index, _)) = self.held
            && let Some(reached) = self.barrier.reached()
        {
            // For partitions not read yet, the manifests supply any higher offsets.
            let mut frontier = self.v0.clone();
            frontier.raise(&reached);
            self.push(|shell, now| shell.steward.on_held(now, index, frontier));
        }
    }

    /// Resumes the readers after an entry was decided, and returns the length of the pause.
    fn go_on(&mut self) -> Span {
        self.barrier.open();
        self.held.take().map_or(Span(0), |(_, since)| clock::monotonic() - since)
    }

    /// Whether the range is in a transfer that needs the offsets of the local replica.
    fn moves(&self, range: RangeId) -> bool {
        let giving = self.steward.ownership(range).and_then(|tenure| tenure.outgoing_transfer());
        giving.is_some_and(|giver| giver.phase() == TransferPhase::Preparing)
            || self.steward.role(range) == RangeRole::Standby
    }

    fn perform_all(&mut self) -> Result<(), KeeperError> {
        while let Some(effect) = self.effects.pop_front() {
            self.perform(effect)?;
        }
        Ok(())
    }

    fn turn_until(&mut self, late: Instant, what: &str, done: impl Fn(&Self) -> bool) -> Result<(), KeeperError> {
        // Readers and shards have not started yet, so assume progress.
        while !done(self) {
            self.steward.report_progress(ProgressSource::Reader);
            self.steward.report_progress(ProgressSource::Fold);
            self.turn(Duration::from_millis(1))?;
            if let Some(lapse) = self.ended {
                return Err(KeeperError::Ended(lapse));
            }
            if self.stopped || Instant::now() >= late {
                return Err(KeeperError::Late(what.to_owned()));
            }
        }
        Ok(())
    }

    /// Activates changed definitions at startup, with the same barrier as under load.
    fn activate(&mut self, late: Instant, beginning: &Beginning) -> Result<(), KeeperError> {
        if self.company.serves() {
            let file = &beginning.file;
            let index = self.plans.as_ref().map(|plans| plans.latest().index);
            let advice = "apply the file with `featuregrid apply`";
            tracing::warn!(
                file,
                ?index,
                advice,
                "the cluster has other definitions than this file; this node uses those of the cluster"
            );
            return Ok(());
        }
        let previous = self.plans.as_ref().map(|plans| plans.latest());
        let next = previous.as_ref().map_or(ControlIndex(0), |previous| ControlIndex(previous.index.0 + 1));
        let plan = definition::compile(&beginning.definitions, &beginning.file, previous.as_deref(), next)?;
        let mut begins = (beginning.earliest)(&plan)?;
        begins.0.retain(|partition, _| {
            previous.as_ref().is_none_or(|previous| previous.source(partition.source()).is_none())
        });
        let _span = tracing::info_span!("activation", index = %next, file = beginning.file).entered();
        tracing::info!("activating changed definitions");
        // The coordinator needs every range to have an owner that can report.
        self.turn_until(late, "claiming ranges", Self::has_its_share)?;
        let change = ControlChange::Definitions { definitions: beginning.definitions.clone(), start_offsets: begins };
        let effects = self.steward.propose(clock::monotonic(), change, false)?;
        self.effects.extend(effects);
        self.turn_until(late, "activating definitions", |shell| shell.definitions == beginning.definitions)
    }

    /// The ranges to replicate, once all are placed. A node without any takes the first, because a reader needs a range
    /// to derive its start position.
    fn held(&self, me: Incarnation) -> Option<RangeSet> {
        let ranges = self.steward.ranges();
        let placement = self.adviser.placement();
        ranges.iter().all(|range| placement.owner(*range).is_some()).then(|| {
            let held: RangeSet =
                ranges.iter().copied().filter(|range| placement.replicas(*range).contains(&me.node)).collect();
            if held.is_empty() { ranges.into_iter().take(1).collect() } else { held }
        })
    }

    /// Whether every range that is placed here is owned here.
    fn has_its_share(&self) -> bool {
        let me = self.me.map(|me| me.node);
        let placement = self.adviser.placement();
        let ranges = self.steward.ranges();
        let is_placed = ranges.iter().all(|range| placement.owner(*range).is_some());
        is_placed && ranges.iter().all(|range| placement.owner(*range) != me || self.shown.owned.of(*range).is_some())
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::Reply(reply) => {
                self.steward.report_progress(ProgressSource::Disk);
                self.push(|shell, now| shell.steward.reply(now, &reply));
            }
            // Send errors are ignored here and below: the caller may have gone.
            Input::Commit { range, snapshot, done } => {
                match self.steward.commit(clock::monotonic(), range, *snapshot) {
                    Ok(effects) => {
                        self.effects.extend(effects);
                        self.commits.insert(range, done);
                    }
                    Err(error) => drop(done.send(Err(error.into()))),
                }
            }
            Input::Stand { stands, done } => match self.steward.advance_idle(clock::monotonic(), &stands) {
                Ok(()) => self.recording = Some(done),
                Err(error) => drop(done.send(Err(error.into()))),
            },
            Input::Restore { range, done } => {
                self.restores.entry(range).or_default().push(done);
                self.push(|shell, now| shell.steward.restore(now, range));
            }
            Input::Heard { from, to, message } => {
                if self.me == Some(to) {
                    self.push(|shell, now| shell.steward.receive(now, from, &message));
                }
            }
            Input::Applied { range, v } => self.steward.set_applied(range, v),
            Input::Cut { range, snapshot } => {
                match self.steward.commit_and_release(clock::monotonic(), range, *snapshot) {
                    Ok(effects) => {
                        self.shown.moving.end_cut(range);
                        self.effects.extend(effects);
                    }
                    Err(error) => tracing::debug!(%range, %error, "the snapshot of a moving range is repeated"),
                }
            }
            Input::Give { range, to, done } => {
                let given =
                    self.steward.transfer(clock::monotonic(), range, to).map(|effects| self.effects.extend(effects));
                let _ = done.send(given);
            }
            Input::Apply { definitions, within, done } => {
                let applying = Applying::new(definitions, within, done);
                if applying.definitions == self.definitions
                    && let Some(plans) = &self.plans
                {
                    let latest = plans.now().latest().clone();
                    return applying.end(Ok(Applied { index: latest.index, at: latest.at, stood: Span(0) }));
                }
                let definitions = applying.definitions.clone();
                let begins = OffsetVector::default();
                let change = ControlChange::Definitions { definitions, start_offsets: begins };
                match self.steward.propose(clock::monotonic(), change, false) {
                    Ok(effects) => {
                        self.effects.extend(effects);
                        self.applying = Some(applying);
                    }
                    Err(error) => applying.end(Err(error.into())),
                }
            }
            Input::Stop => self.stopped = true,
        }
    }

    fn perform(&mut self, effect: OwnershipEffect) -> Result<(), KeeperError> {
        match effect {
            OwnershipEffect::Store(request) => self.ask(request),
            OwnershipEffect::Send { to, message } => self.company.send(to, message),
            OwnershipEffect::Damaged { key, error } => {
                let error = error.to_string();
                if let ObjectKey::Manifest(range) = key {
                    for done in self.restores.remove(&range).unwrap_or_default() {
                        let _ = done.send(Err(StoredError::Damaged(key.to_string(), error.clone())));
                    }
                }
                return Err(KeeperError::Damaged(key.to_string(), error));
            }
            OwnershipEffect::Leased(me) => self.me = Some(me),
            OwnershipEffect::Restore => self.push(|shell, now| shell.steward.on_restored(now)),
            OwnershipEffect::Hold { index } => {
                tracing::info!(%index, "definitions are about to change; log readers are paused");
                self.barrier.close();
                self.held = Some((index, clock::monotonic()));
            }
            OwnershipEffect::Activate { entry, at } => self.activated(entry, at)?,
            OwnershipEffect::Abort { index } => {
                let stood_ms = self.go_on().0 / 1000;
                tracing::info!(%index, stood_ms, "the change of definitions was aborted; log readers continue");
            }
            OwnershipEffect::Proposed { index, conclusion } => self.proposed(index, &conclusion),
            OwnershipEffect::Promote { range, manifest } => {
                self.shown.moving.go_on(clock::monotonic(), range);
                self.shown.owned.set(manifest);
            }
            OwnershipEffect::Committed { range, .. } => {
                self.show(range);
                if let Some(done) = self.commits.remove(&range) {
                    let _ = done.send(Ok(()));
                }
            }
            OwnershipEffect::Recorded { ranges } => {
                ranges.iter().for_each(|range| self.show(*range));
                if let Some(done) = self.recording.take() {
                    let _ = done.send(Ok(ranges));
                }
            }
            OwnershipEffect::Restored { range, manifest, parts } => {
                for done in self.restores.remove(&range).unwrap_or_default() {
                    let _ = done.send(Ok(Stored { manifest: manifest.clone(), parts: parts.clone() }));
                }
            }
            OwnershipEffect::End(lapse) => {
                if lapse != LeaseLoss::Left {
                    tracing::error!(?lapse, "the lease is lost; restart this node");
                    self.shown.end(format!("the lease is lost ({lapse:?}); restart this node"));
                }
                self.ended = Some(lapse);
            }
            OwnershipEffect::Demote { range, epoch, to } => {
                tracing::debug!(%range, %epoch, ?to, "the range is owned by another node");
                self.shown.moving.end_cut(range);
                if self.steward.ownership(range).is_none_or(|tenure| tenure.outgoing_transfer().is_none()) {
                    // Ownership was lost during a transfer, so no `Moved` effect will follow.
                    self.shown.moving.go_on(clock::monotonic(), range);
                }
                self.shown.owned.remove(range);
                if let Some(done) = self.commits.remove(&range) {
                    let _ = done.send(Err(DurableError::Lost(range)));
                }
            }
            OwnershipEffect::StopEffects { range } => self.shown.moving.stop(clock::monotonic(), range),
            OwnershipEffect::ResumeEffects { range } => {
                self.shown.moving.go_on(clock::monotonic(), range);
            }
            OwnershipEffect::Moved { range, to } => {
                let paused_ms = self.shown.moving.go_on(clock::monotonic(), range).map(|paused| paused.0 / 1000);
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
    fn show(&self, range: RangeId) {
        if let Some(manifest) = self.steward.manifest(range) {
            self.shown.owned.set(Arc::new(manifest.clone()));
        }
    }

    /// Runs a store request on the runtime. The reply arrives as an input.
    fn ask(&self, request: StoreRequest) {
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
            let _ = inputs.send(Input::Reply(reply));
        });
    }

    fn proposed(&mut self, index: ControlIndex, conclusion: &ProposalOutcome) {
        tracing::info!(%index, ?conclusion, "the proposal of definitions has ended");
        match conclusion {
            ProposalOutcome::Superseded => {
                self.applying.take().into_iter().for_each(|applying| applying.end(Err(ApplyError::Superseded)));
            }
            other => self.applying.iter_mut().for_each(|applying| applying.tried(other)),
        }
    }

    fn activated(&mut self, entry: ControlEntry, at: OffsetVector) -> Result<(), KeeperError> {
        if entry.index == ControlIndex(0) {
            self.grid = entry.nonce;
        }
        for (partition, begin) in &entry.change.start_offsets().0 {
            self.v0.0.entry(*partition).or_insert(*begin);
        }
        let text = entry.change.definitions();
        let previous = self.plans.as_ref().map(|plans| plans.latest());
        let plan = Arc::new(definition::compile(text, &self.file, previous.as_deref(), entry.index)?);
        match &self.plans {
            Some(plans) => plans.activate(entry.index, at.clone(), plan, text),
            None => self.plans = Some(Arc::new(Plans::new(plan, text))),
        }
        text.clone_into(&mut self.definitions);
        // Publish the plan before the readers resume.
        let stood = self.go_on();
        tracing::info!(index = %entry.index, stood_ms = stood.0 / 1000, "definitions are active");
        if let Some(applying) = self.applying.take_if(|applying| applying.definitions == *text) {
            applying.end(Ok(Applied { index: entry.index, at, stood }));
        }
        Ok(())
    }
}
