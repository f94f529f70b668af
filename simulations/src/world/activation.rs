//! Starts upgrades of the format level, checks stored activations, and passes them to the reference implementation.

use std::collections::BTreeSet;

use featuregrid_actors::ownership::control::LevelUpgrade;
use featuregrid_protocol::backfill::BackfillEnd;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::control::ControlEntry;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Incarnation, NodeId, SourceId};
use featuregrid_protocol::position::ActivationPoint;

use super::{SimWorld, source_moves};
use crate::invariants::ObservedFact;

impl SimWorld<'_, '_> {
    pub(super) fn upgrade(&mut self, coordinator: NodeId) {
        let (_, confirmed) = self.old_and_new_incarnations();
        let Some(active) = self.reference.latest().and_then(|plan| self.entries.get(&plan.index)) else { return };
        let definitions = active.change.definitions().to_owned();
        let upgrade = LevelUpgrade { to: FormatLevel::NEWEST, confirmed };
        self.with_node(coordinator, |node, context| {
            // A node refuses while it starts or has another proposal.
            let _ = node
                .controller
                .try_drive(context.mono, |engine, now| engine.propose_upgrade(now, definitions, upgrade));
        });
    }

    pub(super) fn activate(&mut self, entry: &ControlEntry, level: FormatLevel, at: &ActivationPoint) {
        if let Err(reason) = self.follow_level(level).and_then(|()| self.check_maximum(at)) {
            self.observer.observe(self.heap.now(), &ObservedFact::Halted { node: entry.coordinator, reason: &reason });
        }
        let previous = self.reference.latest().cloned();
        match &entry.change {
            ControlChange::Split { ranges, .. } => {
                self.ranges = *ranges;
                self.observer.mark("splits");
            }
            ControlChange::Sources { change, .. } => self.on_source_change(change),
            ControlChange::Erase { .. } => self.observer.mark("erasures"),
            ControlChange::EndBackfill { end: BackfillEnd::Switched, .. } => self.observer.mark("backfills_switched"),
            ControlChange::EndBackfill { end: BackfillEnd::Cancelled, .. } => self.observer.mark("backfills_cancelled"),
            ControlChange::EndBackfill { end: BackfillEnd::Failed(_), .. } => self.observer.mark("backfills_failed"),
            _ if previous.as_ref().is_some_and(|it| it.backfill().is_some()) => {
                self.observer.mark("backfills_replaced")
            }
            _ => {}
        }
        // A unit test checks that each text compiles after every other.
        if let Ok(plan) = self.plan_cache.plan(previous.as_deref(), entry, level, at) {
            let limits = plan.sources[SourceId(0)].stop_offsets();
            self.observer.observe(self.heap.now(), &ObservedFact::Activated { limits });
            self.reference.activate(at.offsets.clone(), plan, self.erased_by(&entry.change));
        }
    }

    fn follow_level(&mut self, level: FormatLevel) -> Result<(), String> {
        let before = std::mem::replace(&mut self.level, level);
        if level < before {
            return Err(format!("the format level fell from {before} to {level}"));
        }
        if level > before {
            self.observer.mark("upgrades");
            if let Some(old) = self.old_and_new_incarnations().0.first() {
                return Err(format!("{old} runs, and cannot read format level {level}"));
            }
        }
        Ok(())
    }

    /// The stored maximum event time must be that of the records before the activation offsets.
    fn check_maximum(&mut self, at: &ActivationPoint) -> Result<(), String> {
        if self.reference.latest().is_some_and(|plan| source_moves::has_gap(plan)) {
            return Ok(());
        }
        let Some(stored) = at.max_event_time(SourceId(0)) else { return Ok(()) };
        let Some(expected) = self.reference.max_event_time(SourceId(0), &at.offsets) else { return Ok(()) };
        self.observer.mark("known_maxima");
        if stored == expected { Ok(()) } else { Err(format!("the newest event before {at:?} is at {expected:?}")) }
    }

    /// The running processes of the previous release, and the others.
    fn old_and_new_incarnations(&self) -> (BTreeSet<Incarnation>, BTreeSet<Incarnation>) {
        let running = self.machines.iter().filter_map(|machine| machine.node.as_ref()?.controller.engine.incarnation());
        running.partition(|incarnation| self.plan.cluster.old_nodes.contains(&incarnation.node.0))
    }
}
