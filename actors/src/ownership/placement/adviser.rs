//! The rebalancer turns the membership view into inputs for the ownership engine: suspected nodes, desired ranges and
//! transfers.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::limits::{
    ABSENCE_GRACE, LEAVE_MOVES_MAX, MEMBERSHIP_STABLE_AFTER, MOVES_MAX, ORPHANED_AFTER, REBALANCE_EVERY,
    UNKNOWN_OWNER_TIMEOUT,
};
use featuregrid_protocol::range::{RangeId, RangeSet};

use super::{Candidate, Claims, Intent, Liveness, Member, Placement, heir_of};
use crate::ownership::engine::Steward;
use crate::ownership::planned_move::GiverPhase;
use crate::ownership::{Effect, Tenure};
use crate::ports::Monotonic;

#[derive(Clone, Debug)]
pub struct Adviser {
    me: NodeId,
    copies: usize,
    due: Monotonic,
    /// The members as of the last membership change.
    members: Vec<Member>,
    changed: Monotonic,
    /// Departed members that may return, with their last state and departure time.
    away: BTreeMap<NodeId, (Member, Monotonic)>,
    /// Incarnations that block a claim and are not live members, and since when.
    strangers: BTreeMap<Incarnation, Monotonic>,
    /// Ranges without a known live owner, and since when.
    orphans: BTreeMap<RangeId, Monotonic>,
    placement: Placement,
}

impl Adviser {
    /// `copies` is the number of replicas per range.
    #[must_use]
    pub fn new(me: NodeId, copies: usize) -> Self {
        Self {
            me,
            copies,
            due: Monotonic::MIN,
            members: Vec::new(),
            changed: Monotonic::MIN,
            away: BTreeMap::new(),
            strangers: BTreeMap::new(),
            orphans: BTreeMap::new(),
            placement: Placement::default(),
        }
    }

    /// The placement computed by the last run.
    #[must_use]
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// The nodes that may hold replicas, as of the last run.
    #[must_use]
    pub fn candidates(&self) -> Vec<Candidate> {
        let there = self.members.iter().filter(|it| it.liveness < Liveness::Down && it.intent != Intent::Leave);
        let away = self.away.values().map(|(member, _)| member.candidate(true));
        there.map(|member| member.candidate(member.intent == Intent::Pause)).chain(away).collect()
    }

    /// Whether [`Self::care`] would do something.
    #[must_use]
    pub fn is_due(&self, now: Monotonic) -> bool {
        now >= self.due
    }

    /// Call it often; it runs once per [`REBALANCE_EVERY`]. `members` are all known members, including this node.
    pub fn care(&mut self, now: Monotonic, members: &[Member], claims: &Claims, steward: &mut Steward) -> Vec<Effect> {
        if !self.is_due(now) || !steward.is_running() {
            return Vec::new();
        }
        self.due = now + REBALANCE_EVERY;
        self.notice(now, members);
        let mut effects = self.look_for_dead(now, steward);
        let ranges = steward.ranges();
        let wished = self.wishes(now, &ranges, claims, |range| steward.manifest(range).is_some());
        effects.extend(steward.wish(now, &wished));
        effects.extend(self.give(now, &ranges, steward));
        effects
    }

    /// Computes the placement and returns the ranges that this node should and may claim. `owns` tests current
    /// ownership.
    fn wishes(
        &mut self,
        now: Monotonic,
        ranges: &[RangeId],
        claims: &Claims,
        owns: impl Fn(RangeId) -> bool,
    ) -> RangeSet {
        let candidates = self.candidates();
        // New nodes never receive the claims of an earlier incarnation, so these count only while its node is absent.
        let is_back = |life: &Incarnation| self.life_of(life.node).is_some_and(|member| member.life > *life);
        let owner = |range: RangeId| match owns(range) {
            true => Some(self.me),
            false => claims.owner(range).filter(|life| !is_back(life)).map(|life| life.node),
        };
        let placement = Placement::of(ranges, self.copies, &candidates, owner);
        // A range with a live owner arrives by transfer; claiming it would only waste requests.
        let is_free =
            |range: &RangeId| claims.owner(*range).is_none_or(|life| !self.lives(life) || life.node == self.me);
        let since = |range: RangeId| (range, self.orphans.get(&range).copied().unwrap_or(now));
        // A transfer target may have crashed before announcing its claim, so a released range counts as ownerless.
        let is_orphan = |range: &RangeId| !owns(*range) && (is_free(range) || claims.is_given_away(*range));
        let orphans: BTreeMap<RangeId, Monotonic> = ranges.iter().copied().filter(is_orphan).map(since).collect();
        let inherits = |range: RangeId| {
            let is_due = orphans.get(&range).is_some_and(|since| now - *since >= ORPHANED_AFTER);
            is_due && heir_of(range, &candidates) == Some(self.me)
        };
        let is_mine = |range: &RangeId| is_free(range) && placement.owner(*range) == Some(self.me) || inherits(*range);
        let wished = ranges.iter().copied().filter(is_mine).collect();
        (self.orphans, self.placement) = (orphans, placement);
        wished
    }

    fn life_of(&self, node: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.node() == node)
    }

    fn lives(&self, life: Incarnation) -> bool {
        self.life_of(life.node).is_some_and(|member| member.life == life && member.liveness < Liveness::Down)
    }

    /// Records joins and departures.
    fn notice(&mut self, now: Monotonic, members: &[Member]) {
        if self.members != members {
            for member in &self.members {
                let is_there = members.iter().any(|it| it.node() == member.node() && it.liveness < Liveness::Down);
                if member.liveness < Liveness::Down && member.intent != Intent::Leave && !is_there {
                    self.away.insert(member.node(), (member.clone(), now));
                }
            }
            self.members = members.to_vec();
            self.changed = now;
        }
        // A node's intent to leave may arrive with or after the report that it is down.
        let may_return = |member: &Member| member.liveness == Liveness::Down && member.intent != Intent::Leave;
        let is_awaited = |node: NodeId| members.iter().find(|it| it.node() == node).is_none_or(may_return);
        self.away.retain(|node, (_, since)| now - *since < ABSENCE_GRACE && is_awaited(*node));
    }

    /// Reports suspected and failed nodes to the engine. A renewed lease is never fenced, so a false report only costs
    /// a few requests.
    fn look_for_dead(&mut self, now: Monotonic, steward: &mut Steward) -> Vec<Effect> {
        let mut effects = Vec::new();
        for member in self.members.iter().filter(|member| member.node() != self.me) {
            match member.liveness {
                Liveness::Alive => {}
                Liveness::Suspect => effects.extend(steward.suspect(now, member.life)),
                Liveness::Down => effects.extend(steward.down(now, member.life)),
            }
        }
        let blocking = steward.ranges().into_iter().filter_map(|range| steward.tenure(range)?.blocked_by());
        let blocking: Vec<Incarnation> = blocking.filter(|life| life.node != self.me && !self.lives(*life)).collect();
        self.strangers.retain(|life, _| blocking.contains(life));
        for life in blocking {
            let since = *self.strangers.entry(life).or_insert(now);
            let has_successor = self.life_of(life.node).is_some_and(|member| member.life > life);
            if has_successor || now - since >= UNKNOWN_OWNER_TIMEOUT {
                effects.extend(steward.down(now, life));
            }
        }
        effects
    }

    /// Transfers misplaced ranges, a few at a time; the limit is higher if this node is leaving.
    fn give(&self, now: Monotonic, ranges: &[RangeId], steward: &mut Steward) -> Vec<Effect> {
        let goes = self.life_of(self.me).is_some_and(|member| member.intent != Intent::Stay);
        if !goes && now - self.changed < MEMBERSHIP_STABLE_AFTER {
            return Vec::new();
        }
        let is_moving = |tenure: &&Tenure| tenure.giving().is_some_and(|giver| giver.phase() != GiverPhase::Moved);
        let moving = ranges.iter().filter_map(|range| steward.tenure(*range)).filter(is_moving).count();
        let mut room = if goes { LEAVE_MOVES_MAX } else { MOVES_MAX }.saturating_sub(moving);
        let mut effects = Vec::new();
        for range in ranges {
            let is_free = steward.manifest(*range).is_some()
                && steward.tenure(*range).is_some_and(|tenure| tenure.giving().is_none());
            let to = self.placement.owner(*range).filter(|to| is_free && *to != self.me);
            let Some(to) = to.and_then(|to| self.life_of(to)).filter(|to| to.liveness == Liveness::Alive) else {
                continue;
            };
            if room == 0 {
                break;
            }
            // The preconditions were checked above; a refused transfer is retried in the next run.
            if let Ok(given) = steward.give(now, *range, to.life) {
                effects.extend(given);
                room -= 1;
            }
        }
        effects
    }
}

#[cfg(test)]
mod tests;
