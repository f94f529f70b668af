//! What hearsay about the others means for one node: whom to suspect, what to wish for, what to give away. Knows no datagram;
//! the steward decides what comes of it.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::limits::{
    ABSENCE_GRACE, CARE_EVERY, LEAVE_MOVES_MAX, MOVES_MAX, ORPHANED_AFTER, STRANGER_SILENCE, VIEW_SETTLED,
};
use featuregrid_protocol::range::{RangeId, RangeSet};

use super::{Candidate, Claims, Intent, Liveness, Member, Placement, heir_of};
use crate::ownership::engine::Steward;
use crate::ownership::planned_move::GiverPhase;
use crate::ownership::{Effect, Tenure};
use crate::ports::Monotonic;

/// See the module.
#[derive(Clone, Debug)]
pub struct Adviser {
    me: NodeId,
    copies: usize,
    due: Monotonic,
    /// Who was there when that changed last, and when.
    members: Vec<Member>,
    changed: Monotonic,
    /// Who went and may be back, as it was, and since when.
    away: BTreeMap<NodeId, (Member, Monotonic)>,
    /// Lives that keep ranges from being claimed and that nobody speaks of, and since when.
    strangers: BTreeMap<Incarnation, Monotonic>,
    /// Ranges that neither this node owns nor, as far as is heard, another that lives, and since when.
    orphans: BTreeMap<RangeId, Monotonic>,
    placement: Placement,
}

impl Adviser {
    /// For a node of a grid that keeps so many copies of each range.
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

    /// Where ranges should be, as looked at last.
    #[must_use]
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Who may hold copies, as looked at last.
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

    /// To be called often; does something every [`CARE_EVERY`]. `members` are all that are heard of, this node included.
    pub fn care(&mut self, now: Monotonic, members: &[Member], claims: &Claims, steward: &mut Steward) -> Vec<Effect> {
        if !self.is_due(now) || !steward.is_running() {
            return Vec::new();
        }
        self.due = now + CARE_EVERY;
        self.notice(now, members);
        let mut effects = self.look_for_dead(now, steward);
        let ranges = steward.ranges();
        let wished = self.wishes(now, &ranges, claims, |range| steward.manifest(range).is_some());
        effects.extend(steward.wish(now, &wished));
        effects.extend(self.give(now, &ranges, steward));
        effects
    }

    /// Places all ranges; what this node should own, and may: `owns` says what it does.
    fn wishes(
        &mut self,
        now: Monotonic,
        ranges: &[RangeId],
        claims: &Claims,
        owns: impl Fn(RangeId) -> bool,
    ) -> RangeSet {
        let candidates = self.candidates();
        // Of what an earlier life had, those who are new have not heard: it counts only as long as the node is away.
        let is_back = |life: &Incarnation| self.life_of(life.node).is_some_and(|member| member.life > *life);
        let owner = |range: RangeId| match owns(range) {
            true => Some(self.me),
            false => claims.owner(range).filter(|life| !is_back(life)).map(|life| life.node),
        };
        let placement = Placement::of(ranges, self.copies, &candidates, owner);
        // What somebody else who lives has comes by a move; to ask for it would only cost requests.
        let is_free =
            |range: &RangeId| claims.owner(*range).is_none_or(|life| !self.lives(life) || life.node == self.me);
        let since = |range: RangeId| (range, self.orphans.get(&range).copied().unwrap_or(now));
        // Who got it may have died before anybody heard of that: the giver's word alone is no owner.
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

    /// Who is new, who has gone.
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
        // Its last word may be heard with its end, or after it.
        let may_return = |member: &Member| member.liveness == Liveness::Down && member.intent != Intent::Leave;
        let is_awaited = |node: NodeId| members.iter().find(|it| it.node() == node).is_none_or(may_return);
        self.away.retain(|node, (_, since)| now - *since < ABSENCE_GRACE && is_awaited(*node));
    }

    /// Has the leases of the dead looked at. A lease that is renewed is never taken away, so a wrong word costs a few requests.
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
            if has_successor || now - since >= STRANGER_SILENCE {
                effects.extend(steward.down(now, life));
            }
        }
        effects
    }

    /// Moves a few ranges at a time to where they should be; all of them, where this node goes.
    fn give(&self, now: Monotonic, ranges: &[RangeId], steward: &mut Steward) -> Vec<Effect> {
        let goes = self.life_of(self.me).is_some_and(|member| member.intent != Intent::Stay);
        if !goes && now - self.changed < VIEW_SETTLED {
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
            // It was looked that it may be given; what is refused is tried again.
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
