//! Creates the state machines of the ranges when the first control entry is known. At a *split*, which divides each
//! range (the parent) into several children, replaces them by those of the children (PROTOCOLS H).
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;

use super::OwnershipEngine;
use crate::ownership::control::ControlParticipant;
use crate::ownership::{OwnershipEffect, RangeOwnership};
use crate::ports::{MonotonicTime, RequestIdAllocator};

impl OwnershipEngine {
    /// Whether a new manifest write may start, as opposed to the retry of one that was already sent.
    pub(super) fn may_write(&self, now: MonotonicTime) -> bool {
        self.is_leased(now) && !self.participant.as_ref().is_some_and(ControlParticipant::is_held_by_split)
    }

    /// Lets the node report to the coordinator of a split as soon as no manifest write is in flight. Commits that have
    /// not been sent yet wait for the decision on the split.
    pub(super) fn check_writes_in_flight(&mut self) {
        if let Some(participant) = self.participant.as_mut().filter(|participant| participant.is_held_by_split())
            && (!self.ownerships.iter().any(RangeOwnership::has_write_in_flight)
                || enabled(Mutation::H1ReportsWithPendingWrite))
        {
            participant.on_writes_ended();
        }
    }

    /// Replaces the state machines if the control log specifies a different number of ranges than the engine has.
    pub(super) fn follow_layout(&mut self, out: &mut Vec<OwnershipEffect>) {
        let layout = self.participant.as_ref().and_then(ControlParticipant::layout);
        let layout = layout.filter(|layout| layout.ranges as usize != self.ownerships.len());
        let (Some(layout), Some(me)) = (layout.cloned(), self.incarnation()) else { return };

        self.v0 = layout.v0;
        self.ranges_at_rest = None;
        let parents = std::mem::take(&mut self.ownerships);
        // A late reply to a parent must not reach a child.
        self.first_range_machine_id += parents.len() as u32;
        for (range, id) in RangeId::split_evenly(layout.ranges).into_iter().zip(self.first_range_machine_id..) {
            let mut ownership =
                RangeOwnership::new(range, me, RequestIdAllocator::new(self.engine_id, id), self.fork_nonces());
            if let Some(parent) = layout.parent_bits.map(|bits| range.with_bits(bits)) {
                let owned = parents.get(parent.index()).and_then(RangeOwnership::manifest);
                ownership.set_parent(parent, owned);
            }
            self.ownerships.push(ownership);
        }

        // There are no parents when the engine creates its first state machines.
        if !parents.is_empty() {
            self.restores.clear();
            out.push(OwnershipEffect::Split { bits: RangeId::bits_of(self.ownerships.len()) });
        }
    }
}
