//! Runs the loaders of tables (`docs/internals/protocols.md`, section T). `featuregrid_actors::tables` has the
//! decisions.
//!
//! A `loader` copies the source of a table to its *table log* in the object store, and does its I/O through `ports` and
//! `logged_rows`. The loader runs on the node that owns the key range to which the table's name hashes. During a
//! backfill, a table is *staged*: its loader reads the source under the new definitions, and these rows are served only
//! after the switch to those definitions. `staging.is_served` tells a changed table from a new one.
//!
//! `commands` answers `featuregrid tables` for the whole cluster, and `holds` pauses loaders for an erasure.

mod commands;
mod holds;
mod loader;
mod logged_rows;
mod ports;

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
use parking_lot::Mutex;

use self::loader::RunningLoader;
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
        loop {
            let plan = self.services.plans.latest();
            if warned_for_index != Some(plan.index) {
                self.warn_of_unshared_topics(&plan, &mut warnings);
                warned_for_index = Some(plan.index);
            }

            let refusal = self.run_loaders(&plan);
            if let Some((backfill, why)) = plan.backfill().zip(refusal) {
                self.backfills.fail(backfill, why).await;
            }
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
    fn run_loaders(&self, served: &Plan) -> Option<QuotingMessage> {
        let mut loaders = self.loaders.lock();
        loaders.retain(|_, loader| loader.continues(&self.services));

        let mut refusal = None;
        for (_, table) in served.loaded_tables() {
            let staging = self.staging(served, table);
            // A loader is replaced when the staging of its table begins or ends.
            if loaders.get(&table.source).is_none_or(|loader| loader.staging() != staging) {
                loaders.remove(&table.source);
                // A staged table is loaded under the backfill's target plan.
                let loading_plan: &Plan = match served.backfill() {
                    Some(backfill) if staging.is_some() => &backfill.target,
                    _ => served,
                };
                let definition = loading_plan.view(&table.name).unwrap_or(table);
                let log = || self.services.segment_logs.of(definition.source);
                // No loader starts if another node is responsible for the table.
                let started =
                    RunningLoader::start(&self.services, log, served.index, loading_plan, definition, staging);
                if let Some(loader) = started {
                    loaders.insert(definition.source, loader);
                }
            }

            if staging.is_some()
                && let Some(loader) = loaders.get(&table.source)
                && let Some(Err(LoadError::Refused(why))) = loader.status().outcome
            {
                let source = served.source_of(table);
                refusal = Some(why.context(format_args!("{} `{}`", source.noun(), source.name)));
            }
        }
        refusal
    }

    /// Returns the staged load of a table, if it is due.
    ///
    /// A new table is staged immediately. A served table stops following its source when it is staged, so it is staged
    /// as late as possible, when one of these holds:
    ///
    /// - The backfill looks up the table's rows.
    /// - The backfill has read all past events.
    /// - The table log shows that the staging has already begun.
    fn staging(&self, served: &Plan, table: &ViewPlan) -> Option<TableStaging> {
        TableStaging::of(served, &table.name).filter(|staging| {
            let has_begun = || self.services.segment_logs.of(table.source).stage(staging.index).is_some();
            // `fills` lists the derived sources whose lookups the backfill computes for past events. This happens
            // before the events are read, and needs the new rows.
            let is_looked_up = |backfill: &BackfillPlan| {
                backfill
                    .fills
                    .keys()
                    .any(|source| backfill.target.derivations().looked_up(*source).any(|view| view.id == table.id))
            };
            !staging.is_served
                || served.backfill().is_some_and(is_looked_up)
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
                // The staged rows of a served table are not visible yet, so the caller asks again until the switch.
                let serves = |loader: &&RunningLoader| loader.staging().is_none_or(|staging| !staging.is_served);
                let Some(loaded) = self.loaders.lock().get(&table).filter(serves).map(|loader| loader.request(mode))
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
