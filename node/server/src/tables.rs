//! Runs the loaders of tables (PROTOCOLS T). `featuregrid_actors::tables` has the decisions.
//!
//! The owner of the range of a table's name runs its `loader`, which works through `ports` and `logged_rows`, and also
//! deletes `old_segments`. `commands` answers `featuregrid tables` for the whole cluster.

mod commands;
mod loader;
mod logged_rows;
mod old_segments;
mod ports;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::tables::{LoadError, TableStaging};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::table_log::TableLedger;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

pub use self::commands::SyncError;
use self::loader::RunningLoader;
use crate::backfill::BackfillContext;
use crate::routing::{LoaderStatus, TableReply, TableRequest};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The caller asks again, so that no request outlives a replica that has moved.
const REACH_TIMEOUT: Duration = Duration::from_secs(1);

/// The tables of a node.
pub struct NodeTables {
    context: Arc<BackfillContext>,
    loaders: Mutex<BTreeMap<SourceId, RunningLoader>>,
    /// The name of the node whose loader has last answered a sink of this node.
    loader_nodes: Mutex<BTreeMap<SourceId, String>>,
}

/// Starts and stops loaders until it is dropped.
pub struct TableTask(Arc<NodeTables>, JoinHandle<()>);

impl TableTask {
    #[must_use]
    pub fn start(tables: Arc<NodeTables>) -> Self {
        Self(Arc::clone(&tables), tokio::spawn(async move { tables.supervise().await }))
    }
}

impl Drop for TableTask {
    fn drop(&mut self) {
        self.1.abort();
        self.0.loaders.lock().clear();
    }
}

impl NodeTables {
    #[must_use]
    pub fn new(context: Arc<BackfillContext>) -> Arc<Self> {
        let tables = Arc::new(Self { context, loaders: Mutex::default(), loader_nodes: Mutex::default() });
        let weak = Arc::downgrade(&tables);
        tables.context.router.set_table_handler(Box::new(move |request| {
            let tables = weak.upgrade();
            Box::pin(async move {
                let Some(tables) = tables else { return TableReply::Unable };
                tables.answer(request).await
            })
        }));
        tables
    }

    /// Those of the loaders that this node runs.
    pub fn statuses(&self) -> Vec<LoaderStatus> {
        self.loaders.lock().values().map(RunningLoader::status).collect()
    }

    /// Those of the tables whose loaders this node runs, by name.
    pub fn ledgers(&self) -> BTreeMap<String, TableLedger> {
        let ledger = |source: SourceId| self.context.table_logs.of(source).last().cursor.ledger;
        self.loaders.lock().iter().map(|(source, loader)| (loader.status().table, ledger(*source))).collect()
    }

    async fn supervise(&self) {
        loop {
            let plan = self.context.ingest.plans.latest();
            if let Some((backfill, why)) = plan.backfill().zip(self.run_loaders(&plan)) {
                self.context.fail(backfill, why).await;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Starts the loaders that this node should run. Returns why the source of a staged table is refused.
    fn run_loaders(&self, served: &Plan) -> Option<String> {
        let mut loaders = self.loaders.lock();
        loaders.retain(|_, loader| loader.continues(&self.context));
        let mut refusal = None;
        for (_, table) in served.loaded_tables() {
            let staging = self.staging(served, table);
            if loaders.get(&table.source).is_none_or(|loader| loader.staging() != staging) {
                loaders.remove(&table.source);
                let plan = staging.and(served.backfill()).map_or(served, |backfill| &backfill.target);
                let table = plan.view(&table.name).unwrap_or(table);
                let log = || self.context.table_logs.of(table.source);
                let started = RunningLoader::start(&self.context, log, served.index, plan, table, staging);
                loaders.extend(started.map(|loader| (table.source, loader)));
            }
            let outcome = staging.and(loaders.get(&table.source)).and_then(|loader| loader.status().outcome);
            if let Some(Err(LoadError::Refused(why))) = outcome {
                refusal = Some(format!("table `{}`: {why}", table.name));
            }
        }
        refusal
    }

    /// A table that is served no longer follows its source once it is staged, so that is the last step of a backfill.
    fn staging(&self, served: &Plan, table: &ViewPlan) -> Option<TableStaging> {
        TableStaging::of(served, &table.name).filter(|staging| {
            let has_begun = || self.context.table_logs.of(table.source).stage(staging.index).is_some();
            !staging.is_served || *self.context.has_read.lock() == Some(staging.index) || has_begun()
        })
    }

    async fn answer(&self, request: TableRequest) -> TableReply {
        match request {
            TableRequest::Statuses => TableReply::Statuses(self.statuses()),
            TableRequest::Load(table, mode) => {
                // Staged rows are not served, so the caller asks again until the switch.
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
        }
    }

    async fn reach(&self, table: SourceId, end: Offset) -> bool {
        let log = self.context.table_logs.of(table);
        if log.end() < end && !log.refresh().await.is_ok_and(|last| last.end >= end) {
            return false;
        }
        let router = &self.context.router;
        let view = router.replicas().view();
        router.positions(&view.fed(), &OffsetVector([(PartitionId::of_table(table), end)].into())).await;
        view.is_restored()
    }
}
