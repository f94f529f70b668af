//! Performs the effects of the range controller, in order.

use std::sync::Arc;

use featuregrid_actors::ownership::OwnershipEffect;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::replicas::{ControllerEffect, ReplicaEvent};
use featuregrid_actors::shard::Shard;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::position::offsets;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::range::RangeSet;

use super::{SimAction, SimMessage, SimNode, SimNodeContext};

impl SimNode {
    /// Must follow every input.
    pub(crate) fn perform_effects(&mut self, context: &mut SimNodeContext<'_>) {
        context.actions.extend(self.outbox.take_urgent(context.feed).into_iter().map(SimAction::SendBundle));
        while let Some(effect) = self.controller.next_effect() {
            match effect {
                ControllerEffect::Publish(view) => self.scheduler.set_ranges(context.mono, 0, &view.restored_owned()),
                ControllerEffect::Ownership(effect) => self.perform(context, effect),
                ControllerEffect::Replica(command) => self.perform_command(context, command),
                ControllerEffect::TransferEnded { .. } => {}
            }
        }
    }

    fn perform(&mut self, context: &mut SimNodeContext<'_>, effect: OwnershipEffect) {
        match effect {
            OwnershipEffect::Store(request) => return context.actions.push(SimAction::Store(request)),
            OwnershipEffect::Send { to, message } => {
                return context.send(to.node, SimMessage::Ownership { from: self.me, to, message });
            }
            OwnershipEffect::Restored { range, manifest, parts } => {
                return self.tasks.loaded.push((range, manifest, parts));
            }
            OwnershipEffect::Leased(incarnation) => self.me = incarnation,
            OwnershipEffect::End(_) => context.actions.push(SimAction::Restart("lapses")),
            OwnershipEffect::Hold { index } => {
                self.barrier.close();
                self.held = Some((index, context.now));
            }
            OwnershipEffect::Activate { ref entry, ref at, level } => {
                let previous = self.history.as_ref().map(|history| &*history.latest().plan);
                match context.plan_cache.plan(previous, entry, level, at) {
                    Ok(plan) => self.activate(context, plan, &at.offsets),
                    Err(why) => context.halt(why),
                }
            }
            OwnershipEffect::Abort { .. } => self.open_barrier(context),
            _ => {}
        }
        context.actions.push(SimAction::Observed(effect));
    }

    fn activate(&mut self, context: &mut SimNodeContext<'_>, plan: Arc<Plan>, at: &OffsetVector) {
        let history = self.history.get_or_insert_with(|| Arc::new(ActivationHistory::new(Arc::clone(&plan))));
        Arc::make_mut(history).activate(plan.index, at.clone(), Arc::clone(&plan));
        let shard = self.shard.get_or_insert_with(|| Shard::new(Arc::clone(&plan)));
        let is_past = |range: &RangeId| shard.positions(*range).is_some_and(|it| !at.covers(&offsets(it)));
        let past: RangeSet = shard.ranges().filter(is_past).collect();
        let unfit = shard.switch(plan, at);
        if let Some(range) = unfit.iter().find(|range| past.contains(**range)) {
            // A node that took part in the barrier was held at its reported offsets.
            if self.controller.engine.is_leased(context.mono) {
                context.halt(format!("range {range} is past an activation, in spite of the hold"));
            }
            context.mark("folded_past_activation");
        } else if !unfit.is_empty() {
            context.mark("backfill_incomplete_at_switch");
        }
        if !unfit.is_empty() {
            self.restart_shard(context);
        }
        self.open_barrier(context);
    }

    fn open_barrier(&mut self, context: &mut SimNodeContext<'_>) {
        self.barrier.open();
        context.actions.extend(self.held.take().map(|(index, since)| SimAction::Held(index, since)));
    }

    /// The shard fails, and its supervisor starts an empty one.
    pub(crate) fn restart_shard(&mut self, context: &mut SimNodeContext<'_>) {
        context.mark("shard_restarts");
        let ranges: RangeSet = self.controller.engine.ranges().into_iter().collect();
        self.controller.on_replica(context.mono, ReplicaEvent::ShardLost(ranges.clone()));
        self.shard = self.history.as_ref().map(|history| Shard::new(Arc::clone(&history.latest().plan)));
        self.controller.on_replica(context.mono, ReplicaEvent::ShardBack(ranges));
    }
}
