//! Connects the three components that decide about a node's ranges: the ownership engine, the rebalancer and the
//! replica table.
//!
//! The engine decides which ranges this node owns, the rebalancer where ranges should be placed, and the table which
//! local replicas to restore or drop. The *view* is an immutable copy of the table for other threads.
//!
//! After each input, the caller performs [`RangeController::next_effect`] until there is none. A new view precedes the
//! effects that depend on it. `handover` implements the local replica's part in a transfer, which ends with a final
//! snapshot, the *cut*.

mod handover;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Span;

use self::handover::RangeHandover;
use super::{ReplicaCommand, ReplicaDemand, ReplicaEvent, ReplicaRole, ReplicaState, ReplicaTable, ReplicaView};
use crate::ownership::engine::OwnershipEngine;
use crate::ownership::placement::{AnnouncedClaims, MemberIntent, PlacementMember, Rebalancer};
use crate::ownership::{OwnershipEffect, OwnershipMessage, RangeOwnership, RangeRole};
use crate::ports::MonotonicTime;

#[derive(Clone, Debug)]
pub enum ControllerEffect {
    /// Replace the view that other threads see.
    Publish(Arc<ReplicaView>),
    /// An effect of the engine. The controller has already done its own part, such as changing a role in the table.
    Ownership(OwnershipEffect),
    Replica(ReplicaCommand),
    /// A transfer has ended. `to` is the new owner, or `None` after a failure. `paused` is how long the range's
    /// external output, such as sink records, was stopped.
    TransferEnded {
        range: RangeId,
        to: Option<Incarnation>,
        paused: Span,
    },
}

#[derive(Debug)]
pub struct RangeController {
    me: NodeId,
    /// Inputs that return effects go through [`Self::drive`].
    pub engine: OwnershipEngine,
    rebalancer: Rebalancer,
    /// Empty until [`Self::start_replicas`] succeeds.
    table: ReplicaTable,
    view: Arc<ReplicaView>,
    handovers: BTreeMap<RangeId, RangeHandover>,
    effects: VecDeque<ControllerEffect>,
}

impl RangeController {
    /// `replicas` is the number of replicas per range.
    #[must_use]
    pub fn new(me: NodeId, engine: OwnershipEngine, replicas: usize) -> Self {
        Self {
            me,
            engine,
            rebalancer: Rebalancer::new(me, replicas),
            table: ReplicaTable::new(&[], &RangeSet::default()),
            view: Arc::default(),
            handovers: BTreeMap::new(),
            effects: VecDeque::new(),
        }
    }

    /// The view that was published last.
    #[must_use]
    pub fn view(&self) -> &Arc<ReplicaView> {
        &self.view
    }

    #[must_use]
    pub fn rebalancer(&self) -> &Rebalancer {
        &self.rebalancer
    }

    /// Enables or disables claims. A node that has not connected to the event log restores its replicas, but claims no
    /// range.
    pub fn allow_claims(&mut self, is_allowed: bool) {
        self.rebalancer.may_claim = is_allowed;
    }

    pub fn next_effect(&mut self) -> Option<ControllerEffect> {
        let leased_until = self.engine.leased_until();
        let has_changed = self.table.take_change();
        // The view includes the end of the lease, so each renewal needs a new view too.
        if has_changed || leased_until != self.view.rights.until {
            self.view = Arc::new(self.table.view(leased_until));
            return Some(ControllerEffect::Publish(Arc::clone(&self.view)));
        }
        self.effects.pop_front().or_else(|| self.table.next_command().map(ControllerEffect::Replica))
    }

    /// Whether placement has assigned an owner to every range, and [`Self::start_replicas`] is still to be called.
    #[must_use]
    pub fn may_start_replicas(&self) -> bool {
        let is_placed = |range| self.rebalancer.placement().owner(range).is_some();
        let has_no_table_yet = self.view.states.is_empty();
        has_no_table_yet && self.engine.is_running() && self.engine.ranges().into_iter().all(is_placed)
    }

    /// Restores the ranges that are placed on this node. If there are none, restores the cluster's first range anyway,
    /// because the node's log readers take their start offsets from a local replica.
    pub fn start_replicas(&mut self, now: MonotonicTime) {
        let ranges = self.engine.ranges();
        let is_here = |range: &RangeId| self.rebalancer.placement().replicas(*range).contains(&self.me);
        let placed: RangeSet = ranges.iter().copied().filter(is_here).collect();
        let initial = if placed.is_empty() { ranges.iter().copied().take(1).collect() } else { placed };

        self.table = ReplicaTable::new(&ranges, &initial);
        for range in ranges {
            self.update_role(now, range);
        }
        self.table.advance(now);
    }

    /// When the next tick or rebalancing is needed, if nothing is under way.
    #[must_use]
    pub fn rests_until(&self) -> Option<MonotonicTime> {
        let engine_due = self.engine.rests_until()?;
        let is_at_rest = self.table.is_at_rest() && self.handovers.is_empty();
        is_at_rest.then(|| engine_due.min(self.rebalancer.due()))
    }

    /// Advances all timers. Call it at least every 50 ms, or at [`Self::rests_until`].
    pub fn tick(&mut self, now: MonotonicTime) {
        self.drive(now, OwnershipEngine::tick);
        self.table.advance(now);
        self.request_cuts(now);
    }

    /// Passes an input to the engine and handles the resulting effects.
    pub fn drive(
        &mut self,
        now: MonotonicTime,
        input: impl FnOnce(&mut OwnershipEngine, MonotonicTime) -> Vec<OwnershipEffect>,
    ) {
        let effects = input(&mut self.engine, now);
        self.follow(now, effects);
    }

    /// Like [`Self::drive`], for an input that the engine may refuse.
    pub fn try_drive<E>(
        &mut self,
        now: MonotonicTime,
        input: impl FnOnce(&mut OwnershipEngine, MonotonicTime) -> Result<Vec<OwnershipEffect>, E>,
    ) -> Result<(), E> {
        match input(&mut self.engine, now) {
            Ok(effects) => {
                self.follow(now, effects);
                Ok(())
            }
            Err(error) => {
                // The engine's timers may have changed roles during the call. An error cannot carry these effects, so
                // the engine saves them for its next call. Make that call now, so that the table does not lag behind.
                self.drive(now, OwnershipEngine::tick);
                Err(error)
            }
        }
    }

    /// Handles a message from another node.
    pub fn receive(&mut self, now: MonotonicTime, from: Incarnation, to: Incarnation, message: &OwnershipMessage) {
        if self.engine.incarnation() == Some(to) {
            self.drive(now, |engine, now| engine.receive(now, from, message));
            // If the message prepares a transfer to this node, fetch the replica's offsets, provided that it is
            // serving.
            self.request_offsets(message, ReplicaState::Serving);
        }
    }

    /// Recomputes the placement and passes it to the table. Call it when the rebalancer is due. `holders` returns the
    /// other nodes that advertise a range.
    pub fn rebalance(
        &mut self,
        now: MonotonicTime,
        members: &[PlacementMember],
        claims: &AnnouncedClaims,
        holders: impl Fn(RangeId) -> Vec<NodeId>,
    ) {
        let effects = self.rebalancer.rebalance(now, members, claims, &mut self.engine);
        self.follow(now, effects);

        // A leaving node serves as long as it can.
        let stays = members.iter().any(|member| member.node() == self.me && member.intent == MemberIntent::Stay);
        self.table.set_demands(now, |range| {
            let placed = self.rebalancer.placement().replicas(range);
            let includes_all_placed =
                |advertisers: Vec<NodeId>| !placed.is_empty() && placed.iter().all(|node| advertisers.contains(node));
            if placed.contains(&self.me) {
                // Restore a replica if there is none.
                ReplicaDemand::Hold
            } else if stays && self.view.serves_reads(range) && includes_all_placed(holders(range)) {
                // Drop the replica, because all nodes on which the range is placed serve it.
                ReplicaDemand::Release
            } else {
                // Keep an existing replica, but do not restore one.
                ReplicaDemand::Retain
            }
        });
    }

    pub fn on_replica(&mut self, now: MonotonicTime, event: ReplicaEvent) {
        match event {
            ReplicaEvent::Restored { id, positions } => self.table.on_restored(now, id, positions),
            ReplicaEvent::CaughtUp { id, ranges } => self.table.on_caught_up(id, &ranges),
            ReplicaEvent::Detached(ranges) => self.table.on_detached(&ranges),
            ReplicaEvent::ShardLost(ranges) => self.table.on_shard_lost(&ranges),
            ReplicaEvent::ShardBack(ranges) => self.table.on_shard_back(&ranges),
            ReplicaEvent::Offsets(range, v) => self.engine.set_applied(range, v),
            ReplicaEvent::Cut(range, snapshot) => self.on_cut(now, range, snapshot),
        }
    }

    /// Queues effects of the engine, and applies them to the table.
    fn follow(&mut self, now: MonotonicTime, effects: Vec<OwnershipEffect>) {
        let mut must_confirm_restore = false;
        for effect in effects {
            match &effect {
                OwnershipEffect::Restore => must_confirm_restore = true,
                OwnershipEffect::Split { bits } => {
                    self.handovers.clear();
                    self.table.split(now, *bits);
                }
                // If the message prepares a transfer from this node, fetch the replica's offsets, provided that it is
                // catching up or serving.
                OwnershipEffect::Send { message, .. } => self.request_offsets(message, ReplicaState::CatchingUp),
                OwnershipEffect::StandBy { range }
                | OwnershipEffect::LeaveStandby { range }
                | OwnershipEffect::Promote { range, .. }
                | OwnershipEffect::Cut { range }
                | OwnershipEffect::StopEffects { range }
                | OwnershipEffect::CancelCut { range }
                | OwnershipEffect::Demote { range, .. }
                | OwnershipEffect::Moved { range, .. }
                | OwnershipEffect::Forget { range } => self.update_role(now, *range),
                _ => {}
            }
            self.effects.push_back(ControllerEffect::Ownership(effect));
        }

        // The engine emits `Restore` when it has obtained its lease, and then waits until all older state is dropped. A
        // controller lives for only one lease and has no older state, so it confirms immediately.
        if must_confirm_restore {
            self.drive(now, OwnershipEngine::on_restored);
        }
    }

    /// Passes the engine's role for `range` on to the table. An owner that may not act is releasing the range.
    fn update_role(&mut self, now: MonotonicTime, range: RangeId) {
        let acting =
            self.engine.ownership(range).filter(|ownership| ownership.may_act()).and_then(RangeOwnership::manifest);
        let role = match (self.engine.role(range), acting) {
            (RangeRole::Owner, Some(manifest)) => ReplicaRole::Owner(manifest.epoch),
            (RangeRole::Owner, None) => ReplicaRole::Releasing,
            (RangeRole::Standby, _) => ReplicaRole::Standby,
            (RangeRole::None, _) => ReplicaRole::None,
        };
        self.table.set_role(range, role);
        self.update_handover(now, range);
    }
}
