//! Drives all sinks of a node. A *runner* computes and delivers the records of one sink, and a *predictor* makes the
//! calls to one model. The engine does no I/O: the caller ticks it after replies and about every 10 ms, and performs
//! the commands that it returns.
//!
//! A *ticket* matches a reply to its command. A *position* tells how far a sink has delivered the records of a range.
//! *Pacing* delays ingest so that it does not get too far ahead of the sinks.
//!
//! Most records of a sink are triggered by events. A sink can also record the feature reads that the node has served,
//! which are called *logged reads*. Records wait for their delivery in the runner's *outbox*.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::{Span, Timestamp};

use super::pacing::PATIENCE;
use super::position_store::PositionStore;
use super::predictor::ModelPredictor;
use super::runner::SinkRunner;
use super::{SinkCommand, SinkEvaluator, SinkFeed, SinkReply, SinkStatus, SinkTicket, TriggerOutcome};
use crate::ownership::control::ActivationHistory;
use crate::ports::{MonotonicTime, RequestIdAllocator};
use crate::replicas::ReplicaView;

/// The state of the node, as input to a tick.
#[derive(Debug)]
pub struct SinkEnvironment<'a> {
    pub now: MonotonicTime,
    pub wall: Timestamp,
    /// The current and all earlier definitions.
    pub history: &'a Arc<ActivationHistory>,
    /// Which ranges this node holds and owns.
    pub view: &'a ReplicaView,
    /// The recent events and the pacing state, shared with the log readers.
    pub feed: &'a mut SinkFeed,
}

pub(super) struct TickContext<'a> {
    pub(super) me: NodeId,
    pub(super) now: MonotonicTime,
    pub(super) wall: Timestamp,
    /// The time since the last tick.
    pub(super) elapsed: Span,
    /// Whether the node has only just started, and may still take over ranges from earlier processes.
    pub(super) is_starting: bool,
    /// Whether replicas have yet to apply their backlog after a start.
    pub(super) is_recovering: bool,
    pub(super) is_stopping: bool,
    pub(super) buffer_bytes: usize,
    pub(super) history: &'a ActivationHistory,
    pub(super) view: &'a ReplicaView,
    pub(super) feed: &'a SinkFeed,
    pub(super) positions: &'a mut PositionStore,
    pub(super) tickets: &'a mut RequestIdAllocator,
    /// The tickets from `request_receipt` whose records are delivered.
    pub(super) receipts: &'a mut Vec<SinkTicket>,
    pub(super) commands: Vec<SinkCommand>,
}

#[derive(Debug)]
pub struct SinkEngine {
    me: NodeId,
    buffer_bytes: usize,
    history: Option<Arc<ActivationHistory>>,
    runners: BTreeMap<String, SinkRunner>,
    /// The predictors, by the name of the sink that declares the model.
    predictors: BTreeMap<String, ModelPredictor>,
    positions: PositionStore,
    tickets: RequestIdAllocator,
    /// The tickets from `request_receipt` whose records are delivered.
    receipts: Vec<SinkTicket>,
    /// The time of the last tick.
    ticked: Option<MonotonicTime>,
    /// When the first replicas were restored.
    started: Option<MonotonicTime>,
    is_stopping: bool,
}

impl SinkEngine {
    /// `seed` must be random. Each sink may buffer `buffer_bytes`, and one evaluation more.
    #[must_use]
    pub fn new(me: NodeId, seed: u64, buffer_bytes: usize) -> Self {
        Self {
            me,
            buffer_bytes,
            history: None,
            runners: BTreeMap::new(),
            predictors: BTreeMap::new(),
            positions: PositionStore::new(me),
            tickets: RequestIdAllocator::new(seed, 0),
            receipts: Vec::new(),
            ticked: None,
            started: None,
            is_stopping: false,
        }
    }

    pub fn tick(&mut self, environment: SinkEnvironment<'_>) -> Vec<SinkCommand> {
        let SinkEnvironment { now, wall, history, view, feed } = environment;
        let plan = &history.latest().plan;
        self.follow_definitions(history);
        if self.started.is_none() && view.has_started {
            self.started = Some(now);
        }
        for source in plan.sources.ids() {
            feed.sources.entry(source).or_default();
        }

        let previous_tick = self.ticked.replace(now).unwrap_or(now);
        // The node counts as starting for as long as a sink may hold up ingest without progress (`PATIENCE`).
        let mut context = TickContext {
            me: self.me,
            now,
            wall,
            elapsed: now - previous_tick,
            is_starting: self.started.is_none_or(|started| now - started < PATIENCE),
            is_recovering: !view.has_started || !view.recovering.is_empty(),
            is_stopping: self.is_stopping,
            buffer_bytes: self.buffer_bytes,
            history,
            view,
            feed,
            positions: &mut self.positions,
            tickets: &mut self.tickets,
            receipts: &mut self.receipts,
            commands: Vec::new(),
        };
        for predictor in self.predictors.values_mut() {
            predictor.tick(&mut context);
        }
        // A runner returns how far its sink has evaluated only if ingest must wait for that sink. The log readers get
        // these limits through `feed`.
        let mut pacing = Vec::new();
        for runner in self.runners.values_mut() {
            if let Some(evaluated) = runner.tick(&mut context) {
                pacing.push(evaluated);
            }
        }

        let TickContext { mut commands, is_recovering, .. } = context;
        for (source, pace) in &mut feed.sources {
            pace.sinks = Some(pacing.iter().filter(|sink| sink.source == *source).cloned().collect());
        }

        if self.is_stopping || is_recovering {
            // Store the positions earlier than the regular schedule would.
            self.positions.hurry();
        }
        commands.extend(self.positions.poll(now, plan, &mut self.tickets).into_iter().map(SinkCommand::Store));
        commands
    }

    fn follow_definitions(&mut self, history: &Arc<ActivationHistory>) {
        let plan = &history.latest().plan;
        let previous = self.history.replace(Arc::clone(history));
        if previous.map(|known| known.latest().index) != Some(plan.index) {
            self.redefine(plan);
        }
    }

    /// Adds, updates and removes runners and predictors to match new definitions.
    fn redefine(&mut self, plan: &Arc<Plan>) {
        // A different `since` means that the sink was removed and added again.
        self.runners.retain(|name, runner| plan.sink(name).is_some_and(|sink| sink.since == runner.sink().since));
        self.predictors.retain(|name, known| {
            plan.sink(name).is_some_and(|sink| sink.columns() == known.sink.columns() && sink.model == known.sink.model)
        });

        for sink in &plan.sinks {
            let evaluator = Arc::new(SinkEvaluator::new(Arc::clone(plan), Arc::clone(sink)));
            let runner = self.runners.entry(sink.name.clone());
            runner
                .and_modify(|runner| runner.redefine(Arc::clone(&evaluator)))
                .or_insert_with(|| SinkRunner::new(evaluator));
            // Sinks can share a model, and only the sink that declares it gets a predictor.
            if let Some(model) = sink.model.as_ref().filter(|model| model.sink == sink.name) {
                self.predictors
                    .entry(sink.name.clone())
                    .or_insert_with(|| ModelPredictor::new(Arc::clone(sink), model.clone()));
            }
        }
    }

    pub fn reply(&mut self, now: MonotonicTime, reply: SinkReply) {
        let mut runners = self.runners.values_mut();
        match reply {
            SinkReply::Store(reply) => {
                self.positions.on_store(now, &reply);
                for runner in runners {
                    runner.outbox.dead_letters.on_store(now, &reply);
                }
            }
            SinkReply::Fetched(ticket, chunks) => {
                if let Some(history) = &self.history {
                    for runner in runners {
                        runner.on_fetched(now, ticket, history, &chunks);
                    }
                }
            }
            SinkReply::Evaluated(ticket, evaluations) => {
                if let Some(runner) = runners.find(|runner| runner.awaits_evaluation(ticket)) {
                    let model = model_of(&mut self.predictors, runner.sink());
                    runner.on_evaluated(now, evaluations, model);
                }
            }
            SinkReply::Predicted(ticket, reply) => {
                for predictor in self.predictors.values_mut() {
                    predictor.on_reply(now, ticket, &reply);
                }
            }
            SinkReply::Opened(ticket, reply) => {
                if let Some(history) = &self.history {
                    for runner in runners {
                        runner.on_opened(now, ticket, &reply, history, &mut self.positions);
                    }
                }
            }
            SinkReply::Sent(ticket, reply) => {
                if let Some(runner) = runners.find(|runner| runner.outbox.awaits(ticket)) {
                    runner.on_sent(now, reply);
                }
            }
        }
    }

    /// Adds logged reads or replayed dead letters, which were made for `sink`. Returns `false` if there is no room, or
    /// if the sink was removed or its record layout (`slots`) has changed.
    pub fn submit(&mut self, now: MonotonicTime, sink: &SinkPlan, outcomes: Vec<TriggerOutcome>) -> bool {
        let Some(runner) = self.runners.get_mut(&sink.name) else { return false };
        if runner.sink().slots != sink.slots || runner.outbox.bytes() >= self.buffer_bytes {
            return false;
        }

        let mut model = model_of(&mut self.predictors, runner.sink());
        for outcome in outcomes {
            runner.outbox.push(now, outcome, None, model.as_deref_mut());
        }
        true
    }

    /// Counts logged reads for which there was no room.
    pub fn count_dropped(&mut self, sink: &str, records: u64) {
        if let Some(runner) = self.runners.get_mut(sink) {
            runner.outbox.count_dropped(records);
        }
    }

    /// Returns a ticket that [`Self::take_receipts`] lists when every record submitted so far is delivered or stored as
    /// a dead letter. If the sink restarts first, the ticket is never listed.
    pub fn request_receipt(&mut self, sink: &str) -> SinkTicket {
        let ticket = self.tickets.next_id();
        if let Some(runner) = self.runners.get_mut(sink) {
            runner.outbox.push_checkpoint(Vec::new(), Some(ticket));
        }
        ticket
    }

    pub fn take_receipts(&mut self) -> Vec<SinkTicket> {
        std::mem::take(&mut self.receipts)
    }

    /// Sends a record for each entity of this node's ranges.
    pub fn resend(&mut self, sink: &str) {
        if let Some(runner) = self.runners.get_mut(sink) {
            runner.resend();
        }
    }

    /// Advances a resend, which sends a record for every entity. `number` identifies the stored request, and `left` has
    /// the ranges that it still needs. Starts the resend in this node's share of `left`, unless already started, and
    /// returns the ranges whose records are all delivered.
    pub fn follow_resend(&mut self, sink: &str, number: u64, left: &RangeSet) -> RangeSet {
        let runner = self.runners.get_mut(sink);
        runner.map(|runner| runner.follow_resend(number, left, &mut self.positions)).unwrap_or_default()
    }

    /// Evaluates nothing more, and sends what is buffered without delay. Returns whether that is done.
    pub fn stop(&mut self) -> bool {
        self.is_stopping = true;
        // Done when all position changes are stored and all buffers are empty.
        self.positions.stored == self.positions.changes
            && self.runners.values().all(|runner| runner.outbox.bytes() == 0)
    }

    /// The status of each sink. The caller must fill in the lag, because it has the history of the log's end offsets.
    pub fn statuses(&mut self, feed: &SinkFeed) -> Vec<SinkStatus> {
        let status = |runner: &mut SinkRunner| {
            let model = model_of(&mut self.predictors, runner.sink());
            runner.status(&mut self.positions, feed, model.as_deref())
        };
        self.runners.values_mut().map(status).collect()
    }
}

fn model_of<'p>(
    predictors: &'p mut BTreeMap<String, ModelPredictor>,
    sink: &SinkPlan,
) -> Option<&'p mut ModelPredictor> {
    predictors.get_mut(&sink.model.as_ref()?.sink)
}
