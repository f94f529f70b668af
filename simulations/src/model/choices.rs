//! Enumerates the enabled steps of a state.
//!
//! Everything in flight may arrive in any order. A fault consumes the trace's fault budget. Ending a fault is free and
//! may happen at any time or never.

use featuregrid_actors::ports::{ObjectKey, StoreRequest};

use super::process::{InFlightRequest, ModelProcess, ReplyDelay};
use super::step::{ModelStep, ProcessIndex};
use super::world::ModelState;

impl ModelState {
    pub(super) fn steps(&self) -> Vec<ModelStep> {
        if let Some(step) = self.renewal() {
            return vec![step];
        }
        let mut steps = Vec::new();
        if self.processes.iter().all(|process| process.may_wait()) {
            steps.push(ModelStep::Tick);
        }
        steps.extend((0..self.timed_out.len()).map(ModelStep::ApplyLate));
        for (process_index, process) in self.processes.iter().enumerate() {
            for (index, flight) in process.requests.iter().enumerate() {
                push_request_steps(process_index, process, index, flight, &mut steps);
            }
            if !process.is_awake {
                steps.push(ModelStep::Resume(process_index));
            }
            let newest = self.processes.iter().rposition(|other| other.node == process.node);
            if !process.is_alive() && newest == Some(process_index) && self.processes.len() < self.size.processes {
                steps.push(ModelStep::Restart(process_index));
            }
            if process.is_alive() {
                self.push_process_steps(process_index, process, &mut steps);
            }
        }
        steps.retain(|step| self.size.faults > 0 || !self.is_fault(*step));
        steps
    }

    fn push_process_steps(&self, process_index: ProcessIndex, process: &ModelProcess, steps: &mut Vec<ModelStep>) {
        for (index, message) in process.inbox.iter().enumerate() {
            steps.extend([
                ModelStep::DeliverMessage(process_index, index),
                ModelStep::DropMessage(process_index, index),
            ]);
            steps.extend((!message.is_slow).then_some(ModelStep::DelayMessage(process_index, index)));
        }
        steps.extend([
            ModelStep::Suspend(process_index),
            if process.reaches_store {
                ModelStep::Disconnect(process_index)
            } else {
                ModelStep::Reconnect(process_index)
            },
        ]);
        steps.extend(process.is_cutting.then_some(ModelStep::Cut(process_index)));
        if process.owns() && self.size.commits > 0 {
            steps.extend([ModelStep::Commit(process_index), ModelStep::AdvanceIdle(process_index)]);
        }
        steps.extend((self.size.splits > 0 && !process.owns()).then_some(ModelStep::Split(process_index)));
        let is_transferring =
            process.engine.ownership(process.range()).is_some_and(|ownership| ownership.outgoing_transfer().is_some());
        for (other_index, other) in self.processes.iter().enumerate().filter(|(_, other)| other.node != process.node) {
            let Some(incarnation) = other.engine.incarnation() else { continue };
            if !process.suspected.contains(&incarnation) {
                steps.push(ModelStep::Suspect(process_index, other_index));
            }
            if process.owns() && !is_transferring && self.size.moves > 0 && !other.has_ended() {
                steps.push(ModelStep::Transfer(process_index, other_index));
            }
        }
    }

    /// Whether a step consumes the fault budget.
    pub(super) fn is_fault(&self, step: ModelStep) -> bool {
        match step {
            ModelStep::Apply(process_index, _) | ModelStep::Suspect(_, process_index) => {
                self.processes[process_index].is_alive()
            }
            ModelStep::Delay(..) | ModelStep::Lose(..) | ModelStep::Unanswered(..) | ModelStep::TimeOut(..) => true,
            ModelStep::DropMessage(..)
            | ModelStep::DelayMessage(..)
            | ModelStep::Suspend(..)
            | ModelStep::Disconnect(..) => true,
            _ => false,
        }
    }

    /// Partial-order reduction: a lease renewal that cannot fail and that no other process observes commutes with all
    /// concurrent steps, so it is taken first.
    fn renewal(&self) -> Option<ModelStep> {
        let is_watched = |process_index: ProcessIndex| {
            let here = &self.processes[process_index];
            let others = self.processes.iter().enumerate().filter(|(other, _)| *other != process_index);
            let incarnation = here.engine.incarnation();
            others.into_iter().any(|(_, other)| {
                other.node == here.node || incarnation.is_some_and(|incarnation| other.suspected.contains(&incarnation))
            })
        };
        let is_renewal = |here: &ModelProcess, flight: &InFlightRequest| match flight.request {
            StoreRequest::Put { key: ObjectKey::Lease(holder), .. }
            | StoreRequest::Get { key: ObjectKey::Lease(holder), .. } => here.engine.incarnation() == Some(holder),
            _ => false,
        };
        let awake = self
            .processes
            .iter()
            .enumerate()
            .filter(|(process_index, here)| here.is_alive() && !is_watched(*process_index));
        let mut found = awake.filter_map(|(process_index, here)| {
            Some(ModelStep::Answer(process_index, here.requests.iter().position(|flight| is_renewal(here, flight))?))
        });
        found.next().filter(|_| self.size.faults == 0)
    }
}

fn push_request_steps(
    process_index: ProcessIndex,
    process: &ModelProcess,
    index: usize,
    flight: &InFlightRequest,
    steps: &mut Vec<ModelStep>,
) {
    if process.is_alive() {
        steps.push(ModelStep::Answer(process_index, index));
    }
    if flight.reply.is_some() {
        return;
    }
    steps.push(ModelStep::Apply(process_index, index));
    if process.is_alive() {
        steps.push(ModelStep::Lose(process_index, index));
        steps.extend((flight.delay == ReplyDelay::Immediate).then_some(ModelStep::Delay(process_index, index)));
        if matches!(flight.request, StoreRequest::Put { .. }) {
            steps.extend([ModelStep::Unanswered(process_index, index), ModelStep::TimeOut(process_index, index)]);
        }
    }
}
