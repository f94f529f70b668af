//! The I/O of sinks, which export features to other systems.
//!
//! - `task` ticks the [`SinkEngine`] and performs its commands, through `evaluation`, `table_waits`, `model` and
//!   `destination`.
//! - `reread` fetches records that are no longer recent.
//! - `reads` logs served values.
//! - `dead_letters`, `resend` and `summary` serve the commands of operators.

pub mod connection;
pub mod dead_letters;
mod destination;
mod evaluation;
mod http_endpoint;
mod model;
mod positions;
mod reads;
mod reread;
mod resend;
pub mod summary;
mod table_waits;
mod task;

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::sinks::{SinkBatch, SinkEngine, SinkError, SinkEvaluator, SinkStatus, SinkTicket};
use featuregrid_base::obstacles::ObstacleReporter;
use featuregrid_base::{clock, entropy};
use featuregrid_files::schemas::RegistryClient;
use featuregrid_protocol::ids::Nonce;
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::connection::ConnectionSettings;
pub(crate) use self::destination::shared_plain_keys;
pub(crate) use self::positions::read_stored_positions;
pub use self::reads::ServedViews;
pub use self::table_waits::TableWaits;
use crate::cluster::peers::SinkQuery;
use crate::health::HealthMonitor;
use crate::ingest::sink_gate::SinkGate;
use crate::services::NodeServices;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkSettings {
    /// False for a command that only rebuilds state, and must not send the whole topic.
    pub is_enabled: bool,
    /// The setting `sinks.buffer`.
    pub buffer_bytes: usize,
    /// The setting `sinks.keep_files`.
    pub file_retention: Option<Span>,
    /// The setting `sinks.keep_dead_letters`.
    pub dead_letter_retention: Option<Span>,
    pub connections: BTreeMap<String, ConnectionSettings>,
}

impl Default for SinkSettings {
    fn default() -> Self {
        Self {
            is_enabled: true,
            buffer_bytes: 64 << 20,
            file_retention: None,
            dead_letter_retention: None,
            connections: BTreeMap::new(),
        }
    }
}

/// What the evaluation and the destinations of all sinks share.
pub struct SinkContext {
    pub services: Arc<NodeServices>,
    pub settings: SinkSettings,
    /// The id of the cluster, which separates what its sinks record in Redis and Kafka from the records of an earlier
    /// cluster.
    pub cluster: Nonce,
    /// The link to the log readers, whose `feed` holds the recent rows that trigger sinks.
    pub gate: SinkGate,
    pub health: Arc<HealthMonitor>,
    pub registry: Option<RegistryClient>,
    pub table_waits: TableWaits,
    /// The sinks that wait for the first load of a table.
    pub loading: Mutex<BTreeMap<String, ObstacleReporter>>,
}

impl SinkContext {
    /// Checks that the node still holds its lease and owns the ranges of the batch. Must be called right before
    /// sending.
    fn check_rights(&self, batch: &SinkBatch) -> Result<(), SinkError> {
        let is_allowed = batch.is_allowed(&self.services.router.replicas().view().rights, clock::monotonic());
        if !is_allowed {
            return Err(SinkError::Unavailable("the lease has lapsed, or a range has moved".to_owned()));
        }
        Ok(())
    }
}

/// The sinks of a node.
pub struct NodeSinks {
    context: Arc<SinkContext>,
    /// Must be locked before `gate.feed`, and never by a read.
    engine: Mutex<SinkEngine>,
    reads: reads::ReadLog,
    resends: resend::KnownResends,
    /// The callers that wait for the delivery of records which they have submitted.
    receipts: Mutex<BTreeMap<SinkTicket, oneshot::Sender<()>>>,
}

impl NodeSinks {
    #[must_use]
    pub fn new(context: SinkContext) -> Arc<Self> {
        let engine = SinkEngine::new(context.services.me.node, entropy::number(), context.settings.buffer_bytes);
        Arc::new(Self {
            context: Arc::new(context),
            engine: Mutex::new(engine),
            reads: reads::ReadLog::default(),
            resends: resend::KnownResends::default(),
            receipts: Mutex::default(),
        })
    }

    #[must_use]
    pub fn statuses(&self) -> Vec<SinkStatus> {
        let NodeServices { progress, plans, .. } = &*self.context.services;
        let mut statuses = self.engine.lock().statuses(&self.context.gate.feed.lock());
        let plan = plans.latest();
        // Forget the sinks that can no longer wait for a table. Only a sink that reads a table or a joined view has the
        // column `tokens`.
        self.context.loading.lock().retain(|name, _| plan.sink(name).is_some_and(|sink| sink.tokens.is_some()));

        for status in statuses.iter_mut().filter(|status| status.ranges > 0) {
            let lag = plan.sink(&status.name).and_then(|sink| progress.staleness(sink.source, &status.offsets));
            // If the lag is unknown, the age of the oldest sample of the log's end offsets stands in for it.
            let oldest_sample = || Some(clock::monotonic() - progress.log_end_samples().first()?.at);
            status.lag = lag.or_else(oldest_sample).unwrap_or_default();
        }
        statuses
    }

    /// Answers a status query. The query may also request a *resend*, in which a sink sends all its entities again.
    /// From format level 3 on, `store_resend` writes such a request to the object store instead. Each query wakes the
    /// task that polls for stored requests, so that the operator who waits for one sees it start at once.
    pub(crate) fn answer(&self, query: &SinkQuery) -> Vec<SinkStatus> {
        self.resends.queried.notify_one();
        if let Some(sink) = &query.resend {
            self.engine.lock().resend(sink);
        }
        self.statuses()
    }

    /// Creates an evaluator for a sink. Returns `None` if the definitions in force have no such sink.
    #[must_use]
    pub fn evaluator(&self, name: &str) -> Option<SinkEvaluator> {
        let plan = self.context.services.plans.latest();
        Some(SinkEvaluator::new(Arc::clone(&plan), Arc::clone(plan.sink(name)?)))
    }
}

fn unavailable(error: impl std::fmt::Display) -> SinkError {
    SinkError::Unavailable(excerpt(&format!("{error:#}")))
}

/// Shortens a message from another system, because it is repeated in each dead letter.
fn excerpt(text: &str) -> String {
    text.chars().take(300).map(|character| if character.is_control() { ' ' } else { character }).collect()
}
