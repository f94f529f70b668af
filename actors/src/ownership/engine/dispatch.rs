//! Dispatches one input of the ownership engine, and then advances its state machines. The state machines do no I/O:
//! each appends effects, such as store requests and messages, to `out`.
//!
//! `advance` runs them in dependency order:
//!
//! 1. The boot sequence numbers this *incarnation*, one run of a node's process.
//! 2. `lease` renews the incarnation's time-limited right to write.
//! 3. `participant` follows the control log.
//! 4. `restores` read snapshots.
//! 5. `takeovers` end (*fence*) the leases of failed incarnations.
//! 6. `coordinator` tries to add this node's proposal to the control log.
//! 7. `ownerships` has one state machine for each range. A pass over all of them is a *sweep*.
//! 8. The collectors delete unused objects and old leases.

use std::collections::BTreeSet;

use featuregrid_protocol::control::{ControlDecision, ControlEntry};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation};
use featuregrid_protocol::limits::{PROPOSE_RETRY_AFTER, RECONCILING_RANGES_MAX};
use featuregrid_protocol::range::RangeId;

use super::part_references::RangeOwnerships;
use super::{
    BootPlan, BootStep, OTHER_MACHINE_IDS, OwnershipEngine, PendingProposal, RANGE_MACHINE_IDS, TAKEOVERS_MAX,
};
use crate::ownership::control::{ControlCoordinator, ControlParticipant, ControlProposal};
use crate::ownership::garbage::{GarbageCollector, GarbageSettings};
use crate::ownership::lease_collector::LeaseCollector;
use crate::ownership::lease_survey::LeaseListing;
use crate::ownership::range_ownership::OwnershipContext;
use crate::ownership::{
    CommitError, LeaseHolder, LeaseLoss, LeaseTakeover, OwnershipEffect, OwnershipMessage, ProposalOutcome,
    RangeOwnership,
};
use crate::ports::batch_get::BatchGet;
use crate::ports::{MonotonicTime, NonceGenerator, ObjectPrefix, RequestIdAllocator, StoreReply};

/// Whether an input advances the state machines of all ranges, or only the one that it is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RangeSweep {
    Now,
    Later,
}

impl OwnershipEngine {
    /// Processes an input and returns the resulting effects. Inputs are ignored once the lease is lost.
    pub(super) fn dispatch(
        &mut self,
        now: MonotonicTime,
        input: impl FnOnce(&mut Self, &mut Vec<OwnershipEffect>),
    ) -> Vec<OwnershipEffect> {
        self.dispatch_with(now, RangeSweep::Now, input)
    }

    /// Decides whether a store reply advances all ranges. With thousands of ranges, doing so after each reply would
    /// take quadratic time.
    pub(super) fn sweep_after(&mut self, reply: &StoreReply) -> RangeSweep {
        if self.ownerships.len() <= RECONCILING_RANGES_MAX {
            return RangeSweep::Now;
        }
        // Only replies to ranges count towards the next sweep.
        if reply.id().machine_id >= OTHER_MACHINE_IDS {
            return RangeSweep::Later;
        }

        self.replies_until_sweep = self.replies_until_sweep.saturating_sub(1);
        if self.replies_until_sweep == 0 { RangeSweep::Now } else { RangeSweep::Later }
    }

    pub(super) fn dispatch_with(
        &mut self,
        now: MonotonicTime,
        sweep: RangeSweep,
        input: impl FnOnce(&mut Self, &mut Vec<OwnershipEffect>),
    ) -> Vec<OwnershipEffect> {
        let mut out = std::mem::take(&mut self.deferred_effects);
        if self.lease_loss.is_some() {
            return out;
        }

        input(self, &mut out);
        self.advance(now, sweep, &mut out);
        while let Some(message) = self.take_local_message(&mut out) {
            let me = self.incarnation().unwrap_or_default();
            self.handle_message(now, me, &message, &mut out);
            self.advance(now, sweep, &mut out);
        }
        out
    }

    /// Removes the next message addressed to this incarnation, for local delivery.
    fn take_local_message(&self, out: &mut Vec<OwnershipEffect>) -> Option<OwnershipMessage> {
        let me = self.incarnation()?;
        let at = out.iter().position(|effect| matches!(effect, OwnershipEffect::Send { to, .. } if *to == me))?;
        match out.remove(at) {
            OwnershipEffect::Send { message, .. } => Some(message),
            _ => None,
        }
    }

    /// The request id allocator for a new state machine.
    pub(super) fn new_request_ids(&mut self) -> RequestIdAllocator {
        self.last_machine_id += 1;
        RequestIdAllocator::new(self.engine_id, self.last_machine_id)
    }

    pub(super) fn fork_nonces(&mut self) -> NonceGenerator {
        NonceGenerator::new(self.nonces.next_nonce().0)
    }

    /// Starts to list the leases of this node, which determine the new incarnation number.
    pub(super) fn find_boot(&mut self) {
        let requests = self.new_request_ids();
        self.previous_leases = Some((BatchGet::prefix(ObjectPrefix::LeasesOf(self.node)), requests));
        self.step = BootStep::FindBoot;
    }

    /// Returns `None` for a range from another layout, such as the parent of a split.
    pub(super) fn ownership_mut(&mut self, range: RangeId) -> Option<&mut RangeOwnership> {
        self.ranges_at_rest = None;
        let is_current_layout = self.ownerships.len() == 1 << range.bits;
        if is_current_layout { self.ownerships.get_mut(range.index()) } else { None }
    }

    /// Calls `act` with the state of a range and the node-wide context, in which `v0` is the cluster's start offsets.
    pub(super) fn with_range<T>(
        &mut self,
        now: MonotonicTime,
        range: RangeId,
        act: impl FnOnce(&mut RangeOwnership, OwnershipContext) -> T,
    ) -> Option<T> {
        // Return `None` for a range that is not in the current layout.
        self.ownership(range)?;
        self.with_range_at(now, range.index(), act)
    }

    fn with_range_at<T>(
        &mut self,
        now: MonotonicTime,
        at: usize,
        act: impl FnOnce(&mut RangeOwnership, OwnershipContext) -> T,
    ) -> Option<T> {
        let leased = self.may_write(now);
        let index = self.index();
        self.ranges_at_rest = None;
        let ownership = self.ownerships.get_mut(at)?;
        Some(act(
            ownership,
            OwnershipContext {
                now,
                leased,
                fenced: &self.fenced,
                v0: &self.v0,
                index,
                may_cut: false,
                may_reconcile: true,
            },
        ))
    }

    /// Dispatches `act`, a step of a snapshot commit of `range`, as an input.
    pub(super) fn commit_by(
        &mut self,
        now: MonotonicTime,
        range: RangeId,
        act: impl FnOnce(&mut RangeOwnership, OwnershipContext, &mut Vec<OwnershipEffect>) -> Result<(), CommitError>,
    ) -> Result<Vec<OwnershipEffect>, CommitError> {
        let mut result = Err(CommitError::NotOwner(range));
        let effects = self.dispatch(now, |engine, out| {
            if engine.is_running() {
                let done = engine.with_range(now, range, |ownership, context| act(ownership, context, out));
                result = done.unwrap_or(Err(CommitError::NotOwner(range)));
            }
        });
        self.defer_effects_on_error(result, effects)
    }

    /// If the input was refused, defers the effects to the next call, so that those of timers are not lost.
    pub(super) fn defer_effects_on_error<E>(
        &mut self,
        result: Result<(), E>,
        effects: Vec<OwnershipEffect>,
    ) -> Result<Vec<OwnershipEffect>, E> {
        match result {
            Ok(()) => Ok(effects),
            Err(error) => {
                self.deferred_effects = effects;
                Err(error)
            }
        }
    }

    /// Returns the takeover of an incarnation, and starts it if necessary. Returns `None` for this process and for
    /// incarnations that are known to have stopped.
    pub(super) fn takeover(&mut self, now: MonotonicTime, incarnation: Incarnation) -> Option<&mut LeaseTakeover> {
        if Some(incarnation) == self.incarnation() || self.fenced.contains_key(&incarnation) {
            return None;
        }
        if !self.takeovers.contains_key(&incarnation) {
            let takeover = LeaseTakeover::new(incarnation, self.new_request_ids(), self.fork_nonces());
            self.takeovers.insert(incarnation, takeover);
        }
        let takeover = self.takeovers.get_mut(&incarnation)?;
        takeover.suspected(now);
        Some(takeover)
    }

    /// The active control index.
    pub(super) fn index(&self) -> ControlIndex {
        let active = self.participant.as_ref().and_then(|participant| participant.active());
        active.map(|(index, _)| *index).unwrap_or_default()
    }

    /// Routes a reply to the state machine that sent the request, whose *machine id* is part of the request's id. The
    /// ranges have consecutive machine ids from `first_range_machine_id` on.
    pub(super) fn route(&mut self, now: MonotonicTime, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) {
        let machine_id = reply.id().machine_id;
        if (RANGE_MACHINE_IDS..OTHER_MACHINE_IDS).contains(&machine_id) {
            // A lower id belongs to a range that has since been split, so its reply is dropped.
            if let Some(at) = machine_id.checked_sub(self.first_range_machine_id) {
                self.with_range_at(now, at as usize, |ownership, context| ownership.reply(context, reply, out));
            }
            return;
        }

        if let Some(coordinator) = &mut self.coordinator
            && coordinator.reply(now, reply, out)
        {
            if let Some(proposal) = &mut self.proposal
                && reply.is_completed_read()
            {
                proposal.last_read = now;
            }
            return;
        }

        // Offer the reply to each remaining state machine, until one recognizes its request.
        let _ = self.previous_leases.as_mut().is_some_and(|(previous_leases, _)| previous_leases.accept(now, reply))
            || self.lease.as_mut().is_some_and(|lease| lease.reply(now, reply, out))
            || self.participant.as_mut().is_some_and(|participant| participant.reply(now, reply, out))
            || self.later_leases.as_mut().is_some_and(|(listing, _)| listing.accept(now, reply))
            || self.lease_collector.as_mut().is_some_and(|collector| collector.reply(now, reply))
            || self.takeovers.values_mut().any(|takeover| takeover.reply(now, reply, out))
            || self.restores.values_mut().any(|restore| restore.reply(now, reply, out))
            || self
                .collector
                .as_mut()
                .is_some_and(|collector| collector.reply(now, reply, &RangeOwnerships(&self.ownerships)));
    }

    pub(super) fn handle_message(
        &mut self,
        now: MonotonicTime,
        from: Incarnation,
        message: &OwnershipMessage,
        out: &mut Vec<OwnershipEffect>,
    ) {
        match message {
            OwnershipMessage::PollControlLog { index } => {
                if let Some(participant) = &mut self.participant {
                    participant.hint(now, *index, out);
                }
            }
            OwnershipMessage::Report { index, frontier } => {
                if let Some(coordinator) = &mut self.coordinator {
                    coordinator.report(now, from, *index, frontier.clone().into(), out);
                }
            }
            OwnershipMessage::ReportAt { index, frontier } => {
                if let Some(coordinator) = &mut self.coordinator {
                    coordinator.report(now, from, *index, frontier.clone(), out);
                }
            }
            OwnershipMessage::Prepare { range, .. }
            | OwnershipMessage::CatchingUp { range, .. }
            | OwnershipMessage::Released { range, .. }
            | OwnershipMessage::Claimed { range, .. }
            | OwnershipMessage::Cancelled { range, .. } => {
                if self.is_running() {
                    self.with_range(now, *range, |ownership, context| ownership.receive(context, from, message, out));
                }
            }
        }
    }

    fn advance(&mut self, now: MonotonicTime, sweep: RangeSweep, out: &mut Vec<OwnershipEffect>) {
        self.advance_boot(now, out);
        self.advance_lease(now, out);

        // The lease also stores the positions of idle ranges. Report if such a write has just completed.
        self.confirm_record(out);
        // A pending split waits until this node has no manifest write in flight.
        self.check_writes_in_flight();
        if let Some(participant) = &mut self.participant {
            participant.advance(now, out);
        }
        // The control log may now specify another number of ranges, which need new state machines.
        self.follow_layout(out);

        for restore in self.restores.values_mut() {
            restore.advance(now, out);
        }
        self.restores.retain(|_, restore| !restore.has_ended());

        if self.step == BootStep::Running {
            self.advance_takeovers(now, out);
            self.coordinate(now, out);
            if sweep == RangeSweep::Now && !self.are_ranges_at_rest() {
                self.advance_ranges(now, out);
            }
            self.collect_garbage(now, out);
            self.collect_leases(now, out);
        }

        // This check visits every range, so it runs only with a sweep.
        if sweep == RangeSweep::Now && !self.are_ranges_at_rest() {
            self.check_duplicate_process();
        }
        if let Some(loss) = self.lease.as_ref().and_then(LeaseHolder::loss) {
            self.on_lease_loss(now, loss, out);
        }
    }

    fn advance_lease(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        let Some(lease) = &mut self.lease else { return };
        // From this format level on, a read of the lease renews it. The level is known when an entry is active.
        if let Some(participant) = &self.participant
            && participant.active().is_some()
            && participant.level() >= FormatLevel::NODE_RECORDS
        {
            lease.renew_by_reading();
        }
        lease.advance(now, out);
    }

    /// Ends the lease if a manifest has shown that a second process runs as this incarnation.
    fn check_duplicate_process(&mut self) {
        if self.ownerships.iter().any(RangeOwnership::has_duplicate_process)
            && let Some(lease) = &mut self.lease
        {
            lease.end(LeaseLoss::DuplicateProcess);
        }
    }

    /// Reads this node's earlier leases. When they have arrived, chooses the incarnation number and starts to acquire
    /// its lease.
    fn choose_incarnation(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        if let Some((fetch, requests)) = &mut self.previous_leases {
            out.extend(fetch.poll(now, requests).into_iter().map(OwnershipEffect::Store));
        }
        let fetched = self.previous_leases.as_ref().and_then(|(fetch, _)| fetch.done()).cloned();
        if let Some(leases) = fetched {
            self.previous_leases = None;
            let plan = BootPlan::choose(self.node, &leases, out);
            // `BootPlan::choose` has already reported the damaged leases, so these effects are discarded.
            self.ended_leases.add_read(now, &leases, &mut Vec::new());
            let requests = self.new_request_ids();
            let nonces = self.fork_nonces();
            self.predecessors = plan.predecessors;
            self.lease = Some(match plan.adopt {
                // Only a deliberate bug of the simulator adopts an old lease.
                Some((lease, etag)) => LeaseHolder::adopt(lease, etag, requests, nonces),
                None => LeaseHolder::new(plan.me, requests, nonces, out),
            });
        }
    }

    /// Takes each step of the boot sequence whose condition is met: choose the incarnation, acquire its lease, read the
    /// control log, restore the ranges, and run.
    fn advance_boot(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        self.choose_incarnation(now, out);
        self.check_later_leases(now, out);
        self.boot_progress.chosen = self.lease.is_some();
        self.boot_progress.leased = self.lease.as_ref().is_some_and(LeaseHolder::is_held);
        self.boot_progress.caught_up =
            self.later_leases.is_none() && self.participant.as_ref().is_some_and(ControlParticipant::is_caught_up);

        while let Some(step) = self.step.next(self.boot_progress) {
            self.step = step;
            match step {
                BootStep::FindBoot | BootStep::Lease => {}
                BootStep::ReadControl => {
                    self.read_control(out);
                    self.check_later_leases(now, out);
                }
                BootStep::RestoreManifests => out.push(OwnershipEffect::Restore),
                BootStep::Running => out.push(OwnershipEffect::Run),
            }
        }
    }

    /// Announces the new lease, and starts to follow the control log and to check for later leases.
    fn read_control(&mut self, out: &mut Vec<OwnershipEffect>) {
        let Some(me) = self.incarnation() else { return };
        out.push(OwnershipEffect::Leased(me));

        let index = ControlIndex(0);
        let nonce = self.nonces.next_nonce();
        let genesis = self.genesis.take().map(|change| ControlEntry { index, change, coordinator: me, nonce });

        let requests = self.new_request_ids();
        self.participant = Some(match self.known_log.take() {
            Some(position) => ControlParticipant::resume(me, requests, position),
            None => ControlParticipant::new(me, requests, genesis),
        });
        self.later_leases = Some((LeaseListing::of_node(me.node), self.new_request_ids()));
    }

    /// Ends this process's lease if the node has a newer one. A delayed start can create the lease of an incarnation
    /// that has ended and was deleted (trace C14 in `docs/internals/protocols.md`).
    fn check_later_leases(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        let (Some((listing, requests)), Some(lease)) = (&mut self.later_leases, &mut self.lease) else { return };
        out.extend(listing.poll(now, requests).map(OwnershipEffect::Store));
        let Some(listed) = listing.done() else { return };
        if listed.keys().any(|holder| *holder > lease.holder()) {
            lease.end(LeaseLoss::Fenced);
        } else {
            self.later_leases = None;
        }
    }

    fn advance_takeovers(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        // The predecessors are this node's earlier incarnations. `replaced` makes the takeover fence one even if it is
        // still alive.
        while self.takeovers.len() < TAKEOVERS_MAX
            && let Some(incarnation) = self.predecessors.pop()
        {
            if let Some(takeover) = self.takeover(now, incarnation) {
                takeover.replaced(now);
            }
        }

        for takeover in self.takeovers.values_mut() {
            takeover.advance(now, out);
        }
        for (incarnation, takeover) in self.takeovers.iter().filter(|(_, takeover)| takeover.is_complete()) {
            self.fenced.insert(*incarnation, takeover.record());
            self.ended_leases.add_stopped(*incarnation);
        }
        // A takeover also ends if its suspect turns out to be alive, or is no longer suspected.
        self.takeovers.retain(|_, takeover| !takeover.is_complete() && !takeover.is_alive() && !takeover.is_idle(now));
    }

    /// Drives this node's pending proposal for the control log: starts an attempt when due, and handles its outcome.
    fn coordinate(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        let revision = self.revision();
        if self.coordinator.is_none()
            && let Some(proposed) = self.proposal.take_if(|proposed| proposed.after < revision)
        {
            // The proposal is based on outdated definitions.
            let index = ControlIndex(proposed.after.0 + 1);
            out.push(OwnershipEffect::Proposed { index, conclusion: ProposalOutcome::Superseded });
        }

        if let (Some(proposed), None) = (&self.proposal, &self.coordinator)
            && proposed.due <= now
        {
            self.begin_attempt(proposed.clone());
        }
        if let Some(coordinator) = &mut self.coordinator {
            coordinator.advance(now, out);
        }
        self.conclude_attempt(now, out);
    }

    /// If the coordinator has an outcome, ends the proposal or schedules its next attempt.
    fn conclude_attempt(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        let Some(conclusion) = self.coordinator.as_ref().and_then(ControlCoordinator::outcome).cloned() else { return };
        let Some(coordinator) = self.coordinator.take() else { return };
        let index = coordinator.index();
        self.unreported = coordinator.unreported();
        // A range is ready if its manifest has the control index in force. Even a failed attempt counts as progress if
        // it found more ready ranges than any earlier one.
        if let Some(proposal) = &mut self.proposal
            && proposal.ready_ranges < coordinator.ready_ranges()
        {
            proposal.ready_ranges = coordinator.ready_ranges();
            proposal.progressed = now;
        }
        self.ended_leases.merge(coordinator.into_ended_leases());

        // An aborted upgrade, erasure or resume is not retried, because its caller must first ask the nodes or the
        // loaders again, or read the snapshots.
        let is_single_attempt = self
            .proposal
            .as_ref()
            .is_some_and(|proposal| proposal.upgrade.is_some() || proposal.change.is_single_attempt());
        match &conclusion {
            ProposalOutcome::Decided(ControlDecision::Active(_) | ControlDecision::ActiveAt { .. })
            | ProposalOutcome::Amended
            | ProposalOutcome::Superseded => self.proposal = None,
            ProposalOutcome::Decided(ControlDecision::Aborted) if is_single_attempt => self.proposal = None,
            ProposalOutcome::Decided(ControlDecision::Aborted) | ProposalOutcome::NotReady(_) => {
                if let Some(proposed) = &mut self.proposal {
                    proposed.due = now + PROPOSE_RETRY_AFTER;
                }
            }
        }
        out.push(OwnershipEffect::Proposed { index, conclusion });
    }

    /// Creates the coordinator for one attempt to activate a proposal.
    fn begin_attempt(&mut self, proposed: PendingProposal) {
        let Some(participant) = &self.participant else { return };
        let (Some(index), Some(active), Some(me)) =
            (participant.free_index(), participant.active().cloned(), self.incarnation())
        else {
            return;
        };

        let entry = ControlEntry { index, change: proposed.change, coordinator: me, nonce: self.nonces.next_nonce() };
        let ranges = self.ranges();
        let overridden = proposed.overridden;
        // Do not wait for fenced incarnations, even if a delayed write has recreated the deleted lease of one.
        for incarnation in self.fenced.keys() {
            self.ended_leases.add_stopped(*incarnation);
        }

        self.coordinator = Some(ControlCoordinator::new(
            ControlProposal {
                entry,
                active,
                level: participant.level(),
                upgrade: proposed.upgrade,
                ranges,
                have_parents: participant.layout().is_some_and(|layout| layout.parent_bits.is_some()),
                overridden,
                ended_leases: self.ended_leases.clone(),
                upgraded_nodes: self.upgraded_nodes.clone(),
            },
            self.new_request_ids(),
        ));
    }

    /// Runs a sweep, and then starts the takeovers of the owners that block claims. Only a limited number of ranges may
    /// do each of these at the same time:
    ///
    /// - *Cut*: take the final snapshot of a transfer.
    /// - *Reconcile*: claim the range, or update its manifest to the active control index.
    fn advance_ranges(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        let leased = self.may_write(now);
        let index = self.index();
        let delays = |ownership: &RangeOwnership| {
            ownership.outgoing_transfer().is_some_and(|source| source.delays_other_cuts(now))
        };
        let mut may_cut = !self.ownerships.iter().any(delays);
        let mut reconciling = self.ownerships.iter().filter(|ownership| ownership.is_reconciling(index)).count();

        for ownership in &mut self.ownerships {
            // Count only the other ranges against the limit, and add this one back in its new state.
            reconciling -= usize::from(ownership.is_reconciling(index));
            let may_reconcile = reconciling < RECONCILING_RANGES_MAX;
            let context =
                OwnershipContext { now, leased, fenced: &self.fenced, v0: &self.v0, index, may_cut, may_reconcile };
            ownership.advance(context, out);
            reconciling += usize::from(ownership.is_reconciling(index));
            may_cut = may_cut && !delays(ownership);
        }

        // Sweep again when about half of the reconciling ranges have had a reply.
        self.replies_until_sweep = reconciling / 2;
        let Some(me) = self.incarnation() else { return };
        // If all ranges are idle, sweeps are skipped until one is accessed mutably or the control index changes.
        self.ranges_at_rest = self.ownerships.iter().all(|ownership| ownership.is_at_rest(index)).then_some(index);

        let blocking: BTreeSet<Incarnation> = self.ownerships.iter().filter_map(RangeOwnership::blocked_by).collect();
        for incarnation in blocking {
            let Some(takeover) = self.takeover(now, incarnation) else { continue };
            // An earlier incarnation of this node has certainly been replaced. For any other, the takeover only watches
            // the lease until the failure detector reports its holder as down.
            if incarnation.node == me.node && incarnation.boot < me.boot {
                takeover.replaced(now);
            }
        }
    }

    fn collect_garbage(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        let Some(me) = self.incarnation().filter(|_| self.may_write(now)) else { return };
        if self.collector.is_none() {
            self.collector = Some(GarbageCollector::new(now, me, self.garbage_settings, self.new_request_ids()));
        }
        if let Some(collector) = &mut self.collector {
            collector.advance(now, &RangeOwnerships(&self.ownerships), out);
        }
    }

    /// Deletes old leases. One node does so for the cluster: the owner of the first range.
    fn collect_leases(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        let owns_first_range = self.ownerships.first().and_then(RangeOwnership::manifest).is_some();
        if !owns_first_range || self.garbage_settings == GarbageSettings::NEVER {
            self.lease_collector = None;
            return;
        }
        if !self.may_write(now) {
            return;
        }

        if self.lease_collector.is_none() {
            self.lease_collector = Some(LeaseCollector::new(self.garbage_settings, self.new_request_ids()));
        }
        if let Some(collector) = &mut self.lease_collector {
            collector.advance(now, self.ownerships.len() as u32, &mut self.ended_leases, out);
        }
    }

    fn on_lease_loss(&mut self, now: MonotonicTime, loss: LeaseLoss, out: &mut Vec<OwnershipEffect>) {
        if self.step == BootStep::Lease {
            // Another process took this incarnation number first.
            self.lease = None;
            self.find_boot();
            self.advance_boot(now, out);
        } else {
            self.lease_loss = Some(loss);
            out.push(OwnershipEffect::End(loss));
        }
    }
}
