//! The rebalancer turns the membership view into inputs for the ownership engine: suspected nodes, desired ranges and
//! transfers.
//!
//! The *placement* names the nodes that should hold each range. A node *claims* a range that has no live owner, and
//! receives any other by *transfer*. The parameter `claims` has the owners that nodes have announced. An *incarnation*
//! is one run of a node's process. `engine.manifest(range)` is `Some` exactly if this node owns the range.
//!
//! A member's liveness is ordered `Alive < Suspect < Down`, so a suspect still counts as live. A member also declares
//! an intent: to `Stay`, to `Pause` for a restart, or to `Leave` for good. A node that pauses, or goes down without
//! leaving, is *absent*: other nodes own its ranges meanwhile, but its share of the placement is reserved for a while.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::limits::{
    ABSENCE_GRACE, LEAVE_MOVES_MAX, MEMBERSHIP_STABLE_AFTER, MOVES_MAX, ORPHANED_AFTER, REBALANCE_EVERY,
    UNKNOWN_OWNER_TIMEOUT,
};
use featuregrid_protocol::range::{RangeId, RangeSet};

use super::{
    AnnouncedClaims, MemberIntent, MemberLiveness, Placement, PlacementCandidate, PlacementMember, fallback_owner,
};
use crate::ownership::engine::OwnershipEngine;
use crate::ownership::transfer::TransferPhase;
use crate::ownership::{OwnershipEffect, RangeOwnership};
use crate::ports::MonotonicTime;

#[derive(Clone, Debug)]
pub struct Rebalancer {
    me: NodeId,
    replicas: usize,
    /// The time of the next run.
    due: MonotonicTime,
    /// The members as of the last membership change.
    members: Vec<PlacementMember>,
    /// When the membership last changed.
    changed: MonotonicTime,
    /// Departed members that may return, with their last state and departure time.
    absent: BTreeMap<NodeId, (PlacementMember, MonotonicTime)>,
    /// Incarnations that are not live members, but whose lease (their time-limited right to write) is in this node's
    /// way. The value tells since when.
    unknown_blockers: BTreeMap<Incarnation, MonotonicTime>,
    /// Ranges without a known live owner, and since when.
    orphans: BTreeMap<RangeId, MonotonicTime>,
    placement: Placement,
    /// The claims of the last run, if that run found every range in its place and nothing to wait for. Runs are then
    /// skipped until something changes.
    settled: Option<AnnouncedClaims>,
    /// False until the node has connected to the event log, without which an owner can do nothing.
    pub may_claim: bool,
}

impl Rebalancer {
    /// `replicas` is the number of replicas per range.
    #[must_use]
    pub fn new(me: NodeId, replicas: usize) -> Self {
        Self {
            me,
            replicas,
            due: MonotonicTime::MIN,
            members: Vec::new(),
            changed: MonotonicTime::MIN,
            absent: BTreeMap::new(),
            unknown_blockers: BTreeMap::new(),
            orphans: BTreeMap::new(),
            placement: Placement::default(),
            settled: None,
            may_claim: true,
        }
    }

    /// The placement computed by the last run.
    #[must_use]
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// The nodes that may hold replicas, as of the last run.
    #[must_use]
    pub fn candidates(&self) -> Vec<PlacementCandidate> {
        let present = self
            .members
            .iter()
            .filter(|member| member.liveness < MemberLiveness::Down && member.intent != MemberIntent::Leave);
        let present = present.map(|member| {
            let is_absent = member.intent == MemberIntent::Pause;
            member.candidate(is_absent)
        });
        let departed = self.absent.values().map(|(member, _)| member.candidate(true));
        present.chain(departed).collect()
    }

    #[must_use]
    pub fn due(&self) -> MonotonicTime {
        self.due
    }

    /// Whether [`Self::rebalance`] would do something.
    #[must_use]
    pub fn is_due(&self, now: MonotonicTime) -> bool {
        now >= self.due
    }

    /// Runs at most once per [`REBALANCE_EVERY`], so it can be called often. `members` are all known members, including
    /// this node.
    pub fn rebalance(
        &mut self,
        now: MonotonicTime,
        members: &[PlacementMember],
        claims: &AnnouncedClaims,
        engine: &mut OwnershipEngine,
    ) -> Vec<OwnershipEffect> {
        if !self.is_due(now) || !engine.is_running() {
            return Vec::new();
        }
        self.due = now + REBALANCE_EVERY;

        if self.is_still_settled(members, claims, engine) {
            return Vec::new();
        }

        self.update_members(now, members);
        let mut effects = self.report_failures(now, engine);
        let ranges = engine.ranges();
        let desired = self.desired_ranges(now, &ranges, claims, |range| engine.manifest(range).is_some());
        let to_claim = if self.may_claim { desired } else { RangeSet::default() };
        effects.extend(engine.set_desired(now, &to_claim));
        effects.extend(self.cancel_transfers_to_failed_nodes(now, &ranges, engine));
        effects.extend(self.start_transfers(now, &ranges, engine));

        self.settled = self.has_nothing_to_do(&ranges, engine).then(|| claims.clone());
        effects
    }

    /// Whether this node owns exactly the ranges that the placement assigns to it, and no timeout is running.
    fn has_nothing_to_do(&self, ranges: &[RangeId], engine: &OwnershipEngine) -> bool {
        let is_in_place = |range: &RangeId| {
            let owns = engine.manifest(*range).is_some();
            let should_own = self.placement.owner(*range) == Some(self.me);
            owns == should_own
        };
        self.may_claim
            && self.absent.is_empty()
            && self.orphans.is_empty()
            && self.unknown_blockers.is_empty()
            && self.members.iter().all(|member| member.liveness == MemberLiveness::Alive)
            && ranges.iter().all(is_in_place)
    }

    /// Whether the last run left nothing to do, none of its inputs has changed, and the engine has no work in progress.
    fn is_still_settled(
        &self,
        members: &[PlacementMember],
        claims: &AnnouncedClaims,
        engine: &OwnershipEngine,
    ) -> bool {
        let is_at_rest = engine.are_ranges_at_rest() && engine.abandoned_leases().next().is_none();
        self.settled.as_ref() == Some(claims)
            && self.members == members
            && is_at_rest
            && self.placement.range_count() == engine.range_count()
    }

    /// Computes the placement and returns the ranges that this node should and may claim. `owns` tests current
    /// ownership.
    fn desired_ranges(
        &mut self,
        now: MonotonicTime,
        ranges: &[RangeId],
        claims: &AnnouncedClaims,
        owns: impl Fn(RangeId) -> bool,
    ) -> RangeSet {
        let candidates = self.candidates();
        let current_owner =
            |range: RangeId| if owns(range) { Some(self.me) } else { self.announced_owner(range, claims) };
        let placement = Placement::of(ranges, self.replicas, &candidates, current_owner);
        let orphans = self.find_orphans(now, ranges, claims, &owns);

        // If a range stays ownerless for too long, its fallback owner claims it regardless of the placement.
        let inherits = |range: RangeId| {
            let is_due = orphans.get(&range).is_some_and(|since| now - *since >= ORPHANED_AFTER);
            is_due && fallback_owner(range, &candidates) == Some(self.me)
        };
        let is_assigned = |range: RangeId| self.is_claimable(range, claims) && placement.owner(range) == Some(self.me);
        let desired = ranges.iter().copied().filter(|range| is_assigned(*range) || inherits(*range)).collect();

        self.orphans = orphans;
        self.placement = placement;
        desired
    }

    /// The ranges without a known live owner, each with the time of the run that first found it so.
    fn find_orphans(
        &self,
        now: MonotonicTime,
        ranges: &[RangeId],
        claims: &AnnouncedClaims,
        owns: impl Fn(RangeId) -> bool,
    ) -> BTreeMap<RangeId, MonotonicTime> {
        let mut orphans = BTreeMap::new();
        for &range in ranges {
            // An owner *releases* a range to the target of a transfer. The target may crash before it announces its
            // claim, so a released range counts as ownerless.
            if !owns(range) && (self.is_claimable(range, claims) || claims.is_released(range)) {
                let since = self.orphans.get(&range).copied().unwrap_or(now);
                orphans.insert(range, since);
            }
        }
        orphans
    }

    /// The node that has announced the range, unless it has restarted since. Nodes that joined after the restart never
    /// receive that announcement, and would compute a different placement.
    fn announced_owner(&self, range: RangeId, claims: &AnnouncedClaims) -> Option<NodeId> {
        let owner = claims.owner(range)?;
        if self.has_restarted(owner) { None } else { Some(owner.node) }
    }

    /// Whether no other live node is known to own the range. Otherwise a claim would only waste requests.
    fn is_claimable(&self, range: RangeId, claims: &AnnouncedClaims) -> bool {
        match claims.owner(range) {
            Some(owner) => !self.is_alive(owner) || owner.node == self.me,
            None => true,
        }
    }

    fn has_restarted(&self, incarnation: Incarnation) -> bool {
        self.member(incarnation.node).is_some_and(|member| member.incarnation > incarnation)
    }

    fn member(&self, node: NodeId) -> Option<&PlacementMember> {
        self.members.iter().find(|member| member.node() == node)
    }

    fn is_alive(&self, incarnation: Incarnation) -> bool {
        self.member(incarnation.node)
            .is_some_and(|member| member.incarnation == incarnation && member.liveness < MemberLiveness::Down)
    }

    /// Records joins and departures.
    fn update_members(&mut self, now: MonotonicTime, members: &[PlacementMember]) {
        if self.members != members {
            for previous in &self.members {
                let was_candidate = previous.liveness < MemberLiveness::Down && previous.intent != MemberIntent::Leave;
                let is_still_live = members
                    .iter()
                    .any(|current| current.node() == previous.node() && current.liveness < MemberLiveness::Down);
                if was_candidate && !is_still_live {
                    self.absent.insert(previous.node(), (previous.clone(), now));
                }
            }
            self.members = members.to_vec();
            self.changed = now;
        }

        // A reservation ends when the grace period is over, when the node is back, or when the node turns out to have
        // left for good. The intent to leave may arrive with or after the report that the node is down.
        let may_return =
            |member: &PlacementMember| member.liveness == MemberLiveness::Down && member.intent != MemberIntent::Leave;
        let is_awaited = |node: NodeId| members.iter().find(|member| member.node() == node).is_none_or(may_return);
        self.absent.retain(|node, (_, since)| now - *since < ABSENCE_GRACE && is_awaited(*node));
    }

    /// Reports suspected and failed nodes to the engine. The engine never revokes a lease that is still being renewed,
    /// so a false report only costs a few requests.
    fn report_failures(&mut self, now: MonotonicTime, engine: &mut OwnershipEngine) -> Vec<OwnershipEffect> {
        let mut effects = Vec::new();
        for member in self.members.iter().filter(|member| member.node() != self.me) {
            match member.liveness {
                MemberLiveness::Alive => {}
                MemberLiveness::Suspect => effects.extend(engine.suspect(now, member.incarnation)),
                MemberLiveness::Down => effects.extend(engine.report_down(now, member.incarnation)),
            }
        }

        // The lease of a process that is no member can block a claim too, and the loop above never reports it. Such a
        // process is reported after a timeout, or immediately if its node has restarted.
        let blocking_claims = engine.ranges().into_iter().filter_map(|range| engine.ownership(range)?.blocked_by());
        // The start fences this node's earlier processes, but takes one for alive if its last renewal lands late.
        let may_fence = |other: &Incarnation| {
            other.node != self.me || engine.incarnation().is_some_and(|own| other.boot < own.boot)
        };
        // Abandoned leases count too: a process that ended during its start has a lease, but never became a member.
        let blocking: Vec<Incarnation> = blocking_claims
            .chain(engine.abandoned_leases())
            .filter(|incarnation| may_fence(incarnation) && !self.is_alive(*incarnation))
            .collect();
        self.unknown_blockers.retain(|incarnation, _| blocking.contains(incarnation));
        for incarnation in blocking {
            let since = *self.unknown_blockers.entry(incarnation).or_insert(now);
            if self.has_restarted(incarnation) || now - since >= UNKNOWN_OWNER_TIMEOUT {
                effects.extend(engine.report_down(now, incarnation));
            }
        }
        effects
    }

    /// A failed target never catches up. Until its deadline, the transfer would keep the range from another target. The
    /// later phases of a transfer have short deadlines.
    fn cancel_transfers_to_failed_nodes(
        &self,
        now: MonotonicTime,
        ranges: &[RangeId],
        engine: &mut OwnershipEngine,
    ) -> Vec<OwnershipEffect> {
        let mut effects = Vec::new();
        for &range in ranges {
            let transfer = engine.ownership(range).and_then(RangeOwnership::outgoing_transfer);
            if transfer.is_some_and(|source| source.phase() == TransferPhase::Preparing && !self.is_alive(source.to()))
            {
                effects.extend(engine.cancel_preparing(now, range));
            }
        }
        effects
    }

    /// Transfers misplaced ranges, a few at a time, after the membership has been stable for a while. A node that is
    /// about to pause or leave does not wait, and moves more ranges at a time.
    fn start_transfers(
        &self,
        now: MonotonicTime,
        ranges: &[RangeId],
        engine: &mut OwnershipEngine,
    ) -> Vec<OwnershipEffect> {
        let is_stopping = self.member(self.me).is_some_and(|member| member.intent != MemberIntent::Stay);
        if !is_stopping && now - self.changed < MEMBERSHIP_STABLE_AFTER {
            return Vec::new();
        }

        let is_moving = |ownership: &&RangeOwnership| {
            ownership.outgoing_transfer().is_some_and(|source| source.phase() != TransferPhase::Moved)
        };
        let moving = ranges.iter().filter_map(|range| engine.ownership(*range)).filter(is_moving).count();
        let moves_max = if is_stopping { LEAVE_MOVES_MAX } else { MOVES_MAX };
        let mut room = moves_max.saturating_sub(moving);

        let mut effects = Vec::new();
        for range in ranges {
            let may_transfer = engine.manifest(*range).is_some()
                && engine.ownership(*range).is_some_and(|ownership| ownership.outgoing_transfer().is_none());
            if !may_transfer {
                continue;
            }
            let Some(target) = self.transfer_target(*range) else { continue };
            if room == 0 {
                break;
            }
            // The preconditions were checked above; a refused transfer is retried in the next run.
            if let Ok(started) = engine.transfer(now, *range, target) {
                effects.extend(started);
                room -= 1;
            }
        }
        effects
    }

    /// The owner that the placement names for `range`, if that is another node and alive.
    fn transfer_target(&self, range: RangeId) -> Option<Incarnation> {
        let node = self.placement.owner(range)?;
        if node == self.me {
            return None;
        }
        let member = self.member(node)?;
        (member.liveness == MemberLiveness::Alive).then_some(member.incarnation)
    }
}

#[cfg(test)]
mod tests;
