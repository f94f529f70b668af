//! Starts and stops this node's table loaders, and answers other nodes' requests about them.
//!
//! A *loader* copies the source of a table to its *table log* in the object store. The loader runs on the node that
//! owns the key range to which the table's name hashes (`docs/internals/protocols.md`, section T).
//!
//! A backfill prepares a *target* plan while the cluster still serves the active one. Meanwhile a new or changed table
//! is *staged*: its loader uses the target plan, and the loaded rows stay hidden until the cluster switches to that
//! plan.
//!
//! `commands` answers `featuregrid tables` for the whole cluster, and `holds` pauses loaders for an erasure. `ports`
//! and `logged_rows` do the I/O of `loader`. `topic_samplers` measures the lag, and `lost_rows` flags lost changes.
//! `unplaced_rows` warns of changes that lack their join key.

mod commands;
mod holds;
mod loader;
mod logged_rows;
mod lost_rows;
mod ports;
mod topic_samplers;
pub(crate) mod unplaced_rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::tables::{LoadError, TableStaging};
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_protocol::diagnostics::quotation::QuotingMessage;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{BackfillPlan, Plan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::table_log::TableLedger;
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;

use self::loader::RunningLoader;
use self::topic_samplers::TopicSamplers;
use crate::backfill::NodeBackfills;
use crate::routing::{LoaderStatus, TableReply, TableRequest};
use crate::services::NodeServices;

/// Bounds the time in which a table has no loader after a move or a change.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a `Reach` request. The caller retries, so that no request keeps waiting for a replica that has moved.
const REACH_TIMEOUT: Duration = Duration::from_secs(1);

/// The tables of a node.
pub struct NodeTables {
    services: Arc<NodeServices>,
    backfills: Arc<NodeBackfills>,
    loaders: Mutex<BTreeMap<SourceId, RunningLoader>>,
    /// For each table, the node on which its loader was last found.
    loader_nodes: Mutex<BTreeMap<SourceId, String>>,
    /// The statuses of the loaders and repairs of derived sources, by source name and task, for reporting to other
    /// nodes.
    pub(crate) derived_statuses: Mutex<BTreeMap<(String, &'static str), LoaderStatus>>,
}

/// Stops the loaders on drop.
struct LoaderGuard<'a>(&'a NodeTables);

impl Drop for LoaderGuard<'_> {
    fn drop(&mut self) {
        self.0.loaders.lock().clear();
    }
}

impl NodeTables {
    #[must_use]
    pub fn new(services: Arc<NodeServices>, backfills: Arc<NodeBackfills>) -> Arc<Self> {
        Arc::new(Self {
            services,
            backfills,
            loaders: Mutex::default(),
            loader_nodes: Mutex::default(),
            derived_statuses: Mutex::default(),
        })
    }

    /// The statuses of the loaders that this node runs.
    pub fn statuses(&self) -> Vec<LoaderStatus> {
        self.loaders.lock().values().map(RunningLoader::status).collect()
    }

    /// How far the log of a table is behind its topic. `None` for files, and if no sample tells.
    pub fn lag(&self, table: &str) -> Option<Span> {
        let plan = self.services.plans.latest();
        let source = plan.sources.id_of(table)?;
        self.services.progress.table_lags.read().get(&source)?.at(&plan.sources[source], Offset::MAX)
    }

    /// The records of past loads for the tables whose loaders this node runs, by table name.
    pub fn ledgers(&self) -> BTreeMap<String, TableLedger> {
        let ledger = |source: SourceId| self.services.segment_logs.of(source).last().cursor.ledger;
        self.loaders.lock().iter().map(|(source, loader)| (loader.status().table, ledger(*source))).collect()
    }

    /// Starts and stops loaders as ranges and definitions change.
    pub fn start(self: &Arc<Self>) -> TaskHandle {
        tasks::spawn(TaskKind::Tables, Arc::clone(self), Self::supervise)
    }

    async fn supervise(self: Arc<Self>) {
        let _guard = LoaderGuard(&self);
        let mut warned_for_index = None;
        let mut warnings = BTreeSet::new();
        let mut samplers = TopicSamplers::default();
        loop {
            let plan = self.services.plans.latest();
            samplers.follow(&self.services, &plan);
            if warned_for_index != Some(plan.index) {
                self.warn_of_unshared_topics(&plan, &mut warnings);
                warned_for_index = Some(plan.index);
            }

            let refusal = self.run_loaders(&plan);
            if let Some((backfill, why)) = plan.backfill().zip(refusal) {
                self.backfills.fail(backfill, why).await;
            }
            self.record_new_loss(&plan).await;
            clock::next_tick(CHECK_INTERVAL).await;
        }
    }

    /// Logs new warnings about sources that name the same topic, but do not share its records in the embedded log.
    /// `apply` warns too, but a push between its check and the activation can still cause this.
    fn warn_of_unshared_topics(&self, plan: &Plan, logged: &mut BTreeSet<String>) {
        if self.services.log.local().is_none() {
            return;
        }
        let Ok(topics) = self.services.table_sources.local_topics(plan) else { return };
        let warnings = topics.unshared(plan);
        for warning in warnings.difference(logged) {
            tracing::warn!("{warning}");
        }
        *logged = warnings;
    }

    /// Starts the loaders that this node should run, and stops the others. If the loader of a staged table has refused
    /// its source, returns the reason, which fails the backfill.
    fn run_loaders(&self, active: &Plan) -> Option<QuotingMessage> {
        let mut loaders = self.loaders.lock();
        loaders.retain(|_, loader| loader.continues(&self.services));

        let mut refusal = None;
        for (_, table) in active.loaded_tables() {
            let staging = self.staging(active, table);
            // A loader is replaced when the staging of its table begins or ends.
            if loaders.get(&table.source).is_none_or(|loader| loader.staging() != staging) {
                loaders.remove(&table.source);
                if let Some((source, loader)) = self.start_loader(active, table, staging) {
                    loaders.insert(source, loader);
                }
            }

            if staging.is_some()
                && let Some(loader) = loaders.get(&table.source)
                && let Some(Err(LoadError::Refused(why))) = loader.status().outcome
            {
                let source = active.source_of(table);
                refusal = Some(why.context(format_args!("{} `{}`", source.noun(), source.name)));
            }
        }
        refusal
    }

    /// Returns `None` if another node is responsible for the table.
    fn start_loader(
        &self,
        active: &Plan,
        table: &ViewPlan,
        staging: Option<TableStaging>,
    ) -> Option<(SourceId, RunningLoader)> {
        let loading_plan: &Plan = match active.backfill() {
            Some(backfill) if staging.is_some() => &backfill.target,
            _ => active,
        };
        let definition = loading_plan.view(&table.name).unwrap_or(table);
        let log = || self.services.segment_logs.of(definition.source);
        let loader = RunningLoader::start(&self.services, log, active.index, loading_plan, definition, staging)?;
        Some((definition.source, loader))
    }

    /// Returns the staged load of a table, if it is due.
    ///
    /// A new table is staged immediately. A served table stops following its source when it is staged, so it is staged
    /// as late as possible, when one of these holds:
    ///
    /// - The backfill looks up the table's rows.
    /// - The backfill has read all past events.
    /// - The table log shows that the staging has already begun.
    fn staging(&self, active: &Plan, table: &ViewPlan) -> Option<TableStaging> {
        TableStaging::of(active, &table.name).filter(|staging| {
            let has_begun = || self.services.segment_logs.of(table.source).stage(staging.index).is_some();
            // `fills` lists the derived sources whose lookups the backfill computes for past events. This happens
            // before the events are read, and needs the new rows.
            let is_looked_up = |backfill: &BackfillPlan| {
                backfill
                    .fills
                    .keys()
                    .any(|source| backfill.target.derivations().looked_up(*source).any(|view| view.id == table.id))
            };
            let is_new_table = !staging.is_served;
            is_new_table
                || active.backfill().is_some_and(is_looked_up)
                || self.backfills.has_read(staging.index)
                || has_begun()
        })
    }

    pub(crate) async fn answer(&self, request: TableRequest) -> TableReply {
        match request {
            TableRequest::Statuses => TableReply::Statuses(
                self.statuses().into_iter().chain(self.derived_statuses.lock().values().cloned()).collect(),
            ),
            TableRequest::Load(table, mode) => {
                // While a served table is staged, a load would not change what readers see. The caller gets `Unable`,
                // and asks again until the switch.
                let stages_served_table =
                    |loader: &RunningLoader| loader.staging().is_some_and(|staging| staging.is_served);
                let Some(loaded) = self
                    .loaders
                    .lock()
                    .get(&table)
                    .filter(|loader| !stages_served_table(loader))
                    .map(|loader| loader.request(mode))
                else {
                    return TableReply::Unable;
                };
                loaded.await.map_or(TableReply::Unable, TableReply::Loaded)
            }
            TableRequest::Reach(table, end) => {
                let reached = tokio::time::timeout(REACH_TIMEOUT, self.reach(table, end)).await;
                if reached == Ok(true) { TableReply::Reached } else { TableReply::Unable }
            }
            TableRequest::Hold(table, hold) => {
                let Some(held) = self.loaders.lock().get(&table).and_then(|loader| loader.hold(*hold)) else {
                    return TableReply::Unable;
                };
                held.await.map_or(TableReply::Unable, TableReply::Held)
            }
            TableRequest::Release(holder) => {
                for loader in self.loaders.lock().values() {
                    loader.release(&holder);
                }
                TableReply::Released
            }
        }
    }

    /// Waits until the replicas of this node have applied the table log up to `end`. Returns false if the log is
    /// shorter, or the replicas are not restored yet.
    async fn reach(&self, table: SourceId, end: Offset) -> bool {
        let log = self.services.segment_logs.of(table);
        if log.end() < end && !log.refresh().await.is_ok_and(|last| last.end >= end) {
            return false;
        }

        let router = &self.services.router;
        let replicas = router.replicas().view();
        // Called only to wait until the ranges that follow the log have reached the offset.
        router.positions(&replicas.fed(), &OffsetVector([(PartitionId::of_table(table), end)].into())).await;
        replicas.is_restored()
    }
}
