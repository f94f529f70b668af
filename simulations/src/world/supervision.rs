//! What the world does around each step of a node: operator requests, outputs, and reports to the observers.

use featuregrid_actors::ownership::{OwnershipEffect, ProposalOutcome};
use featuregrid_actors::shard::Shard;
use featuregrid_protocol::control::ControlDecision;
use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::{RING_CHUNKS_MAX, SUBSCRIPTIONS_MAX};
use featuregrid_protocol::mutations::{self, Mutation};
use featuregrid_protocol::range::{RangeId, RangeSet};

use super::SimWorld;
use crate::invariants::{ObservedFact, ReplicaFacts};

impl SimWorld<'_, '_> {
    pub(super) fn tick_node(&mut self, id: NodeId) {
        let has_requests = !self.machines[id.0 as usize].changes.is_empty();
        self.propose_change(id);
        self.repeat_moves(id, has_requests);
        self.with_node(id, |node, context| node.on_tick(context));
        self.follow_resend(id);
        self.emit_outputs(id);
    }

    /// An operator repeats `move` until the node accepts it.
    fn repeat_moves(&mut self, id: NodeId, is_present: bool) {
        let machine = &mut self.machines[id.0 as usize];
        let now = machine.clock.monotonic(self.heap.now());
        let Some(node) = machine.node.as_mut().filter(|node| node.controller.rebalancer().is_due(now) || is_present)
        else {
            return;
        };
        for (range, to) in self.overrides.ranges.iter().filter(|(_, to)| **to != id) {
            if let Some(to) = node.gossip.living().find(|member| member.node() == *to) {
                let _ = node.controller.try_drive(now, |engine, now| engine.transfer(now, *range, to.incarnation));
            }
        }
    }

    /// Every range has an effect if its published rights allow one, so that the invariants can check ownership.
    pub(super) fn emit_outputs(&mut self, id: NodeId) {
        let now = self.heap.now();
        let machine = &self.machines[id.0 as usize];
        let Some(node) = &machine.node else { return };
        let view = node.controller.view();
        for range in view.owned.iter() {
            if let Some(epoch) = view.rights.epoch(range, machine.clock.monotonic(now)) {
                let current = self.durable.manifest(range);
                self.observer.observe(
                    now,
                    &ObservedFact::Output { node: node.me, range, epoch, process: machine.process, current },
                );
            }
        }
    }

    /// Compares the replica table with the shard, the log readers and the ownership engine.
    pub(super) fn inspect_table(&mut self, id: NodeId) {
        let now = self.heap.now();
        let machine = &self.machines[id.0 as usize];
        let Some(node) = machine.node.as_ref().filter(|_| self.traffic.is_none()) else { return };
        let mono = machine.clock.monotonic(now);
        let view = node.controller.view();
        let engine = &node.controller.engine;
        let mut held = node.shard.iter().flat_map(Shard::ranges).peekable();
        let bits = RangeId::bits_of(view.states().len().max(1));
        let mut is_fed = vec![false; 1 << bits];
        for range in node.readers.values().flat_map(|reader| reader.feed.attached()).flat_map(RangeSet::iter) {
            let [first, last] = [range.prefix, range.last()].map(|hash| RangeId::of(KeyHash(hash), bits).index());
            is_fed[first..=last].fill(true);
        }
        let facts = view.states().map(|(range, state)| {
            let has_state = held.next_if_eq(&range).is_some();
            let owned_in = engine.manifest(range).map(|manifest| manifest.epoch);
            ReplicaFacts {
                range,
                state,
                effects: view.rights.epoch(range, mono),
                owned_in,
                may_have_effects: owned_in.is_some() && engine.may_have_effects(mono, range),
                has_state,
                is_fed_without_state: !has_state && is_fed[range.index()],
            }
        });
        self.observer.observe(now, &ObservedFact::Replicas { node: node.me, replicas: &facts.collect::<Vec<_>>() });
    }

    pub(super) fn inspect_feeds(&mut self) {
        for node in self.machines.iter_mut().filter_map(|machine| machine.node.as_mut()) {
            for reader in node.readers.values_mut() {
                reader.feed.take_statistics().for_each(|(name, times)| self.observer.mark_many(name, times));
                let Some(sender) = reader.feed.sender() else { continue };
                for (name, length, bound) in [
                    ("subscriptions", sender.subscriptions(), SUBSCRIPTIONS_MAX),
                    ("ring", sender.ring_chunks(), RING_CHUNKS_MAX),
                ] {
                    self.observer.observe(self.heap.now(), &ObservedFact::Queue { node: node.me, name, length, bound });
                }
                if mutations::enabled(Mutation::A6StaleMap) {
                    let owned = |id| {
                        node.controller
                            .engine
                            .ranges()
                            .into_iter()
                            .filter(|range| node.gossip.claims.owner(*range) == Some(id))
                            .collect()
                    };
                    sender.set_stale_map(&node.gossip.living().map(|it| (it.node(), owned(it.incarnation))).collect());
                }
            }
        }
    }

    pub(super) fn observe_effect(&mut self, node: Incarnation, effect: OwnershipEffect) {
        let now = self.heap.now();
        let observer = &mut self.observer;
        observer.note(now, node.node.0, "effect", 0, || format!("{effect:?}"));
        match effect {
            OwnershipEffect::Damaged { key, error } => {
                observer.observe(now, &ObservedFact::Halted { node, reason: &format!("{key}: {error}") })
            }
            OwnershipEffect::Activate { entry, at, level } => {
                let decision = &ControlDecision::active(level, at);
                observer.observe(now, &ObservedFact::DecisionApplied { node, index: entry.index, decision });
            }
            OwnershipEffect::Abort { index } => observer
                .observe(now, &ObservedFact::DecisionApplied { node, index, decision: &ControlDecision::Aborted }),
            OwnershipEffect::Proposed { conclusion, .. } => observer.mark(match conclusion {
                ProposalOutcome::Decided(ControlDecision::Aborted) => "aborted",
                ProposalOutcome::Decided(_) => "activated",
                ProposalOutcome::Amended => "amended",
                ProposalOutcome::Superseded => "superseded",
                ProposalOutcome::NotReady(_) => "not_ready",
            }),
            OwnershipEffect::Asked => observer.mark("lease_questions"),
            OwnershipEffect::Hold { .. } => observer.mark("holds"),
            OwnershipEffect::Cut { .. } => observer.mark("moves"),
            OwnershipEffect::CancelCut { .. } => observer.mark("moves_given_up"),
            OwnershipEffect::Moved { .. } => observer.mark("moved"),
            OwnershipEffect::Committed { .. } => observer.mark("committed"),
            OwnershipEffect::Recorded { ranges } => observer.mark_many("recorded", ranges.len() as u64),
            _ => {}
        }
    }
}
