//! Creates the state machines of the ranges when the first control entry is known. At a *split*, which divides each
//! range (the parent) into several children, replaces them by those of the children (PROTOCOLS H).
//!
//! A *manifest* is the stored object with a range's owner and snapshot. A proposed split *holds* (pauses) every node
//! until the proposing node, the *coordinator*, has their reports and decides. The `participant` is this node's side of
//! that exchange.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! PROTOCOLS is `docs/internals/protocols.md`.

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;

use super::OwnershipEngine;
use crate::ownership::control::ControlParticipant;
use crate::ownership::{OwnershipEffect, RangeOwnership};
use crate::ports::{MonotonicTime, RequestIdAllocator};

impl OwnershipEngine {
    /// Whether a new manifest write may start, as opposed to the retry of one that was already sent.
    pub(super) fn may_write(&self, now: MonotonicTime) -> bool {
        self.is_leased(now) && !self.participant.as_ref().is_some_and(ControlParticipant::are_manifests_frozen)
    }

    /// Lets the node report to the coordinator of a split or a resume as soon as no manifest write is in flight. Commits
    /// that have not been sent yet wait for the decision.
    pub(super) fn check_writes_in_flight(&mut self) {
        let Some(participant) = &mut self.participant else { return };
        if !participant.are_manifests_frozen() {
            return;
        }

        let has_write_in_flight = self.ownerships.iter().any(RangeOwnership::has_write_in_flight);
        if !has_write_in_flight || enabled(Mutation::H1ReportsWithPendingWrite) {
            participant.on_writes_ended();
        }
    }

    /// Replaces the state machines if the control log specifies a different number of ranges than the engine has.
    pub(super) fn follow_layout(&mut self, out: &mut Vec<OwnershipEffect>) {
        let Some(layout) = self.participant.as_ref().and_then(ControlParticipant::layout) else { return };
        if layout.ranges as usize == self.ownerships.len() {
            return;
        }
        let Some(me) = self.incarnation() else { return };
        let layout = layout.clone();

        // `v0` has the offsets at which the cluster began to read.
        self.v0 = layout.v0;
        self.ranges_at_rest = None;
        let parents = std::mem::take(&mut self.ownerships);
        // Store replies are routed by state machine id. The children get new ids, so that no late reply to a parent
        // reaches them.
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
