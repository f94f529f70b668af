//! Decides which key ranges this node owns, and agrees with the other nodes on when new definitions take effect. Each
//! task has its own state machine. The engine routes inputs to these machines, and does no I/O itself.
//!
//! # Calling the engine
//!
//! The caller invokes an input method with its monotonic time, and executes the returned [`OwnershipEffect`]s in order.
//! The caller also calls [`OwnershipEngine::tick`] at least every 50 ms, or at [`OwnershipEngine::rests_until`]. No
//! effect is returned twice, and late replies are dropped by their id.
//!
//! Most input methods pass a closure to `dispatch`. This runs the closure, advances all state machines, and returns the
//! effects that they have appended to `out`.
//!
//! # Owning ranges (protocol C)
//!
//! An engine serves one *incarnation*, which is one run of a node's process. The incarnation holds a *lease*, its
//! time-limited right to write. After the lease is lost, `dispatch` no longer runs its closure. When another
//! incarnation fails, a *takeover* *fences* (ends) the lease of the failed one.
//!
//! A range's *manifest* names its owner and its snapshot. A *claim* changes the owner, and a *commit* the snapshot.
//!
//! # Changing the cluster (protocol B)
//!
//! The *control log* lists the changes to the cluster, and the *control index* numbers its entries. Every node follows
//! the log as a *participant*. The node that proposes a change is its *coordinator*, and makes *attempts*:
//!
//! 1. The coordinator checks that all manifests have the control index in force, and writes the entry.
//! 2. Each node *holds* (pauses) its ingest, and sends a *report* of the offsets that it has reached.
//! 3. The entry is activated at the furthest of these offsets, or aborted if a report is missing.
//!
//! An *amendment* is an entry that changes only metadata.
//!
//! Parts: `start` (boot sequence), `dispatch`, `ranges` (creation and splits), `idle_ranges` and `part_references`.
//!
//! The protocols are specified in `docs/internals/protocols.md`.

mod part_references;
mod idle_ranges;
mod ranges;
mod start;
mod dispatch;

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Span;
pub use idle_ranges::IdleAdvanceError;
pub use start::{BootPlan, BootProgress, BootStep};
use thiserror::Error;

use super::control::{ControlCoordinator, ControlParticipant, ControlPosition, LevelUpgrade};
use super::garbage::{GarbageCollector, GarbageSettings};
use super::lease_collector::LeaseCollector;
use super::lease_survey::{EndedLeases, LeaseListing};
use super::{OwnershipEffect, OwnershipMessage};
use crate::ownership::{
    CommitError, EncodedSnapshot, FencedNodes, LeaseHolder, LeaseLoss, LeaseTakeover, ProgressSource, RangeOwnership,
    RangeRestore, RangeRole, TransferError,
};
use crate::ports::batch_get::BatchGet;
use crate::ports::{MonotonicTime, NonceGenerator, RequestIdAllocator, StoreReply};

/// Each state machine has an id, by which store replies are routed to it. The machines of ranges use the ids from this
/// one on. After a split, the new ranges get the next unused ids.
const RANGE_MACHINE_IDS: u32 = 1 << 16;
/// The ids of all other state machines start here.
const OTHER_MACHINE_IDS: u32 = 1 << 17;
/// The most leases that are fenced at a time. A crash loop leaves thousands, whose requests would time out together.
const TAKEOVERS_MAX: usize = 256;

/// Why a proposal was refused. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    #[error("this node is not running; propose again when it is, or at another node")]
    NotRunning,
    #[error("this node is still working on another proposal; wait until it is done, or withdraw it")]
    Busy,
}

/// The engine of one incarnation. The next incarnation needs a new engine with a new seed.
#[derive(Clone, Debug)]
pub struct OwnershipEngine {
    node: NodeId,
    /// Part of every request id, so that replies to an earlier engine are ignored.
    engine_id: u64,
    nonces: NonceGenerator,
    last_machine_id: u32,
    /// The first control entry, which is created if the control log is empty.
    genesis: Option<ControlChange>,
    /// The end of the control log as the caller has read it.
    known_log: Option<ControlPosition>,
    step: BootStep,
    boot_progress: BootProgress,
    /// The pending read of the leases of earlier incarnations.
    previous_leases: Option<(BatchGet, RequestIdAllocator)>,
    /// The pending check that the node has no later incarnation. If it has one, this incarnation must stop.
    later_leases: Option<(LeaseListing, RequestIdAllocator)>,
    ended_leases: EndedLeases,
    /// The furthest positions that this incarnation has tried to make durable.
    committed: ActivationPoint,
    /// Earlier incarnations to fence once this one is running.
    predecessors: Vec<Incarnation>,
    lease: Option<LeaseHolder>,
    participant: Option<ControlParticipant>,
    proposal: Option<PendingProposal>,
    coordinator: Option<ControlCoordinator>,
    /// The incarnations whose reports the last attempt of a proposal waited for in vain.
    unreported: Vec<Incarnation>,
    /// The state machine of each range, by range index. Empty until genesis (the first control entry) is known.
    ownerships: Vec<RangeOwnership>,
    /// Caches the finding that no range is being claimed, written or transferred. The finding holds only for the
    /// control index stored with it, and any input to a range clears it.
    ranges_at_rest: Option<ControlIndex>,
    /// The number of store replies to ranges until the next *sweep*, which advances the state machines of all ranges.
    /// With thousands of ranges, a sweep after each reply would take quadratic time.
    replies_until_sweep: usize,
    /// The id of the state machine of the first range.
    first_range_machine_id: u32,
    /// The cluster's start offsets, from genesis.
    v0: OffsetVector,
    takeovers: BTreeMap<Incarnation, LeaseTakeover>,
    /// The incarnations whose leases were fenced. Grows by one entry per completed takeover.
    fenced: FencedNodes,
    /// The ranges whose new positions are being written with the lease. An *idle* range has received no rows, so its
    /// positions advance in the *node record*, a part of the lease, without a write of its manifest.
    pending_idle: Option<Vec<RangeId>>,
    restores: BTreeMap<RangeId, RangeRestore>,
    garbage_settings: GarbageSettings,
    /// Deletes the snapshot files that no manifest needs. Created when the incarnation begins to run.
    collector: Option<GarbageCollector>,
    /// Deletes the leases of ended incarnations. Only the owner of the first range does so.
    lease_collector: Option<LeaseCollector>,
    lease_loss: Option<LeaseLoss>,
    /// See `set_upgraded_nodes`.
    upgraded_nodes: BTreeSet<Incarnation>,
    /// The effects of a call that returned an error; the next call returns them.
    deferred_effects: Vec<OwnershipEffect>,
}

#[derive(Clone, Debug)]
struct PendingProposal {
    change: ControlChange,
    /// The active entry or amendment that the change is based on.
    after: ControlIndex,
    /// Whether an operator has waived the check that all manifests have the control index in force.
    overridden: bool,
    upgrade: Option<LevelUpgrade>,
    /// The earliest time of the next attempt.
    due: MonotonicTime,
    /// The most manifests that an attempt has found ready, which means at the control index in force.
    ready_ranges: usize,
    /// When `ready_ranges` last rose.
    progressed: MonotonicTime,
    /// When the store last answered a read of an attempt.
    last_read: MonotonicTime,
}

impl PendingProposal {
    fn new(now: MonotonicTime, change: ControlChange, after: ControlIndex) -> Self {
        Self {
            change,
            after,
            overridden: false,
            upgrade: None,
            due: now,
            ready_ranges: 0,
            progressed: now,
            last_read: now,
        }
    }
}

impl OwnershipEngine {
    /// Starts an incarnation of `node`. `seed` must be random; nonces and request ids derive from it. `genesis`
    /// initializes the cluster if the control log is empty.
    #[must_use]
    pub fn new(node: NodeId, seed: u64, genesis: Option<ControlChange>) -> Self {
        let mut engine = Self {
            node,
            engine_id: seed,
            nonces: NonceGenerator::new(seed),
            last_machine_id: OTHER_MACHINE_IDS,
            genesis,
            known_log: None,
            step: BootStep::FindBoot,
            boot_progress: BootProgress::default(),
            previous_leases: None,
            later_leases: None,
            ended_leases: EndedLeases::default(),
            committed: ActivationPoint::default(),
            predecessors: Vec::new(),
            lease: None,
            participant: None,
            proposal: None,
            coordinator: None,
            unreported: Vec::new(),
            ownerships: Vec::new(),
            ranges_at_rest: None,
            replies_until_sweep: 0,
            first_range_machine_id: RANGE_MACHINE_IDS,
            v0: OffsetVector::default(),
            takeovers: BTreeMap::new(),
            fenced: FencedNodes::new(),
            pending_idle: None,
            restores: BTreeMap::new(),
            garbage_settings: GarbageSettings::default(),
            collector: None,
            lease_collector: None,
            lease_loss: None,
            upgraded_nodes: BTreeSet::new(),
            deferred_effects: Vec::new(),
        };
        engine.find_boot();
        engine
    }

    #[must_use]
    pub fn with_garbage_settings(mut self, garbage_settings: GarbageSettings) -> Self {
        self.garbage_settings = garbage_settings;
        self
    }

    /// Continues the control log from `position`. The engine emits no effects for the entries before it.
    #[must_use]
    pub fn with_known_log(mut self, position: Option<ControlPosition>) -> Self {
        self.known_log = position;
        self
    }

    // Queries.

    /// The incarnation, once it is leased.
    #[must_use]
    pub fn incarnation(&self) -> Option<Incarnation> {
        if self.step <= BootStep::Lease {
            return None;
        }
        self.lease.as_ref().map(LeaseHolder::holder)
    }

    #[must_use]
    pub fn step(&self) -> BootStep {
        self.step
    }

    /// Whether the node may send, apply and claim: it has booted and has not lost its lease.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.step == BootStep::Running && self.lease_loss.is_none()
    }

    /// Why the lease was lost, if it was.
    #[must_use]
    pub fn lease_loss(&self) -> Option<LeaseLoss> {
        self.lease_loss
    }

    /// Whether the lease is valid at `now`.
    #[must_use]
    pub fn is_leased(&self, now: MonotonicTime) -> bool {
        now < self.leased_until()
    }

    /// When the lease ends unless it is renewed, or `MonotonicTime::MIN` if there is no lease.
    #[must_use]
    pub fn leased_until(&self) -> MonotonicTime {
        match &self.lease {
            Some(lease) if self.lease_loss.is_none() => lease.valid_until(),
            _ => MonotonicTime::MIN,
        }
    }

    /// Whether external effects of this range, such as sending sink records, are allowed at `now`. Check it immediately
    /// before each effect.
    #[must_use]
    pub fn may_have_effects(&self, now: MonotonicTime, range: RangeId) -> bool {
        self.is_running() && self.is_leased(now) && self.ownership(range).is_some_and(RangeOwnership::may_act)
    }

    #[must_use]
    pub fn role(&self, range: RangeId) -> RangeRole {
        match self.ownership(range) {
            Some(ownership) if self.is_running() => ownership.role(),
            _ => RangeRole::None,
        }
    }

    /// The manifest of an owned range, with the later positions from the node record if the range is idle.
    #[must_use]
    pub fn manifest(&self, range: RangeId) -> Option<&Manifest> {
        self.ownership(range)?.manifest()
    }

    /// The node that a range was transferred to, as a hint for reads.
    #[must_use]
    pub fn hint(&self, range: RangeId) -> Option<Incarnation> {
        self.ownership(range)?.hint()
    }

    /// The state machine of a range. Returns `None` if the range belongs to another range count, as after a split.
    #[must_use]
    pub fn ownership(&self, range: RangeId) -> Option<&RangeOwnership> {
        let is_current_layout = self.ownerships.len() == 1 << range.bits;
        if is_current_layout { self.ownerships.get(range.index()) } else { None }
    }

    #[must_use]
    pub fn range_count(&self) -> usize {
        self.ownerships.len()
    }

    /// All ranges of the cluster; empty until genesis is known.
    #[must_use]
    pub fn ranges(&self) -> Vec<RangeId> {
        if self.ownerships.is_empty() { Vec::new() } else { RangeId::split_evenly(self.ownerships.len() as u32) }
    }

    /// The undecided entry that holds this node.
    #[must_use]
    pub fn held_by(&self) -> Option<ControlIndex> {
        self.participant.as_ref().and_then(ControlParticipant::held_by)
    }

    /// Whether a proposal of this node is still being tried.
    #[must_use]
    pub fn is_proposing(&self) -> bool {
        self.proposal.is_some()
    }

    /// How long the proposal has made no progress, or `None` if there is no proposal. An attempt makes progress while
    /// the store answers its reads, and a series of attempts while more ranges become ready.
    #[must_use]
    pub fn proposal_stalled_for(&self, now: MonotonicTime) -> Option<Span> {
        let proposal = self.proposal.as_ref()?;
        let is_attempt_running = self.coordinator.is_some();
        let last_progress = if is_attempt_running { proposal.last_read } else { proposal.progressed };
        Some(now - last_progress)
    }

    /// Incarnations whose leases seem abandoned: they did not answer this node's last proposal, or their node has
    /// restarted and left an old lease open. The caller fences the ones that are not live members.
    pub fn abandoned_leases(&self) -> impl Iterator<Item = Incarnation> {
        let all = self.unreported.iter().chain(self.lease_collector.iter().flat_map(LeaseCollector::abandoned));
        all.filter(|incarnation| !self.fenced.contains_key(incarnation)).take(TAKEOVERS_MAX).copied()
    }

    /// Whether no range is being claimed, written or transferred.
    #[must_use]
    pub fn are_ranges_at_rest(&self) -> bool {
        self.ranges_at_rest == Some(self.index())
    }

    /// When the next tick is needed, if only the lease and the control log are being polled.
    #[must_use]
    pub fn rests_until(&self) -> Option<MonotonicTime> {
        let is_at_rest = self.is_running()
            && self.are_ranges_at_rest()
            && self.proposal.is_none()
            && self.coordinator.is_none()
            && self.takeovers.is_empty()
            && self.restores.is_empty();
        if !is_at_rest {
            return None;
        }

        let next_renewal = self.lease.as_ref()?.rests_until()?;
        let next_poll = self.participant.as_ref()?.rests_until()?;
        Some(next_renewal.min(next_poll))
    }

    // Inputs.

    pub fn tick(&mut self, now: MonotonicTime) -> Vec<OwnershipEffect> {
        self.dispatch(now, |_, _| {})
    }

    /// Handles a reply of the object store. Only some replies advance all ranges; see `replies_until_sweep`.
    pub fn reply(&mut self, now: MonotonicTime, reply: &StoreReply) -> Vec<OwnershipEffect> {
        let sweep = self.sweep_after(reply);
        self.dispatch_with(now, sweep, |engine, out| {
            if reply.id().engine_id == engine.engine_id {
                engine.route(now, reply, out);
            }
        })
    }

    pub fn receive(
        &mut self,
        now: MonotonicTime,
        from: Incarnation,
        message: &OwnershipMessage,
    ) -> Vec<OwnershipEffect> {
        self.dispatch(now, |engine, out| engine.handle_message(now, from, message, out))
    }

    /// Records progress of a data path loop. The lease is renewed only if every `ProgressSource` reports.
    pub fn report_progress(&mut self, source: ProgressSource) {
        if let Some(lease) = &mut self.lease {
            lease.report_progress(source);
        }
    }

    /// Confirms [`OwnershipEffect::Restore`]: all state built without a lease has been dropped.
    pub fn on_restored(&mut self, now: MonotonicTime) -> Vec<OwnershipEffect> {
        self.dispatch(now, |engine, _| engine.boot_progress.restored = true)
    }

    /// Confirms [`OwnershipEffect::Hold`]: nothing is sent or applied past these next offsets.
    pub fn on_held(
        &mut self,
        now: MonotonicTime,
        index: ControlIndex,
        mut frontier: ActivationPoint,
    ) -> Vec<OwnershipEffect> {
        // The entry must not take effect before an offset that a snapshot already includes. A log reader that has
        // restarted may be behind this node's snapshots, so the reported offsets are raised to theirs.
        frontier.raise(&self.committed);
        self.dispatch(now, |engine, out| {
            if let Some(participant) = &mut engine.participant {
                participant.on_held(now, index, frontier, out);
            }
        })
    }

    /// Names the incarnations that are known to run release 0.4.0 or later. The next proposals can trust their reports,
    /// whereas an older release may report less than it has committed (see `on_held`).
    pub fn set_upgraded_nodes(&mut self, nodes: BTreeSet<Incarnation>) {
        self.upgraded_nodes = nodes;
    }

    /// Proposes a change and retries until it is activated, withdrawn or superseded. A change is valid only for the
    /// definitions that it is based on. `overridden` waives the check that all manifests have the control index in
    /// force.
    pub fn propose(
        &mut self,
        now: MonotonicTime,
        change: ControlChange,
        overridden: bool,
    ) -> Result<Vec<OwnershipEffect>, ProposeError> {
        self.begin_proposal(now, PendingProposal { overridden, ..PendingProposal::new(now, change, self.revision()) })
    }

    /// Proposes a higher format level (the version of what nodes may write), with an entry that repeats the
    /// `definitions` in force. An aborted upgrade is not retried: nodes may have started since, and the caller must
    /// first ask whether they support the level.
    pub fn propose_upgrade(
        &mut self,
        now: MonotonicTime,
        definitions: String,
        upgrade: LevelUpgrade,
    ) -> Result<Vec<OwnershipEffect>, ProposeError> {
        let change = ControlChange::Definitions { definitions, start_offsets: OffsetVector::default() };
        self.upgraded_nodes.clone_from(&upgrade.confirmed);
        let upgrade = Some(upgrade);
        self.begin_proposal(now, PendingProposal { upgrade, ..PendingProposal::new(now, change, self.revision()) })
    }

    /// The latest entry that is active or an amendment. A proposal is based on it.
    #[must_use]
    pub fn revision(&self) -> ControlIndex {
        self.participant.as_ref().map_or(ControlIndex(0), ControlParticipant::revision)
    }

    fn begin_proposal(
        &mut self,
        now: MonotonicTime,
        proposal: PendingProposal,
    ) -> Result<Vec<OwnershipEffect>, ProposeError> {
        if !self.is_running() {
            return Err(ProposeError::NotRunning);
        }
        if self.proposal.is_some() {
            return Err(ProposeError::Busy);
        }

        self.proposal = Some(proposal);
        Ok(self.tick(now))
    }

    /// Stops retrying the proposal. An attempt in progress still runs to its end.
    pub fn withdraw(&mut self) {
        self.proposal = None;
    }

    /// Sets the ranges that placement assigns to this node. Ranges with a live owner arrive only by transfer.
    pub fn set_desired(&mut self, now: MonotonicTime, ranges: &RangeSet) -> Vec<OwnershipEffect> {
        let all = self.ranges();
        self.dispatch(now, |engine, _| {
            engine.ranges_at_rest = None;
            for (ownership, range) in engine.ownerships.iter_mut().zip(all) {
                ownership.set_desired(ranges.contains(range));
            }
        })
    }

    /// Sets the next offsets of a local replica. A transfer proceeds only once both sides have called it.
    pub fn set_applied(&mut self, range: RangeId, offsets: OffsetVector) {
        if let Some(ownership) = self.ownership_mut(range) {
            ownership.applied(offsets);
        }
    }

    /// Starts the transfer of an owned range.
    pub fn transfer(
        &mut self,
        now: MonotonicTime,
        range: RangeId,
        to: Incarnation,
    ) -> Result<Vec<OwnershipEffect>, TransferError> {
        let mut result = Err(TransferError::NotOwner(range));
        let effects = self.dispatch(now, |engine, out| {
            if engine.is_running() {
                let started = engine.with_range(now, range, |ownership, context| ownership.transfer(context, to, out));
                result = started.unwrap_or(Err(TransferError::NotOwner(range)));
            }
        });
        // An error cannot carry the effects of the other state machines, so the next call returns them.
        self.defer_effects_on_error(result, effects)
    }

    /// Cancels the transfer of an owned range, if its target is still catching up.
    pub fn cancel_preparing(&mut self, now: MonotonicTime, range: RangeId) -> Vec<OwnershipEffect> {
        self.dispatch(now, |engine, out| {
            engine.with_range(now, range, |ownership, _| ownership.cancel_preparing(out));
        })
    }

    /// Commits a snapshot of an owned range.
    pub fn commit(
        &mut self,
        now: MonotonicTime,
        range: RangeId,
        snapshot: EncodedSnapshot,
    ) -> Result<Vec<OwnershipEffect>, CommitError> {
        self.committed.raise(&ActivationPoint::furthest(&snapshot.positions));
        self.commit_by(now, range, |ownership, context, out| ownership.commit(context, snapshot, out))
    }

    /// Responds to [`OwnershipEffect::Cut`] with the final snapshot, from which the transfer target continues.
    pub fn commit_and_release(
        &mut self,
        now: MonotonicTime,
        range: RangeId,
        snapshot: EncodedSnapshot,
    ) -> Result<Vec<OwnershipEffect>, CommitError> {
        self.committed.raise(&ActivationPoint::furthest(&snapshot.positions));
        self.commit_by(now, range, |ownership, context, out| ownership.commit_and_release(context, snapshot, out))
    }

    /// Reads the newest durable state of a range; answered by [`OwnershipEffect::Restored`], unless the range is split.
    pub fn restore(&mut self, now: MonotonicTime, range: RangeId) -> Vec<OwnershipEffect> {
        self.dispatch(now, |engine, _| {
            // A range with fewer hash bits than the current ranges has been split.
            if range.bits < RangeId::bits_of(engine.ownerships.len()) {
                return;
            }

            let requests = engine.new_request_ids();
            let manifest = engine.manifest(range).cloned();
            let parent = engine.ownership(range).and_then(RangeOwnership::parent);
            engine.restores.insert(range, RangeRestore::new(range, requests, manifest).with_parent(parent));
        })
    }

    /// Starts polling the lease of a suspected incarnation, which shortens a later takeover.
    pub fn suspect(&mut self, now: MonotonicTime, incarnation: Incarnation) -> Vec<OwnershipEffect> {
        self.dispatch(now, |engine, _| {
            // A new takeover only watches the lease, until `report_down` is called.
            engine.takeover(now, incarnation);
        })
    }

    /// Fences a failed incarnation and waits for its lease to expire. Repeat the call while the failure detector
    /// reports it as down.
    pub fn report_down(&mut self, now: MonotonicTime, incarnation: Incarnation) -> Vec<OwnershipEffect> {
        self.dispatch(now, |engine, _| {
            if let Some(takeover) = engine.takeover(now, incarnation) {
                takeover.down(now);
            }
        })
    }

    /// Releases the lease. All ranges must have been transferred; the engine does nothing afterwards.
    pub fn leave(&mut self, now: MonotonicTime) -> Vec<OwnershipEffect> {
        self.dispatch(now, |engine, out| {
            if let Some(lease) = &mut engine.lease {
                lease.leave(now, out);
            }
        })
    }
}

#[cfg(test)]
mod tests;
