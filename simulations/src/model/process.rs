//! A modelled process: an ownership engine with its clock, requests and messages in flight, and an offset as its state.

use std::collections::VecDeque;
use std::sync::Arc;

use featuregrid_actors::ownership::engine::OwnershipEngine;
use featuregrid_actors::ownership::garbage::GarbageSettings;
use featuregrid_actors::ownership::{
    CommitError, EncodedSnapshot, OwnershipEffect, OwnershipMessage, ProgressSource, RangeRole,
};
use featuregrid_actors::ports::{MonotonicTime, ObjectKey, StoreReply, StoreRequest};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, PartitionId};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Span;

use super::RANGE;
use super::shared::CopyOnWrite;
use super::store::ModelStore;

/// A store request that awaits its reply.
#[derive(Clone, Debug)]
pub(super) struct InFlightRequest {
    pub(super) request: StoreRequest,
    /// Set once the store has performed the request.
    pub(super) reply: Option<StoreReply>,
    pub(super) delay: ReplyDelay,
}

/// The delay of a reply. The request deadline limits it to less than two time steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReplyDelay {
    /// The reply arrives in this time step.
    Immediate,
    /// The reply may arrive in the next time step.
    OneStep,
    /// The delay has elapsed.
    Elapsed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InFlightMessage {
    pub(super) from: Incarnation,
    pub(super) message: OwnershipMessage,
    /// Whether any number of time steps may pass before delivery.
    pub(super) is_slow: bool,
}

#[derive(Clone, Debug)]
pub(super) struct ModelProcess {
    pub(super) node: NodeId,
    pub(super) engine: OwnershipEngine,
    pub(super) now: MonotonicTime,
    pub(super) is_awake: bool,
    pub(super) reaches_store: bool,
    pub(super) requests: Vec<InFlightRequest>,
    pub(super) inbox: Vec<InFlightMessage>,
    pub(super) outbox: Vec<(Incarnation, OwnershipMessage)>,
    /// The next offset of the only partition.
    applied: u64,
    /// Whether effects have stopped for a cut that has not been submitted yet.
    pub(super) is_cutting: bool,
    /// Incarnations that this process considers dead.
    pub(super) suspected: Vec<Incarnation>,
}

impl ModelProcess {
    pub(super) fn new(node: NodeId, seed: u64, level: FormatLevel) -> Self {
        let genesis = ControlChange::genesis(level, 1, at(0), String::new());
        // Disable garbage collection: the time since its last run would distinguish states.
        let never = GarbageSettings::NEVER;
        Self {
            node,
            engine: OwnershipEngine::new(node, seed, Some(genesis)).with_garbage_settings(never),
            now: MonotonicTime(0),
            is_awake: true,
            reaches_store: true,
            requests: Vec::new(),
            inbox: Vec::new(),
            outbox: Vec::new(),
            applied: 0,
            is_cutting: false,
            suspected: Vec::new(),
        }
    }

    /// The range that the model follows, as far as this process knows.
    pub(super) fn range(&self) -> RangeId {
        self.engine.ranges().pop().unwrap_or(RANGE)
    }

    pub(super) fn propose_split(&mut self, store: &mut CopyOnWrite<ModelStore>) -> Result<(), String> {
        let change = ControlChange::Split { definitions: String::new(), ranges: 2 };
        let effects = self.engine.propose(self.now, change, false).unwrap_or_default();
        // Further attempts would make the control log endless.
        self.engine.withdraw();
        self.perform(effects, store)
    }

    fn snapshot(&self, next: u64) -> EncodedSnapshot {
        let index = self.engine.manifest(self.range()).map(|manifest| manifest.index).unwrap_or_default();
        EncodedSnapshot {
            positions: positions(next),
            index,
            since: None,
            replaces_deltas: false,
            erasure: ControlIndex(0),
            part: Arc::from([]),
        }
    }

    pub(super) fn owns(&self) -> bool {
        self.engine.role(self.range()) == RangeRole::Owner
    }

    pub(super) fn may_have_effects(&self) -> bool {
        self.engine.may_have_effects(self.now, self.range())
    }

    pub(super) fn has_ended(&self) -> bool {
        self.engine.lease_loss().is_some()
    }

    /// Whether the process is neither paused nor ended.
    pub(super) fn is_alive(&self) -> bool {
        self.is_awake && !self.has_ended()
    }

    /// Whether time may pass before anything else happens here.
    pub(super) fn may_wait(&self) -> bool {
        let requests = self.requests.iter().all(|flight| flight.delay == ReplyDelay::OneStep);
        !self.is_alive() || !self.is_cutting && requests && self.inbox.iter().all(|message| message.is_slow)
    }

    pub(super) fn advance_time(
        &mut self,
        span: Span,
        is_desired: bool,
        store: &mut CopyOnWrite<ModelStore>,
    ) -> Result<(), String> {
        self.now = self.now + span;
        self.requests.iter_mut().for_each(|flight| flight.delay = ReplyDelay::Elapsed);
        if self.is_alive() { self.poll(is_desired, store) } else { Ok(()) }
    }

    /// Passes the time, the desired placement and the failure detector's results to the engine.
    pub(super) fn poll(&mut self, is_desired: bool, store: &mut CopyOnWrite<ModelStore>) -> Result<(), String> {
        for what in [ProgressSource::Reader, ProgressSource::Fold, ProgressSource::Disk] {
            self.engine.report_progress(what);
        }
        let desired: RangeSet = is_desired.then_some(self.range()).into_iter().collect();
        self.drive(store, |engine, now| engine.set_desired(now, &desired))?;
        for incarnation in self.suspected.clone() {
            self.drive(store, |engine, now| engine.report_down(now, incarnation))?;
        }
        Ok(())
    }

    /// Commits one more record, regardless of the snapshot schedule. Returns whether the commit started.
    pub(super) fn commit(&mut self, store: &mut CopyOnWrite<ModelStore>) -> Result<bool, String> {
        match self.engine.commit(self.now, self.range(), self.snapshot(self.applied + 1)) {
            Ok(effects) => {
                self.applied += 1;
                self.perform(effects, store).map(|()| true)
            }
            Err(CommitError::Behind { want, .. }) => {
                self.applied = want;
                Ok(false)
            }
            Err(_) => Ok(false),
        }
    }

    /// Advances past a record that has no row for this range. Returns whether the offset will be written to the lease.
    pub(super) fn advance_idle(&mut self) -> bool {
        let stands = [(self.range(), positions(self.applied + 1))];
        let begins = self.engine.advance_idle(self.now, &stands).is_ok();
        self.applied += u64::from(begins);
        begins
    }

    /// Submits the state at the cut, or catches up first.
    pub(super) fn cut(&mut self, store: &mut CopyOnWrite<ModelStore>) -> Result<(), String> {
        match self.engine.commit_and_release(self.now, self.range(), self.snapshot(self.applied)) {
            Ok(effects) => {
                self.is_cutting = false;
                self.perform(effects, store)
            }
            Err(CommitError::Behind { want, .. }) => {
                self.applied = want;
                Ok(())
            }
            Err(_) => Ok(()),
        }
    }

    /// Passes an input to the engine and performs its effects.
    pub(super) fn drive(
        &mut self,
        store: &mut CopyOnWrite<ModelStore>,
        input: impl FnOnce(&mut OwnershipEngine, MonotonicTime) -> Vec<OwnershipEffect>,
    ) -> Result<(), String> {
        self.engine.set_applied(self.range(), at(self.applied));
        let effects = input(&mut self.engine, self.now);
        self.perform(effects, store)
    }

    fn perform(&mut self, effects: Vec<OwnershipEffect>, store: &mut CopyOnWrite<ModelStore>) -> Result<(), String> {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                OwnershipEffect::Store(request) if !self.reaches_store => {
                    effects.extend(self.engine.reply(self.now, &request.unanswered()));
                }
                OwnershipEffect::Store(request) if self.engine.is_running() && decides_ownership(&request) => {
                    self.requests.push(InFlightRequest { request, reply: None, delay: ReplyDelay::Immediate });
                }
                OwnershipEffect::Store(request) => {
                    let (reply, _) = store.perform(&request)?;
                    effects.extend(self.engine.reply(self.now, &reply));
                }
                OwnershipEffect::Send { to, message } => self.outbox.push((to, message)),
                OwnershipEffect::Restore => effects.extend(self.engine.on_restored(self.now)),
                OwnershipEffect::StandBy { .. } => {
                    self.engine.set_applied(self.range(), at(self.applied));
                    effects.extend(self.engine.tick(self.now));
                }
                OwnershipEffect::Hold { index } => {
                    effects.extend(self.engine.on_held(self.now, index, at(self.applied).into()))
                }
                OwnershipEffect::Cut { .. } => self.is_cutting = true,
                OwnershipEffect::CancelCut { .. } | OwnershipEffect::Demote { .. } | OwnershipEffect::Split { .. } => {
                    self.is_cutting = false
                }
                OwnershipEffect::End(_) => self.end(),
                OwnershipEffect::Damaged { key, error } => return Err(format!("{key}: {error}")),
                _ => {}
            }
        }
        Ok(())
    }

    /// Ends the process. Writes in flight may still be applied.
    fn end(&mut self) {
        let may_land =
            |flight: &InFlightRequest| flight.reply.is_none() && matches!(flight.request, StoreRequest::Put { .. });
        self.requests.retain(may_land);
        self.inbox.clear();
        self.is_cutting = false;
    }
}

/// Only lease and manifest requests can be delayed or fail. Boot, the control log, parts and the first child are not
/// checked.
fn decides_ownership(request: &StoreRequest) -> bool {
    match request {
        StoreRequest::Get { key, .. } | StoreRequest::Put { key, .. } => {
            matches!(key, ObjectKey::Lease(_)) || matches!(key, ObjectKey::Manifest(range) if range.last() == u64::MAX)
        }
        StoreRequest::List { .. } | StoreRequest::Delete { .. } => false,
    }
}

fn at(next: u64) -> OffsetVector {
    OffsetVector([(PartitionId(0), next)].into())
}

fn positions(next: u64) -> PartitionPositions {
    [(PartitionId(0), PartitionPosition::start(next))].into()
}
