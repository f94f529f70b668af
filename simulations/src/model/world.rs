//! One state of the model and its transition function.

use featuregrid_actors::ports::{MonotonicTime, StoreReply, StoreRequest};
use featuregrid_protocol::ids::NodeId;

use super::fingerprint::StateFingerprint;
use super::process::{InFlightMessage, InFlightRequest, ModelProcess, ReplyDelay};
use super::shared::CopyOnWrite;
use super::step::{ModelStep, ProcessIndex};
use super::store::ModelStore;
use super::{CoverageMark, ModelBounds, rules};

#[derive(Clone, Debug)]
pub(super) struct ModelState {
    /// The remaining budget.
    pub(super) size: ModelBounds,
    pub(super) store: CopyOnWrite<ModelStore>,
    pub(super) processes: Vec<CopyOnWrite<ModelProcess>>,
    /// Timed-out writes that may still be applied.
    pub(super) timed_out: CopyOnWrite<Vec<StoreRequest>>,
    /// Outcomes of the last step.
    pub(super) marks: Vec<CoverageMark>,
    /// Whether any process may have effects.
    pub(super) is_served: bool,
}

impl ModelState {
    /// Two nodes run, and the first owns the range.
    pub(super) fn new(size: ModelBounds) -> Result<Self, String> {
        let mut world = Self {
            size: ModelBounds { faults: 0, ..size },
            store: CopyOnWrite::new(ModelStore::default()),
            processes: Vec::new(),
            timed_out: CopyOnWrite::new(Vec::new()),
            marks: Vec::new(),
            is_served: false,
        };
        for node in [NodeId(0), NodeId(1)] {
            world.start_process(node)?;
            // More than enough steps for a node to start.
            for _ in 0..100 {
                let usual = |step: &ModelStep| matches!(step, ModelStep::Answer(..) | ModelStep::Tick);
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
    pub(super) fn take(&mut self, step: ModelStep) -> Result<(), String> {
        self.size.faults -= u8::from(self.is_fault(step));
        self.marks.clear();
        match step {
            ModelStep::Tick => {
                for process_index in 0..self.processes.len() {
                    let is_desired = self.is_desired(process_index);
                    let tick = self.size.tick(self.processes[process_index].node);
                    self.with(process_index, |process, store| process.advance_time(tick, is_desired, store))?;
                }
            }
            ModelStep::Answer(process_index, index) => {
                let InFlightRequest { request, reply, .. } =
                    self.processes[process_index].make_mut().requests.remove(index);
                let reply = reply.map_or_else(|| self.perform(&request), Ok)?;
                self.reply(process_index, &reply)?;
            }
            ModelStep::Apply(process_index, index) => {
                let request = self.processes[process_index].requests[index].request.clone();
                let reply = self.perform(&request)?;
                let flight = &mut self.processes[process_index].make_mut().requests[index];
                (flight.reply, flight.delay) = (Some(reply), flight.delay.max(ReplyDelay::OneStep));
            }
            ModelStep::Delay(process_index, index) => {
                self.processes[process_index].make_mut().requests[index].delay = ReplyDelay::OneStep
            }
            ModelStep::Lose(process_index, index) => {
                let InFlightRequest { request, .. } = self.processes[process_index].make_mut().requests.remove(index);
                self.reply(process_index, &request.unanswered())?;
            }
            ModelStep::Unanswered(process_index, index) => {
                let InFlightRequest { request, .. } = self.processes[process_index].make_mut().requests.remove(index);
                self.perform(&request)?;
                self.reply(process_index, &request.unanswered())?;
            }
            ModelStep::TimeOut(process_index, index) => {
                let InFlightRequest { request, .. } = self.processes[process_index].make_mut().requests.remove(index);
                self.reply(process_index, &request.unanswered())?;
                self.timed_out.make_mut().push(request);
            }
            ModelStep::ApplyLate(index) => {
                let request = self.timed_out.make_mut().remove(index);
                self.perform(&request)?;
            }
            ModelStep::DeliverMessage(process_index, index) => {
                let InFlightMessage { from, message, .. } =
                    self.processes[process_index].make_mut().inbox.remove(index);
                self.with(process_index, |process, store| {
                    process.drive(store, |engine, now| engine.receive(now, from, &message))
                })?;
            }
            ModelStep::DropMessage(process_index, index) => {
                drop(self.processes[process_index].make_mut().inbox.remove(index))
            }
            ModelStep::DelayMessage(process_index, index) => {
                self.processes[process_index].make_mut().inbox[index].is_slow = true
            }
            ModelStep::Suspend(process_index) => self.processes[process_index].make_mut().is_awake = false,
            ModelStep::Resume(process_index) => {
                self.processes[process_index].make_mut().is_awake = true;
                self.poll(process_index)?;
            }
            ModelStep::Disconnect(process_index) => self.processes[process_index].make_mut().reaches_store = false,
            ModelStep::Reconnect(process_index) => self.processes[process_index].make_mut().reaches_store = true,
            ModelStep::Suspect(process_index, other_index) => {
                let incarnation = self.processes[other_index].engine.incarnation();
                self.processes[process_index].make_mut().suspected.extend(incarnation);
                self.poll(process_index)?;
            }
            ModelStep::Restart(process_index) => self.start_process(self.processes[process_index].node)?,
            ModelStep::Commit(process_index) => {
                let begins = self.with(process_index, ModelProcess::commit)?;
                self.size.commits -= u8::from(begins);
            }
            ModelStep::AdvanceIdle(process_index) => {
                let begins = self.processes[process_index].make_mut().advance_idle();
                self.size.commits -= u8::from(begins);
            }
            ModelStep::Transfer(process_index, other_index) => {
                self.size.moves -= 1;
                let to = self.processes[other_index].engine.incarnation().unwrap_or_default();
                let transfer = |process: &mut ModelProcess, store: &mut CopyOnWrite<ModelStore>| {
                    let range = process.range();
                    // A refused transfer changes nothing.
                    process.drive(store, |engine, now| engine.transfer(now, range, to).unwrap_or_default())
                };
                self.with(process_index, transfer)?;
            }
            ModelStep::Split(process_index) => {
                self.size.splits -= 1;
                self.with(process_index, ModelProcess::propose_split)?;
            }
            ModelStep::Cut(process_index) => self.with(process_index, ModelProcess::cut)?,
        }
        self.is_served = rules::check_effects(&self.store, self.processes.iter().map(|process| &**process))?;
        Ok(())
    }

    /// Starts a process with its own seed.
    fn start_process(&mut self, node: NodeId) -> Result<(), String> {
        let process_index = self.processes.len();
        self.processes.push(CopyOnWrite::new(ModelProcess::new(node, process_index as u64, self.size.level)));
        self.poll(process_index)
    }

    fn poll(&mut self, process_index: ProcessIndex) -> Result<(), String> {
        let is_desired = self.is_desired(process_index);
        self.with(process_index, |process, store| process.poll(is_desired, store))
    }

    /// Placement leaves the range on its node until the owner is considered dead.
    fn is_desired(&self, process_index: ProcessIndex) -> bool {
        let here = &self.processes[process_index];
        let manifest = self.store.manifest();
        let home = manifest.and_then(|manifest| manifest.owner.or(manifest.released_to));
        home.is_none_or(|incarnation| incarnation.node == here.node || here.suspected.contains(&incarnation))
    }

    fn perform(&mut self, request: &StoreRequest) -> Result<StoreReply, String> {
        let (reply, mark) = self.store.perform(request)?;
        self.marks.extend(mark);
        Ok(reply)
    }

    fn reply(&mut self, process_index: ProcessIndex, reply: &StoreReply) -> Result<(), String> {
        self.with(process_index, |process, store| process.drive(store, |engine, now| engine.reply(now, reply)))
    }

    /// Runs `act` on a process and the store, then sends the process's outgoing messages.
    fn with<T>(
        &mut self,
        process_index: ProcessIndex,
        act: impl FnOnce(&mut ModelProcess, &mut CopyOnWrite<ModelStore>) -> Result<T, String>,
    ) -> Result<T, String> {
        let process = self.processes[process_index].make_mut();
        let done = act(process, &mut self.store)?;
        let from = process.engine.incarnation().unwrap_or_default();
        for (to, message) in std::mem::take(&mut process.outbox) {
            let in_flight = InFlightMessage { from, message, is_slow: false };
            let there = self.processes.iter_mut().find(|there| there.engine.incarnation() == Some(to));
            // A duplicate of a message in flight adds no behaviour.
            if let Some(there) = there.filter(|there| !there.has_ended() && !there.inbox.contains(&in_flight)) {
                there.make_mut().inbox.push(in_flight);
            }
        }
        Ok(done)
    }

    /// Equal for equivalent states.
    pub(super) fn digest(&self) -> u128 {
        let size = StateFingerprint::of(MonotonicTime(0), &self.size);
        let parts = [&size, self.store.fingerprint(MonotonicTime(0)), self.timed_out.fingerprint(MonotonicTime(0))];
        let processes = self.processes.iter().map(|process| process.fingerprint(process.now));
        StateFingerprint::digest(parts.into_iter().chain(processes))
    }
}
