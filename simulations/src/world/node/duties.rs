//! Performs the effects of the ownership engine, in order.

use std::sync::Arc;

use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ownership::{LeaseLoss, OwnershipEffect, ProposalOutcome};
use featuregrid_protocol::control::{ControlDecision, ControlEntry};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::position::OffsetVector;

use super::{Act, Around, Node};
use crate::world::message::Message;

impl Node {
    /// Performs effects and whatever follows from them.
    pub(super) fn perform(&mut self, around: &mut Around<'_>, effects: Vec<OwnershipEffect>) {
        for effect in effects {
            self.perform_one(around, effect);
        }
    }

    fn perform_one(&mut self, around: &mut Around<'_>, effect: OwnershipEffect) {
        match effect {
            OwnershipEffect::Store(request) => around.acts.push(Act::Store(request)),
            OwnershipEffect::Send { to, message } => {
                let from = self.steward.incarnation().unwrap_or(self.me);
                around.acts.push(Act::Send(to.node, Message::Steward { from, to, message }));
            }
            OwnershipEffect::Damaged { key, error } => around.acts.push(Act::Halted(format!("{key}: {error}"))),
            OwnershipEffect::Leased(life) => {
                around.acts.push(Act::Note("leased", life.to_string()));
                self.me = life;
            }
            OwnershipEffect::Restore => {
                self.drop_everything();
                let effects = self.steward.on_restored(around.mono);
                self.perform(around, effects);
            }
            OwnershipEffect::Run => self.running = true,
            OwnershipEffect::End(lapse) => {
                let cause = match lapse {
                    LeaseLoss::Fenced => "fenced",
                    LeaseLoss::Foreign => "lease of another process",
                    LeaseLoss::Left => "left",
                    LeaseLoss::DuplicateProcess => "manifest of another process",
                };
                around.acts.push(Act::Note("ended", cause.to_owned()));
                self.running = false;
            }
            OwnershipEffect::Hold { index } => self.hold(around, index),
            OwnershipEffect::Activate { entry, at } => self.activate(around, &entry, at),
            OwnershipEffect::Abort { index } => {
                around.acts.push(Act::Obeyed(index, ControlDecision::Aborted));
                self.release(around, index);
            }
            OwnershipEffect::Proposed { conclusion, .. } => {
                let mark = match conclusion {
                    ProposalOutcome::Decided(ControlDecision::Active(_)) => "activated",
                    ProposalOutcome::Decided(ControlDecision::Aborted) => "aborted",
                    ProposalOutcome::Superseded => "superseded",
                    ProposalOutcome::NotReady(_) => "not_ready",
                };
                around.acts.push(Act::Mark(mark, 1));
            }
            OwnershipEffect::StandBy { range } => self.want_copy(around, range),
            OwnershipEffect::Moved { .. } => around.acts.push(Act::Mark("moved", 1)),
            OwnershipEffect::LeaveStandby { range } | OwnershipEffect::Forget { range } => {
                if !self.is_placed(range) {
                    self.drop_copy(around, range);
                }
            }
            OwnershipEffect::Promote { range, manifest } => {
                around.acts.push(Act::Note("promote", format!("{range} {}", manifest.epoch)));
                self.want_copy(around, range);
                self.end_cut(range);
            }
            OwnershipEffect::StopEffects { range } => {
                around.acts.push(Act::Mark("moves", 1));
                self.begin_cut(around, range);
            }
            OwnershipEffect::ResumeEffects { range } => {
                around.acts.push(Act::Mark("moves_given_up", 1));
                self.end_cut(range);
            }
            OwnershipEffect::Committed { .. } => around.acts.push(Act::Mark("committed", 1)),
            OwnershipEffect::Recorded { ranges } => around.acts.push(Act::Mark("recorded", ranges.len() as u64)),
            OwnershipEffect::Demote { range, epoch, to } => {
                let to = to.map_or_else(|| "unknown".to_owned(), |owner| owner.to_string());
                around.acts.push(Act::Note("demote", format!("{range} {epoch} -> {to}")));
                self.end_cut(range);
            }
            OwnershipEffect::Restored { range, manifest, parts } => {
                self.on_restored(around, range, manifest.as_deref(), &parts);
            }
        }
    }

    fn hold(&mut self, around: &mut Around<'_>, index: ControlIndex) {
        around.acts.push(Act::Mark("holds", 1));
        self.held = Some((index, around.now));
        let mut frontier = OffsetVector::default();
        for (partition, receiver) in &self.receivers {
            frontier.0.insert(*partition, receiver.next_offset());
        }
        for (partition, reading) in &self.readings {
            let sent = frontier.0.entry(*partition).or_default();
            *sent = (*sent).max(reading.sender.next_offset());
        }
        for (partition, receiver) in &mut self.receivers {
            receiver.hold(frontier.get(*partition));
        }
        for (partition, reading) in &mut self.readings {
            reading.sender.hold(frontier.get(*partition));
        }
        let offsets: Vec<String> = frontier.0.iter().map(|(partition, next)| format!("{partition}={next}")).collect();
        around.acts.push(Act::Note("held", format!("{index} at {}", offsets.join(" "))));
        let effects = self.steward.on_held(around.mono, index, frontier);
        self.perform(around, effects);
    }

    fn activate(&mut self, around: &mut Around<'_>, entry: &ControlEntry, at: OffsetVector) {
        let text = entry.change.definitions();
        let previous = self.history.as_ref().map(|history| Arc::clone(&history.latest().plan));
        let plan = match around.library.plan(text, previous.as_deref(), entry.index) {
            Ok(plan) => plan,
            Err(why) => {
                around.acts.push(Act::Halted(format!("{}: {why}", entry.index)));
                return;
            }
        };
        around.acts.push(Act::Obeyed(entry.index, ControlDecision::Active(at.clone())));
        match &mut self.history {
            None => self.history = Some(ActivationHistory::new(Arc::clone(&plan))),
            Some(history) => history.activate(entry.index, at.clone(), Arc::clone(&plan)),
        }
        let past = self.shard.as_mut().map(|shard| shard.switch(plan, &at)).unwrap_or_default();
        for range in past {
            // A node that took part in the barrier was held at its reported offsets, so it cannot be past them.
            if self.steward.is_running() && self.steward.is_leased(around.mono) {
                around
                    .acts
                    .push(Act::Halted(format!("range {range} stands past {}, in spite of the hold", entry.index)));
            }
            around.acts.push(Act::Mark("folded_past_activation", 1));
            self.drop_copy(around, range);
        }
        self.activate_feed(around, entry.index, &at);
        self.release(around, entry.index);
    }

    /// Ends the hold for this entry, if there is one.
    fn release(&mut self, around: &mut Around<'_>, index: ControlIndex) {
        if let Some((held, since)) = self.held
            && held <= index
        {
            self.held = None;
            around.acts.push(Act::Held(held, since));
        }
        if self.held.is_none() {
            self.end_hold(around);
        }
    }
}
