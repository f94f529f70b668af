//! Performs the effects of the ownership engine, in order.

use std::sync::Arc;

use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ownership::{LeaseLoss, OwnershipEffect, ProposalOutcome};
use featuregrid_protocol::control::{ActivationPoint, ControlDecision, ControlEntry};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;

use super::{SimAction, SimNode, SimNodeContext};
use crate::world::message::SimMessage;

impl SimNode {
    /// Performs effects and whatever follows from them.
    pub(super) fn perform(&mut self, context: &mut SimNodeContext<'_>, effects: Vec<OwnershipEffect>) {
        for effect in effects {
            self.perform_one(context, effect);
        }
    }

    fn perform_one(&mut self, context: &mut SimNodeContext<'_>, effect: OwnershipEffect) {
        match effect {
            OwnershipEffect::Store(request) => context.actions.push(SimAction::Store(request)),
            OwnershipEffect::Send { to, message } => {
                let from = self.engine.incarnation().unwrap_or(self.me);
                context.actions.push(SimAction::Send(to.node, SimMessage::Ownership { from, to, message }));
            }
            OwnershipEffect::Damaged { key, error } => {
                context.actions.push(SimAction::Halted(format!("{key}: {error}")))
            }
            OwnershipEffect::Leased(incarnation) => {
                context.actions.push(SimAction::Note("leased", incarnation.to_string()));
                self.me = incarnation;
            }
            OwnershipEffect::Restore => {
                self.drop_everything();
                let effects = self.engine.on_restored(context.mono);
                self.perform(context, effects);
            }
            OwnershipEffect::Run => self.running = true,
            OwnershipEffect::End(lease_loss) => {
                let cause = match lease_loss {
                    LeaseLoss::Fenced => "fenced",
                    LeaseLoss::Foreign => "lease of another process",
                    LeaseLoss::Left => "left",
                    LeaseLoss::DuplicateProcess => "manifest of another process",
                };
                context.actions.push(SimAction::Note("ended", cause.to_owned()));
                self.running = false;
            }
            OwnershipEffect::Hold { index } => self.hold(context, index),
            OwnershipEffect::Activate { entry, at, level } => self.activate(context, &entry, level, at),
            OwnershipEffect::Abort { index } => {
                context.actions.push(SimAction::DecisionApplied(index, ControlDecision::Aborted));
                self.release(context, index);
            }
            OwnershipEffect::Proposed { conclusion, .. } => {
                let mark = match conclusion {
                    ProposalOutcome::Decided(ControlDecision::Active(_) | ControlDecision::ActiveAt { .. }) => {
                        "activated"
                    }
                    ProposalOutcome::Decided(ControlDecision::Aborted) => "aborted",
                    ProposalOutcome::Superseded => "superseded",
                    ProposalOutcome::NotReady(_) => "not_ready",
                };
                context.actions.push(SimAction::Mark(mark, 1));
            }
            OwnershipEffect::StandBy { range } => self.ensure_replica(context, range),
            OwnershipEffect::Moved { .. } => context.actions.push(SimAction::Mark("moved", 1)),
            OwnershipEffect::LeaveStandby { range } | OwnershipEffect::Forget { range } => {
                if !self.is_placed(range) {
                    self.drop_replica(context, range);
                }
            }
            OwnershipEffect::Promote { range, manifest } => {
                context.actions.push(SimAction::Note("promote", format!("{range} {}", manifest.epoch)));
                self.ensure_replica(context, range);
                self.end_cut(range);
            }
            OwnershipEffect::StopEffects { range } => {
                context.actions.push(SimAction::Mark("moves", 1));
                self.begin_cut(context, range);
            }
            OwnershipEffect::ResumeEffects { range } => {
                context.actions.push(SimAction::Mark("moves_given_up", 1));
                self.end_cut(range);
            }
            OwnershipEffect::Committed { .. } => context.actions.push(SimAction::Mark("committed", 1)),
            OwnershipEffect::Recorded { ranges } => {
                context.actions.push(SimAction::Mark("recorded", ranges.len() as u64))
            }
            OwnershipEffect::Demote { range, epoch, to } => {
                let to = to.map_or_else(|| "unknown".to_owned(), |owner| owner.to_string());
                context.actions.push(SimAction::Note("demote", format!("{range} {epoch} -> {to}")));
                self.end_cut(range);
            }
            OwnershipEffect::Restored { range, manifest, parts } => {
                self.on_restored(context, range, manifest.as_deref(), &parts);
            }
        }
    }

    fn hold(&mut self, context: &mut SimNodeContext<'_>, index: ControlIndex) {
        context.actions.push(SimAction::Mark("holds", 1));
        self.held = Some((index, context.now));
        let mut frontier = OffsetVector::default();
        for (partition, receiver) in &self.receivers {
            frontier.0.insert(*partition, receiver.next_offset());
        }
        for (partition, reader) in &self.readers {
            let sent = frontier.0.entry(*partition).or_default();
            *sent = (*sent).max(reader.sender.next_offset());
        }
        for (partition, receiver) in &mut self.receivers {
            receiver.hold(frontier.get(*partition));
        }
        for (partition, reader) in &mut self.readers {
            reader.sender.hold(frontier.get(*partition));
        }
        let offsets: Vec<String> = frontier.0.iter().map(|(partition, next)| format!("{partition}={next}")).collect();
        context.actions.push(SimAction::Note("held", format!("{index} at {}", offsets.join(" "))));
        let applied = self
            .receivers
            .iter()
            .flat_map(|(partition, receiver)| receiver.groups().map(move |(_, _, position)| (partition, position)));
        let sent = self.readers.iter().map(|(partition, reader)| (partition, reader.sender.head()));
        let point = ActivationPoint { offsets: frontier, ..ActivationPoint::furthest(applied.chain(sent)) };
        let effects = self.engine.on_held(context.mono, index, point);
        self.perform(context, effects);
    }

    fn activate(
        &mut self,
        context: &mut SimNodeContext<'_>,
        entry: &ControlEntry,
        level: FormatLevel,
        point: ActivationPoint,
    ) {
        let at = point.offsets.clone();
        let text = entry.change.definitions();
        let previous = self.history.as_ref().map(|history| Arc::clone(&history.latest().plan));
        let plan = match context.plan_cache.plan(text, previous.as_deref(), entry.index) {
            Ok(plan) => Arc::new(Plan::clone(&plan).activated_at(level, &point)),
            Err(why) => {
                context.actions.push(SimAction::Halted(format!("{}: {why}", entry.index)));
                return;
            }
        };
        context.actions.push(SimAction::DecisionApplied(entry.index, ControlDecision::active(level, point)));
        match &mut self.history {
            None => self.history = Some(ActivationHistory::new(Arc::clone(&plan))),
            Some(history) => history.activate(entry.index, at.clone(), Arc::clone(&plan)),
        }
        let past = self.shard.as_mut().map(|shard| shard.switch(plan, &at)).unwrap_or_default();
        for range in past {
            // A node that took part in the barrier was held at its reported offsets, so it cannot be past them.
            if self.engine.is_running() && self.engine.is_leased(context.mono) {
                context.actions.push(SimAction::Halted(format!(
                    "range {range} stands past {}, in spite of the hold",
                    entry.index
                )));
            }
            context.actions.push(SimAction::Mark("folded_past_activation", 1));
            self.drop_replica(context, range);
        }
        self.activate_feed(context, entry.index, &at);
        self.release(context, entry.index);
    }

    /// Ends the hold for this entry, if there is one.
    fn release(&mut self, context: &mut SimNodeContext<'_>, index: ControlIndex) {
        if let Some((held, since)) = self.held
            && held <= index
        {
            self.held = None;
            context.actions.push(SimAction::Held(held, since));
        }
        if self.held.is_none() {
            self.end_hold(context);
        }
    }
}
