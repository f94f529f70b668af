//! Drives the sink engine, which makes the decisions but does no I/O: ticks it, runs each of its commands as a task,
//! and passes the results back.
//!
//! A sink exports features to another system, and is triggered by one of two inputs:
//!
//! - Events. The threads that read the log leave their rows in a shared buffer, the *feed*. The *gate* guards the
//!   feed, and makes these threads pause while a sink is behind.
//! - Served reads. These collect in `reads`, and each tick submits them to the engine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::sinks::{SinkCommand, SinkEnvironment, SinkError, SinkReply, SourcePartition};
use featuregrid_base::clock;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::retry::wait_until;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_protocol::diagnostics::quotation::QuotingMessage;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::time::Timestamp;
use tokio::task::{JoinError, JoinSet};

use super::destination::DestinationClient;
use super::model::ModelClient;
use super::reread::LogRereader;
use super::{NodeSinks, evaluation};
use crate::services::NodeServices;

const TICK: Duration = Duration::from_millis(10);
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// The time limit of the flush at shutdown. Undelivered records are sent again after the restart. Only the records of
/// sinks that log reads are lost.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

impl NodeSinks {
    /// Starts the driver, together with the watcher of stored requests to send all records again (`sinks resend`).
    pub fn start(self: &Arc<Self>) -> TaskHandle {
        let sinks = Arc::clone(self);
        let driver = Driver {
            sinks: Arc::clone(self),
            clients: BTreeMap::new(),
            skipped: BTreeMap::new(),
            rereader: Arc::default(),
            running: JoinSet::new(),
        };
        tasks::spawn_once(TaskKind::Sinks, async move {
            tokio::select! {
                ended = driver.run() => ended,
                () = sinks.follow_resends() => Ok(()),
            }
        })
    }

    /// Delivers what is buffered, and stores the positions.
    pub async fn flush(&self) {
        self.reads.submit(&mut self.engine.lock());
        // `stop` can be called repeatedly, and returns whether everything buffered has been sent.
        let is_flushed = || self.context.services.router.plan().sinks.is_empty() || self.engine.lock().stop();
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, wait_until(is_flushed)).await;
    }
}

/// The clients of one sink, which connect on first use.
struct SinkClients {
    sink: Arc<SinkPlan>,
    destination: DestinationClient,
    model: ModelClient,
    /// Shows in the node's status why the sink makes no progress.
    obstacle: ObstacleReporter,
    /// Shows in the node's status that the sink delays the node's start.
    backlog_obstacle: ObstacleReporter,
}

struct Driver {
    sinks: Arc<NodeSinks>,
    clients: BTreeMap<String, Arc<SinkClients>>,
    /// The number of skipped records of each sink at the last report.
    skipped: BTreeMap<String, u64>,
    /// Reads earlier records from the log again, for `SinkCommand::Fetch`.
    rereader: Arc<LogRereader>,
    /// The commands in progress.
    running: JoinSet<SinkReply>,
}

impl Driver {
    async fn run(mut self) -> Result<(), JoinError> {
        let context = Arc::clone(&self.sinks.context);
        // Wait until the first replicas are restored. If sinks are disabled, this waits forever.
        context.services.router.replicas().wait_until(|view| view.has_started && context.settings.is_enabled).await;

        let mut reported = Instant::now();
        loop {
            let plan = context.services.plans.latest();
            for command in self.tick() {
                self.perform(command);
            }
            // Log readers pause at the gate while a sink is behind. The tick may have made room for them.
            context.gate.wake_readers();

            self.clients.retain(|name, _| plan.sink(name).is_some());
            if plan.sinks.is_empty() {
                self.rereader = Arc::default();
                // Nothing is to be done until the definitions change.
                context.services.plans.wait_for(ControlIndex(plan.index.0 + 1)).await;
            } else if reported.elapsed() >= REPORT_EVERY {
                reported = Instant::now();
                self.report();
            }

            // Sleep until a command finishes, the gate reports a backlog, or the next tick is due. Then pass the
            // replies of all finished commands to the engine.
            let mut finished = tokio::select! {
                Some(reply) = self.running.join_next() => Some(reply),
                () = context.gate.backlog.notified() => self.running.try_join_next(),
                () = tokio::time::sleep(TICK) => self.running.try_join_next(),
            };
            while let Some(ended) = finished {
                let Some(reply) = tasks::output_unless_cancelled(ended)? else { return Ok(()) };
                self.sinks.engine.lock().reply(clock::monotonic(), reply);
                finished = self.running.try_join_next();
            }
        }
    }

    fn tick(&self) -> Vec<SinkCommand> {
        let NodeSinks { context, engine, reads, receipts, .. } = &*self.sinks;
        let partitions = partitions(&context.services);
        let mut engine = engine.lock();
        reads.submit(&mut engine);
        // A receipt confirms the delivery of submitted records to the caller that waits for it.
        for receipt in engine.take_receipts() {
            if let Some(waiting) = receipts.lock().remove(&receipt) {
                let _ = waiting.send(());
            }
        }

        // The feed holds the recent rows from the log readers.
        let mut feed = context.gate.feed.lock();
        feed.partitions = partitions;
        // Read under the lock, so that the feed has no rows of later definitions.
        let history = context.services.plans.history();
        let view = context.services.router.replicas().view();
        engine.tick(SinkEnvironment {
            now: clock::monotonic(),
            wall: clock::wall(),
            history: &history,
            view: &view,
            feed: &mut feed,
        })
    }

    /// Releases idle resources, logs newly skipped records, and updates the obstacle of each sink.
    fn report(&mut self) {
        self.rereader.close_idle();
        self.sinks.receipts.lock().retain(|_, waiting| !waiting.is_closed());
        let plan = self.sinks.context.services.router.plan();
        for status in self.sinks.statuses() {
            let Some(clients) = plan.sink(&status.name).map(|sink| self.clients_of(sink)) else { continue };
            let previously_skipped = self.skipped.insert(status.name.clone(), status.counts.skipped).unwrap_or(0);
            if status.counts.skipped > previously_skipped {
                let advice = "`featuregrid dlq ls --sink NAME` lists the events; logged reads are only counted";
                tracing::error!(
                    sink = status.name,
                    total = status.counts.skipped,
                    advice,
                    "a sink has skipped records"
                );
            }

            match status.obstacle {
                Some(why) => clients.obstacle.report(
                    QuotingMessage::new(&format!("sink `{}`", status.name), &why.after(": ")),
                    "`featuregrid sinks` shows its lag and its last error",
                ),
                None => clients.obstacle.clear(),
            }

            // A sink holds and releases a backlog many times a second, so the obstacle stays until the start ends.
            if self.sinks.context.services.progress.rebuild.has_ended() {
                clients.backlog_obstacle.clear();
            } else if status.holds_ingest {
                clients.backlog_obstacle.report(
                    format!("sink `{}` to process the backlog", status.name),
                    "reads are refused until then; if the sink does not need the old events, start without it, and add it with `apply`",
                );
            }
        }
    }

    /// Returns the clients of a sink. Existing clients are reused unless its destination, model or columns have
    /// changed.
    fn clients_of(&mut self, sink: &Arc<SinkPlan>) -> Arc<SinkClients> {
        let fits = |known: &SinkPlan| {
            (&known.destination, &known.model, known.columns()) == (&sink.destination, &sink.model, sink.columns())
        };
        if let Some(known) = self.clients.get(&sink.name)
            && (Arc::ptr_eq(&known.sink, sink) || fits(&known.sink))
        {
            return Arc::clone(known);
        }

        let clients = Arc::new(SinkClients {
            sink: Arc::clone(sink),
            destination: DestinationClient::default(),
            model: ModelClient::default(),
            obstacle: ObstacleReporter::new(ObstacleCause::Sink),
            backlog_obstacle: ObstacleReporter::new(ObstacleCause::Sink),
        });
        self.clients.insert(sink.name.clone(), Arc::clone(&clients));
        clients
    }

    /// Starts the task of a command. The reply repeats the command's `ticket`, by which the engine matches the two.
    fn perform(&mut self, command: SinkCommand) {
        let context = Arc::clone(&self.sinks.context);
        if context.services.restores.is_drill()
            && let Some(reply) = drill_reply(&command)
        {
            self.running.spawn(std::future::ready(reply));
            return;
        }

        let began = clock::monotonic();
        match command {
            SinkCommand::Store(request) => {
                self.running.spawn(async move { SinkReply::Store(context.services.objects.perform(request).await) })
            }
            SinkCommand::Fetch { ticket, partition, from, until } => {
                let rereader = Arc::clone(&self.rereader);
                self.running.spawn_blocking(move || {
                    SinkReply::Fetched(ticket, rereader.read(&context.services, partition, from, until))
                })
            }
            SinkCommand::Evaluate { ticket, evaluator, tasks } => self.running.spawn(async move {
                SinkReply::Evaluated(ticket, evaluation::evaluate(&context, &evaluator, tasks).await)
            }),
            SinkCommand::Predict(ticket, batch) => {
                // The batch may be from earlier definitions with another destination. Prefer the current sink if it has
                // the same model, so that `clients_of` does not replace the current clients.
                let plan = context.services.router.plan();
                let current = plan.sink(&batch.sink.name).filter(|sink| sink.model == batch.sink.model);
                let clients = self.clients_of(current.unwrap_or(&batch.sink));
                self.running.spawn(async move {
                    let predictions = clients.model.predict(&context, &batch).await;
                    context.services.metrics.sinks.record_model(&batch.sink.name, clock::monotonic() - began);
                    SinkReply::Predicted(ticket, predictions)
                })
            }
            SinkCommand::Open { ticket, sink, fence } => {
                let clients = self.clients_of(&sink);
                self.running.spawn_blocking(move || {
                    let opened = clients.destination.kafka.open(&context, &sink, ticket, &fence);
                    SinkReply::Opened(ticket, opened.map_err(|error| format!("{error:#}")))
                })
            }
            SinkCommand::Send(ticket, batch) => {
                let clients = self.clients_of(&batch.sink);
                self.running.spawn(async move {
                    let outcomes = clients.destination.send(&context, batch).await;
                    context.services.metrics.sinks.record_request(&clients.sink.name, clock::monotonic() - began);
                    SinkReply::Sent(ticket, outcomes.map_err(|error| format!("{error:#}")))
                })
            }
        };
    }
}

/// In a drill, the reply to a command that would reach another system. The positions of sinks still advance, so that
/// erasures and stops can be tried.
fn drill_reply(command: &SinkCommand) -> Option<SinkReply> {
    match command {
        SinkCommand::Store(_) | SinkCommand::Fetch { .. } | SinkCommand::Evaluate { .. } => None,
        // No prediction is ever delivered, so any value will do.
        SinkCommand::Predict(ticket, batch) => Some(SinkReply::Predicted(*ticket, Ok(vec![0.0; batch.records.len()]))),
        SinkCommand::Open { ticket, .. } => Some(SinkReply::Opened(*ticket, Ok(Vec::new()))),
        SinkCommand::Send(ticket, batch) => {
            Some(SinkReply::Sent(*ticket, Ok(vec![Err(SinkError::Ignored); batch.records.len()])))
        }
    }
}

/// Describes the partitions for the engine. The end offsets come from the node's last periodic *sample* of the log.
fn partitions(NodeServices { progress, log, plans, .. }: &NodeServices) -> BTreeMap<PartitionId, SourcePartition> {
    let sample = progress.last_log_end_sample();
    let sampled_at = match &sample {
        Some(sample) => clock::wall() - (clock::monotonic() - sample.at),
        None => Timestamp::MIN,
    };

    let plan = plans.latest();
    // A derived source copies the events of a parent source and adds looked-up fields. So a sample reports the parent's
    // end, which the derived log normally reaches soon. But a starting node answers no lookups until it has rebuilt its
    // state. Until then the derived log cannot grow, and its actual end is used.
    let cannot_grow =
        |partition: PartitionId| plan.sources.is_derived(partition.source()) && !progress.rebuild.has_ended();
    // Nothing is known about the time that a source with a fault has reached, so its intervals stay open.
    let is_unread = |partition| sample.as_ref().is_some_and(|sample| sample.known_end(partition).is_none());
    let describe = |partition| SourcePartition {
        // An event has the same id in a derived source as in its parent.
        topic: log.topic(plan.sources.root_partition(partition)),
        start: progress.start_offset(partition),
        end: match &sample {
            Some(_) if cannot_grow(partition) || is_unread(partition) => progress.log_end(partition),
            Some(sample) => sample.ends.get(partition),
            None => 0,
        },
        sampled_at: if is_unread(partition) { Timestamp::MIN } else { sampled_at },
        is_halted: progress.halted(partition).is_some(),
    };
    progress.partitions().into_iter().map(|partition| (partition, describe(partition))).collect()
}
