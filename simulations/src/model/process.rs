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
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, PartitionId};
use featuregrid_protocol::limits::GARBAGE_AGE;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Span;

use super::RANGE;
use super::shared::Shared;
use super::store::Store;

/// A store request that awaits its reply.
#[derive(Clone, Debug)]
pub(super) struct Flight {
    pub(super) request: StoreRequest,
    /// Set once the store has performed the request.
    pub(super) reply: Option<StoreReply>,
    pub(super) patience: Patience,
}

/// The delay of a reply. The request deadline limits it to less than two time steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Patience {
    /// The reply arrives in this time step.
    Usual,
    /// The reply may arrive in the next time step.
    Long,
    /// The delay has elapsed.
    Over,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Letter {
    pub(super) from: Incarnation,
    pub(super) message: OwnershipMessage,
    /// Whether any number of time steps may pass before delivery.
    pub(super) is_slow: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) node: NodeId,
    pub(super) steward: OwnershipEngine,
    pub(super) now: MonotonicTime,
    pub(super) is_awake: bool,
    pub(super) reaches_store: bool,
    pub(super) flights: Vec<Flight>,
    pub(super) letters: Vec<Letter>,
    pub(super) outbox: Vec<(Incarnation, OwnershipMessage)>,
    /// The next offset of the only partition.
    applied: u64,
    /// Whether effects have stopped for a cut that has not been submitted yet.
    pub(super) is_cutting: bool,
    /// Incarnations that this process considers dead.
    pub(super) accused: Vec<Incarnation>,
}

impl Process {
    pub(super) fn new(node: NodeId, seed: u64) -> Self {
        let genesis = ControlChange::Genesis { ranges: 1, v0: at(0), definitions: String::new() };
        // Disable garbage collection: the time since its last run would distinguish states.
        let never = GarbageSettings { every: Span(i64::MAX), age: GARBAGE_AGE };
        Self {
            node,
            steward: OwnershipEngine::new(node, seed, Some(genesis)).with_garbage_settings(never),
            now: MonotonicTime(0),
            is_awake: true,
            reaches_store: true,
            flights: Vec::new(),
            letters: Vec::new(),
            outbox: Vec::new(),
            applied: 0,
            is_cutting: false,
            accused: Vec::new(),
        }
    }

    pub(super) fn owns(&self) -> bool {
        self.steward.role(RANGE) == RangeRole::Owner
    }

    pub(super) fn may_have_effects(&self) -> bool {
        self.steward.may_have_effects(self.now, RANGE)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.steward.lease_loss().is_some()
    }

    /// Whether the process is neither paused nor ended.
    pub(super) fn is_alive(&self) -> bool {
        self.is_awake && !self.has_ended()
    }

    /// Whether time may pass before anything else happens here.
    pub(super) fn may_wait(&self) -> bool {
        let flights = self.flights.iter().all(|flight| flight.patience == Patience::Long);
        !self.is_alive() || !self.is_cutting && flights && self.letters.iter().all(|letter| letter.is_slow)
    }

    pub(super) fn pass(&mut self, span: Span, is_wished: bool, store: &mut Shared<Store>) -> Result<(), String> {
        self.now = self.now + span;
        self.flights.iter_mut().for_each(|flight| flight.patience = Patience::Over);
        if self.is_alive() { self.look(is_wished, store) } else { Ok(()) }
    }

    /// Passes the time, the desired placement and the failure detector's results to the engine.
    pub(super) fn look(&mut self, is_wished: bool, store: &mut Shared<Store>) -> Result<(), String> {
        for what in [ProgressSource::Reader, ProgressSource::Fold, ProgressSource::Disk] {
            self.steward.report_progress(what);
        }
        self.steward.set_applied(RANGE, at(self.applied));
        let wished: RangeSet = is_wished.then_some(RANGE).into_iter().collect();
        self.turn(store, |steward, now| steward.set_desired(now, &wished))?;
        for life in self.accused.clone() {
            self.turn(store, |steward, now| steward.report_down(now, life))?;
        }
        Ok(())
    }

    /// Commits one more record, regardless of the snapshot schedule. Returns whether the commit started.
    pub(super) fn commit(&mut self, store: &mut Shared<Store>) -> Result<bool, String> {
        match self.steward.commit(self.now, RANGE, snapshot(self.applied + 1)) {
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
    pub(super) fn stand(&mut self) -> bool {
        let stands = [(RANGE, positions(self.applied + 1))];
        let begins = self.steward.advance_idle(self.now, &stands).is_ok();
        self.applied += u64::from(begins);
        begins
    }

    /// Submits the state at the cut, or catches up first.
    pub(super) fn cut(&mut self, store: &mut Shared<Store>) -> Result<(), String> {
        match self.steward.commit_and_release(self.now, RANGE, snapshot(self.applied)) {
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
    pub(super) fn turn(
        &mut self,
        store: &mut Shared<Store>,
        input: impl FnOnce(&mut OwnershipEngine, MonotonicTime) -> Vec<OwnershipEffect>,
    ) -> Result<(), String> {
        let effects = input(&mut self.steward, self.now);
        self.perform(effects, store)
    }

    fn perform(&mut self, effects: Vec<OwnershipEffect>, store: &mut Shared<Store>) -> Result<(), String> {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                OwnershipEffect::Store(request) if !self.reaches_store => {
                    effects.extend(self.steward.reply(self.now, &request.unanswered()));
                }
                OwnershipEffect::Store(request) if self.steward.is_running() && decides_ownership(&request) => {
                    self.flights.push(Flight { request, reply: None, patience: Patience::Usual });
                }
                OwnershipEffect::Store(request) => {
                    let (reply, _) = store.perform(&request)?;
                    effects.extend(self.steward.reply(self.now, &reply));
                }
                OwnershipEffect::Send { to, message } => self.outbox.push((to, message)),
                OwnershipEffect::Restore => effects.extend(self.steward.on_restored(self.now)),
                OwnershipEffect::StopEffects { .. } => self.is_cutting = true,
                OwnershipEffect::ResumeEffects { .. } | OwnershipEffect::Demote { .. } => self.is_cutting = false,
                OwnershipEffect::End(_) => self.end(),
                OwnershipEffect::Damaged { key, error } => return Err(format!("{key}: {error}")),
                _ => {}
            }
        }
        Ok(())
    }

    /// Ends the process. Writes in flight may still be applied.
    fn end(&mut self) {
        let may_land = |flight: &Flight| flight.reply.is_none() && matches!(flight.request, StoreRequest::Put { .. });
        self.flights.retain(may_land);
        self.letters.clear();
        self.is_cutting = false;
    }
}

/// Only lease and manifest requests can be delayed or fail. Boot, the control log and parts are not checked.
fn decides_ownership(request: &StoreRequest) -> bool {
    match request {
        StoreRequest::Get { key, .. } | StoreRequest::Put { key, .. } => {
            matches!(key, ObjectKey::Lease(_) | ObjectKey::Manifest(_))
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

fn snapshot(next: u64) -> EncodedSnapshot {
    EncodedSnapshot { positions: positions(next), index: ControlIndex(0), since: None, part: Arc::from([]) }
}
