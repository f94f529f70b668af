//! Enumerates the enabled steps of a state.
//!
//! Everything in flight may arrive in any order. A fault consumes the trace's fault budget. Ending a fault is free and
//! may happen at any time or never.

use featuregrid_actors::ports::{ObjectKey, StoreRequest};

use super::RANGE;
use super::process::{Flight, Patience, Process};
use super::step::{Step, Who};
use super::world::World;

impl World {
    pub(super) fn steps(&self) -> Vec<Step> {
        if let Some(step) = self.renewal() {
            return vec![step];
        }
        let mut steps = Vec::new();
        if self.processes.iter().all(|process| process.may_wait()) {
            steps.push(Step::Pass);
        }
        steps.extend((0..self.given_up.len()).map(Step::LandLate));
        for (who, process) in self.processes.iter().enumerate() {
            for (which, flight) in process.flights.iter().enumerate() {
                of_request(who, process, which, flight, &mut steps);
            }
            if !process.is_awake {
                steps.push(Step::Resume(who));
            }
            let newest = self.processes.iter().rposition(|other| other.node == process.node);
            if !process.is_alive() && newest == Some(who) && self.processes.len() < self.size.processes {
                steps.push(Step::Succeed(who));
            }
            if process.is_alive() {
                self.of_living(who, process, &mut steps);
            }
        }
        steps.retain(|step| self.size.troubles > 0 || !self.is_trouble(*step));
        steps
    }

    fn of_living(&self, who: Who, process: &Process, steps: &mut Vec<Step>) {
        for (which, letter) in process.letters.iter().enumerate() {
            steps.extend([Step::Hear(who, which), Step::Miss(who, which)]);
            steps.extend((!letter.is_slow).then_some(Step::Linger(who, which)));
        }
        steps
            .extend([Step::Suspend(who), if process.reaches_store { Step::CutOff(who) } else { Step::Reconnect(who) }]);
        steps.extend(process.is_cutting.then_some(Step::Cut(who)));
        if process.owns() && self.size.news > 0 {
            steps.extend([Step::Commit(who), Step::Stand(who)]);
        }
        let is_giving = process.steward.ownership(RANGE).is_some_and(|tenure| tenure.outgoing_transfer().is_some());
        for (whom, other) in self.processes.iter().enumerate().filter(|(_, other)| other.node != process.node) {
            let Some(life) = other.steward.incarnation() else { continue };
            if !process.accused.contains(&life) {
                steps.push(Step::Accuse(who, whom));
            }
            if process.owns() && !is_giving && self.size.moves > 0 && !other.has_ended() {
                steps.push(Step::Give(who, whom));
            }
        }
    }

    /// Whether a step consumes the fault budget.
    pub(super) fn is_trouble(&self, step: Step) -> bool {
        match step {
            Step::Land(who, _) | Step::Accuse(_, who) => self.processes[who].is_alive(),
            Step::Delay(..) | Step::Lose(..) | Step::Unanswered(..) | Step::GiveUp(..) => true,
            Step::Miss(..) | Step::Linger(..) | Step::Suspend(..) | Step::CutOff(..) => true,
            _ => false,
        }
    }

    /// Partial-order reduction: a lease renewal that cannot fail and that no other process observes commutes with all
    /// concurrent steps, so it is taken first.
    fn renewal(&self) -> Option<Step> {
        let is_watched = |who: Who| {
            let here = &self.processes[who];
            let others = self.processes.iter().enumerate().filter(|(other, _)| *other != who);
            let life = here.steward.incarnation();
            others
                .into_iter()
                .any(|(_, other)| other.node == here.node || life.is_some_and(|life| other.accused.contains(&life)))
        };
        let is_renewal = |flight: &Flight| matches!(flight.request, StoreRequest::Put { key: ObjectKey::Lease(_), .. });
        let awake = self.processes.iter().enumerate().filter(|(who, here)| here.is_alive() && !is_watched(*who));
        let mut found =
            awake.filter_map(|(who, here)| Some(Step::Answer(who, here.flights.iter().position(is_renewal)?)));
        found.next().filter(|_| self.size.troubles == 0)
    }
}

fn of_request(who: Who, process: &Process, which: usize, flight: &Flight, steps: &mut Vec<Step>) {
    if process.is_alive() {
        steps.push(Step::Answer(who, which));
    }
    if flight.reply.is_some() {
        return;
    }
    steps.push(Step::Land(who, which));
    if process.is_alive() {
        steps.push(Step::Lose(who, which));
        steps.extend((flight.patience == Patience::Usual).then_some(Step::Delay(who, which)));
        if matches!(flight.request, StoreRequest::Put { .. }) {
            steps.extend([Step::Unanswered(who, which), Step::GiveUp(who, which)]);
        }
    }
}
