//! Helpers for scripted scenarios: a small cluster with fixed placement, and individual faults.

use super::RunPlanBuilder;
use crate::environment::net::{MessageClass, NetRule, NetRuleAction};
use crate::environment::store::{StoreRule, StoreRuleAction, WriteClass};
use crate::plan::SimFaultKind;

/// A duration or count that exceeds any run.
pub(super) const ALWAYS: u32 = 1_000_000;

impl RunPlanBuilder {
    /// A cluster of three nodes, two partitions and four ranges. `owners` has the initial owner of each range,
    /// `readers` the reader of each partition.
    pub(super) fn script(name: &'static str, seed: u64, owners: [u32; 4], readers: [u32; 2]) -> Self {
        let mut draft = Self::new(name, seed);
        let plan = draft.plan();
        (plan.cluster.nodes, plan.cluster.partitions, plan.cluster.ranges) = (3, 2, 4);
        plan.cluster.standbys = 1;
        plan.cluster.suspect_ms = 700;
        plan.safety_ms = 26_000;
        // A node that owns all ranges gets a weight that keeps them there; the other nodes can still hold replicas.
        let has_all = |node: u32| owners.iter().all(|owner| *owner == node);
        plan.cluster.weights = (0..3).map(|node| if has_all(node) { 1_000 } else { 1 }).collect();
        for (range, to) in (0..).zip(owners) {
            draft.at(0, SimFaultKind::Move { range, to });
        }
        for (partition, node) in (0..).zip(readers) {
            draft.at(0, SimFaultKind::ReaderTo { partition, node });
        }
        draft
    }

    /// Injects a fault into the messages of a class to a node.
    pub(super) fn to(&mut self, at_ms: u32, for_ms: u32, class: MessageClass, to: u32, treat: NetRuleAction) {
        self.message(at_ms, for_ms, class, None, Some(to), treat);
    }

    /// Injects a fault into the messages of a class from a node.
    pub(super) fn from(&mut self, at_ms: u32, for_ms: u32, class: MessageClass, from: u32, treat: NetRuleAction) {
        self.message(at_ms, for_ms, class, Some(from), None, treat);
    }

    /// Injects a fault into the messages of a class between two nodes; `None` is any node.
    pub(super) fn message(
        &mut self,
        at_ms: u32,
        for_ms: u32,
        class: MessageClass,
        from: Option<u32>,
        to: Option<u32>,
        treat: NetRuleAction,
    ) {
        let rule = NetRule { from, to, class: Some(class), skip: 0, count: ALWAYS, treat };
        self.at(at_ms, SimFaultKind::Message { rule, for_ms });
    }

    /// Injects a fault into the next `count` writes of a class.
    pub(super) fn write(
        &mut self,
        at_ms: u32,
        node: Option<u32>,
        class: WriteClass,
        count: u32,
        treat: StoreRuleAction,
    ) {
        let rule = StoreRule { node, class, skip: 0, count, treat };
        self.at(at_ms, SimFaultKind::Write { rule, for_ms: ALWAYS });
    }

    /// Disconnects two nodes in both directions.
    pub(super) fn disconnect(&mut self, at_ms: u32, for_ms: u32, one: u32, other: u32) {
        self.at(at_ms, SimFaultKind::Cut { from: one, to: other, for_ms });
        self.at(at_ms, SimFaultKind::Cut { from: other, to: one, for_ms });
    }

    /// Adds up to 300 ms of seeded jitter.
    pub(super) fn jittered(&self, at_ms: u32, consumer: &str) -> u32 {
        at_ms + self.random(consumer).below(300) as u32
    }
}
