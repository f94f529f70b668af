//! Performs the commands of sinks with delays and failures. `checks` judges what arrives, and `resend` stands for a
//! stored resend.

mod checks;
mod resend;

use featuregrid_actors::feed::PartitionDecoder;
use featuregrid_actors::sinks::{SinkBatch, SinkCommand, SinkEngine, SinkError, SinkFeed, SinkReply, SinkTicket};
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::position::PartitionPosition;

pub(super) use self::resend::SimResend;
use super::node::sinks::SimSinks;
use super::schemas::SimSchemas;
use super::{MachineState, SimEvent, SimWorld};
use crate::sinks::rig::evaluate;

#[derive(Debug)]
pub(super) enum SinkStep {
    Begin(SinkCommand),
    /// A batch reaches its destination, whatever has become of the node.
    Arrive(SinkTicket, SinkBatch),
    Reply(SinkReply),
}

impl SimWorld<'_, '_> {
    pub(super) fn start_sinks(&mut self, id: NodeId) {
        if let (Some(workload), Some(node)) = (self.plan.workload.sinks, &mut self.machines[id.0 as usize].node) {
            let engine = SinkEngine::new(id, self.random.next(), workload.buffer_bytes);
            node.sinks = Some(SimSinks { engine, feed: SinkFeed::default(), holding_since: None });
        }
    }

    pub(super) fn schedule_sink(&mut self, node: NodeId, process: u64, step: SinkStep) {
        let may_hang = matches!(&step, SinkStep::Arrive(_, batch) if batch.sink.is_transactional());
        let hangs = may_hang && self.random.chance(self.plan.workload.sinks.unwrap_or_default().delays);
        let delay = self.random.between(100, if hangs { 8_000_000 } else { 30_000 });
        self.heap.push(self.heap.now() + delay, SimEvent::Sink { node, process, step: Box::new(step) });
    }

    pub(super) fn step_sink(&mut self, node: NodeId, process: u64, step: Box<SinkStep>) {
        let machine = &mut self.machines[node.0 as usize];
        let next = match *step {
            SinkStep::Arrive(ticket, batch) => Some(SinkStep::Reply(self.arrive(node, ticket, &batch))),
            _ if machine.process != process || machine.state == MachineState::Off => None,
            _ if machine.state != MachineState::On => {
                return machine.deferred.push(SimEvent::Sink { node, process, step });
            }
            SinkStep::Begin(command) => self.begin(node, command),
            SinkStep::Reply(reply) => {
                if let Some(sinks) = machine.node.as_mut().and_then(|node| node.sinks.as_mut()) {
                    sinks.engine.reply(machine.clock.monotonic(self.heap.now()), reply);
                }
                None
            }
        };
        next.into_iter().for_each(|step| self.schedule_sink(node, process, step));
    }

    fn fails(&mut self) -> bool {
        !self.healed && self.random.chance(self.plan.workload.sinks.unwrap_or_default().failures / 2)
    }

    fn begin(&mut self, id: NodeId, command: SinkCommand) -> Option<SinkStep> {
        let fails = self.fails();
        let machine = &mut self.machines[id.0 as usize];
        let node = machine.node.as_mut()?;
        let unavailable = || SinkError::Unavailable("simulated".to_owned());
        Some(SinkStep::Reply(match command {
            SinkCommand::Store(_) => return None,
            SinkCommand::Evaluate { ticket, evaluator, tasks } => {
                SinkReply::Evaluated(ticket, evaluate(node.shard.as_mut()?, &evaluator, &tasks))
            }
            SinkCommand::Fetch { ticket, partition, from, until } => {
                let start = PartitionPosition { max: from.max, ..PartitionPosition::start(from.next) };
                let plan = std::sync::Arc::clone(&node.history.as_ref()?.latest().plan);
                let mut decoder = PartitionDecoder::new(node.history.clone()?, partition, start);
                let mut chunks = Ok(Vec::new());
                self.with_node(id, |_, context| chunks = context.fetch(&plan, &mut decoder, &SimSchemas::new(), until));
                self.observer.mark(if chunks.is_ok() { "sink_fetches" } else { "sink_gaps" });
                SinkReply::Fetched(ticket, chunks)
            }
            SinkCommand::Predict(ticket, _) if fails => SinkReply::Predicted(
                ticket,
                Err(if self.random.chance(500) { unavailable() } else { SinkError::refused("simulated") }),
            ),
            SinkCommand::Predict(ticket, batch) => {
                SinkReply::Predicted(ticket, Ok(batch.records.iter().map(|it| checks::prediction(it)).collect()))
            }
            SinkCommand::Open { ticket, sink, fence } => {
                let committed = self.destination.open(&sink.name, id, ticket, &fence);
                SinkReply::Opened(ticket, if fails { Err("simulated".to_owned()) } else { Ok(committed) })
            }
            SinkCommand::Send(ticket, batch) => {
                if !fails && batch.is_allowed(&node.controller.view().rights, machine.clock.monotonic(self.heap.now()))
                {
                    self.check_batch(&batch);
                    return Some(SinkStep::Arrive(ticket, batch));
                }
                SinkReply::Sent(ticket, Ok(vec![Err(unavailable()); batch.records.len()]))
            }
        }))
    }

    fn arrive(&mut self, node: NodeId, ticket: SinkTicket, batch: &SinkBatch) -> SinkReply {
        let outcomes = self.destination.receive(node, batch);
        let count = batch.records.len() as u64;
        self.observer.mark_many(if outcomes.is_ok() { "sink_records" } else { "sink_records_fenced" }, count);
        self.observer.note(self.heap.now(), node.0, "sink", count, || {
            format!(
                "{} {:?} {:?}",
                batch.sink.name,
                batch.records.iter().map(|it| &it.id).collect::<Vec<_>>(),
                outcomes.as_ref().err()
            )
        });
        SinkReply::Sent(ticket, if self.fails() { Err("the reply was lost".to_owned()) } else { outcomes })
    }
}
