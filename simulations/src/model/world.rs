//! One state of the model and its transition function.

use featuregrid_actors::ports::{MonotonicTime, StoreReply, StoreRequest};
use featuregrid_protocol::ids::NodeId;

use super::likeness::Likeness;
use super::process::{Flight, Letter, Patience, Process};
use super::shared::Shared;
use super::step::{Step, Who};
use super::store::Store;
use super::{Mark, Size, rules};

#[derive(Clone, Debug)]
pub(super) struct World {
    /// The remaining budget.
    pub(super) size: Size,
    pub(super) store: Shared<Store>,
    pub(super) processes: Vec<Shared<Process>>,
    /// Timed-out writes that may still be applied.
    pub(super) given_up: Shared<Vec<StoreRequest>>,
    /// Outcomes of the last step.
    pub(super) marks: Vec<Mark>,
    /// Whether any process may have effects.
    pub(super) is_served: bool,
}

impl World {
    /// Two nodes run, and the first owns the range.
    pub(super) fn new(size: Size) -> Result<Self, String> {
        let mut world = Self {
            size: Size { troubles: 0, ..size },
            store: Shared::new(Store::default()),
            processes: Vec::new(),
            given_up: Shared::new(Vec::new()),
            marks: Vec::new(),
            is_served: false,
        };
        for node in [NodeId(0), NodeId(1)] {
            world.begin(node)?;
            // More than enough steps for a node to start.
            for _ in 0..100 {
                let usual = |step: &Step| matches!(step, Step::Answer(..) | Step::Pass);
                if let Some(step) = world.steps().into_iter().rfind(usual) {
                    world.take(step)?;
                }
            }
        }
        world.size = size;
        Ok(world)
    }

    /// Applies a step.
    ///
    /// # Errors
    /// The step violates an invariant.
    pub(super) fn take(&mut self, step: Step) -> Result<(), String> {
        self.size.troubles -= u8::from(self.is_trouble(step));
        self.marks.clear();
        match step {
            Step::Pass => {
                for who in 0..self.processes.len() {
                    let is_wished = self.is_wished(who);
                    let tick = self.size.tick(self.processes[who].node);
                    self.with(who, |process, store| process.pass(tick, is_wished, store))?;
                }
            }
            Step::Answer(who, which) => {
                let Flight { request, reply, .. } = self.processes[who].change().flights.remove(which);
                let reply = reply.map_or_else(|| self.land(&request), Ok)?;
                self.reply(who, &reply)?;
            }
            Step::Land(who, which) => {
                let request = self.processes[who].flights[which].request.clone();
                let reply = self.land(&request)?;
                let flight = &mut self.processes[who].change().flights[which];
                (flight.reply, flight.patience) = (Some(reply), flight.patience.max(Patience::Long));
            }
            Step::Delay(who, which) => self.processes[who].change().flights[which].patience = Patience::Long,
            Step::Lose(who, which) => {
                let Flight { request, .. } = self.processes[who].change().flights.remove(which);
                self.reply(who, &request.unanswered())?;
            }
            Step::Unanswered(who, which) => {
                let Flight { request, .. } = self.processes[who].change().flights.remove(which);
                self.land(&request)?;
                self.reply(who, &request.unanswered())?;
            }
            Step::GiveUp(who, which) => {
                let Flight { request, .. } = self.processes[who].change().flights.remove(which);
                self.reply(who, &request.unanswered())?;
                self.given_up.change().push(request);
            }
            Step::LandLate(which) => {
                let request = self.given_up.change().remove(which);
                self.land(&request)?;
            }
            Step::Hear(who, which) => {
                let Letter { from, message, .. } = self.processes[who].change().letters.remove(which);
                self.with(who, |process, store| {
                    process.turn(store, |steward, now| steward.receive(now, from, &message))
                })?;
            }
            Step::Miss(who, which) => drop(self.processes[who].change().letters.remove(which)),
            Step::Linger(who, which) => self.processes[who].change().letters[which].is_slow = true,
            Step::Suspend(who) => self.processes[who].change().is_awake = false,
            Step::Resume(who) => {
                self.processes[who].change().is_awake = true;
                self.look(who)?;
            }
            Step::CutOff(who) => self.processes[who].change().reaches_store = false,
            Step::Reconnect(who) => self.processes[who].change().reaches_store = true,
            Step::Accuse(who, whom) => {
                let life = self.processes[whom].steward.incarnation();
                self.processes[who].change().accused.extend(life);
                self.look(who)?;
            }
            Step::Succeed(who) => self.begin(self.processes[who].node)?,
            Step::Commit(who) => {
                let begins = self.with(who, Process::commit)?;
                self.size.news -= u8::from(begins);
            }
            Step::Stand(who) => {
                let begins = self.processes[who].change().stand();
                self.size.news -= u8::from(begins);
            }
            Step::Give(who, whom) => {
                self.size.moves -= 1;
                let to = self.processes[whom].steward.incarnation().unwrap_or_default();
                let give = |process: &mut Process, store: &mut Shared<Store>| {
                    // A refused transfer changes nothing.
                    process.turn(store, |steward, now| steward.transfer(now, super::RANGE, to).unwrap_or_default())
                };
                self.with(who, give)?;
            }
            Step::Cut(who) => self.with(who, Process::cut)?,
        }
        self.is_served = rules::check_effects(&self.store, self.processes.iter().map(|process| &**process))?;
        Ok(())
    }

    /// Starts a process with its own seed.
    fn begin(&mut self, node: NodeId) -> Result<(), String> {
        let who = self.processes.len();
        self.processes.push(Shared::new(Process::new(node, who as u64)));
        self.look(who)
    }

    fn look(&mut self, who: Who) -> Result<(), String> {
        let is_wished = self.is_wished(who);
        self.with(who, |process, store| process.look(is_wished, store))
    }

    /// Placement leaves the range on its node until the owner is considered dead.
    fn is_wished(&self, who: Who) -> bool {
        let here = &self.processes[who];
        let manifest = self.store.manifest();
        let home = manifest.and_then(|manifest| manifest.owner.or(manifest.released_to));
        home.is_none_or(|life| life.node == here.node || here.accused.contains(&life))
    }

    fn land(&mut self, request: &StoreRequest) -> Result<StoreReply, String> {
        let (reply, mark) = self.store.perform(request)?;
        self.marks.extend(mark);
        Ok(reply)
    }

    fn reply(&mut self, who: Who, reply: &StoreReply) -> Result<(), String> {
        self.with(who, |process, store| process.turn(store, |steward, now| steward.reply(now, reply)))
    }

    /// Runs `act` on a process and the store, then sends the process's outgoing messages.
    fn with<T>(
        &mut self,
        who: Who,
        act: impl FnOnce(&mut Process, &mut Shared<Store>) -> Result<T, String>,
    ) -> Result<T, String> {
        let process = self.processes[who].change();
        let done = act(process, &mut self.store)?;
        let from = process.steward.incarnation().unwrap_or_default();
        for (to, message) in std::mem::take(&mut process.outbox) {
            let letter = Letter { from, message, is_slow: false };
            let there = self.processes.iter_mut().find(|there| there.steward.incarnation() == Some(to));
            // A duplicate of a message in flight adds no behaviour.
            if let Some(there) = there.filter(|there| !there.has_ended() && !there.letters.contains(&letter)) {
                there.change().letters.push(letter);
            }
        }
        Ok(done)
    }

    /// Equal for equivalent states.
    pub(super) fn digest(&self) -> u128 {
        let size = Likeness::of(MonotonicTime(0), &self.size);
        let parts = [&size, self.store.likeness(MonotonicTime(0)), self.given_up.likeness(MonotonicTime(0))];
        let processes = self.processes.iter().map(|process| process.likeness(process.now));
        Likeness::digest(parts.into_iter().chain(processes))
    }
}
